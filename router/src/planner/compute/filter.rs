//! Filters that can be pushed down to the shards. Each involves a single table reference and uses a
//! small grammar for which the parse tree is known to be reliable.

use crate::{
    bind::{BoundColumn, BoundStatement, column_parts},
    conjunct::{ValueRef, value_ref},
    parse::Pieces,
};
use sqlparser::ast::{
    BinaryOperator, DataType, DateTimeField, Expr, ExtractSyntax, Function, FunctionArg,
    FunctionArgExpr, FunctionArguments, InTarget, SearchModifier, TimezoneInfo,
};

/// Maximum nesting depth of a filter.
pub(super) const DEPTH_MAX: usize = 16;
/// Maximum number of values in an IN list.
const VALUES_MAX: usize = 10_000;
/// Functions that return the same result on every server for the same arguments.
const FUNCTIONS: &[&str] = &[
    "ABS",
    "COALESCE",
    "CONCAT",
    "DATE",
    "DAY",
    "IFNULL",
    "LEFT",
    "LENGTH",
    "LOWER",
    "MOD",
    "MONTH",
    "RIGHT",
    "SUBSTR",
    "SUBSTRING",
    "TRIM",
    "UPPER",
    "YEAR",
];

/// A condition on one table, or a part of one.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Filter {
    /// A column, by its index in the table.
    Column(usize),
    Value(ValueRef),
    /// A value that must be a character string; with any other, the filter is dropped.
    Text(ValueRef),
    /// A typed literal such as `DATE '..'`: its keyword and the literal's ordinal.
    Typed(&'static str, u32),
    /// `INTERVAL value unit`.
    Interval(Box<Filter>, &'static str),
    /// A binary operation, rendered in parentheses.
    Pair(Box<Filter>, &'static str, Box<Filter>),
    Between {
        negated: bool,
        of: Box<[Filter; 3]>,
    },
    In {
        negated: bool,
        of: Box<Filter>,
        list: Vec<Filter>,
    },
    IsNull {
        negated: bool,
        of: Box<Filter>,
    },
    Call(&'static str, Vec<Filter>),
    /// `MATCH (..) AGAINST (..)`: the MATCH call, the search string and the modifier.
    Match(Box<Filter>, Box<Filter>, &'static str),
    /// `EXTRACT(unit FROM value)`.
    Extract(&'static str, Box<Filter>),
    /// `column IN (subquery)`: the column index and the subquery index.
    Subquery(usize, usize),
}

impl Filter {
    /// Rewrites a filter that only compares columns with values, and so treats equal values alike.
    /// `map` returns each column's new index and whether it has a collation. `None` for any other
    /// filter.
    pub(super) fn by_value(&self, map: &dyn Fn(usize) -> Option<(usize, bool)>) -> Option<Self> {
        let column = |filter: &Self| match filter {
            Self::Column(column) => map(*column).map(|(new, is_text)| (Self::Column(new), is_text)),
            _ => None,
        };
        let value = |filter: &Self, is_text: bool| match filter {
            Self::Value(value) | Self::Text(value) if is_text => Some(Self::Text(*value)),
            Self::Value(_) | Self::Typed(..) if !is_text => Some(filter.clone()),
            _ => None,
        };
        let pair = |left, sign, right| Self::Pair(Box::new(left), sign, Box::new(right));
        Some(match self {
            Self::Pair(left, word @ ("AND" | "OR"), right) => {
                pair(left.by_value(map)?, *word, right.by_value(map)?)
            }
            Self::Pair(left, sign @ ("=" | "<>" | "<" | "<=" | ">" | ">="), right) => {
                match (column(left), column(right)) {
                    (Some((left, is_text)), _) => pair(left, *sign, value(right, is_text)?),
                    (_, Some((right, is_text))) => pair(value(left, is_text)?, *sign, right),
                    (None, None) => return None,
                }
            }
            Self::Between { negated, of } => {
                let (own, is_text) = column(&of[0])?;
                let of = Box::new([own, value(&of[1], is_text)?, value(&of[2], is_text)?]);
                Self::Between { negated: *negated, of }
            }
            Self::In { negated, of, list } => {
                let (own, is_text) = column(of)?;
                let list = list.iter().map(|one| value(one, is_text)).collect::<Option<_>>()?;
                Self::In { negated: *negated, of: Box::new(own), list }
            }
            _ => return None,
        })
    }

    /// The column and the value of a filter `column = value`.
    pub(super) fn fixed(&self) -> Option<(usize, ValueRef)> {
        let Self::Pair(left, "=", right) = self else { return None };
        match (&**left, &**right) {
            (Self::Column(column), Self::Value(value) | Self::Text(value))
            | (Self::Value(value) | Self::Text(value), Self::Column(column)) => {
                Some((*column, *value))
            }
            _ => None,
        }
    }
}

/// Converts one conjunct to a [`Filter`].
pub(super) struct FilterReader<'a> {
    facts: &'a BoundStatement,
    pieces: &'a Pieces<'a>,
    scope: usize,
    /// The only table reference that the conjunct involves, once known.
    pub(super) instance: Option<usize>,
    /// If set, it resolves all names, so that they can refer to the columns of derived tables.
    pub(super) resolver: Option<Resolver<'a>>,
}

/// Maps a column reference to a base table's column.
pub(super) type Resolver<'a> = &'a dyn Fn(&Expr) -> Option<BoundColumn>;

pub(super) fn bare(mut expr: &Expr) -> &Expr {
    while let Expr::Nested(inner) = expr {
        expr = inner;
    }
    expr
}

impl<'a> FilterReader<'a> {
    /// Creates a reader for conjuncts in `scope`, restricted to `instance` if given.
    pub(super) fn of(
        facts: &'a BoundStatement,
        pieces: &'a Pieces<'a>,
        scope: usize,
        instance: Option<usize>,
    ) -> Self {
        Self { facts, pieces, scope, instance, resolver: None }
    }

    pub(super) fn condition(&mut self, expr: &Expr, depth: usize) -> Option<Filter> {
        if depth > DEPTH_MAX {
            return None;
        }
        match bare(expr) {
            Expr::BinaryOp { left, op, right } => {
                let logical = match op {
                    BinaryOperator::And => Some("AND"),
                    BinaryOperator::Or => Some("OR"),
                    _ => None,
                };
                if let Some(word) = logical {
                    let left = self.condition(left, depth + 1)?;
                    let right = self.condition(right, depth + 1)?;
                    return Some(Filter::Pair(Box::new(left), word, Box::new(right)));
                }
                let sign = match op {
                    BinaryOperator::Eq => "=",
                    BinaryOperator::NotEq => "<>",
                    BinaryOperator::Lt => "<",
                    BinaryOperator::LtEq => "<=",
                    BinaryOperator::Gt => ">",
                    BinaryOperator::GtEq => ">=",
                    BinaryOperator::Spaceship => "<=>",
                    _ => return None,
                };
                let left = self.operand(left, depth + 1)?;
                let right = self.operand(right, depth + 1)?;
                Some(Filter::Pair(Box::new(left), sign, Box::new(right)))
            }
            Expr::Between { expr, negated, low, high } => {
                let mut operand = |expr| self.operand(expr, depth + 1);
                let of = [operand(expr)?, operand(low)?, operand(high)?];
                Some(Filter::Between { negated: *negated, of: Box::new(of) })
            }
            Expr::In { expr, target: InTarget::List(list), negated, .. }
                if list.len() <= VALUES_MAX =>
            {
                let of = Box::new(self.operand(expr, depth + 1)?);
                let list = list.iter().map(|value| self.operand(value, depth + 1));
                let list = list.collect::<Option<Vec<_>>>()?;
                Some(Filter::In { negated: *negated, of, list })
            }
            search @ Expr::MatchAgainst { .. } => self.search(search),
            Expr::IsNull(of) => {
                let of = Box::new(self.column(of)?);
                Some(Filter::IsNull { negated: false, of })
            }
            Expr::IsNotNull(of) => {
                let of = Box::new(self.column(of)?);
                Some(Filter::IsNull { negated: true, of })
            }
            Expr::Like { negated, any: false, expr, pattern, escape_char: None } => {
                let (left, right) = (self.column(expr)?, self.value(pattern)?);
                let word = if *negated { "NOT LIKE" } else { "LIKE" };
                Some(Filter::Pair(Box::new(left), word, Box::new(right)))
            }
            _ => None,
        }
    }

    fn search(&mut self, expr: &Expr) -> Option<Filter> {
        let Expr::MatchAgainst { columns, match_value, opt_search_modifier } = expr else {
            return None;
        };
        let mode = match opt_search_modifier {
            None | Some(SearchModifier::InNaturalLanguageMode) => "",
            Some(SearchModifier::InBooleanMode) => " IN BOOLEAN MODE",
            Some(_) => return None,
        };
        let columns = columns.iter().map(|name| {
            let parts = name.0.iter().map(|part| part.as_ident().cloned());
            self.column(&Expr::CompoundIdentifier(parts.collect::<Option<_>>()?))
        });
        let call = Filter::Call("MATCH", columns.collect::<Option<_>>()?);
        let against = self.value(&Expr::Value(match_value.clone()))?;
        Some(Filter::Match(Box::new(call), Box::new(against), mode))
    }

    fn operand(&mut self, expr: &Expr, depth: usize) -> Option<Filter> {
        if depth > DEPTH_MAX {
            return None;
        }
        if let Some(value) = self.value(expr) {
            return Some(value);
        }
        match bare(expr) {
            Expr::BinaryOp { left, op, right } => {
                let sign = match op {
                    BinaryOperator::Plus => "+",
                    BinaryOperator::Minus => "-",
                    BinaryOperator::Multiply => "*",
                    _ => return None,
                };
                let left = self.operand(left, depth + 1)?;
                let right = match (sign, bare(right)) {
                    ("+" | "-", Expr::Interval(interval)) => {
                        let plain = interval.leading_precision.is_none()
                            && interval.last_field.is_none()
                            && interval.fractional_seconds_precision.is_none();
                        let unit = interval.leading_field.as_ref().and_then(unit)?;
                        let value = self.value(&interval.value).filter(|_| plain)?;
                        Filter::Interval(Box::new(value), unit)
                    }
                    _ => self.operand(right, depth + 1)?,
                };
                Some(Filter::Pair(Box::new(left), sign, Box::new(right)))
            }
            Expr::Substring { expr, substring_from: Some(from), substring_for, .. } => {
                let arguments = [expr, from].into_iter().chain(substring_for);
                let arguments = arguments.map(|argument| self.operand(argument, depth + 1));
                Some(Filter::Call("SUBSTRING", arguments.collect::<Option<_>>()?))
            }
            Expr::Extract { field, syntax: ExtractSyntax::From, expr } => {
                Some(Filter::Extract(unit(field)?, Box::new(self.operand(expr, depth + 1)?)))
            }
            Expr::Function(function) => self.call(function, depth),
            _ => self.column(expr),
        }
    }

    fn call(&mut self, function: &Function, depth: usize) -> Option<Filter> {
        let [name] = function.name.0.as_slice() else { return None };
        let name = &name.as_ident().filter(|name| name.quote_style.is_none())?.value;
        let name = FUNCTIONS.iter().find(|one| one.eq_ignore_ascii_case(name))?;
        let FunctionArguments::List(list) = &function.args else { return None };
        let plain = list.duplicate_treatment.is_none()
            && list.clauses.is_empty()
            && function.over.is_none()
            && function.filter.is_none()
            && matches!(function.parameters, FunctionArguments::None);
        let arguments = list.args.iter().filter(|_| plain).map(|argument| match argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => self.operand(expr, depth + 1),
            _ => None,
        });
        let arguments = arguments.collect::<Option<Vec<_>>>()?;
        (plain && !arguments.is_empty()).then_some(Filter::Call(name, arguments))
    }

    /// Resolves a column that belongs to the scope's own tables.
    fn column(&mut self, expr: &Expr) -> Option<Filter> {
        let resolved = match self.resolver {
            Some(resolver) => resolver(expr),
            None => self.facts.column(self.scope, &column_parts(bare(expr), self.pieces)?),
        };
        let BoundColumn { instance, column } = resolved?;
        let own =
            self.resolver.is_some() || self.facts.instances.get(instance)?.scope == self.scope;
        let same = *self.instance.get_or_insert(instance) == instance;
        (own && same).then_some(Filter::Column(column))
    }

    fn value(&self, expr: &Expr) -> Option<Filter> {
        if let Expr::TypedString(typed) = bare(expr) {
            let word = match &typed.data_type {
                DataType::Date => "DATE",
                DataType::Time(None, TimezoneInfo::None) => "TIME",
                DataType::Timestamp(None, TimezoneInfo::None) => "TIMESTAMP",
                _ => return None,
            };
            return match value_ref(expr, self.pieces)? {
                ValueRef::Temporal { ordinal } => Some(Filter::Typed(word, ordinal)),
                ValueRef::Null
                | ValueRef::Boolean(_)
                | ValueRef::Literal { .. }
                | ValueRef::Parameter { .. } => None,
            };
        }
        value_ref(expr, self.pieces).map(Filter::Value)
    }
}

fn unit(field: &DateTimeField) -> Option<&'static str> {
    Some(match field {
        DateTimeField::Year => "YEAR",
        DateTimeField::Month => "MONTH",
        DateTimeField::Day => "DAY",
        DateTimeField::Hour => "HOUR",
        DateTimeField::Minute => "MINUTE",
        DateTimeField::Second => "SECOND",
        _ => return None,
    })
}
