//! Expresses every check as comparisons of one form: each row of a source table must have a
//! matching row in a target table. No I/O.

use super::{
    loaded_rows::LoadedRows,
    sql::{Value, ValueKind},
};
use shardline_model::{
    catalog::{Catalog, Table, TableKind},
    details::ForeignKey,
    global_index::GlobalIndex,
    id::{ShardId, TableId},
    predicate::owner_sql,
    repair::lost_commits::Stage,
    reserved_names::is_staged,
    sql::{quote_identifier, quote_qualified},
    swap::INTERNAL_DATABASE,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Parts of the calls that give a virtual column of MariaDB another value in each query.
const VOLATILE: [&str; 7] = ["()", "current_", "curtime(", "utc_", "sysdate(", "rand(", "@"];

/// What is checked. The repair of each kind affects the later ones.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    /// That a table has the saved rows which the operator has loaded on a shard.
    SavedRows(LoadedRows),
    /// That a table has no rows on a shard that does not own them.
    Ownership(TableId),
    Broadcast(TableId),
    /// By the index's own table.
    GlobalIndex(TableId),
    /// The placement or the copies of a table in the recycle bin, by its entry.
    Recycled(u64),
    /// By the child table and the constraint's name.
    ForeignKey(TableId, String),
}

/// What may be repaired, and from which copy.
#[derive(Debug)]
pub(super) struct Authority {
    pub(super) repairs: bool,
    /// The shard whose broadcast copies the operator has declared right.
    pub(super) chosen: Option<ShardId>,
    /// The shards that have lost commits.
    pub(super) outdated: BTreeSet<ShardId>,
    /// The saved rows to restore.
    pub(super) loaded: BTreeSet<LoadedRows>,
}

impl Authority {
    /// Whether a shard's copies count as right.
    pub(super) fn trusts(&self, shard: ShardId) -> bool {
        self.chosen.map_or(!self.outdated.contains(&shard), |chosen| chosen == shard)
    }
}

/// One side of a comparison.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Side {
    /// The quoted, qualified name.
    pub(super) table: String,
    pub(super) shards: BTreeSet<ShardId>,
    /// The values that must equal those of the other side, pair by pair.
    pub(super) values: Vec<Value>,
}

/// How a source row without a match is repaired.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Repair {
    /// The source is an index entry, and is deleted.
    DeleteEntry,
    /// The row's index entry is inserted, unless another row has its first `unique` values.
    InsertEntry { unique: usize },
    /// The source is an outdated copy of a row, and is deleted.
    DeleteCopy,
    /// The source replaces the row of an outdated broadcast copy.
    ReplaceCopy,
    /// The source is a saved row, and is inserted unless the table has its key, or its values of one of the
    /// `unique` global indexes. Only one broadcast copy `is_published` in the cluster binlog.
    InsertRow { unique: Vec<Vec<Value>>, is_published: bool },
    /// The source is a misplaced row. It is deleted if its owner has the same `digest` for its key, or
    /// has the key and is `chosen`.
    DeleteDuplicate { digest: Value, chosen: Option<ShardId> },
}

/// Each row of `source` must have a match in `target`.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Comparison {
    pub(super) source: Side,
    pub(super) target: Side,
    /// The indexed columns by which the source is read, which are never NULL.
    pub(super) key: Vec<Value>,
    /// A row is exempt if one of this many leading values is NULL.
    pub(super) required: usize,
    /// The values that name a source row in the report.
    pub(super) shown: Vec<Value>,
    /// SQL for the number of the target's shard; `None` if any may have the match.
    pub(super) route: Option<String>,
    /// What the lack of a match means.
    pub(super) problem: String,
    pub(super) repair: Option<Repair>,
}

impl Comparison {
    /// The side whose rows the repair may delete or overwrite. Index entries do not count.
    pub(super) fn erased_side(&self) -> Option<&Side> {
        match self.repair.as_ref()? {
            Repair::DeleteCopy | Repair::DeleteDuplicate { .. } => Some(&self.source),
            Repair::ReplaceCopy => Some(&self.target),
            Repair::DeleteEntry | Repair::InsertEntry { .. } | Repair::InsertRow { .. } => None,
        }
    }
}

impl Subject {
    /// Returns all subjects, each with its name in a report.
    pub(super) fn all(catalog: &Catalog, authority: &Authority) -> BTreeMap<Self, String> {
        let mut all = BTreeMap::new();
        for table in catalog.tables().filter(|it| !it.is_view() && !is_staged(&it.name)) {
            let name = format!("{}.{}", table.database, table.name);
            if table.kind == TableKind::Broadcast {
                all.insert(Self::Broadcast(table.id), format!("broadcast table {name}"));
            } else {
                all.insert(Self::Ownership(table.id), format!("placement of {name}"));
            }
            for index in catalog.global_indexes_of(table.id) {
                all.insert(
                    Self::GlobalIndex(index.table),
                    format!("global index {} of {name}", index.name),
                );
            }
            for key in table.foreign_keys() {
                let Some(parent) = catalog.parent_of(key) else { continue };
                // A restored row bypasses the server's own check.
                let is_restored = authority.loaded.iter().any(|it| it.staging.table == table.id);
                if is_restored
                    || parent.kind == TableKind::Broadcast
                    || !key.is_colocated(table, parent)
                {
                    let subject = Self::ForeignKey(table.id, key.name.clone());
                    all.insert(subject, format!("foreign key {} of {name}", key.name));
                }
            }
        }
        for loaded in &authority.loaded {
            let name = catalog
                .table_by_id(loaded.staging.table)
                .map(|it| format!("{}.{}", it.database, it.name));
            let name = name.unwrap_or_else(|| "a dropped table".to_owned());
            all.insert(Self::SavedRows(loaded.clone()), format!("saved rows of {name}"));
        }
        for entry in &catalog.recycle_bin.tables {
            if !entry.is_purging && !entry.shards.is_disjoint(&authority.outdated) {
                let name = format!("recycled table {}.{}", entry.table.database, entry.table.name);
                all.insert(Self::Recycled(entry.id), name);
            }
        }
        all
    }

    /// Returns the subject's table, under the name that it has on the shards.
    pub(super) fn table(&self, catalog: &Catalog) -> Option<Arc<Table>> {
        match self {
            Self::SavedRows(loaded) => catalog.table_by_id(loaded.staging.table).cloned(),
            Self::Ownership(id)
            | Self::Broadcast(id)
            | Self::GlobalIndex(id)
            | Self::ForeignKey(id, _) => catalog.table_by_id(*id).cloned(),
            Self::Recycled(id) => catalog.recycled(*id).map(|entry| {
                let (database, name) = (INTERNAL_DATABASE.to_owned(), entry.stored_as.clone());
                Arc::new(Table { database, name, ..Table::clone(&entry.table) })
            }),
        }
    }

    /// Returns the comparisons in the order in which they must run; none if the subject is gone.
    /// `stored` names the stored generated columns of a broadcast table.
    ///
    /// # Errors
    /// Why the subject cannot be checked now.
    pub(super) fn plan(
        &self,
        catalog: &Catalog,
        authority: &Authority,
        stored: &[String],
    ) -> Result<Vec<Comparison>, String> {
        let Some(table) = &self.table(catalog) else {
            let Self::SavedRows(loaded) = self else { return Ok(Vec::new()) };
            return Err(format!(
                "the table was dropped or replaced; copy what you need from {} on {}, and drop that",
                loaded.qualified(),
                catalog.shard_name(loaded.shard)
            ));
        };
        let planner = Planner { catalog, authority };
        if !matches!(self, Self::Recycled(_)) {
            planner.require_steady(table)?;
        }
        let planned = match self {
            Self::SavedRows(loaded) => planner.saved_rows(table, loaded),
            // A table without a key has never moved.
            Self::Ownership(_) => Some(planner.ownership(table).unwrap_or_default()),
            Self::Broadcast(_) if table.kind != TableKind::Broadcast => return Ok(Vec::new()),
            Self::Broadcast(_) => planner.broadcast(table, stored),
            Self::Recycled(id) => catalog.recycled(*id).map(|entry| {
                let mut then = catalog.clone();
                then.shards.retain(|id, _| entry.shards.contains(id));
                then.groups.extend(entry.group.iter().map(|it| (it.id, it.clone())));
                let planner = Planner { catalog: &then, authority };
                let is_broadcast = table.kind == TableKind::Broadcast;
                if is_broadcast {
                    planner.broadcast(table, stored)
                } else {
                    planner.ownership(table)
                }
                .unwrap_or_default()
            }),
            Self::GlobalIndex(id) => {
                let index = catalog.global_indexes.get(id);
                let found = index.and_then(|it| Some((it, catalog.table_by_id(it.of)?)));
                let Some((index, base)) = found else { return Ok(Vec::new()) };
                planner.require_steady(base)?;
                if index.filling {
                    return Err("the index is still being built".to_owned());
                }
                planner.global_index(base, table, index)
            }
            Self::ForeignKey(_, name) => {
                let key = table.foreign_keys().iter().find(|key| key.name == *name);
                let found = key.and_then(|key| Some((key, catalog.parent_of(key)?)));
                let Some((key, parent)) = found else { return Ok(Vec::new()) };
                planner.require_steady(parent)?;
                planner.foreign_key(table, parent, key)
            }
        };
        planned.ok_or_else(|| {
            "the table has no primary key to compare its rows by; add one".to_owned()
        })
    }
}

fn columns(table: &Table, names: &[String]) -> Option<Vec<Value>> {
    names.iter().map(|name| table.column(name).map(Value::of)).collect()
}

/// The primary key, or else a unique key without NULLs.
fn row_key(table: &Table) -> Option<Vec<Value>> {
    let is_required = |name: &String| table.column(name).is_some_and(|it| !it.nullable);
    columns(
        table,
        &table.unique_keys.iter().find(|key| key.columns.iter().all(is_required))?.columns,
    )
}

/// A hash of the values that the copies of a row must share, with these `stored` generated columns.
fn row_digest(table: &Table, stored: &[String]) -> Value {
    let generated = table.generated_columns().filter(|(it, expression)| {
        stored.contains(&it.name)
            || (table.reads_time_zone(&it.name, expression)
                && !VOLATILE.iter().any(|call| expression.contains(call)))
    });
    let written = table.columns.iter().filter(|it| !it.generated);
    Value::digest(&Vec::from_iter(written.chain(generated.map(|it| it.0)).map(Value::of)))
}

struct Planner<'a> {
    catalog: &'a Catalog,
    authority: &'a Authority,
}

impl Planner<'_> {
    fn require_steady(&self, table: &Table) -> Result<(), String> {
        let is_half_applied = self.catalog.schema_changes.values().any(|it| {
            it.stage.is_running() && it.work.shadow.is_none() && it.tables.contains(&table.id)
        });
        if is_half_applied && !Stage::Rows.pending(self.catalog).is_empty() {
            return Err(
                "its schema change can end only once the shard serves; keep clients away, \
                        use --serve-unrepaired, and repair again"
                    .to_owned(),
            );
        }
        // A change that has not begun may be waiting for this repair.
        let mut changes = self
            .catalog
            .schema_changes
            .values()
            .filter(|it| it.stage.holds() || it.work.shadow.is_some());
        if self.catalog.is_moving(table) || changes.any(|it| it.tables.contains(&table.id)) {
            let Table { database, name, .. } = table;
            return Err(format!(
                "a job is moving or altering {database}.{name}; finish or cancel it"
            ));
        }
        Ok(())
    }

    /// The shards that have broadcast copies, the trusted ones first.
    fn copies(&self) -> Vec<ShardId> {
        let shards = self.catalog.shards.keys().copied();
        let mut shards: Vec<_> = shards.filter(|id| !self.catalog.is_joining(*id)).collect();
        shards.sort_by_key(|id| !self.authority.trusts(*id));
        shards
    }

    fn side(&self, table: &Table, values: Vec<Value>) -> Option<Side> {
        let shards = match &table.kind {
            TableKind::Sharded(_) => table.group(self.catalog)?.placement.shards(),
            TableKind::Single { shard } => [*shard].into(),
            TableKind::Broadcast => [*self.copies().first()?].into(),
        };
        Some(Side { table: quote_qualified(&table.database, &table.name), shards, values })
    }

    /// Computes the target's shard from the source's values, if they include its shard key.
    fn route(&self, source: &Side, target: &Side, table: &Table) -> Option<String> {
        let placement = &table.group(self.catalog)?.placement;
        let key = table.key_column_names().into_iter().map(|name| {
            let at = target.values.iter().position(|it| it.sql == quote_identifier(name))?;
            Some(source.values.get(at)?.sql.clone())
        });
        Some(owner_sql(placement, &table.key_types().ok()?, &key.collect::<Option<Vec<_>>>()?))
    }

    /// SQL for the number of the shard that owns a row; `None` for a broadcast table.
    fn owner(&self, table: &Table) -> Option<String> {
        match table.kind {
            TableKind::Sharded(_) => {
                let key: Vec<_> =
                    table.key_column_names().into_iter().map(quote_identifier).collect();
                Some(owner_sql(
                    &table.group(self.catalog)?.placement,
                    &table.key_types().ok()?,
                    &key,
                ))
            }
            TableKind::Single { shard } => Some(shard.0.to_string()),
            TableKind::Broadcast => None,
        }
    }

    /// Each saved row must be on its current owner, or in every broadcast copy.
    fn saved_rows(&self, table: &Table, loaded: &LoadedRows) -> Option<Vec<Comparison>> {
        let key = row_key(table)?;
        let side = self.side(table, [key.clone(), vec![row_digest(table, &[])]].concat())?;
        let (staging, shard) = (loaded.qualified(), loaded.shard);
        let unique = self.catalog.global_indexes_of(table.id).filter(|it| it.unique).map(|index| {
            let parts = index.entry(table, "")?.into_iter().take(index.columns.len());
            Some(parts.map(|(column, sql)| Value { sql, ..Value::of(&column) }).collect())
        });
        let unique: Vec<_> = unique.collect::<Option<_>>()?;
        let compare = |shards, route, is_published| Comparison {
            source: Side { table: staging.clone(), shards: [shard].into(), ..side.clone() },
            target: Side { shards, ..side.clone() },
            key: key.clone(),
            required: 0,
            shown: key.clone(),
            route: Some(route),
            problem: "the table lacks the saved row".to_owned(),
            repair: Some(Repair::InsertRow { unique: unique.clone(), is_published }),
        };
        Some(if table.kind == TableKind::Broadcast {
            self.copies()
                .into_iter()
                .enumerate()
                .map(|(at, it)| compare([it].into(), it.0.to_string(), at == 0))
                .collect()
        } else {
            vec![compare(side.shards.clone(), self.owner(table)?, true)]
        })
    }

    /// An outdated disk may have rows that have since moved away. They are deleted if their owner
    /// has lost nothing, or has them. After a loss of commits, only the shards that lost them are read.
    fn ownership(&self, table: &Table) -> Option<Vec<Comparison>> {
        let owner = self.owner(table)?;
        let key = row_key(table)?;
        // No target has a match, so each row that meets the condition is a finding.
        let find = |shard: ShardId, condition: String, repair| {
            let sql = format!("NULLIF({condition}, 0)");
            let side = self
                .side(table, vec![Value { name: String::new(), sql, kind: ValueKind::Number }])?;
            Some(Comparison {
                source: Side { shards: [shard].into(), ..side.clone() },
                target: Side { shards: BTreeSet::new(), ..side },
                key: key.clone(),
                required: 1,
                shown: key.clone(),
                route: Some(owner.clone()),
                problem: "the row belongs to another shard".to_owned(),
                repair,
            })
        };

        let outdated = &self.authority.outdated;
        let doubtful: String = outdated.iter().map(|shard| format!(", {}", shard.0)).collect();
        let read =
            || self.copies().into_iter().filter(|it| outdated.is_empty() || outdated.contains(it));
        let deletes = read().filter(|shard| outdated.contains(shard)).map(|shard| {
            find(shard, format!("{owner} NOT IN (-1{doubtful})"), Some(Repair::DeleteCopy))
        });
        let repair = self.authority.repairs.then(|| {
            if self.catalog.global_indexes.contains_key(&table.id) {
                Repair::DeleteEntry
            } else {
                Repair::DeleteDuplicate {
                    digest: row_digest(table, &[]),
                    chosen: self.authority.chosen,
                }
            }
        });
        deletes
            .chain(
                read().map(|shard| find(shard, format!("{owner} <> {}", shard.0), repair.clone())),
            )
            .collect()
    }

    /// Stale entries go first, so that an entry in the way of a missing one proves a duplicate.
    fn global_index(
        &self,
        base: &Table,
        own: &Table,
        index: &GlobalIndex,
    ) -> Option<Vec<Comparison>> {
        let (mut stored, mut derived) = (Vec::new(), Vec::new());
        for ((column, sql), (name, _)) in index.entry(base, "")?.into_iter().zip(index.pairs()) {
            stored.push(Value { name: name.clone(), ..Value::of(&column) });
            derived.push(Value { name: name.clone(), sql, ..Value::of(&column) });
        }
        let (entries, rows) = (self.side(own, stored)?, self.side(base, derived)?);
        let repairs = self.authority.repairs;
        let stale = Comparison {
            key: row_key(own)?,
            required: 0,
            shown: entries.values.clone(),
            route: self.route(&entries, &rows, base),
            problem: "the index entry has no row".to_owned(),
            repair: repairs.then_some(Repair::DeleteEntry),
            source: entries.clone(),
            target: rows.clone(),
        };
        let missing = Comparison {
            key: row_key(base)?,
            required: index.columns.len(),
            shown: [columns(base, &index.kept)?, columns(base, &index.columns)?].concat(),
            route: Some(self.route(&rows, &entries, own)?),
            problem: "the row has no index entry".to_owned(),
            repair: repairs.then_some(Repair::InsertEntry { unique: index.primary_key().len() }),
            source: rows,
            target: entries,
        };
        Some(vec![stale, missing])
    }

    /// Compares each copy with the first. The trusted copies come first, since the others have one
    /// right answer only if those agree.
    fn broadcast(&self, table: &Table, stored: &[String]) -> Option<Vec<Comparison>> {
        let (key, copies) = (row_key(table)?, self.copies());
        let whole = [key.clone(), vec![row_digest(table, stored)]].concat();
        let compare = |from: ShardId, to: ShardId, values: &[Value], verb: &str, repair| {
            let side = self.side(table, values.to_vec())?;
            Some(Comparison {
                source: Side { shards: [from].into(), ..side.clone() },
                target: Side { shards: [to].into(), ..side },
                key: key.clone(),
                required: 0,
                shown: key.clone(),
                route: None,
                problem: format!("the row {verb} on {}", self.catalog.shard_name(to)),
                repair,
            })
        };
        let (&first, others) = copies.split_first()?;
        let mut all = Vec::new();
        for &other in others {
            let repairs = self.authority.repairs
                && self.authority.trusts(first)
                && !self.authority.trusts(other);
            all.push(compare(
                other,
                first,
                &key,
                "is missing",
                repairs.then_some(Repair::DeleteCopy),
            )?);
            let replace = repairs.then_some(Repair::ReplaceCopy);
            all.push(compare(first, other, &whole, "differs or is missing", replace)?);
        }
        Some(all)
    }

    fn foreign_key(
        &self,
        child: &Table,
        parent: &Table,
        key: &ForeignKey,
    ) -> Option<Vec<Comparison>> {
        let referencing = columns(child, &key.columns)?;
        let source =
            self.side(child, referencing.iter().cloned().map(Value::by_member_name).collect())?;
        let target = self.side(parent, columns(parent, &key.parent_columns)?)?;
        let row_key = row_key(child);
        Some(vec![Comparison {
            required: referencing.len(),
            shown: [row_key.clone().unwrap_or_default(), referencing.clone()].concat(),
            key: row_key.unwrap_or(referencing),
            route: self.route(&source, &target, parent),
            problem: format!("the row has no parent in {}.{}", parent.database, parent.name),
            repair: None,
            source,
            target,
        }])
    }
}
