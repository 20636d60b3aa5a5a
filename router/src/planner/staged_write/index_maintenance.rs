//! Global index maintenance for pushed-down UPDATE and DELETE: the indexed columns of the affected
//! rows are read before the statement and again after it.

use super::{WriteKind, WriteTarget, index::TargetIndex};
use crate::{
    access_set::{AccessSet, AccessedRows},
    bind::BoundStatement,
    lexer::TokenKind,
    parse::Pieces,
    plan::{IndexMaintenance, Refusal, ShardStatement},
    planner::{
        functions,
        ownership_filter::{OwnershipFilter, WherePosition},
    },
    splice::Splicer,
};
use shardline_model::{
    catalog::{Catalog, Table},
    id::ShardId,
    key::{Key, KeyCharset, KeyType, KeyUse, Literal},
    sql::quote_identifier,
};
use std::{ops::Range, sync::Arc};

/// The global indexes to maintain for the table that a statement modifies.
#[derive(Debug)]
pub(crate) struct IndexMaintenanceForm {
    table: Arc<Table>,
    indexes: Vec<TargetIndex>,
    /// Token range of the table reference, including its alias.
    named: Range<usize>,
    place: WherePosition,
    /// Whether the rows still exist afterwards (UPDATE rather than DELETE).
    stays: bool,
}

impl IndexMaintenanceForm {
    /// Plans the maintenance; `None` if the condition might not select the same rows twice.
    pub(crate) fn of(
        pieces: &Pieces<'_>,
        catalog: &Catalog,
        facts: &BoundStatement,
        changed: &WriteTarget,
    ) -> Option<Self> {
        let [instance] = facts.instances.as_slice() else { return None };
        let place = WherePosition::of_change(pieces);
        let condition = place.body.clone().unwrap_or(place.end..place.end);
        let start = instance.pieces.start;
        let end = match changed.how {
            WriteKind::Update => (start..place.end).find(|at| pieces.is_word(*at, "SET"))?,
            WriteKind::Delete => place.body.as_ref().map_or(place.end, |body| body.start - 1),
            WriteKind::Insert { .. } | WriteKind::Upsert { .. } | WriteKind::UpdateIgnore => {
                return None;
            }
        };
        let limited = (place.end..pieces.len()).any(|at| pieces.is_word(at, "LIMIT"));
        let plain = start < end
            && !limited
            && !pieces.is(end.checked_sub(1)?, TokenKind::Comma)
            && functions::volatile_in(pieces, condition).is_none();
        let indexes = TargetIndex::of(catalog, std::slice::from_ref(changed)).ok()?;
        let stays = changed.how == WriteKind::Update;
        plain.then(|| Self {
            table: changed.table.clone(),
            indexes,
            named: start..end,
            place,
            stays,
        })
    }

    /// The tables that store the indexes.
    pub(crate) fn tables(&self) -> impl Iterator<Item = &Table> {
        self.indexes.iter().map(|index| index.own.as_ref())
    }

    /// Builds the queries to run on `shards` before and after one execution.
    pub(crate) fn bind(
        &self,
        shards: &[ShardId],
        splicer: &Splicer<'_>,
        unowned_filter: &OwnershipFilter,
        catalog: &Catalog,
    ) -> Result<Vec<IndexMaintenance>, Refusal> {
        let named = splicer.text(self.named.clone());
        let one = |index: &TargetIndex| {
            let (outcome, head) = index.maintenance_query(&self.table, catalog)?;
            let before = shards.iter().map(|shard| {
                let own = splicer.with(unowned_filter.edits(*shard));
                let (word, condition) = match &self.place.body {
                    Some(body) => (&b" WHERE "[..], own.text(body.clone())),
                    None => (&b" "[..], own.text(self.place.end..self.place.end)),
                };
                let sql = [head.as_bytes(), &named, word, &condition, b" FOR UPDATE"].concat();
                ShardStatement { shard: *shard, sql }
            });
            let full = format!(
                "{}.{}",
                quote_identifier(&self.table.database),
                quote_identifier(&self.table.name)
            );
            Ok(IndexMaintenance {
                outcome,
                before: before.collect(),
                after: self.stays.then(|| format!("{head}{full} WHERE ")),
                keys: index.found_by(&self.table)?,
                indexed: index.indexed(),
                own: index.own.clone(),
            })
        };
        self.indexes.iter().map(one).collect()
    }
}

impl IndexMaintenance {
    /// The write set for adding or removing these index rows (raw values, indexed columns first).
    pub fn touches<'r, V: AsRef<[u8]> + 'r>(
        &self,
        rows: impl Iterator<Item = &'r [Option<V>]>,
        catalog: &Catalog,
    ) -> AccessSet {
        let types = self.own.key_types().unwrap_or_default();
        let part = |(value, key_type): (&Option<V>, &KeyType)| {
            let value = value.as_ref()?.as_ref();
            let text = std::str::from_utf8(value).ok();
            let literal = match key_type {
                KeyType::Binary { .. } => Literal::Bytes(value.into()),
                // Non-ASCII characters have different bytes in latin1 than in UTF-8.
                KeyType::Text { charset, .. }
                    if *charset == KeyCharset::Latin1 && !value.is_ascii() =>
                {
                    return None;
                }
                KeyType::Collated(_, string) if !string.collation.is_utf8() => return None,
                _ => Literal::Text(text?.into()),
            };
            key_type.canonical(&literal, KeyUse::Store).ok()
        };
        let keys = rows.map(|row| row.iter().zip(&types).map(part).collect::<Option<Key>>());
        let keys = keys.collect::<Option<Vec<Key>>>().filter(|_| !types.is_empty());
        AccessSet::of_rows(&self.own, AccessedRows::of_table(&self.own, keys, &types, catalog))
    }
}
