//! SQL text with placeholders for procedure variables. As on the servers, a variable shadows a
//! column wherever a value is expected; table names, aliases and assigned columns are unaffected.

use super::{Destination, IntegerExpr, context};
use crate::{
    lexer::{SqlMode, TokenKind, push_space},
    parse::{self, Pieces, piece_of},
    plan::Refusal,
    planner::shape,
    template,
    walk::Walk,
};
use sqlparser::ast::{
    BinaryOperator, Expr, FunctionArguments, GroupByExpr, Ident, InTarget, LimitClause, ObjectName,
    OrderByExpr, Query, Select, SelectItem, SetExpr, Statement, Visitor,
};
use std::{
    collections::{BTreeMap, HashSet},
    ops::{ControlFlow, Range},
};

/// SQL text with placeholders for variables.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SqlTemplate {
    /// The fragments, in order.
    pub parts: Vec<Part>,
    /// The locally evaluable form, if this is an integer expression.
    pub simple: Option<IntegerExpr>,
    /// The column that each variable is assigned to, if any, in textual order.
    pub destinations: Vec<Option<Destination>>,
    /// Each variable that is compared with a column, and that column.
    pub compared: Vec<(usize, Destination)>,
    /// Each variable that is compared with another variable, and that one.
    pub compared_variables: Vec<(usize, usize)>,
    /// Whether it reads a column, or has a `COLLATE` clause.
    pub has_other_collations: bool,
    /// Whether it has a string whose collation prevails over a literal's, but not over a variable's.
    pub has_system_strings: bool,
}

/// The functions whose result has a collation of its own, or depends on the coercibility of an argument.
const SYSTEM_STRING_FUNCTIONS: [&str; 8] = [
    "COERCIBILITY",
    "CURRENT_USER",
    "DATABASE",
    "JSON_UNQUOTE",
    "SCHEMA",
    "SESSION_USER",
    "SYSTEM_USER",
    "USER",
];

/// A fragment of a [`SqlTemplate`].
#[derive(Clone, Debug, PartialEq)]
pub enum Part {
    /// Verbatim SQL.
    Sql(Vec<u8>),
    /// A variable's value.
    Value(usize, ValueForm),
}

/// How a variable's value is rendered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueForm {
    /// A bare literal, usable for routing; the column that it meets determines its type.
    Bare,
    /// Compared with something other than a column.
    Compared,
    /// Converted to the variable's declared type.
    Typed,
    /// An expression that ORDER BY and GROUP BY cannot mistake for a column position.
    Sorted,
    /// A result column, whose metadata shows the declared type.
    Shown,
    /// An operand of arithmetic.
    Number,
    /// An operand of a logical operator, or the condition of `IF()`.
    Truth,
    /// An argument of a string function.
    Text,
    /// One of the possible results of `IFNULL`, `CASE` and the like, which aggregate their types.
    Aggregated,
    /// An argument of a function that changes JSON.
    Json,
    /// An argument of a function that builds JSON.
    NewJson,
    /// A whole call of `UNIX_TIMESTAMP`, whose argument is the variable.
    UnixTime,
}

impl SqlTemplate {
    /// SQL without variables.
    pub fn plain(sql: &[u8]) -> Self {
        SqlTemplate { parts: vec![Part::Sql(sql.to_vec())], ..Self::default() }
    }

    /// The value of a variable.
    pub(super) fn of_variable(variable: usize) -> Self {
        SqlTemplate { parts: vec![Part::Value(variable, ValueForm::Typed)], ..Self::default() }
    }

    /// Prepends `sql`.
    pub(super) fn behind(mut self, sql: &[u8]) -> Self {
        self.parts.insert(0, Part::Sql(sql.to_vec()));
        self
    }

    /// Builds the comparison `variable = (self)`.
    pub(super) fn equals(self, variable: usize) -> Self {
        let equal = |simple| {
            let compared = Box::new(IntegerExpr::Variable(variable));
            IntegerExpr::Two(compared, super::integer_expr::Operator::Equal, Box::new(simple))
        };
        let simple = self.simple.clone().map(equal);
        let mut text = self.behind(b" = (");
        text.parts.insert(0, Part::Value(variable, ValueForm::Typed));
        text.parts.push(Part::Sql(b")".to_vec()));
        SqlTemplate { simple, ..text }
    }

    /// Returns the variable if the text consists of nothing else.
    pub fn variable(&self) -> Option<usize> {
        let filled = |part: &&Part| !matches!(part, Part::Sql(sql) if sql.trim_ascii().is_empty());
        let mut parts = self.parts.iter().filter(filled);
        match (parts.next(), parts.next()) {
            (Some(Part::Value(_, ValueForm::UnixTime)), _) => None,
            (Some(Part::Value(variable, _)), None) => Some(*variable),
            _ => None,
        }
    }
}

/// Resolves a name to a variable index.
pub(super) type Names<'a> = dyn Fn(&str) -> Option<usize> + 'a;

/// The prefix that turns an expression into a statement.
const BEFORE: &[u8] = b"SELECT ";

/// Finds the variables in an expression.
pub(super) fn expression(
    sql: &[u8],
    mode: SqlMode,
    names: &Names<'_>,
) -> Result<SqlTemplate, Refusal> {
    let statement = [BEFORE, sql].concat();
    let pieces = Pieces::of(&statement, mode)?;
    let parsed = parse::parse(&pieces);
    let simple = parsed.as_ref().ok().and_then(|parsed| {
        let Statement::Query(query) = &*parsed.statement else { return None };
        let SetExpr::Select(select) = &*query.body else { return None };
        match select.projection.as_slice() {
            [SelectItem::UnnamedExpr(expr)] if select.from.is_empty() => {
                IntegerExpr::of(expr, names)
            }
            _ => None,
        }
    });
    let mut text = with_places(&pieces, names, AliasScope::Inside)?;
    match text.parts.first_mut() {
        Some(Part::Sql(first)) if first.starts_with(BEFORE) && !sql.trim_ascii().is_empty() => {
            first.drain(..BEFORE.len());
        }
        _ => return Err(Refusal::syntax("missing expression", "add an expression")),
    }
    Ok(SqlTemplate { simple, ..text })
}

/// Finds the variables in a statement. A result can show the type of those that are `declared` with one.
pub(super) fn statement(
    sql: &[u8],
    mode: SqlMode,
    names: &Names<'_>,
    declared: &dyn Fn(usize) -> bool,
) -> Result<SqlTemplate, Refusal> {
    let pieces = Pieces::of(sql, mode)?;
    if pieces.is_word(0, "DO") {
        let list = expression(&sql[pieces.end_of(1)..], mode, names)?;
        return Ok(SqlTemplate { simple: None, ..list.behind(b"DO ") });
    }
    with_places(&pieces, names, AliasScope::All { declared })
}

/// Finds the variables in a query whose rows are not sent to the client.
pub(super) fn query(sql: &[u8], mode: SqlMode, names: &Names<'_>) -> Result<SqlTemplate, Refusal> {
    with_places(&Pieces::of(sql, mode)?, names, AliasScope::Inside)
}

/// Which select items get an alias to keep their name when a variable is substituted.
#[derive(Clone, Copy)]
enum AliasScope<'a> {
    All {
        declared: &'a dyn Fn(usize) -> bool,
    },
    /// Only those of subqueries.
    Inside,
}

fn with_places(
    pieces: &Pieces<'_>,
    names: &Names<'_>,
    which: AliasScope<'_>,
) -> Result<SqlTemplate, Refusal> {
    let named = |index: usize| {
        let around = [index.wrapping_sub(1), index + 1];
        let alone = !around.iter().any(|beside| pieces.is(*beside, TokenKind::Dot))
            && !pieces.is(index + 1, TokenKind::LeftParen);
        alone && pieces.identifier(index).is_some_and(|name| names(&name).is_some())
    };
    let Some(first) = (0..pieces.len()).find(|index| named(*index)) else {
        return Ok(SqlTemplate::plain(pieces.sql));
    };
    let parsed = parse::parse(pieces).map_err(|unknown| {
        let name = pieces.identifier(first).unwrap_or_default();
        Refusal::not_supported(
            format!("cannot determine whether '{name}' is a variable: {}", unknown.reason),
            "rename the variable so that no other name in the statement matches it",
        )
    })?;
    let assigned = context::assigned(&parsed.statement).into_iter();
    let destinations =
        assigned.filter_map(|(value, column)| Some((place(value)?, column))).collect();
    let mut finder = VariableFinder {
        names,
        found: BTreeMap::new(),
        bare: HashSet::new(),
        items: Vec::new(),
        converted: BTreeMap::new(),
        compared: BTreeMap::new(),
        compared_pieces: Vec::new(),
        tables: Vec::new(),
        has_other_collations: false,
        destinations,
    };
    // This visitor never breaks.
    let _ = parsed.statement.walk(&mut finder);
    // The tree omits the document of JSON_TABLE.
    let tables =
        (0..pieces.len()).filter_map(|at| Some(at + 2..parse::json_table(pieces, at)? - 1));
    let documents = tables.filter_map(|inside| pieces.split_commas(inside).into_iter().next());
    for at in documents.flatten().filter(|at| named(*at)) {
        let variable = pieces.identifier(at).and_then(|name| names(&name));
        finder.found.extend(variable.map(|it| (at, (it, ValueForm::Typed))));
    }
    let aliases = match which {
        AliasScope::All { .. } => finder.aliases(&parsed.statement, pieces),
        // Skip the expression itself, which directly follows SELECT.
        AliasScope::Inside => {
            finder.items.iter().filter(|at| **at > 1).map(|at| *at..*at + 1).collect()
        }
    };
    if let AliasScope::All { declared } = which
        && matches!(&*parsed.statement, Statement::Query(_))
    {
        let shown = shape::of(pieces).map_or_else(Vec::new, |shape| shape.items);
        let shown = shown.into_iter().flatten().chain(finder.items.iter().copied());
        for piece in shown.collect::<Vec<_>>() {
            if let Some((variable, form @ ValueForm::Typed)) = finder.found.get_mut(&piece)
                && declared(*variable)
            {
                *form = ValueForm::Shown;
            }
        }
    }
    Ok(finder.written(pieces, aliases))
}

struct VariableFinder<'a> {
    names: &'a Names<'a>,
    /// The pieces that are variables, each with its variable index and form.
    found: BTreeMap<usize, (usize, ValueForm)>,
    /// Pieces typed by their context (true), or that are columns and not variables (false).
    bare: HashSet<(usize, bool)>,
    /// Variables that form an unaliased select item.
    items: Vec<usize>,
    /// Pieces that an operator or function converts.
    converted: BTreeMap<usize, ValueForm>,
    /// Pieces that are compared, each with the name of the other operand if that is a column.
    compared: BTreeMap<usize, Option<String>>,
    /// Pieces that are compared with another name, and the piece of that name.
    compared_pieces: Vec<(usize, usize)>,
    /// The parts of the name of each table.
    tables: Vec<Vec<String>>,
    has_other_collations: bool,
    /// Pieces that are assigned to a column.
    destinations: BTreeMap<usize, Destination>,
}

/// The call that replaces `->` or `->>` after the variable at `index`, since they accept no literal.
fn extraction(pieces: &Pieces<'_>, index: usize) -> Option<(&'static str, &'static str)> {
    match (pieces.kind(index + 1)?, pieces.kind(index + 2)?) {
        (TokenKind::Arrow, TokenKind::String) => Some(("JSON_EXTRACT(", ")")),
        (TokenKind::LongArrow, TokenKind::String) => Some(("JSON_UNQUOTE(JSON_EXTRACT(", "))")),
        _ => None,
    }
}

/// The call of `UNIX_TIMESTAMP` whose argument is the variable at `index`.
fn unix_time_call(pieces: &Pieces<'_>, index: usize) -> Option<Range<usize>> {
    let name = index.checked_sub(2)?;
    let is_call = pieces.is_word(name, "UNIX_TIMESTAMP")
        && !pieces.is(name.wrapping_sub(1), TokenKind::Dot)
        && pieces.is(index - 1, TokenKind::LeftParen)
        && pieces.is(index + 1, TokenKind::RightParen);
    is_call.then_some(name..index + 2)
}

fn place(expr: &Expr) -> Option<usize> {
    match expr {
        Expr::Identifier(name) => piece_of(&name.span),
        Expr::Nested(inner) => place(inner),
        _ => None,
    }
}

impl VariableFinder<'_> {
    fn bare<'e>(&mut self, exprs: impl IntoIterator<Item = &'e Expr>) {
        self.bare.extend(exprs.into_iter().filter_map(place).map(|piece| (piece, true)));
    }

    fn column_name(&self, expr: &Expr) -> Option<String> {
        match expr {
            Expr::Identifier(name) if (self.names)(&name.value).is_none() => {
                Some(name.value.clone())
            }
            Expr::CompoundIdentifier(parts) => parts.last().map(|it| it.value.clone()),
            _ => None,
        }
    }

    fn compare<'e>(&mut self, values: impl IntoIterator<Item = &'e Expr>, other: &Expr) {
        for piece in values.into_iter().filter_map(place) {
            self.bare.insert((piece, true));
            self.compared.insert(piece, self.column_name(other));
            self.compared_pieces.extend(place(other).map(|other| (piece, other)));
        }
    }

    fn sorted(&mut self, expr: &Expr) {
        if let Expr::Identifier(name) = expr {
            self.add(name, ValueForm::Sorted);
        }
    }

    fn add(&mut self, name: &Ident, form: ValueForm) {
        if let Some((piece, variable)) = piece_of(&name.span).zip((self.names)(&name.value)) {
            self.found.entry(piece).or_insert((variable, form));
        }
    }

    /// Returns the select items that contain variables and need an alias.
    fn aliases(&self, statement: &Statement, pieces: &Pieces<'_>) -> Vec<Range<usize>> {
        let own = |index: &usize| *index..*index + 1;
        let mut aliases: Vec<_> = self.items.iter().map(own).collect();
        let Statement::Query(query) = statement else { return aliases };
        let SetExpr::Select(select) = &*query.body else { return aliases };
        let Some(shape) = shape::of(pieces) else { return aliases };
        for (range, item) in shape.items.iter().zip(&select.projection) {
            let filled = self.found.range(range.clone()).next().is_some();
            if filled && range.len() > 1 && matches!(item, SelectItem::UnnamedExpr(_)) {
                aliases.push(range.clone());
            }
        }
        aliases
    }

    fn written(&self, pieces: &Pieces<'_>, aliases: Vec<Range<usize>>) -> SqlTemplate {
        let aliases: BTreeMap<usize, Range<usize>> =
            aliases.into_iter().map(|item| (item.end, item)).collect();
        let (mut parts, mut sql, mut copied) = (Vec::new(), Vec::new(), 0);
        for index in 0..=pieces.len() {
            if let Some(item) = aliases.get(&index) {
                let end = pieces.end_of(index);
                sql.extend_from_slice(pieces.sql.get(copied..end).unwrap_or_default());
                copied = end;
                sql.push(b' ');
                sql.extend(template::alias(pieces, item).text);
            }
            let Some((variable, form)) = self.found.get(&index) else { continue };
            if self.bare.contains(&(index, false)) {
                continue;
            }
            let bare = matches!(form, ValueForm::Typed | ValueForm::Shown)
                && self.bare.contains(&(index, true));
            let form = match self.compared.get(&index) {
                _ if !bare => *form,
                Some(None) => ValueForm::Compared,
                Some(Some(_)) | None => ValueForm::Bare,
            };
            let form = self
                .converted
                .get(&index)
                .copied()
                .filter(|_| form != ValueForm::Shown)
                .unwrap_or(form);
            let call = unix_time_call(pieces, index);
            let form = if call.is_some() { ValueForm::UnixTime } else { form };
            let replaced = call.unwrap_or(index..index + 1);
            let start = pieces.start_of(replaced.start);
            sql.extend_from_slice(pieces.sql.get(copied..start).unwrap_or_default());
            copied = pieces.end_of(replaced.end);
            let extraction = extraction(pieces, index);
            if let Some((before, _)) = extraction {
                push_space(&mut sql);
                sql.extend(before.bytes());
            }
            parts.push(Part::Sql(std::mem::take(&mut sql)));
            parts.push(Part::Value(*variable, form));
            if let Some((_, after)) = extraction {
                sql = [b",", pieces.text(index + 2), after.as_bytes()].concat();
                copied = pieces.end_of(index + 3);
            }
        }
        sql.extend_from_slice(pieces.sql.get(copied..).unwrap_or_default());
        parts.push(Part::Sql(sql));
        parts.retain(|part| !matches!(part, Part::Sql(sql) if sql.is_empty()));
        let variables = self.found.keys().filter(|piece| !self.bare.contains(&(**piece, false)));
        let destinations = variables.map(|piece| self.destinations.get(piece).cloned()).collect();
        let compared = self.compared.iter().filter_map(|(piece, column)| {
            Some((
                self.found.get(piece)?.0,
                Destination::named(column.clone()?, self.tables.clone()),
            ))
        });
        let variable = |piece: &usize| Some(self.found.get(piece)?.0);
        let pairs =
            self.compared_pieces.iter().filter_map(|it| variable(&it.0).zip(variable(&it.1)));
        SqlTemplate {
            parts,
            compared_variables: pairs.collect(),
            simple: None,
            destinations,
            compared: compared.collect(),
            has_other_collations: self.has_other_collations,
            has_system_strings: (0..pieces.len()).any(|at| {
                pieces.is_any_word(at, &SYSTEM_STRING_FUNCTIONS)
                    || matches!(pieces.kind(at), Some(TokenKind::Introducer | TokenKind::LongArrow))
            }),
        }
    }
}

impl Visitor for VariableFinder<'_> {
    type Break = ();

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        match &query.limit_clause {
            Some(LimitClause::LimitOffset { limit, offset, .. }) => {
                self.bare(limit.iter().chain(offset.iter().map(|offset| &offset.value)));
            }
            Some(LimitClause::OffsetCommaLimit { offset, limit }) => self.bare([offset, limit]),
            None => {}
        }
        if let SetExpr::Values(values) = &*query.body {
            for row in &values.rows {
                self.bare(row.content.iter());
            }
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_relation(&mut self, name: &ObjectName) -> ControlFlow<()> {
        self.tables.push(context::parts(name));
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<()> {
        for item in &select.projection {
            if let SelectItem::UnnamedExpr(Expr::Identifier(name)) = item
                && (self.names)(&name.value).is_some()
            {
                self.items.extend(piece_of(&name.span));
            }
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_order_by_expr(&mut self, key: &OrderByExpr) -> ControlFlow<()> {
        self.sorted(&key.expr);
        ControlFlow::Continue(())
    }

    fn pre_visit_group_by(&mut self, group_by: &GroupByExpr) -> ControlFlow<()> {
        if let GroupByExpr::Expressions(keys, _) = group_by {
            keys.iter().for_each(|key| self.sorted(key));
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        let results = (context::results(expr), ValueForm::Aggregated);
        for (operands, form) in std::iter::once(results).chain(context::operands(expr)) {
            self.converted
                .extend(operands.into_iter().filter_map(place).map(|piece| (piece, form)));
        }
        match expr {
            Expr::Identifier(name) => {
                self.has_other_collations |= (self.names)(&name.value).is_none();
                self.add(name, ValueForm::Typed);
            }
            Expr::CompoundIdentifier(_) | Expr::Collate { .. } => self.has_other_collations = true,
            Expr::BinaryOp { left, op, right } => {
                use BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, NotEq, Spaceship};
                if matches!(op, Eq | NotEq | Lt | LtEq | Gt | GtEq | Spaceship) {
                    self.compare([&**left], right);
                    self.compare([&**right], left);
                }
            }
            Expr::Like { expr, pattern, .. } => {
                let column = self.column_name(expr);
                self.compared.extend(place(pattern).map(|piece| (piece, column)));
            }
            Expr::In { expr, target: InTarget::List(list), .. } => self.compare(list, expr),
            Expr::Between { expr, low, high, .. } => self.compare([&**low, &**high], expr),
            // VALUES(column) and DEFAULT(column) refer to columns.
            Expr::Function(call)
                if matches!(&call.args, FunctionArguments::List(_))
                    && ["VALUES", "VALUE", "DEFAULT"]
                        .iter()
                        .any(|name| call.name.to_string().eq_ignore_ascii_case(name)) =>
            {
                let mut columns = Vec::new();
                let _ = call.args.walk_expressions(|inner| {
                    columns.extend(place(inner));
                    ControlFlow::<()>::Continue(())
                });
                self.bare.extend(columns.into_iter().map(|piece| (piece, false)));
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }
}
