//! Writes rows to the target, for both the copy and the follower. Statements for different shards
//! are independent, and need no distributed transaction.

use crate::{
    error::{ImportError, Result},
    row_text::{self, RowText},
    server::{Address, Server},
    shape::Shape,
};
use futures_util::future::try_join_all;
use shardline_codec::generated::{UTC, set_time_zone};
use shardline_model::{
    catalog::{Catalog, TableKind},
    er,
    id::ShardId,
};
use shardline_replicate::{
    apply::{Applier, Sink},
    key::{KEYS_MAX, Key},
};
use shardline_router::row_owner::RowOwners;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

/// The size at which a statement is complete.
const STATEMENT_BYTES: usize = 256 << 10;
/// The number of sessions that write.
const WRITERS: usize = 4;
/// A cascade meets rows that were copied later: a duplicate key, a child row, a missing parent.
const FROM_LATER_COPY: [u16; 4] = [
    er::DUP_ENTRY,
    er::ROW_IS_REFERENCED_2,
    er::NO_REFERENCED_ROW_2,
    er::FOREIGN_DUPLICATE_KEY_WITH_CHILD_INFO,
];

/// One thing to do on the target.
#[derive(Debug)]
pub(crate) enum Step {
    Delete(Arc<Shape>, Vec<Key>),
    /// Writes a list of rows that may exist.
    Replace(Arc<Shape>, Vec<u8>),
    /// Writes a list of rows that are new, unless an earlier attempt or the copy wrote them.
    Insert(Arc<Shape>, Vec<u8>),
    DeleteOrphans(String),
    CascadingDelete(Arc<Shape>, Vec<Key>),
    CascadingUpdate(Vec<u8>),
}

impl Step {
    /// See [`Shape::autocommits`]. Such a table has no foreign keys.
    pub(crate) fn autocommits(&self) -> bool {
        match self {
            Self::Delete(shape, _) | Self::Replace(shape, _) | Self::Insert(shape, _) => {
                shape.autocommits
            }
            Self::DeleteOrphans(_) | Self::CascadingDelete(..) | Self::CascadingUpdate(_) => false,
        }
    }
}

/// Tells to which single server a write of a row goes.
pub(crate) enum Destination {
    /// None, or not known: the write may be a distributed transaction, and those would conflict.
    Unknown,
    Fixed(ShardId),
    ByKey(RowOwners),
}

impl Destination {
    /// `catalog` is the cluster's, if that is the target.
    pub(crate) fn of(shape: &Shape, catalog: Option<&Catalog>) -> Self {
        let Some(catalog) = catalog else { return Self::Fixed(ShardId(0)) };
        let Some(table) = catalog.table(&shape.name.0, &shape.name.1) else { return Self::Unknown };
        match table.kind {
            TableKind::Single { shard } => Self::Fixed(shard),
            TableKind::Sharded(_) if !shape.reinserts => {
                RowOwners::of(catalog, table, &shape.column_names())
                    .map_or(Self::Unknown, Self::ByKey)
            }
            TableKind::Sharded(_) | TableKind::Broadcast => Self::Unknown,
        }
    }

    /// `literal` returns the row's value in a column.
    pub(crate) fn shard<'r>(&self, literal: impl Fn(usize) -> Option<&'r [u8]>) -> Option<ShardId> {
        match self {
            Self::Unknown => None,
            Self::Fixed(shard) => Some(*shard),
            Self::ByKey(owners) => owners.owner(literal),
        }
    }
}

/// The value lists of statements, by their [`Destination`].
#[derive(Default)]
pub(crate) struct RowLists(pub(crate) BTreeMap<Option<ShardId>, Vec<Vec<u8>>>);

impl RowLists {
    pub(crate) fn push(&mut self, destination: &Destination, row: &RowText) {
        let lists = self.0.entry(destination.shard(|at| Some(row.value(at)))).or_default();
        let fits = |last: &mut Vec<u8>| last.len() + row.text().len() <= STATEMENT_BYTES;
        let mut list = lists.pop_if(fits).unwrap_or_default();
        append(&mut list, row.text());
        lists.push(list);
    }
}

/// Opens the sessions that write in parallel.
pub(crate) async fn writers(target: &Address) -> Result<Applier<Server>> {
    try_join_all((0..WRITERS).map(|_| target.open())).await.map(Applier::new)
}

/// Appends a row to a list of rows.
pub(crate) fn append(list: &mut Vec<u8>, row: &[u8]) {
    if !list.is_empty() {
        list.push(b',');
    }
    list.extend_from_slice(row);
}

impl Sink for Server {
    type Work = Step;
    type Error = ImportError;

    async fn apply(&mut self, step: Step, _: &mut VecDeque<Step>) -> Result<()> {
        self.run_step(step).await
    }
}

impl Server {
    pub(crate) async fn run_step(&mut self, step: Step) -> Result<()> {
        match step {
            Step::Delete(shape, keys) => {
                for keys in keys.chunks(KEYS_MAX) {
                    self.run(shape.delete(&shape.identity, keys)).await?;
                }
                Ok(())
            }
            Step::Replace(shape, rows) => self.replace(&shape, &rows).await,
            Step::Insert(shape, rows) => self.insert(&shape, &rows).await,
            Step::DeleteOrphans(sql) => self.run(sql).await,
            Step::CascadingUpdate(sql) => cascade(self, &sql).await.map(drop),
            Step::CascadingDelete(shape, keys) => {
                let delete = |keys: &[Key]| shape.delete(&shape.identity, keys).into_bytes();
                for keys in keys.chunks(KEYS_MAX) {
                    if cascade(self, &delete(keys)).await? {
                        continue;
                    }
                    // The origin's order may matter, or a child row is from a later copy.
                    for key in keys.chunks(1) {
                        if !cascade(self, &delete(key)).await? {
                            self.run(delete(key)).await?;
                        }
                    }
                }
                Ok(())
            }
        }
    }

    /// Inserts rows. If some exist, as after a restart, it replaces them.
    async fn insert(&mut self, shape: &Shape, rows: &[u8]) -> Result<()> {
        match self.write(shape, "INSERT", rows).await {
            Err(error) if error.code() == Some(er::DUP_ENTRY) => self.replace(shape, rows).await,
            done => done,
        }
    }

    pub(crate) async fn replace(&mut self, shape: &Shape, rows: &[u8]) -> Result<()> {
        // MariaDB's REPLACE keeps a generated value that differs only by its time zone.
        if shape.zoned.is_some() {
            self.delete_rows(shape, rows).await?;
        }
        match self.write(shape, "REPLACE", rows).await {
            // Such a key allows no REPLACE. A row that overlaps a later one has a later change too.
            Err(error)
                if error.is_rejection() && error.to_string().contains("'WITHOUT OVERLAPS'") =>
            {
                self.delete_rows(shape, rows).await?;
                self.write(shape, "INSERT IGNORE", rows).await
            }
            done => done,
        }
    }

    async fn delete_rows(&mut self, shape: &Shape, rows: &[u8]) -> Result<()> {
        let key = |row: Vec<&[u8]>| {
            shape.key.iter().map(|at| String::from_utf8_lossy(row[*at]).into_owned()).collect()
        };
        let keys: Vec<Key> = row_text::split(rows).into_iter().map(key).collect();
        for keys in keys.chunks(KEYS_MAX) {
            self.run(shape.delete(&shape.key, keys)).await?;
        }
        Ok(())
    }

    async fn write(&mut self, shape: &Shape, verb: &str, rows: &[u8]) -> Result<()> {
        let head = shape.write_head(verb);
        let Some(schema) = &shape.zoned else { return self.run([&head, rows].concat()).await };
        for (zone, rows) in self.localize(shape, schema, rows).await? {
            self.run(set_time_zone(&zone)).await?;
            let done = self.run([&head[..], &rows].concat()).await;
            self.run(set_time_zone(UTC)).await?;
            done?;
        }
        Ok(())
    }
}

/// Runs a statement with its cascades. Returns false if a constraint rejects it.
async fn cascade(target: &mut Server, sql: &[u8]) -> Result<bool> {
    target.run("SET foreign_key_checks = 1").await?;
    let done = target.run_unless(sql, &FROM_LATER_COPY).await?;
    target.run("SET foreign_key_checks = 0").await.map(|()| done)
}
