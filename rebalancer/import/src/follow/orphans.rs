//! Collects the child rows that deletes have cascaded to, so that one statement deletes many. It can
//! follow all other changes, until a child row is written with such a parent key again. No I/O.

use crate::{
    row_text::RowText,
    shape::{LeafCascade, Shape},
    writer::Step,
};
use shardline_codec::ColumnCodec;
use shardline_replicate::key::{KEYS_MAX, Key, KeyColumns};
use std::collections::{BTreeMap, BTreeSet};

/// The deleted parent keys of each foreign key, by their [`comparable`] form.
#[derive(Default)]
pub(super) struct Orphans(BTreeMap<LeafCascade, BTreeMap<Key, BTreeSet<Key>>>);

/// A form that is the same for keys that a server finds equal, under any collation. Only integers,
/// UUIDs and binary strings have one.
fn comparable(key: &Key) -> Option<Key> {
    let form = |literal: &String| {
        let text = literal.trim_start_matches("_binary x").trim_matches('\'');
        let is_plain = text.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
        is_plain.then(|| text.to_ascii_lowercase())
    };
    key.iter().map(form).collect()
}

impl Orphans {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the children of a deleted row. Returns false if its cascade must run in its place.
    pub(super) fn add(&mut self, parent: &Shape, row: &RowText) -> bool {
        let keys = parent.leaf_cascades.as_ref().and_then(|cascades| {
            let keys = cascades.iter().map(|it| (it, row.key(&it.referenced)));
            keys.map(|(it, key)| Some((it, comparable(&key)?, key))).collect::<Option<Vec<_>>>()
        });
        let Some(keys) = keys else { return false };
        for (cascade, form, key) in keys {
            self.0.entry(cascade.clone()).or_default().entry(form).or_default().insert(key);
        }
        true
    }

    /// Whether the statements might delete a row that is written now.
    pub(super) fn may_include(&self, child: &Shape, row: &RowText) -> bool {
        self.0.iter().filter(|(it, _)| it.child == child.name).any(|(cascade, deleted)| {
            let place = |name: &String| {
                child.columns.iter().position(|it| it.name.eq_ignore_ascii_case(name))
            };
            let Some(places) = cascade.columns.iter().map(place).collect::<Option<Vec<_>>>() else {
                return true;
            };
            let key = row.key(&places);
            !key.iter().any(|it| it == "NULL")
                && comparable(&key).is_none_or(|it| deleted.contains_key(&it))
        })
    }

    pub(super) fn steps(self) -> Vec<Step> {
        let mut steps = Vec::new();
        for (cascade, deleted) in self.0 {
            let columns: KeyColumns =
                cascade.columns.into_iter().map(|it| (it, ColumnCodec::Printed)).collect();
            for keys in Vec::from_iter(deleted.into_values().flatten()).chunks(KEYS_MAX) {
                steps.push(Step::DeleteOrphans(format!(
                    "DELETE FROM {} WHERE {}",
                    cascade.child.quoted(),
                    columns.any_of(keys)
                )));
            }
        }
        steps
    }
}
