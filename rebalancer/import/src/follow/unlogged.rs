//! Reads the stored generated values that a binlog omits, as that of MariaDB 11.8 does for an UPDATE.
//! They show in which time zone a row was written.
//!
//! The origin may have a later version of the row by now. Its change then follows in the binlog, so
//! the last change of each row gets the right values.

use super::batch::RowChange;
use crate::{error::Result, job::Position, link::Link, row_text::RowText, shape::Shape};
use shardline_model::import::Side;
use shardline_replicate::key::{KEYS_MAX, Key};
use std::{
    collections::BTreeMap,
    slice,
    sync::Arc,
    time::{Duration, Instant},
};

/// How long a logged transaction may stay invisible, as while it waits for a replica.
const VISIBLE_WITHIN: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

impl Link {
    /// Completes the changes up to the transaction at `at`. Returns false if some may stay wrong.
    pub(super) async fn read_unlogged(
        &mut self,
        changes: &mut [RowChange],
        at: &Position,
    ) -> Result<bool> {
        let mut incomplete =
            Vec::from_iter(changes.iter_mut().filter(|it| it.lacks_generated_values()));
        incomplete.sort_by_key(|it| Arc::as_ptr(&it.shape));

        let mut is_exact = self.wait_until_visible(at).await?;
        let tables = incomplete.chunk_by_mut(|one, other| Arc::ptr_eq(&one.shape, &other.shape));
        for changes in tables.flat_map(|it| it.chunks_mut(KEYS_MAX)) {
            let shape = changes[0].shape.clone();
            let rows = Vec::from_iter(changes.iter_mut().filter_map(|it| it.after.as_mut()));
            is_exact &= match self.complete(&shape, rows).await {
                // The origin has a later definition.
                Err(error) if error.is_rejection() => false,
                completed => completed?,
            };
        }
        Ok(is_exact)
    }

    async fn complete(&mut self, shape: &Shape, rows: Vec<&mut RowText>) -> Result<bool> {
        let keys = Vec::from_iter(rows.iter().map(|row| row.key(&shape.key)));
        let current = self.read_current(shape, &keys).await?;
        // A logged key and a selected one may have different literals.
        let has_other_literals = current.keys().any(|it| !keys.contains(it));
        let mut is_exact = true;
        for (row, key) in rows.into_iter().zip(&keys) {
            let found = match current.get(key) {
                None if has_other_literals => {
                    self.read_current(shape, slice::from_ref(key)).await?.into_values().next()
                }
                found => found.cloned(),
            };
            match found {
                Some(found) => *row = shape.with_generated_of(row, &found),
                // A cascade changes a key without an entry in the binlog.
                None => {
                    is_exact &=
                        shape.zoned.iter().all(|it| !it.create.contains("ON UPDATE CASCADE"));
                }
            }
        }
        Ok(is_exact)
    }

    async fn read_current(
        &mut self,
        shape: &Shape,
        keys: &[Key],
    ) -> Result<BTreeMap<Key, RowText>> {
        let table = shape.keyed();
        let sql = format!(
            "SELECT {} FROM {} WHERE {}",
            shape.select_list(),
            table.from,
            table.key.any_of(keys)
        );
        let mut rows = BTreeMap::new();
        self.origin
            .each_row(shape, &sql, |row| drop(rows.insert(row.key(&shape.key), row.clone())))
            .await?;
        Ok(rows)
    }

    /// A server sends a transaction before reads see it. A cluster does not.
    async fn wait_until_visible(&mut self, at: &Position) -> Result<bool> {
        if self.origin.side == Side::Cluster || self.origin.is_shardline() {
            return Ok(true);
        }
        let deadline = Instant::now() + VISIBLE_WITHIN;
        while !at.precedes(&self.log.visible().await?) {
            if Instant::now() >= deadline {
                return Ok(false);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(true)
    }
}
