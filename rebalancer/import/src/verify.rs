//! Compares both sides while the origin takes writes.
//!
//! Each chunk's rows are compared by checksum. A row that differs is read again after the target has
//! caught up. If it still differs, it is read with the origin's binlog position under a shared lock,
//! and compared when the target is at that position. That settles it even for a hot row.

use crate::{
    copy::Cursor,
    error::Result,
    job::{self, DifferingRow, LISTED_MAX, Name, Verification},
    link::Link,
    row_text::RowText,
    server::Server,
    shape::{Key, Shape},
    tracker::Tracker,
};
use shardline_base::unix_s;
use std::{
    collections::{BTreeSet, HashMap},
    time::Instant,
};
use xxhash_rust::xxh3::xxh3_128;

/// How often differing rows are read again before they are locked.
const RECHECKS: usize = 2;
/// The number of keys in one query.
const KEYS_MAX: usize = 200;
/// With more differing rows than this in one chunk, none is locked, and a repair copies the table.
const LOCKED_MAX: usize = 500;

/// The rows that only one side has, by checksum.
#[derive(Default)]
struct Unmatched {
    /// The origin's, with their keys.
    origin: HashMap<u128, Key>,
    target: BTreeSet<Key>,
}

impl Unmatched {
    fn of_origin(&mut self, shape: &Shape, row: &RowText) {
        self.origin.insert(xxh3_128(row.text()), row.values(&shape.key));
    }

    fn of_target(&mut self, shape: &Shape, row: &RowText) {
        if self.origin.remove(&xxh3_128(row.text())).is_none() {
            self.target.insert(row.values(&shape.key));
        }
    }

    fn keys(mut self) -> Vec<Key> {
        self.target.extend(self.origin.into_values());
        self.target.into_iter().collect()
    }
}

async fn rows_where(server: &mut Server, shape: &Shape, sql: &[u8]) -> Result<Vec<RowText>> {
    let mut rows = Vec::new();
    server.each_row(shape, sql, |row| rows.push(row.clone())).await.map(|()| rows)
}

impl Link {
    /// Compares all tables, and with `repairs`, makes the target equal.
    pub(crate) async fn verify(&mut self, repairs: bool, tracker: &mut Tracker) -> Result<()> {
        let (databases, mut result) =
            (tracker.job.settings.databases.clone(), Verification::default());
        // A change that raises the suspicion again may be in a table that is already compared.
        let is_conclusive = repairs || self.target.side == shardline_model::import::Side::Source;
        let was_suspect = is_conclusive && std::mem::take(&mut tracker.job.checkpoint.is_suspect);
        let verified = async {
            let names = |tables: Vec<crate::tables::Listed>| {
                BTreeSet::from_iter(tables.into_iter().map(|it| it.name))
            };
            let wanted = names(self.origin.tables(&databases).await?);
            self.catch_up(tracker).await?;
            let present = names(self.target.tables(&databases).await?);
            for name in wanted.union(&present) {
                self.verify_table(name, repairs, &mut result, tracker)
                    .await
                    .map_err(|it| it.during(format!("verify {name}")))?;
            }
            Ok(())
        };
        let verified: Result<()> = verified.await;
        tracker.job.checkpoint.is_suspect |= was_suspect && verified.is_err();
        verified?;
        if repairs {
            tracker.job.checkpoint.partial.clear();
        }
        tracker.job.verification = Some(Verification { at_unix_s: unix_s(), ..result });
        Ok(())
    }

    /// The names of a table's columns on each side, after the target has caught up.
    async fn columns(&mut self, name: &Name, tracker: &mut Tracker) -> Result<[Vec<String>; 2]> {
        let names = |it: Option<shardline_ddl::information_schema::Definition>| {
            it.into_iter().flat_map(|it| it.columns).map(|column| column.name).collect()
        };
        let wanted = names(self.origin.definition(name).await?);
        self.catch_up(tracker).await?;
        Ok([wanted, names(self.target.definition(name).await?)])
    }

    async fn verify_table(
        &mut self,
        name: &Name,
        repairs: bool,
        result: &mut Verification,
        tracker: &mut Tracker,
    ) -> Result<()> {
        let mut columns = self.columns(name, tracker).await?;
        if columns[0] != columns[1] {
            // A schema change may have come between the reads.
            columns = self.columns(name, tracker).await?;
        }
        if columns[0] != columns[1] {
            let example = "the table's columns".to_owned();
            result.add(name, example, difference(&columns[0], &columns[1]), repairs);
            return if repairs {
                self.copy_anew(std::slice::from_ref(name), tracker).await
            } else {
                Ok(())
            };
        }
        if columns[0].is_empty() {
            return Ok(());
        }
        result.tables += 1;
        let (shape, mut cursor) = (self.target.shape(name, None).await?, Cursor::new(Key::new()));
        while !cursor.is_done {
            let (began, after, mut unmatched) =
                (Instant::now(), cursor.after.clone(), Unmatched::default());
            let bytes = cursor
                .next(&mut self.origin, &shape, |row| unmatched.of_origin(&shape, row))
                .await?;
            result.rows += unmatched.origin.len() as u64;
            let last = if cursor.is_done { &Key::new() } else { &cursor.after };
            let sql = shape.select(&shape.between(&after, last), None);
            self.target.each_row(&shape, &sql, |row| unmatched.of_target(&shape, row)).await?;
            let keys = self.recheck(&shape, unmatched.keys(), tracker).await?;
            if keys.len() > LOCKED_MAX {
                keys.iter()
                    .for_each(|key| result.add(name, condition(&shape, key), "changed", repairs));
                if repairs {
                    return self.copy_anew(std::slice::from_ref(name), tracker).await;
                }
            }
            for key in keys.iter().filter(|_| keys.len() <= LOCKED_MAX) {
                if let Some(difference) = self.compare_locked(&shape, key, repairs, tracker).await?
                {
                    result.add(name, condition(&shape, key), difference, repairs);
                }
            }
            self.catch_up(tracker).await?;
            tracker.throttle(bytes, began).await;
        }
        Ok(())
    }

    /// Returns those of `keys` whose rows differ even after the target has caught up.
    async fn recheck(
        &mut self,
        shape: &Shape,
        mut keys: Vec<Key>,
        tracker: &mut Tracker,
    ) -> Result<Vec<Key>> {
        for _ in 0..RECHECKS {
            if keys.is_empty() {
                break;
            }
            let queries = keys
                .chunks(KEYS_MAX)
                .map(|keys| shape.select(&shape.any_of(&shape.key, keys), None));
            let (queries, mut unmatched) = (Vec::from_iter(queries), Unmatched::default());
            for sql in &queries {
                self.origin.each_row(shape, sql, |row| unmatched.of_origin(shape, row)).await?;
            }
            self.catch_up(tracker).await?;
            for sql in &queries {
                self.target.each_row(shape, sql, |row| unmatched.of_target(shape, row)).await?;
            }
            keys = unmatched.keys();
        }
        Ok(keys)
    }

    /// Compares one row as of one binlog position, and returns how the target differs.
    async fn compare_locked(
        &mut self,
        shape: &Shape,
        key: &Key,
        repairs: bool,
        tracker: &mut Tracker,
    ) -> Result<Option<&'static str>> {
        let (condition, mut locker) =
            (shape.equal(&shape.key, key), self.sides.writer(self.origin.side).open().await?);
        let sql = shape.select(&condition, None);
        locker.run("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; BEGIN").await?;
        let wanted =
            rows_where(&mut locker, shape, &[&sql[..], b" LOCK IN SHARE MODE"].concat()).await?;
        let position = self.log.end().await?;
        // Clients must not wait for the target, which may lag by minutes.
        locker.run("ROLLBACK").await?;
        self.apply_until(tracker, &position).await?;
        let present = rows_where(&mut self.target, shape, &sql).await?;
        if wanted == present {
            return Ok(None);
        }
        if repairs {
            self.target.run("BEGIN").await?;
            self.target.run(shape.delete(&condition)).await?;
            for row in &wanted {
                self.target.replace(shape, row.text()).await?;
            }
            self.target.run("COMMIT").await?;
        }
        Ok(Some(difference(&wanted, &present)))
    }
}

fn difference<T>(wanted: &[T], present: &[T]) -> &'static str {
    match (wanted, present) {
        (_, []) => "missing",
        ([], _) => "extra",
        _ => "changed",
    }
}

fn condition(shape: &Shape, key: &Key) -> String {
    job::shortened(String::from_utf8_lossy(&shape.equal(&shape.key, key)).into_owned())
}

impl Verification {
    fn add(&mut self, table: &Name, key: String, difference: &str, is_repaired: bool) {
        *if is_repaired { &mut self.repaired } else { &mut self.differing } += 1;
        if self.examples.len() < LISTED_MAX / 2 {
            let (table, difference) = (table.to_string(), difference.to_owned());
            self.examples.push(DifferingRow { table, key, difference });
        }
    }
}
