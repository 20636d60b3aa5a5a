//! Two-stage plans for cross-shard groups that need more than plain aggregates: HAVING, DISTINCT,
//! or expressions and ordering over aggregates. The proxy merges the partial groups, and one server
//! computes the rest with its own arithmetic, collations and types. Only groups are transferred.
//!
//! The statement is split in two. The inner query selects every group key, column and plain
//! aggregate needed; the outer query reads them as columns `_0`, `_1`, ... of one table.

mod rollup;

use super::subplan::Subplan;
use crate::{
    bind::{BoundColumn, BoundStatement, column_parts, same_name},
    lexer::TokenKind,
    parse::{self, Pieces, piece_of},
    plan::{Compute, MergedGroupsTable, ShardSql, StatementTraits, TableName},
    planner::{
        functions,
        scatter::{
            ScatterForm, has_aggregate,
            item::{Aggregate, AggregateFunction, Item, ItemKind, comparison, kind_of, same},
            weight::Comparison,
        },
    },
    splice::{Edit, Splicer},
    template::{BindInput, Editor, alias},
    walk::Walk,
};
use shardline_model::{catalog::Column, sql::quote_qualified};
use sqlparser::ast::{Expr, Visitor};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::{ControlFlow, Range},
};

/// Name of the temporary table of merged groups.
pub(super) const TABLE: &str = "_shardline_groups";

/// Builds the plan for one execution; `None` if all rows must be materialized instead.
pub(crate) fn bind(
    form: &ScatterForm,
    traits: StatementTraits,
    editor: &Editor<'_>,
) -> Option<Compute> {
    if traits.locks || !is_more_than_plain(form, &editor.pieces().ok()?) {
        return None;
    }
    let (sql, groups) = split(form, editor, TABLE.into())?;
    Some(Compute::of_groups(
        ShardSql::Edited { sql, keeps_parameters: false },
        traits,
        vec![groups],
    ))
}

/// Splits a grouped query into the outer SQL, without parameters, and the groups in `table`.
pub(super) fn split(
    form: &ScatterForm,
    editor: &Editor<'_>,
    table: String,
) -> Option<(Vec<u8>, MergedGroupsTable)> {
    let pieces = editor.pieces().ok()?;
    let has_star = form.items.iter().any(|item| matches!(item.kind, ItemKind::Star(_)));
    if has_star
        || makes_json(form, &pieces)
        || functions::calls(&pieces, 0..pieces.len(), functions::NONDETERMINISTIC).is_some()
    {
        return None;
    }
    let mut splicer = editor.splicer(&pieces, Vec::new(), true);
    // Drop the inserted select-item aliases; the writer adds its own.
    splicer.edits.take_insertions();
    let table = TableName { database: form.facts.instances.first()?.database.clone(), table };
    let mut writer = GroupQueryWriter::new(form, &pieces, splicer)?;
    let statement = writer.statement(&table)?;
    let groups = writer.groups();
    let sql = [&groups, ALL_ROWS].concat();
    let input = BindInput { sql: &sql, params: None, ids: None, ..*editor.input };
    let scatter = Subplan::of(input, form.database.as_deref(), pieces.mode)?.scatter()?;
    let make = format!("CREATE TEMPORARY TABLE {} AS ", full_name(&table)).into_bytes();
    let make = [&make, groups.as_slice(), b" LIMIT 0"].concat();
    Some((
        statement,
        MergedGroupsTable {
            table,
            make,
            scatter,
            reads_through: false,
            totals: form.shape.rollup,
            shown: writer.shown,
        },
    ))
}

/// Whether a JSON function's argument would lose its JSON or boolean type in the groups table.
fn makes_json(form: &ScatterForm, pieces: &Pieces<'_>) -> bool {
    let may_be_json = |at: usize| {
        let mut columns = form.facts.columns().filter(|column| column.column_type == "longtext");
        pieces.is_any_word(at, &["MIN", "MAX", "GROUP_CONCAT"])
            || pieces
                .identifier(at)
                .is_some_and(|name| columns.any(|column| same_name(&column.name, &name)))
    };
    form.items.iter().any(|item| {
        functions::makes_json(pieces, item.expr.clone()) && item.expr.clone().any(may_be_json)
    })
}

/// Whether the query is grouped and needs more than a merge of plain aggregates.
fn is_more_than_plain(form: &ScatterForm, pieces: &Pieces<'_>) -> bool {
    let shape = &form.shape;
    let around = form.items.iter().any(|item| item.kind == ItemKind::AroundAggregate);
    let plain = form.items.iter().any(|item| matches!(item.kind, ItemKind::Aggregate(_)));
    let order = shape.order_by.iter().map(|key| key.expr.clone());
    let clauses = order.chain(shape.having.clone());
    let aggregates =
        around || plain || clauses.into_iter().any(|clause| has_aggregate(pieces, clause));
    (aggregates || !shape.group_by.is_empty())
        && (around
            || shape.rollup
            || shape.distinct
            || shape.having.is_some()
            || !shape.order_by.is_empty())
}

/// Overrides `sql_select_limit`, which applies only to the client's result.
pub(crate) const ALL_ROWS: &[u8] = b" LIMIT 18446744073709551615";

pub(crate) fn full_name(table: &TableName) -> String {
    quote_qualified(&table.database, &table.table)
}

/// Whether the column's values survive a round trip through their text form.
pub(crate) fn round_trips_as_text(column: &Column) -> bool {
    let kind = column.column_type.split(|letter: char| !letter.is_ascii_alphabetic()).next();
    !matches!(kind, Some("float" | "timestamp" | "bit"))
}

fn name(number: usize) -> Vec<u8> {
    format!("`_{number}`").into_bytes()
}

/// Positions of the column references and other identifiers in a statement.
struct ColumnReferences<'a> {
    facts: &'a BoundStatement,
    pieces: &'a Pieces<'a>,
    /// Column references by first token: the end token (exclusive) and the column.
    columns: BTreeMap<usize, (usize, BoundColumn)>,
    /// Tokens of the other identifiers: select-list aliases and unresolved names.
    others: BTreeSet<usize>,
}

impl Visitor for ColumnReferences<'_> {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        let ends = match expr {
            Expr::Identifier(ident) => Some((ident, ident)),
            Expr::CompoundIdentifier(idents) => idents.first().zip(idents.last()),
            _ => None,
        };
        let Some((first, last)) = ends else { return ControlFlow::Continue(()) };
        let Some(parts) = column_parts(expr, self.pieces) else { return ControlFlow::Continue(()) };
        let (Some(first), Some(last)) = (piece_of(&first.span), piece_of(&last.span)) else {
            return ControlFlow::Break(());
        };
        match self.facts.column(0, &parts) {
            Some(bound) => _ = self.columns.insert(first, (last + 1, bound)),
            None => _ = self.others.insert(first),
        }
        ControlFlow::Continue(())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Clause {
    Items,
    Having,
    Order,
}

struct GroupQueryWriter<'a> {
    form: &'a ScatterForm,
    pieces: &'a Pieces<'a>,
    splicer: Splicer<'a>,
    names: ColumnReferences<'a>,
    /// The GROUP BY expressions.
    keys: Vec<Range<usize>>,
    /// The select list of the inner query.
    selected: Vec<Vec<u8>>,
    /// For each result column, its index in `selected`, if it is one of those.
    shown: Vec<Option<usize>>,
}

impl<'a> GroupQueryWriter<'a> {
    fn new(form: &'a ScatterForm, pieces: &'a Pieces<'a>, splicer: Splicer<'a>) -> Option<Self> {
        let parsed = parse::parse(pieces).ok()?;
        let (columns, others) = (BTreeMap::new(), BTreeSet::new());
        let mut names = ColumnReferences { facts: &form.facts, pieces, columns, others };
        if parsed.statement.walk(&mut names).is_break() {
            return None;
        }
        let mut writer = Self {
            form,
            pieces,
            splicer,
            names,
            keys: Vec::new(),
            selected: Vec::new(),
            shown: Vec::new(),
        };
        let keys = form.shape.group_by.iter().map(|key| writer.key(key.clone()));
        writer.keys = keys.collect::<Option<_>>()?;
        Some(writer)
    }

    /// Resolves a GROUP BY key to its expression. Columns take precedence over aliases.
    fn key(&self, key: Range<usize>) -> Option<Range<usize>> {
        if key.len() > 1 || self.names.columns.contains_key(&key.start) {
            return key.clone().all(|index| !self.names.others.contains(&index)).then_some(key);
        }
        let item = match self.pieces.kind(key.start)? {
            TokenKind::Integer => {
                let place: usize =
                    std::str::from_utf8(self.pieces.text(key.start)).ok()?.parse().ok()?;
                self.form.items.get(place.checked_sub(1)?)?
            }
            _ => self.item_named(key.start)?,
        };
        (!matches!(item.kind, ItemKind::Star(_) | ItemKind::Constant)).then(|| item.expr.clone())
    }

    /// The select item whose alias is the identifier at token `index`.
    fn item_named(&self, index: usize) -> Option<&'a Item> {
        let name = self.pieces.identifier(index)?.to_lowercase();
        let named = |item: &&Item| item.alias.as_ref().is_some_and(|a| a.to_lowercase() == name);
        self.form.items.iter().find(named)
    }

    /// Returns the groups-table column for an expression, adding it if needed.
    fn column(&mut self, text: Vec<u8>) -> Vec<u8> {
        let known = self.selected.iter().position(|one| *one == text);
        let number = known.unwrap_or_else(|| {
            self.selected.push(text);
            self.selected.len() - 1
        });
        name(number)
    }

    /// Renders the inner query, which selects the groups.
    fn groups(&self) -> Vec<u8> {
        let mut sql = b"SELECT ".to_vec();
        for (number, text) in self.selected.iter().enumerate() {
            sql.extend_from_slice(if number > 0 { b", " } else { b"" });
            sql.extend_from_slice(text);
            sql.extend_from_slice(&[b" AS ".as_slice(), &name(number)].concat());
        }
        let shape = &self.form.shape;
        sql.push(b' ');
        sql.extend_from_slice(&self.splicer.text(shape.list_end..shape.filter_end));
        for (number, key) in self.keys.iter().enumerate() {
            sql.extend_from_slice(if number > 0 { b", " } else { b" GROUP BY " });
            sql.extend_from_slice(&self.splicer.text(key.clone()));
        }
        sql
    }

    /// Renders the outer query, which reads the groups from `table`.
    fn statement(&mut self, table: &TableName) -> Option<Vec<u8>> {
        let form = self.form;
        let mut sql = b"SELECT ".to_vec();
        sql.extend_from_slice(if form.shape.distinct { b"DISTINCT " } else { b"" });
        for (number, (item, range)) in form.items.iter().zip(&form.shape.items).enumerate() {
            sql.extend_from_slice(if number > 0 { b", " } else { b"" });
            let text = match item.kind {
                ItemKind::Constant => self.splicer.text(item.expr.clone()),
                _ => self.text(item.expr.clone(), Clause::Items)?,
            };
            let shown = match item.kind {
                ItemKind::Aggregate(_) => self.column(self.splicer.text(item.expr.clone())),
                _ => text.clone(),
            };
            self.shown.push((0..self.selected.len()).find(|number| name(*number) == shown));
            sql.extend_from_slice(&text);
            sql.push(b' ');
            sql.extend_from_slice(&self.name_of(item, range));
        }
        sql.extend_from_slice(format!(" FROM {}", full_name(table)).as_bytes());
        if form.shape.rollup {
            sql.extend_from_slice(&self.with_rollup()?);
        }
        if let Some(having) = form.shape.having.clone() {
            sql.extend_from_slice(b" WHERE ");
            sql.extend_from_slice(&self.text(having, Clause::Having)?);
        }
        for (number, key) in form.shape.order_by.iter().enumerate() {
            sql.extend_from_slice(if number > 0 { b", " } else { b" ORDER BY " });
            sql.extend_from_slice(&self.order(key.expr.clone())?);
            sql.extend_from_slice(if key.descending { b" DESC" } else { b"" });
        }
        if let Some(limit) = &form.shape.limit {
            sql.push(b' ');
            sql.extend_from_slice(&self.splicer.text(limit.pieces.clone()));
        }
        if self.selected.is_empty() {
            self.column(b"COUNT(*)".to_vec());
        }
        Some(sql)
    }

    /// The alias clause that preserves the column name that the client expects.
    fn name_of(&self, item: &Item, range: &Range<usize>) -> Vec<u8> {
        match (&item.alias, &item.kind) {
            (Some(_), _) => self.splicer.text(item.expr.end..range.end),
            (None, ItemKind::Column(_)) => {
                let last = range.end - 1..range.end;
                [b"AS ".as_slice(), &self.splicer.text(last)].concat()
            }
            // A string literal names its own column, without the quotes.
            (None, ItemKind::Constant) if !self.pieces.is(range.start, TokenKind::Parameter) => {
                Vec::new()
            }
            (None, _) => alias(self.pieces, range).text,
        }
    }

    /// Rewrites an ORDER BY key. Aliases take precedence over columns.
    fn order(&mut self, key: Range<usize>) -> Option<Vec<u8>> {
        if key.len() == 1 {
            let kind = self.pieces.kind(key.start)?;
            // Positions remain valid: the select list keeps its length.
            let kept = kind == TokenKind::Integer || self.item_named(key.start).is_some();
            if kept {
                return Some(self.splicer.text(key));
            }
            if kind == TokenKind::Parameter {
                return None;
            }
        }
        self.text(key, Clause::Order)
    }

    /// Rewrites part of a clause to read columns of the groups table.
    fn text(&mut self, range: Range<usize>, clause: Clause) -> Option<Vec<u8>> {
        let facts = &self.form.facts;
        if let Some(key) = self.key_like(range.clone()) {
            return self.plain(key);
        }
        if matches!(kind_of(self.pieces, range.clone(), facts), ItemKind::Aggregate(_)) {
            return self.aggregate(range);
        }
        let (mut edits, mut index) = (Vec::new(), range.start);
        while index < range.end {
            let (end, text) = if let Some(end) = self.key_at(index, range.end)? {
                (end, self.plain(index..end)?)
            } else if has_aggregate(self.pieces, index..index + 1) {
                let end = self.pieces.after_parenthesis(index + 1);
                (end, self.aggregate_within(index..end)?)
            } else if let Some((end, bound)) = self.names.columns.get(&index).copied() {
                self.check_name(index..end, bound, clause)?;
                (end, self.plain(index..end)?)
            } else if self.names.others.contains(&index) {
                (index + 1, self.other(index, clause)?)
            } else {
                index += 1;
                continue;
            };
            edits.push(Edit { pieces: index..end, text });
            index = end;
        }
        Some(self.splicer.with(edits).text(range))
    }

    /// The group key that equals the expression in `range`.
    fn key_like(&self, range: Range<usize>) -> Option<Range<usize>> {
        let is_it = |key: &&Range<usize>| {
            same(self.pieces, (*key).clone(), range.clone(), &self.form.facts)
        };
        self.keys.iter().find(is_it).cloned()
    }

    /// The end of a non-column group key starting at `index`; outer `None` if unsupported.
    fn key_at(&self, index: usize, end: usize) -> Option<Option<usize>> {
        let is_column = |key: &Range<usize>| {
            self.names.columns.get(&key.start).is_some_and(|(behind, _)| *behind == key.end)
        };
        let found = self.keys.iter().filter(|key| !is_column(key)).find(|key| {
            let here = index..index + key.len();
            here.end <= end && same(self.pieces, (*key).clone(), here, &self.form.facts)
        });
        let Some(key) = found else { return Some(None) };
        // `a * b + 1` does not contain the expression `b + 1`.
        let behind = index + key.len();
        let is_call = self.pieces.is(index + 1, TokenKind::LeftParen)
            && self.pieces.after_parenthesis(index + 1) == behind;
        let is_argument = matches!(self.pieces.text(index - 1), b"(" | b",")
            && matches!(self.pieces.text(behind), b")" | b",");
        if !is_call && !is_argument {
            return None;
        }
        // Inside an expression, a quotient has more digits than its column.
        let divides = |index: usize| self.pieces.text(index) == b"/";
        // Whether the key is NULL there in a ROLLUP row depends on the server.
        (!key.clone().any(divides) && !self.form.shape.rollup).then_some(Some(index + key.len()))
    }

    /// Rewrites a group key, or a column that takes its value from any row of the group.
    fn plain(&mut self, range: Range<usize>) -> Option<Vec<u8>> {
        let range = if self.form.shape.rollup { self.key_like(range)? } else { range };
        if let Some((end, bound)) = self.names.columns.get(&range.start)
            && *end == range.end
            && !self.form.facts.definition(*bound).is_some_and(round_trips_as_text)
        {
            return None;
        }
        let text = self.splicer.text(range);
        Some(self.column(text))
    }

    /// Rewrites a standalone aggregate.
    fn aggregate(&mut self, range: Range<usize>) -> Option<Vec<u8>> {
        let ItemKind::Aggregate(aggregate) = kind_of(self.pieces, range.clone(), &self.form.facts)
        else {
            return None;
        };
        // The groups-table column would lose precision.
        if matches!(aggregate.function, AggregateFunction::Dispersion(_)) {
            return None;
        }
        if matches!(aggregate.function, AggregateFunction::Min | AggregateFunction::Max) {
            let of = self.names.columns.range(aggregate.argument.clone());
            let mut of = of.filter_map(|(_, (_, bound))| self.form.facts.definition(*bound));
            if !of.all(round_trips_as_text) {
                return None;
            }
        }
        if self.form.shape.rollup {
            return self.total(&aggregate, range);
        }
        let text = self.splicer.text(range);
        Some(self.column(text))
    }

    /// Rewrites an aggregate inside an expression, where AVG has more digits than its column.
    fn aggregate_within(&mut self, range: Range<usize>) -> Option<Vec<u8>> {
        let ItemKind::Aggregate(aggregate) = kind_of(self.pieces, range.clone(), &self.form.facts)
        else {
            return None;
        };
        // MAX of an ENUM is a string, but its column would be an ENUM again.
        let is_enum = matches!(aggregate.function, AggregateFunction::Min | AggregateFunction::Max)
            && comparison(self.pieces, aggregate.argument.clone(), &self.form.facts)
                == Comparison::Enum;
        if is_enum || aggregate.hides_digits(self.pieces, &self.form.facts) {
            return None;
        }
        if aggregate.function != AggregateFunction::Average {
            return self.aggregate(range);
        }
        // MySQL rounds a quotient before using it, but not an AVG.
        if !self.pieces.mode.is_mariadb() {
            return None;
        }
        if self.form.shape.rollup {
            return self.total(&aggregate, range);
        }
        let (sum, count) = self.sum_and_count(&aggregate);
        Some([b"(", sum.as_slice(), b"/", &count, b")"].concat())
    }

    /// The SUM and COUNT columns from which an average is computed.
    fn sum_and_count(&mut self, aggregate: &Aggregate) -> (Vec<u8>, Vec<u8>) {
        let open = if aggregate.distinct { "(DISTINCT " } else { "(" };
        let argument = self.splicer.text(aggregate.argument.clone());
        let call = |name: &str| [name.as_bytes(), open.as_bytes(), &argument, b")"].concat();
        (self.column(call("SUM")), self.column(call("COUNT")))
    }

    /// Checks that a name resolves to column `bound` in `clause` and is allowed there.
    fn check_name(&self, range: Range<usize>, bound: BoundColumn, clause: Clause) -> Option<()> {
        let is_it = |item: &Item| item.kind == ItemKind::Column(bound);
        let hidden = range.len() == 1
            && clause != Clause::Items
            && self.item_named(range.start).is_some_and(|item| !is_it(item));
        let is_key = || {
            let keys = self.keys.iter().filter_map(|key| self.names.columns.get(&key.start));
            keys.into_iter().any(|(_, key)| *key == bound)
        };
        let known = clause != Clause::Having || self.form.items.iter().any(is_it) || is_key();
        (!hidden && known).then_some(())
    }

    /// Expands a select-list alias, in the clauses that allow aliases.
    fn other(&mut self, index: usize, clause: Clause) -> Option<Vec<u8>> {
        let item = self.item_named(index).filter(|_| clause != Clause::Items)?;
        let text = match item.kind {
            ItemKind::Aggregate(_) => self.aggregate_within(item.expr.clone())?,
            _ => self.text(item.expr.clone(), Clause::Items)?,
        };
        Some([b"(", text.as_slice(), b")"].concat())
    }
}
