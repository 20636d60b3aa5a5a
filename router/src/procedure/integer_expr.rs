//! Evaluates integer-only expressions, typical of loops, without a round trip to a server.

use sqlparser::ast::{BinaryOperator, Expr, UnaryOperator, Value};

/// An expression of integers and variables.
#[derive(Clone, Debug, PartialEq)]
pub enum IntegerExpr {
    /// A number; None is NULL.
    Number(Option<i64>),
    /// A variable, by index.
    Variable(usize),
    /// NOT.
    Not(Box<IntegerExpr>),
    /// IS NULL if the flag is true, else IS NOT NULL.
    IsNull(Box<IntegerExpr>, bool),
    /// A binary operation.
    Two(Box<IntegerExpr>, Operator, Box<IntegerExpr>),
}

/// A binary operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the variants are self-explanatory")]
pub enum Operator {
    Plus,
    Minus,
    Times,
    Equal,
    NotEqual,
    Less,
    LessEqual,
    Greater,
    GreaterEqual,
    And,
    Or,
}

impl IntegerExpr {
    /// Converts an expression; None if it uses anything else.
    pub(super) fn of(expr: &Expr, variable: &dyn Fn(&str) -> Option<usize>) -> Option<Self> {
        let inner = |expr: &Expr| Self::of(expr, variable).map(Box::new);
        Some(match expr {
            Expr::Identifier(name) => IntegerExpr::Variable(variable(&name.value)?),
            Expr::Nested(expr) => return Self::of(expr, variable),
            Expr::Value(value) => IntegerExpr::Number(match &value.value {
                Value::Number(text, _) => Some(text.to_string().parse().ok()?),
                Value::Boolean(value) => Some(i64::from(*value)),
                Value::Null => None,
                _ => return None,
            }),
            Expr::UnaryOp { op: UnaryOperator::Minus, expr } => match Self::of(expr, variable)? {
                IntegerExpr::Number(Some(number)) => {
                    IntegerExpr::Number(Some(number.checked_neg()?))
                }
                _ => return None,
            },
            Expr::UnaryOp { op: UnaryOperator::Not, expr } => IntegerExpr::Not(inner(expr)?),
            Expr::IsNull(expr) => IntegerExpr::IsNull(inner(expr)?, true),
            Expr::IsNotNull(expr) => IntegerExpr::IsNull(inner(expr)?, false),
            Expr::BinaryOp { left, op, right } => {
                let operator = match op {
                    BinaryOperator::Plus => Operator::Plus,
                    BinaryOperator::Minus => Operator::Minus,
                    BinaryOperator::Multiply => Operator::Times,
                    BinaryOperator::Eq => Operator::Equal,
                    BinaryOperator::NotEq => Operator::NotEqual,
                    BinaryOperator::Lt => Operator::Less,
                    BinaryOperator::LtEq => Operator::LessEqual,
                    BinaryOperator::Gt => Operator::Greater,
                    BinaryOperator::GtEq => Operator::GreaterEqual,
                    BinaryOperator::And => Operator::And,
                    BinaryOperator::Or => Operator::Or,
                    _ => return None,
                };
                IntegerExpr::Two(inner(left)?, operator, inner(right)?)
            }
            _ => return None,
        })
    }

    /// Evaluates the expression; `Some(None)` is NULL. None means that a server must evaluate it:
    /// `variable` returned None for a non-integer, or the result overflows.
    pub fn value(&self, variable: &dyn Fn(usize) -> Option<Option<i64>>) -> Option<Option<i64>> {
        let truth = |value: bool| Some(Some(i64::from(value)));
        match self {
            IntegerExpr::Number(number) => Some(*number),
            IntegerExpr::Variable(index) => variable(*index),
            IntegerExpr::Not(inner) => {
                Some(inner.value(variable)?.map(|value| i64::from(value == 0)))
            }
            IntegerExpr::IsNull(inner, wanted) => {
                truth(inner.value(variable)?.is_none() == *wanted)
            }
            IntegerExpr::Two(left, operator, right) => {
                let (left, right) = (left.value(variable)?, right.value(variable)?);
                match operator {
                    Operator::And => {
                        return match (left, right) {
                            (Some(0), _) | (_, Some(0)) => truth(false),
                            (Some(_), Some(_)) => truth(true),
                            _ => Some(None),
                        };
                    }
                    Operator::Or => {
                        return match (left, right) {
                            (Some(value), _) | (_, Some(value)) if value != 0 => truth(true),
                            (Some(_), Some(_)) => truth(false),
                            _ => Some(None),
                        };
                    }
                    _ => {}
                }
                let (Some(left), Some(right)) = (left, right) else { return Some(None) };
                match operator {
                    Operator::Plus => left.checked_add(right).map(Some),
                    Operator::Minus => left.checked_sub(right).map(Some),
                    Operator::Times => left.checked_mul(right).map(Some),
                    Operator::Equal => truth(left == right),
                    Operator::NotEqual => truth(left != right),
                    Operator::Less => truth(left < right),
                    Operator::LessEqual => truth(left <= right),
                    Operator::Greater => truth(left > right),
                    Operator::GreaterEqual => truth(left >= right),
                    Operator::And | Operator::Or => None,
                }
            }
        }
    }
}
