//! Finds the strings of a statement that keep their own collation. The others are compared or combined
//! with a column and take its collation; they must stay literals, to select shards and use indexes.

use crate::{
    lexer::TokenKind,
    parse::{self, Pieces, piece_of},
    table_refs,
    walk::Walk,
};
use shardline_model::{
    catalog::{Catalog, Column, Table},
    sql::quote_identifier,
};
use sqlparser::ast::{
    BinaryOperator, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, Statement,
    Visitor,
};
use std::{collections::BTreeSet, ops::ControlFlow, ptr};

/// Functions whose string arguments are formats, paths or dates. Many need a literal for their type.
const PARSING: &[&str] = &[
    "ADDTIME",
    "CONVERT_TZ",
    "DATE",
    "DATEDIFF",
    "DATE_FORMAT",
    "EXTRACTVALUE",
    "FORMAT",
    "FROM_UNIXTIME",
    "GET_FORMAT",
    "JSON_VALUE",
    "NAME_CONST",
    "STR_TO_DATE",
    "SUBTIME",
    "TIME",
    "TIMEDIFF",
    "TIMESTAMP",
    "TIMESTAMPDIFF",
    "TIME_FORMAT",
    "TO_CHAR",
    "UNIX_TIMESTAMP",
    "UPDATEXML",
];
/// Keywords that an operand follows.
const BEFORE_OPERANDS: &[&str] =
    &["AND", "BETWEEN", "CASE", "ELSE", "LIKE", "OR", "REGEXP", "SELECT", "THEN", "WHEN", "WHERE"];
/// Functions whose result prevails over a literal, as a column does.
const SYSTEM_CONSTANTS: &[&str] = &["CURRENT_ROLE", "CURRENT_USER", "DATABASE", "USER", "VERSION"];
/// Functions whose result does not have the collation of their arguments.
const CONSUMING: &[&str] = &[
    "CHAR_LENGTH",
    "CHARSET",
    "COLLATION",
    "COUNT",
    "FIELD",
    "FIND_IN_SET",
    "HEX",
    "INSTR",
    "LENGTH",
    "LOCATE",
    "MD5",
    "OCTET_LENGTH",
    "REGEXP_INSTR",
    "REGEXP_LIKE",
    "STRCMP",
];

/// Returns the pieces of the strings and parameters that no column gives a collation.
pub(crate) fn uncoerced(
    pieces: &Pieces<'_>,
    database: Option<&str>,
    catalog: &Catalog,
) -> BTreeSet<usize> {
    let Ok(parsed) = parse::parse(pieces) else { return in_expressions(pieces) };
    let table = |name: std::ops::Range<usize>| {
        let (database, own) = table_refs::named(pieces, &name, database)?;
        let end = table_refs::table_selector(pieces, name.end).end;
        let alias = table_refs::alias(pieces, end).and_then(|at| pieces.identifier(at));
        let table = &**catalog.table(&database, &own)?;
        Some((alias.map_or(own, Into::into), table))
    };
    let mut finder = Finder {
        pieces,
        tables: table_refs::tables(pieces).into_iter().filter_map(table).collect(),
        is_query: matches!(*parsed.statement, Statement::Query(_)),
        open: Vec::new(),
        found: BTreeSet::new(),
    };
    // This visitor never breaks.
    let _ = parsed.statement.walk(&mut finder);
    finder.found
}

/// Returns the strings and parameters that are certainly operands, for a statement that cannot be parsed.
/// One that meets a column still yields to it, but no longer selects a shard.
fn in_expressions(pieces: &Pieces<'_>) -> BTreeSet<usize> {
    use TokenKind::{Comma, Equal, Greater, GreaterEqual, LeftParen, Less, LessEqual, NotEqual};
    let (mut found, mut at) = (BTreeSet::new(), 1);
    while at < pieces.len() {
        let before = at - 1;
        let takes_literals = pieces.is_any_word(before, PARSING)
            || pieces.is_any_word(before, &["AGAINST", "COLUMNS"])
            || pieces.text(before).to_ascii_uppercase().starts_with(b"ST_");
        if takes_literals && pieces.is(at, LeftParen) {
            at = pieces.after_parenthesis(at);
            continue;
        }
        let follows_operator = pieces.is_any_word(before, BEFORE_OPERANDS)
            || [Comma, LeftParen, Equal, NotEqual, Less, LessEqual, Greater, GreaterEqual]
                .iter()
                .any(|it| pieces.is(before, *it));
        let is_string = matches!(pieces.kind(at), Some(TokenKind::String | TokenKind::Parameter));
        let is_path = pieces.is_word(at + 1, "COLUMNS");
        let is_count = pieces.is_word(at.saturating_sub(3), "LIMIT");
        if is_string && follows_operator && !is_path && !is_count {
            found.insert(at);
        }
        at += 1;
    }
    found
}

/// Operands that a server converts to one collation.
#[derive(Default)]
struct Operands {
    strings: Vec<usize>,
    /// Whether one of them has a collation that prevails over a literal's.
    has_column: bool,
}

/// An expression whose operands are being visited.
#[derive(Default)]
struct OpenExpression {
    operands: Operands,
    /// The conditions of a CASE or IF(), which are not part of its result.
    conditions: Vec<*const Expr>,
    compared: Operands,
    is_predicate: bool,
}

struct Finder<'a> {
    pieces: &'a Pieces<'a>,
    /// The statement's tables, by the names that qualify their columns.
    tables: Vec<(String, &'a Table)>,
    is_query: bool,
    open: Vec<OpenExpression>,
    found: BTreeSet<usize>,
}

impl Finder<'_> {
    fn keep(&mut self, operands: Operands) {
        if !operands.has_column {
            self.found.extend(operands.strings);
        }
    }

    /// Returns the stored column of this name. A view's computed column may be a literal itself.
    fn column(&self, parts: &[Ident]) -> Option<&Column> {
        let (name, qualifiers) = parts.split_last()?;
        let quoted = quote_identifier(&name.value);
        let is_stored = |select: &str| select.contains(&format!(".{quoted} AS {quoted}"));
        self.tables
            .iter()
            .filter(|(alias, _)| qualifiers.last().is_none_or(|it| it.value == *alias))
            .filter(|(_, table)| table.view.as_deref().is_none_or(is_stored))
            .find_map(|(_, table)| table.column(&name.value))
    }

    /// Returns what an expression contributes to the collation of the one that contains it.
    fn result(&mut self, expr: &Expr, open: OpenExpression) -> Operands {
        let of_column = |column: Option<&Column>| {
            // A comparison converts the string to the type of any column.
            let is_compared = self.open.last().is_some_and(|it| it.is_predicate);
            let has_column = column.is_some_and(|it| {
                is_compared || it.collation.is_some() || it.type_name() == "json"
            });
            Operands { strings: Vec::new(), has_column }
        };
        match expr {
            Expr::Identifier(name) => of_column(self.column(std::slice::from_ref(name))),
            Expr::CompoundIdentifier(parts) => of_column(self.column(parts)),
            Expr::Value(value) => {
                let is_string = |at: &usize| {
                    matches!(self.pieces.kind(*at), Some(TokenKind::String | TokenKind::Parameter))
                };
                let is_escape = |at: usize| at > 0 && self.pieces.is_word(at - 1, "ESCAPE");
                let at = piece_of(&value.span).filter(is_string).filter(|at| !is_escape(*at));
                Operands { strings: Vec::from_iter(at), has_column: false }
            }
            Expr::Cast { .. } | Expr::Convert { .. } | Expr::Collate { .. } => {
                Operands { strings: Vec::new(), has_column: true }
            }
            Expr::Function(_) if is_named(expr, SYSTEM_CONSTANTS) => {
                Operands { strings: Vec::new(), has_column: true }
            }
            Expr::Function(_) if is_parsing(expr) => Operands::default(),
            Expr::Function(_) if !is_named(expr, CONSUMING) => open.operands,
            Expr::BinaryOp { op: BinaryOperator::StringConcat, .. }
            | Expr::Case { .. }
            | Expr::Nested(_)
            | Expr::Subquery(_)
            | Expr::Substring { .. }
            | Expr::Trim { .. }
            | Expr::Tuple(_) => open.operands,
            _ => {
                if open.is_predicate || matches!(expr, Expr::Function(_) | Expr::Position { .. }) {
                    self.keep(open.operands);
                }
                Operands::default()
            }
        }
    }
}

impl Visitor for Finder<'_> {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        let conditions = conditions(expr).into_iter().map(ptr::from_ref).collect();
        let is_predicate = is_predicate(expr);
        self.open.push(OpenExpression { conditions, is_predicate, ..OpenExpression::default() });
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        let mut open = self.open.pop().unwrap_or_default();
        self.keep(std::mem::take(&mut open.compared));
        let result = self.result(expr, open);
        match self.open.last_mut() {
            Some(outer) => {
                let is_condition = outer.conditions.contains(&ptr::from_ref(expr));
                let into = if is_condition { &mut outer.compared } else { &mut outer.operands };
                into.strings.extend(result.strings);
                into.has_column |= result.has_column;
            }
            // Elsewhere the value is stored, and takes the collation of its column.
            None if self.is_query => self.keep(result),
            None => {}
        }
        ControlFlow::Continue(())
    }
}

fn name_of(expr: &Expr) -> Option<String> {
    let Expr::Function(function) = expr else { return None };
    Some(function.name.0.last()?.as_ident()?.value.to_ascii_uppercase())
}

fn is_named(expr: &Expr, names: &[&str]) -> bool {
    name_of(expr).is_some_and(|name| names.contains(&name.as_str()))
}

fn is_parsing(expr: &Expr) -> bool {
    is_named(expr, PARSING) || name_of(expr).is_some_and(|it| it.starts_with("ST_"))
}

fn is_predicate(expr: &Expr) -> bool {
    use BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, NotEq, Spaceship};
    matches!(
        expr,
        Expr::BinaryOp { op: Eq | NotEq | Lt | LtEq | Gt | GtEq | Spaceship, .. }
            | Expr::AllOp { .. }
            | Expr::AnyOp { .. }
            | Expr::Between { .. }
            | Expr::In { .. }
            | Expr::Like { .. }
            | Expr::RLike { .. }
    )
}

fn conditions(expr: &Expr) -> Vec<&Expr> {
    match expr {
        Expr::Case { operand, conditions, .. } => operand
            .as_deref()
            .into_iter()
            .chain(conditions.iter().map(|it| &it.condition))
            .collect(),
        Expr::Function(function) if is_named(expr, &["IF"]) => match &function.args {
            FunctionArguments::List(list) => match list.args.first() {
                Some(FunctionArg::Unnamed(FunctionArgExpr::Expr(first))) => vec![first],
                _ => Vec::new(),
            },
            _ => Vec::new(),
        },
        _ => Vec::new(),
    }
}
