//! Plans the [`RowChoice`] of a single-table locking read, UPDATE or DELETE with LIMIT.

use super::{
    compute::{columns, comparison::key_literal, lock::FetchLock},
    functions,
    ownership_filter::WherePosition,
    scatter::{ScatterForm, has_aggregate},
    shape,
    subplan::Subplan,
};
use crate::{
    bind::{BoundStatement, TableInstance, column_index, primary_key},
    conjunct::{ValueRef, piece_value},
    lexer::{SqlMode, TokenKind},
    parse::Pieces,
    plan::{KeyLiteral, KeyedStatements, RowChoice, shard_tag},
    route::Values,
    splice::{Edit, Splicer},
    table_refs,
    template::BindInput,
};
use shardline_model::{catalog::Table, id::ShardId, sql::quote_identifier};
use std::{ops::Range, sync::Arc};

/// Maximum number of rows that are chosen; their keys are held in memory.
const COUNT_MAX: u64 = 100_000;
/// Maximum number of rows that are chosen by primary key, each with a condition of its own.
const KEYS_MAX: u64 = 2_000;

/// The first rows of a table, as SQL text.
pub(crate) struct FirstRows<'a> {
    pub(crate) table: &'a Table,
    /// The table reference, with any alias and index hints.
    pub(crate) from: Vec<u8>,
    /// The same without hints.
    pub(crate) name: Vec<u8>,
    pub(crate) condition: Option<Vec<u8>>,
    /// The ORDER BY clause, or nothing.
    pub(crate) order_by: Vec<u8>,
    pub(crate) count: u64,
    pub(crate) lock: &'a str,
    /// See [`KeyedStatements::around`].
    pub(crate) around: [Vec<u8>; 2],
}

impl FirstRows<'_> {
    /// Plans the step; `None` if the rows are on one shard or cannot be merged in order.
    pub(crate) fn choice(self, input: &BindInput<'_>, mode: SqlMode) -> Option<Box<RowChoice>> {
        let (key, reads) = key_of(self.table).unwrap_or_default();
        let skips = self.lock.to_uppercase().ends_with("SKIP LOCKED");
        let most = if skips { KEYS_MAX } else { COUNT_MAX };
        if !(1..=most).contains(&self.count) || (skips && key.is_empty()) {
            return None;
        }
        let condition = self.condition.unwrap_or_else(|| b"TRUE".to_vec());
        let (tag, reads) = (shard_tag(ShardId(0)), reads + " FROM ");
        let head = [tag.as_bytes(), reads.as_bytes(), &self.from, b" WHERE "].concat();
        let sql = [&head[..], &condition, b" ", &self.order_by, b" LIMIT 1"].concat();
        let input = BindInput { sql: &sql, params: None, ids: None, ..*input };
        let mut candidates = Subplan::of(input, Some(&self.table.database), mode)?.scatter()?;
        for part in &mut candidates.parts {
            let rest = part.sql.strip_prefix(tag.as_bytes())?.strip_suffix(b"LIMIT 1")?;
            part.sql = [shard_tag(part.shard).as_bytes(), rest].concat();
        }
        candidates.merge.limit = None;
        let by_key = skips.then(|| {
            let hint = b" FORCE INDEX (PRIMARY) WHERE (";
            let lock = [reads.as_bytes(), &self.name, hint, &condition, b") AND "].concat();
            KeyedStatements { lock, around: self.around }
        });
        let (count, lock) = (self.count, self.lock.to_owned());
        Some(Box::new(RowChoice { count, candidates, key, lock, by_key }))
    }
}

/// The primary key's columns, and the select items that read them, each after a comma.
pub(super) fn key_of(table: &Table) -> Option<(Vec<(String, KeyLiteral)>, String)> {
    let (all, mut key, mut reads) = (columns::all(table).ok()?, Vec::new(), String::new());
    for name in &primary_key(table)?.columns {
        let column = table.column(name)?;
        let fetched = all.iter().find(|one| one.name == column.name)?;
        reads += &format!(",{}", columns::read(fetched, ""));
        key.push((column.name.clone(), key_literal(column)?));
    }
    Some((key, reads))
}

/// The clauses of a statement that determine its first rows.
#[derive(Debug)]
pub(crate) struct LimitedForm {
    table: Arc<Table>,
    /// The table's name, and the alias if there is one.
    name: (Range<usize>, Option<String>),
    from: Range<usize>,
    place: WherePosition,
    order_by: Range<usize>,
    limit: Range<usize>,
    /// LIMIT and OFFSET.
    count: Vec<ValueRef>,
}

impl LimitedForm {
    /// Locates the clauses of an UPDATE or DELETE; `None` if its rows cannot be chosen in advance.
    pub(crate) fn of_write(pieces: &Pieces<'_>, facts: &BoundStatement) -> Option<Self> {
        let (instance, place) = (only_table(facts)?, WherePosition::of_change(pieces));
        let start = instance.pieces.start;
        let end = match pieces.is_word(0, "UPDATE") {
            true => (start..place.end).find(|at| pieces.is_word(*at, "SET"))?,
            false => place.body.as_ref().map_or(place.end, |body| body.start - 1),
        };
        let limit = pieces.len().checked_sub(2).filter(|at| pieces.is_word(*at, "LIMIT"))?;
        // Under IGNORE, rows that fail do not count.
        if (1..4).any(|at| pieces.is_word(at, "IGNORE")) {
            return None;
        }
        let clauses = [start..end, place.end..limit, limit..pieces.len()];
        Self::checked(pieces, instance, place, clauses, &[limit + 1])
    }

    /// Locates the clauses of a locking read.
    pub(crate) fn of_read(pieces: &Pieces<'_>, form: &ScatterForm) -> Option<Self> {
        let (instance, shape) = (only_table(&form.facts)?, &form.shape);
        let limit = shape.limit.as_ref()?;
        let is_alias = |item: &Range<usize>| {
            let name = pieces.identifier(item.end - 1);
            let is_column = item.len() == 1 || pieces.is(item.end - 2, TokenKind::Dot);
            let is_named =
                name.is_none_or(|name| instance.table.iter().any(|it| it.column(&name).is_some()));
            let may_name = pieces.identifier(item.end - 1).is_some() && !is_column;
            is_named && (may_name || pieces.is(item.end - 1, TokenKind::String))
        };
        let is_grouped = shape.distinct
            || !shape.group_by.is_empty()
            || shape.having.is_some()
            || has_aggregate(pieces, 0..pieces.len());
        // A sort key could mean a select item that is named like a column.
        if is_grouped || (!shape.order_by.is_empty() && shape.items.iter().any(is_alias)) {
            return None;
        }
        let place = WherePosition { body: shape.condition.clone(), end: shape.filter_end };
        let end = place.body.as_ref().map_or(place.end, |body| body.start - 1);
        let clauses =
            [instance.pieces.start..end, shape.order_pieces.clone(), limit.pieces.clone()];
        let count: Vec<usize> = [limit.count].into_iter().chain(limit.offset).collect();
        let is_alone = instance.pieces.start == shape.list_end + 1;
        Self::checked(pieces, instance, place, clauses, &count).filter(|_| is_alone)
    }

    fn checked(
        pieces: &Pieces<'_>,
        instance: &TableInstance,
        place: WherePosition,
        [from, order_by, limit]: [Range<usize>; 3],
        count: &[usize],
    ) -> Option<Self> {
        let table = instance.table.clone()?;
        let is_column = |key: &shape::OrderItem| {
            let name = pieces.identifier(key.expr.end.saturating_sub(1));
            (key.expr.len() == 1
                || (key.expr.len() == 3 && pieces.is(key.expr.start + 1, TokenKind::Dot)))
                && name.is_some_and(|name| column_index(&table, &name).is_some())
        };
        let keys = shape::order_items(pieces, (order_by.start + 2).min(order_by.end)..order_by.end);
        let is_steady = functions::calls(pieces, 0..pieces.len(), functions::NONDETERMINISTIC)
            .is_none()
            && functions::calls(pieces, 0..pieces.len(), &["MATCH", "SYSDATE"]).is_none();
        let is_plain = table_refs::table_selector(pieces, instance.pieces.end).is_empty()
            && !from.clone().any(|at| pieces.is_any_word(at, &["JOIN", "USING"]));
        let count =
            count.iter().map(|at| piece_value(pieces, *at, false)).collect::<Option<_>>()?;
        let name = (instance.pieces.clone(), instance.aliased.then(|| instance.name.clone()));
        (is_steady && is_plain && keys.iter().all(is_column)).then_some(Self {
            table,
            name,
            from,
            place,
            order_by,
            limit,
            count,
        })
    }

    /// Plans the step for one execution. `splicer` renders the final statement of a read.
    pub(crate) fn bind(
        &self,
        input: &BindInput<'_>,
        values: &Values<'_>,
        splicer: &Splicer<'_>,
    ) -> Option<Box<RowChoice>> {
        let mut counts = self.count.iter().map(|value| values.count(*value));
        let count = counts.try_fold(0, |sum: u64, count| sum.checked_add(count?))?;
        let lock = FetchLock::of_query(splicer.pieces).unwrap_or(FetchLock::Update);
        let alias = self.name.1.as_ref().map(|alias| format!(" {}", quote_identifier(alias)));
        let alias = alias.unwrap_or_default().into_bytes();
        let name = [splicer.text(self.name.0.clone()), alias].concat();
        let head =
            [&splicer.text(0..self.from.start)[..], b" ", &name, b" FORCE INDEX (PRIMARY) WHERE "];
        let rows = FirstRows {
            table: &self.table,
            from: splicer.text(self.from.clone()),
            condition: self.place.body.clone().map(|body| splicer.text(body)),
            order_by: splicer.text(self.order_by.clone()),
            count,
            lock: lock.sql(),
            around: [head.concat(), splicer.text(self.place.end..splicer.pieces.len())],
            name,
        };
        rows.choice(input, values.mode)
    }

    /// Writes LIMIT the way [`RowChoice::narrow`] expects it.
    pub(crate) fn limit_edit(&self, count: u64) -> Edit {
        Edit { pieces: self.limit.clone(), text: format!("LIMIT {count}").into_bytes() }
    }
}

fn only_table(facts: &BoundStatement) -> Option<&TableInstance> {
    let [instance] = facts.instances.as_slice() else { return None };
    (instance.sharding().is_some() && facts.called.is_none()).then_some(instance)
}
