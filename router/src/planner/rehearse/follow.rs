//! Global indexes that follow a change of rows which shards do by themselves: what the indexes have of these rows is
//! read before it, and again afterwards.

use super::{Changed, How, index::Indexed};
use crate::{
    bind::Facts,
    lexer::TokenKind,
    parse::Pieces,
    plan::{Follow, Refusal, ShardStatement},
    planner::{
        functions,
        strangers::{Strangers, WherePlace},
    },
    splice::Splicer,
    touch::{TouchedRows, Touches},
};
use shardline_model::{
    catalog::{Catalog, Table},
    id::ShardId,
    key::{Key, KeyCharset, KeyType, KeyUse, Literal},
    sql::quote_identifier,
};
use std::{ops::Range, sync::Arc};

/// The indexes of one table that a statement changes.
#[derive(Debug)]
pub(crate) struct Following {
    table: Arc<Table>,
    indexes: Vec<Indexed>,
    /// The table in the statement, with its alias.
    named: Range<usize>,
    place: WherePlace,
    /// The rows are there afterwards.
    stays: bool,
}

impl Following {
    /// None when the same rows would not be found twice.
    pub(crate) fn of(
        pieces: &Pieces<'_>,
        catalog: &Catalog,
        facts: &Facts,
        changed: &Changed,
    ) -> Option<Self> {
        let [instance] = facts.instances.as_slice() else { return None };
        let place = WherePlace::of_change(pieces);
        let condition = place.body.clone().unwrap_or(place.end..place.end);
        let start = instance.pieces.start;
        let end = match changed.how {
            How::Updates => (start..place.end).find(|at| pieces.is_word(*at, "SET"))?,
            How::Deletes => place.body.as_ref().map_or(place.end, |body| body.start - 1),
            How::Adds { .. } | How::Meets { .. } | How::UpdatesWhereFree => return None,
        };
        let limited = (place.end..pieces.len()).any(|at| pieces.is_word(at, "LIMIT"));
        let plain = start < end
            && !limited
            && !pieces.is(end.checked_sub(1)?, TokenKind::Comma)
            && functions::volatile_in(pieces, condition).is_none();
        let indexes = Indexed::of(catalog, std::slice::from_ref(changed)).ok()?;
        let stays = changed.how == How::Updates;
        plain.then(|| Self {
            table: changed.table.clone(),
            indexes,
            named: start..end,
            place,
            stays,
        })
    }

    /// The tables that hold the indexes.
    pub(crate) fn tables(&self) -> impl Iterator<Item = &Table> {
        self.indexes.iter().map(|index| index.own.as_ref())
    }

    /// What one execution on these shards asks before and after it.
    pub(crate) fn bind(
        &self,
        shards: &[ShardId],
        splicer: &Splicer<'_>,
        strangers: &Strangers,
        catalog: &Catalog,
    ) -> Result<Vec<Follow>, Refusal> {
        let named = splicer.text(self.named.clone());
        let one = |index: &Indexed| {
            let (outcome, head) = index.followed(&self.table, catalog)?;
            let before = shards.iter().map(|shard| {
                let own = splicer.with(strangers.edits(*shard));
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
            Ok(Follow {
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

impl Follow {
    /// What is written of the index where it gets and loses these rows. Values are as they came, the indexed ones first.
    pub fn touches<'r, V: AsRef<[u8]> + 'r>(
        &self,
        rows: impl Iterator<Item = &'r [Option<V>]>,
        catalog: &Catalog,
    ) -> Touches {
        let types = self.own.key_types().unwrap_or_default();
        let part = |(value, key_type): (&Option<V>, &KeyType)| {
            let value = value.as_ref()?.as_ref();
            let text = std::str::from_utf8(value).ok();
            let literal = match key_type {
                KeyType::Binary { .. } => Literal::Bytes(value.into()),
                // Others have bytes of their own for them.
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
        Touches::of_rows(&self.own, TouchedRows::of_table(&self.own, keys, &types, catalog))
    }
}
