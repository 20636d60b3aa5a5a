//! Finds the expressions that a statement uses as numbers, strings or JSON, or assigns to columns.

use super::ValueForm;
use shardline_model::catalog::{Catalog, Column};
use sqlparser::ast::{
    Assignment, AssignmentTarget, BinaryOperator, DataType, Expr, Function, FunctionArg,
    FunctionArgExpr, FunctionArguments, InTarget, Insert, ObjectName, OnInsert, SelectItem,
    SetExpr, Statement, TableFactor, TableObject, UnaryOperator, Value,
};

/// Functions whose arguments are all strings, and those whose first argument is one.
const OF_STRINGS: &str = "CONCAT CONCAT_WS GROUP_CONCAT REPLACE INSTR STRCMP FIND_IN_SET";
const OF_STRING: &str = "ASCII ORD LENGTH CHAR_LENGTH LEFT RIGHT MID LPAD RPAD REVERSE REPEAT UPPER LOWER \
     SUBSTRING_INDEX QUOTE MD5 SHA1 SHA2 CRC32 TO_BASE64";
/// Functions whose first argument is a number.
const OF_NUMBER: &str =
    "ABS SIGN ROUND TRUNCATE MOD POW POWER SQRT ELT MAKE_SET EXPORT_SET BIT_COUNT SUM AVG FORMAT";
/// Functions that nest a JSON argument, but quote a string.
const OF_JSON: &str = "JSON_SET JSON_INSERT JSON_REPLACE JSON_ARRAY_APPEND JSON_ARRAY_INSERT";
const OF_NEW_JSON: &str = "JSON_OBJECT JSON_ARRAY JSON_OBJECTAGG JSON_ARRAYAGG";
/// Functions that return one of their arguments.
const CHOOSING: &str = "IF IFNULL NVL COALESCE NULLIF GREATEST LEAST";

/// The column that a value is assigned to, or compared with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Destination {
    /// The parts of the name of each table that may have it.
    tables: Vec<Vec<String>>,
    /// Its name, unless an INSERT has no column list.
    name: Option<String>,
    position: usize,
}

impl Destination {
    /// A column of one of these tables.
    pub(super) fn named(name: String, tables: Vec<Vec<String>>) -> Self {
        Self { tables, name: Some(name), position: 0 }
    }

    /// Looks the column up; `None` if the catalog does not have its table.
    pub fn column<'c>(&self, catalog: &'c Catalog, database: Option<&str>) -> Option<&'c Column> {
        self.candidates(catalog, database).next()
    }

    /// Returns the column of each table that has it.
    pub fn candidates<'c>(
        &self,
        catalog: &'c Catalog,
        database: Option<&str>,
    ) -> impl Iterator<Item = &'c Column> {
        self.tables.iter().filter_map(move |parts| {
            let (table, qualifier) = parts.split_last()?;
            let table =
                catalog.table(qualifier.first().map(String::as_str).or(database)?, table)?;
            match &self.name {
                Some(name) => table.column(name),
                None => table.columns.iter().filter(|it| !it.invisible).nth(self.position),
            }
        })
    }
}

pub(super) fn parts(name: &ObjectName) -> Vec<String> {
    name.0.iter().filter_map(|part| Some(part.as_ident()?.value.clone())).collect()
}

/// Returns the expressions that an INSERT or UPDATE assigns to columns.
pub(super) fn assigned(statement: &Statement) -> Vec<(&Expr, Destination)> {
    match statement {
        Statement::Insert(insert) => inserted(insert),
        Statement::Update(update) => {
            let joined = update.table.joins.iter().map(|join| &join.relation);
            let relations = Vec::from_iter(std::iter::once(&update.table.relation).chain(joined));
            let tables = |qualifier: Option<&String>| {
                let named = relations.iter().filter_map(|relation| {
                    let TableFactor::Table { name, alias, .. } = relation else { return None };
                    let name = parts(name);
                    let shown = alias.as_ref().map(|it| &it.name.value).or(name.last());
                    (qualifier.is_none() || qualifier == shown).then_some(name)
                });
                named.collect()
            };
            update.assignments.iter().filter_map(|it| assignment(it, tables)).collect()
        }
        _ => Vec::new(),
    }
}

/// `tables` returns the tables that a column's qualifier may denote.
fn assignment(
    assignment: &Assignment,
    tables: impl Fn(Option<&String>) -> Vec<Vec<String>>,
) -> Option<(&Expr, Destination)> {
    let AssignmentTarget::ColumnName(target) = &assignment.target else { return None };
    let mut target = parts(target);
    let name = target.pop();
    Some((&assignment.value, Destination { tables: tables(target.last()), name, position: 0 }))
}

fn inserted(insert: &Insert) -> Vec<(&Expr, Destination)> {
    let TableObject::TableName(table) = &insert.table else { return Vec::new() };
    let mut values = Vec::new();
    match insert.source.as_ref().map(|query| &*query.body) {
        Some(SetExpr::Values(rows)) => {
            values.extend(rows.rows.iter().flat_map(|row| row.content.iter().enumerate()))
        }
        Some(SetExpr::Select(select)) => {
            let items = select.projection.iter().map_while(|item| match item {
                SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => {
                    Some(expr)
                }
                _ => None,
            });
            values.extend(items.enumerate());
        }
        _ => {}
    }

    let listed = values.into_iter().map(|(position, value)| {
        let name = insert.columns.get(position).and_then(|name| parts(name).pop());
        (value, Destination { tables: vec![parts(table)], name, position })
    });
    let on_duplicate = match &insert.on {
        Some(OnInsert::DuplicateKeyUpdate(assignments)) => assignments.as_slice(),
        _ => &[],
    };
    let set = insert.assignments.iter().chain(on_duplicate);
    listed.chain(set.filter_map(|it| assignment(it, |_| vec![parts(table)]))).collect()
}

/// Returns the operands that an expression converts, and the form that they need.
pub(super) fn operands(expr: &Expr) -> Option<(Vec<&Expr>, ValueForm)> {
    use BinaryOperator as Op;
    let is_number =
        |it: &Expr| matches!(it, Expr::Value(value) if matches!(value.value, Value::Number(..)));
    Some(match expr {
        Expr::BinaryOp { left, op: Op::And | Op::Or | Op::Xor, right } => {
            (vec![left, right], ValueForm::Truth)
        }
        Expr::BinaryOp { left, op, right } => {
            let is_arithmetic = matches!(
                op,
                Op::Plus
                    | Op::Minus
                    | Op::Multiply
                    | Op::Divide
                    | Op::Modulo
                    | Op::MyIntegerDivide
                    | Op::BitwiseAnd
                    | Op::BitwiseOr
                    | Op::BitwiseXor
                    | Op::PGBitwiseShiftLeft
                    | Op::PGBitwiseShiftRight
            );
            (is_arithmetic || is_number(left) || is_number(right))
                .then(|| (vec![&**left, right], ValueForm::Number))?
        }
        Expr::UnaryOp { op: UnaryOperator::Minus | UnaryOperator::BitwiseNot, expr } => {
            (vec![expr], ValueForm::Number)
        }
        Expr::UnaryOp { op: UnaryOperator::Not, expr }
        | Expr::IsTrue(expr)
        | Expr::IsNotTrue(expr)
        | Expr::IsFalse(expr)
        | Expr::IsNotFalse(expr) => (vec![expr], ValueForm::Truth),
        Expr::In { expr, target: InTarget::List(list), .. } if list.iter().all(is_number) => {
            (vec![expr], ValueForm::Number)
        }
        Expr::Between { expr, low, .. } if is_number(low) => (vec![expr], ValueForm::Number),
        Expr::Case { operand: Some(expr), conditions, .. }
            if conditions.iter().all(|it| is_number(&it.condition)) =>
        {
            (vec![expr], ValueForm::Number)
        }
        Expr::Cast { expr, data_type, .. } => match data_type {
            DataType::Char(_) | DataType::Binary(_) => (vec![expr], ValueForm::Text),
            DataType::Signed
            | DataType::SignedInteger
            | DataType::Unsigned
            | DataType::UnsignedInteger
            | DataType::Int(_)
            | DataType::Integer(_)
            | DataType::Decimal(_)
            | DataType::Double(_) => (vec![expr], ValueForm::Number),
            _ => return None,
        },
        Expr::Like { expr, .. } | Expr::Substring { expr, .. } => (vec![expr], ValueForm::Text),
        Expr::Function(call) => {
            let name = call.name.to_string().to_ascii_uppercase();
            let known = [
                (OF_STRINGS, usize::MAX, ValueForm::Text),
                (OF_STRING, 1, ValueForm::Text),
                ("IF", 1, ValueForm::Truth),
                (OF_NUMBER, 1, ValueForm::Number),
                (OF_JSON, usize::MAX, ValueForm::Json),
                (OF_NEW_JSON, usize::MAX, ValueForm::NewJson),
            ];
            let (_, count, form) =
                known.into_iter().find(|(names, ..)| names.split(' ').any(|it| it == name))?;
            let keys = usize::from(name.starts_with("JSON_OBJECT"));
            (arguments(call).take(count).skip(keys).step_by(keys + 1).collect(), form)
        }
        _ => return None,
    })
}

/// Returns the operands of which an expression returns one.
pub(super) fn results(expr: &Expr) -> Vec<&Expr> {
    match expr {
        Expr::Case { conditions, else_result, .. } => {
            conditions.iter().map(|it| &it.result).chain(else_result.as_deref()).collect()
        }
        Expr::Function(call) => {
            let name = call.name.to_string();
            let chooses = CHOOSING.split(' ').any(|it| it.eq_ignore_ascii_case(&name));
            arguments(call).filter(|_| chooses).collect()
        }
        _ => Vec::new(),
    }
}

fn arguments(call: &Function) -> impl Iterator<Item = &Expr> {
    let list = match &call.args {
        FunctionArguments::List(list) => list.args.as_slice(),
        _ => &[],
    };
    list.iter().filter_map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr),
        _ => None,
    })
}
