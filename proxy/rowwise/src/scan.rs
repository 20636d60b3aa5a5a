//! A server reads each row of a plain scan only after it has written the previous one. By then, a referential
//! action may have deleted it, or made it match the condition or cease to.

use crate::{
    Host, Outcome, Run, TypedValue,
    clauses::Clauses,
    row::TableInfo,
    sql::{columns_read, with_columns},
    streaming::RowFilter,
};
use shardline_model::{
    catalog::Table,
    details::{ForeignKey, ReferentialAction},
    id::TableId,
};
use shardline_router::{
    lexer::{SqlMode, TokenKind},
    write_plan::{TableChange, positions},
    write_statement::{Change, Insert, Sql},
};
use std::ops::Range;

/// How a DELETE without a sort or a join finds its rows.
#[derive(Clone)]
pub(crate) struct Scan {
    pub(crate) table: TableId,
    pub(crate) alias: Option<String>,
    pub(crate) condition: Sql,
}

impl Scan {
    pub(crate) fn of(change: &Change, mode: SqlMode) -> Option<Self> {
        let [target] = &change.targets[..] else { return None };
        let sql = as_query(change);
        let query = Clauses::of(&sql, mode).filter(|it| {
            target.assignments.is_empty()
                && !it.is_join()
                && !it.reads(&target.table, false)
                && it.follows_key_order(Some(&target.table))
        })?;
        let condition = query.condition()?;

        // Without LIMIT or a range of the primary key, a server sorts the rows and tests none again.
        let table = &*target.table;
        let read =
            columns_read(&condition, (table, target.alias.as_deref().unwrap_or(&table.name)), mode);
        let reads_key = positions(table, table.primary_key()).iter().any(|it| read.contains(it));
        let sorts = change.is_ordered() && query.clause("LIMIT").is_empty() && !reads_key;
        (!sorts).then(|| Self { table: table.id, alias: target.alias.clone(), condition })
    }
}

fn as_query(change: &Change) -> Sql {
    [b"SELECT 1 FROM ", &change.selection[..], b" ", &change.order_and_limit].concat()
}

fn has_action(key: &ForeignKey, action: ReferentialAction) -> bool {
    key.on_delete == action || key.on_update == action
}

/// Whether a change's referential actions, at any depth, change the table.
fn reaches(change: &TableChange, table: TableId) -> bool {
    change.actions().flat_map(|it| &it.change).any(|it| it.table.id == table || reaches(it, table))
}

fn nulled_columns(table: &Table) -> Vec<usize> {
    let keys = table.foreign_keys().iter().filter(|it| has_action(it, ReferentialAction::SetNull));
    keys.flat_map(|it| positions(table, &it.columns)).collect()
}

fn is_call(query: &Clauses<'_>, at: usize) -> bool {
    let has_arguments = query.is(at, TokenKind::Word) && query.is(at + 1, TokenKind::LeftParen);
    query.tokens.is_keyword(at, "CASE")
        || (has_arguments && !query.tokens.is_any_keyword(at, &["IN", "AND", "OR", "NOT"]))
}

/// Whether a DELETE in the order of the primary key scans that key. Without LIMIT, or through the index of a
/// foreign key, a server finds and sorts all rows first.
fn scans_primary_key(query: &Clauses<'_>, table: &Table, alias: &str) -> bool {
    let nulled = nulled_columns(table);
    let uses_index = |range: Range<usize>| {
        let read = columns_read(query.text(range.clone()), (table, alias), query.tokens.mode);
        read.iter().all(|it| nulled.contains(it)) && !range.into_iter().any(|at| is_call(query, at))
    };
    !query.clause("LIMIT").is_empty() && !query.conjuncts().into_iter().any(uses_index)
}

/// Returns a query's condition so that it also holds for the rows that SET NULL may make it hold for.
/// `None` if there can be none.
fn widened(query: &Clauses<'_>, table: &Table, alias: &str) -> Option<Sql> {
    let (nulled, tokens) = (nulled_columns(table), &query.tokens);
    let may_accept_null =
        |at: usize| tokens.text(at) == b"<=>" || tokens.is_keyword(at, "IS") || is_call(query, at);

    let (mut conjuncts, mut is_wider) = (Vec::new(), false);
    for range in query.conjuncts() {
        let own = query.text(range.clone());
        let null = |at| nulled.contains(&at).then(|| b"NULL".to_vec());
        let later = with_columns(own, (table, alias), tokens.mode, null);
        let differs =
            later.trim_ascii() != own.trim_ascii() && range.into_iter().any(may_accept_null);
        is_wider |= differs;
        conjuncts.push(if differs {
            [b"((", own, b") OR (", &later, b"))"].concat()
        } else {
            [b"(", own, b")"].concat()
        });
    }
    is_wider.then(|| conjuncts.join(&b" AND "[..]))
}

impl<H: Host> Run<'_, H> {
    /// Returns a DELETE that also locks the rows which its own actions may make it match, and the test of each row.
    pub(crate) fn widened_delete(&self, change: &Change) -> Option<(Change, RowFilter)> {
        let scan = Scan::of(change, self.settings.mode)?;
        let own = self.plan.changes.first().filter(|it| reaches(it, scan.table))?;
        let sql = as_query(change);
        let query = Clauses::of(&sql, self.settings.mode)?;
        let alias = scan.alias.as_deref().unwrap_or(&own.table.name);
        if change.is_ordered() && !scans_primary_key(&query, &own.table, alias) {
            return None;
        }
        let condition = widened(&query, &own.table, alias)?;
        let wider = Change {
            selection: [query.text(query.tables()), b" WHERE ", &condition].concat(),
            order_and_limit: query.text(query.clause("ORDER")).to_vec(),
            ..change.clone()
        };
        Some((wider, RowFilter::new(scan.condition, query.limit()?)))
    }

    /// Runs an INSERT .. SELECT for each row of its source, if its referential actions may change that table.
    pub(crate) async fn insert_scanned(
        &mut self,
        insert: &Insert,
        info: &TableInfo,
        query: &[u8],
        total: &mut Outcome,
    ) -> Result<bool, H::Failure> {
        let is_changed = |table: &Table| {
            let is_child = |it| {
                has_action(it, ReferentialAction::Cascade)
                    || has_action(it, ReferentialAction::SetNull)
            };
            self.settings.checks_foreign_keys
                && self.plan.tables.get(&table.id).is_some_and(|it| it.is_written)
                && table.foreign_keys().iter().any(is_child)
        };
        let query = Clauses::of(query, self.settings.mode)
            .filter(|it| it.is_plain_scan() && !it.reads(&insert.table, true));
        let Some(query) = query else { return Ok(false) };
        let source = query.first_table(self.plan.database.as_deref(), self.catalog);
        let source = source.filter(|it| {
            is_changed(it.0)
                && !it.0.primary_key().is_empty()
                && query.follows_key_order(Some(it.0))
        });
        let (Some((table, name)), Some((offset, count))) = (source, query.limit()) else {
            return Ok(false);
        };

        let source = self.info(table);
        let alias = String::from_utf8_lossy(name.rsplit(|it| *it == b'.').next().unwrap_or(name))
            .replace('`', "");
        let own = query.condition().unwrap_or_else(|| b"TRUE".to_vec());
        let order = Some(query.text(query.clause("ORDER"))).filter(|it| !it.is_empty());
        let keys = [
            format!("SELECT {} FROM ", source.select_list("")).as_bytes(),
            query.text(query.tables()),
            b" WHERE ",
            widened(&query, table, &alias).as_ref().filter(|_| offset == 0).unwrap_or(&own),
            b" ",
            order.unwrap_or(source.key_order("").as_bytes()),
            format!(" LIMIT {offset}, {} LOCK IN SHARE MODE", i64::MAX).as_bytes(),
        ]
        .concat();
        let head = query.text(0..query.tables().end);

        let mut pages = self.open_rows(&keys, false).await?;
        loop {
            let page = self.host.next_rows(&mut pages).await?;
            if page.is_empty() {
                return Ok(true);
            }
            for values in page {
                if total.counts.is_some_and(|(records, _)| records >= count) {
                    return Ok(true);
                }
                let key = source
                    .locate(&[&source.row(&mut values.into_iter().map(TypedValue::into_literal))]);
                let one = [head, b" WHERE (", &own, b") AND ", key.as_bytes()].concat();
                self.insert_from(insert, info, &one, total).await?;
            }
        }
    }
}
