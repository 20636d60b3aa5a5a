//! Reads a subject's tables page by page, without locks. A row without a match may only be in the
//! middle of a transaction, so it is a suspect until [`super::confirm`] has locked it.

use super::{
    confirm::{self, BATCH_ROWS, Outcome},
    plan::{Authority, Comparison, Repair, Subject},
    report::ObjectReport,
    row_copy::RowSource,
    serves,
    sql::{PAGE_ROWS, SourceRow, equal},
};
use crate::control::ControlPlane;
use shardline_admin::{
    error::OperationError,
    server::{Server, number},
};
use shardline_backup::{logical::session::Session, server_dump::RowSelection};
use shardline_failover::{Supervisor, saved_rows::UnsavedRows};
use shardline_model::{
    catalog::{Catalog, Shard, Table},
    id::ShardId,
    repair::lost_commits::{self, Stage},
};
use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::Arc,
    time::{Duration, Instant},
};

/// Attempts to confirm suspects, each time with fewer of them, and the pause in between.
const ATTEMPTS_MAX: u32 = 8;
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Times that a suspect is read again before it is locked.
const REREADS: usize = 2;
/// Sort keys must not be cut short, or pages would skip rows.
pub(super) const READING: &[&str] = &[
    "SET autocommit = 1, max_sort_length = 16384, sort_buffer_size = 8388608",
    "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED",
];

/// The shard, table and condition of rows that have been saved.
pub(super) type SavedSelections = tokio::sync::Mutex<BTreeSet<(ShardId, String, String)>>;

/// The check of one subject, on the catalog that it was planned with.
pub(super) struct Scan<'a> {
    pub(super) control: &'a ControlPlane,
    /// `None` for a check that repairs nothing.
    supervisor: Option<&'a Supervisor>,
    pub(super) catalog: Catalog,
    subject: &'a Subject,
    authority: &'a Authority,
    /// The result of [`stored_generated_columns`].
    stored: Vec<String>,
    comparisons: Vec<Comparison>,
    saved: &'a SavedSelections,
    /// Whether saved rows must pass MariaDB's CHECK constraints, because one is newer than they are.
    pub(super) enforces_checks: bool,
    /// The result of [`Scan::require_utc_indexes`].
    indexes: tokio::sync::OnceCell<Result<(), OperationError>>,
}

/// Connections to the primaries, opened on first use.
pub(super) struct Connections<'a> {
    pub(super) scan: &'a Scan<'a>,
    settings: &'static [&'static str],
    pub(super) open: BTreeMap<ShardId, Server>,
}

impl<'a> Connections<'a> {
    pub(super) fn new(scan: &'a Scan<'a>, settings: &'static [&'static str]) -> Self {
        Self { scan, settings, open: BTreeMap::new() }
    }

    pub(super) async fn query(
        &mut self,
        shard: ShardId,
        sql: &str,
    ) -> Result<Vec<Vec<String>>, OperationError> {
        let server = match self.open.entry(shard) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(place) => {
                let account = &self.scan.control.account;
                let mut server = Server::connect_primary(self.scan.shard(shard)?, account).await?;
                if let Some(supervisor) = self.scan.supervisor {
                    supervisor.admit_connection(shard, Instant::now()).await?;
                }
                for sql in self.settings {
                    server.run(sql).await?;
                }
                place.insert(server)
            }
        };
        server.texts(sql).await
    }
}

/// Names the stored generated columns of a broadcast table. The catalog does not tell them from virtual ones.
async fn stored_generated_columns(
    control: &ControlPlane,
    catalog: &Catalog,
    subject: &Subject,
    authority: &Authority,
) -> Result<Vec<String>, OperationError> {
    let is_broadcast = matches!(subject, Subject::Broadcast(_));
    let table =
        subject.table(catalog).filter(|it| is_broadcast && it.generated_columns().next().is_some());
    let shard =
        catalog.shards.values().find(|it| authority.trusts(it.id) && !catalog.is_joining(it.id));
    let Some((table, shard)) = table.zip(shard) else { return Ok(Vec::new()) };

    let mut server = Session::on_server(&shard.primary, &control.account).await?;
    let schema = server.read_table(&table.database, &table.name).await?;
    Ok(schema
        .stored_columns()
        .filter(|it| !it.expression.is_empty())
        .map(|it| it.name.clone())
        .collect())
}

/// Checks a subject, and adds the results to `report`.
pub(super) async fn check(
    control: &ControlPlane,
    supervisor: Option<&Supervisor>,
    subject: &Subject,
    authority: &Authority,
    saved: &SavedSelections,
    report: &mut ObjectReport,
) {
    let catalog = control.catalog();
    let stored = match stored_generated_columns(control, &catalog, subject, authority).await {
        Ok(stored) => stored,
        Err(error) => return report.set_error(&error.message),
    };
    let comparisons = match subject.plan(&catalog, authority, &stored) {
        Ok(comparisons) => comparisons,
        Err(reason) => return report.set_error(&reason),
    };
    let mut scan = Scan {
        enforces_checks: false,
        control,
        supervisor,
        catalog,
        subject,
        authority,
        stored,
        comparisons,
        saved,
        indexes: Default::default(),
    };
    if let Subject::SavedRows(loaded) = subject {
        match scan.begin_restore(loaded).await {
            Ok(has_newer_checks) => scan.enforces_checks = has_newer_checks,
            Err(error) => return report.set_error(&error.message),
        }
    }
    let mut is_disputed = false;
    for mut comparison in scan.comparisons.iter().cloned() {
        comparison.repair.take_if(|_| is_disputed);
        for shard in &comparison.source.shards {
            if let Err(error) = scan.compare(&comparison, *shard, report).await {
                return report.set_error(&error.message);
            }
        }
        is_disputed |= comparison.repair.is_none() && report.inconsistent > 0;
    }
    if let Subject::SavedRows(loaded) = subject
        && let Err(error) = scan.finish_restore(loaded).await
    {
        report.set_error(&error.message);
    }
}

impl Scan<'_> {
    fn supervisor(&self) -> Result<&Supervisor, OperationError> {
        self.supervisor
            .ok_or_else(|| OperationError::precondition("read_only", "this check cannot repair"))
    }

    pub(super) fn shard(&self, id: ShardId) -> Result<&Shard, OperationError> {
        let shard = self.catalog.shards.get(&id).map(AsRef::as_ref);
        shard.ok_or_else(|| OperationError::not_found("shard", id))
    }

    /// The subject's table, or the one that it is an index of.
    pub(super) fn base_table(&self) -> Result<Arc<Table>, OperationError> {
        let table = self.subject.table(&self.catalog).and_then(|table| {
            match self.catalog.global_indexes.get(&table.id) {
                Some(index) => self.catalog.table_by_id(index.of).cloned(),
                None => Some(table),
            }
        });
        table.ok_or_else(|| OperationError::precondition("changed_meanwhile", "the table is gone"))
    }

    /// Fails if the comparison or its repair would compute index entries in the wrong time zone, or
    /// take one `ENUM` member for another.
    pub(super) async fn require_comparable(
        &self,
        comparison: &Comparison,
    ) -> Result<(), OperationError> {
        let table = self.base_table()?;
        let is_generated = |name: &str| table.column(name).is_some_and(|it| it.generated);
        let computes_entries = match self.subject {
            Subject::GlobalIndex(_) => {
                comparison.source.values.iter().any(|it| is_generated(&it.name))
            }
            _ => comparison.repair.is_some(),
        };
        let has_members = table.columns.iter().any(|it| matches!(it.type_name(), "enum" | "set"));
        if !computes_entries || !(has_members || table.depends_on_session()) {
            return Ok(());
        }
        let check = async || {
            let mut previous = None;
            let sides = self.comparisons.iter().flat_map(|it| [&it.source, &it.target]);
            let shards = std::collections::BTreeSet::from_iter(sides.flat_map(|it| &it.shards));
            for shard in shards {
                let mut source = RowSource::open(self, *shard, &table).await?;
                source.require_utc_indexes().await?;
                previous.iter().try_for_each(|it| source.require_same_members(it))?;
                previous = Some(source);
            }
            Ok(())
        };
        self.indexes.get_or_init(check).await.clone()
    }

    /// Fails unless the plan is still right, and the comparison's primaries still serve.
    pub(super) fn require_current(&self, comparison: &Comparison) -> Result<(), OperationError> {
        let changed = |reason| OperationError::precondition("changed_meanwhile", reason);
        let now = self.control.meta.catalog();
        if self.subject.plan(&now, self.authority, &self.stored).map_err(changed)?
            != self.comparisons
        {
            return Err(changed("the table was altered or moved during the check".to_owned()));
        }
        let marks = lost_commits::marked(&now);
        // The deletion of a misplaced row relies on its owner.
        let needs_owners = comparison.repair.is_some() && comparison.target.shards.is_empty();
        let owners = self
            .catalog
            .shards
            .keys()
            .filter(|it| needs_owners && !self.catalog.is_compute_node(**it));
        for id in comparison.source.shards.union(&comparison.target.shards).chain(owners) {
            let shard = self.shard(*id)?;
            if !serves(&now, *id)
                || Stage::Schema.is_pending(&now, *id)
                || now.shards.get(id).is_none_or(|it| it.primary != shard.primary)
                || (marks.contains_key(id) && !self.authority.outdated.contains(id))
            {
                return Err(changed(format!(
                    "the primary of shard {} is fenced or has changed",
                    shard.name
                )));
            }
        }
        Ok(())
    }

    /// Saves the rows that the comparison's repair may delete or overwrite, once for each shard. An
    /// outdated disk may hold another table under this name, or the last copy of a row.
    async fn save_rows(&self, comparison: &Comparison) -> Result<(), OperationError> {
        let Some(side) = comparison.erased_side() else { return Ok(()) };
        let table = self.subject.table(&self.catalog);
        let table = table.ok_or_else(|| OperationError::not_found("table", &side.table))?;
        for shard in &side.shards {
            let condition = comparison.without_exempt("TRUE");
            let selection = (*shard, side.table.clone(), condition.clone());
            if self.saved.lock().await.contains(&selection) {
                continue;
            }
            let rows = UnsavedRows {
                selection: RowSelection::new(&table.database, &table.name, condition),
                table: (!matches!(self.subject, Subject::Recycled(_))).then_some(table.id),
            };
            if matches!(comparison.repair, Some(Repair::DeleteDuplicate { .. })) {
                self.supervisor()?.save_misplaced_rows(self.shard(*shard)?, rows).await?;
            } else {
                self.supervisor()?.save_before_repair(self.shard(*shard)?, rows).await?;
            }
            self.saved.lock().await.insert(selection);
        }
        Ok(())
    }

    /// Compares one shard's source rows. It rests after each page for as long as the page took.
    async fn compare(
        &self,
        comparison: &Comparison,
        shard: ShardId,
        report: &mut ObjectReport,
    ) -> Result<(), OperationError> {
        let mut readers = Connections::new(self, READING);
        let mut last = Vec::new();
        loop {
            let begun = Instant::now();
            self.require_current(comparison)?;
            let page = readers.query(shard, &comparison.select_page(&last)).await?;
            let page: Vec<_> = page.into_iter().map(|row| comparison.parse(row)).collect();
            let next = page.get(PAGE_ROWS - 1).map(|row| row.key.clone());

            let mut suspects = unmatched(&mut readers, comparison, page).await?;
            for _ in 0..REREADS {
                if suspects.is_empty() {
                    break;
                }
                let keys: Vec<_> =
                    suspects.iter().map(|row| equal(&comparison.key, &row.key)).collect();
                let select =
                    comparison.select(&keys.join(" OR ")).replacen("SELECT", "SELECT DISTINCT", 1);
                let rows = readers.query(shard, &select).await?;
                let rows = rows.into_iter().map(|row| comparison.parse(row)).collect();
                suspects = unmatched(&mut readers, comparison, rows).await?;
            }
            if !suspects.is_empty() {
                self.save_rows(comparison).await?;
            }
            resolve(&mut readers, comparison, shard, &suspects, report).await?;

            let Some(next) = next else { return Ok(()) };
            if next == last {
                return Err(OperationError::failed(
                    "data_check",
                    "cannot read the table in key order",
                ));
            }
            last = next;
            tokio::time::sleep(begun.elapsed()).await;
        }
    }
}

/// Returns the rows for which the target has no match.
async fn unmatched(
    readers: &mut Connections<'_>,
    comparison: &Comparison,
    rows: Vec<SourceRow>,
) -> Result<Vec<SourceRow>, OperationError> {
    let mut found = BTreeSet::new();
    for shard in &comparison.target.shards {
        let wanted = rows.iter().enumerate();
        let wanted = wanted
            .filter(|(at, row)| !found.contains(at) && row.route.is_none_or(|it| it == *shard));
        let selects: Vec<_> =
            wanted.map(|(at, row)| format!("({})", comparison.select_match(row, at))).collect();
        if !selects.is_empty() {
            let tags = readers.query(*shard, &selects.join(" UNION ALL ")).await?.concat();
            found.extend(tags.iter().map(|tag| number(tag) as usize));
        }
    }
    Ok(rows
        .into_iter()
        .enumerate()
        .filter(|(at, _)| !found.contains(at))
        .map(|(_, row)| row)
        .collect())
}

/// Confirms suspects in batches, which shrink when they conflict with clients' transactions.
async fn resolve(
    readers: &mut Connections<'_>,
    comparison: &Comparison,
    shard: ShardId,
    mut suspects: &[SourceRow],
    report: &mut ObjectReport,
) -> Result<(), OperationError> {
    let mut failures = 0;
    while !suspects.is_empty() {
        let (batch, rest) = suspects.split_at((BATCH_ROWS >> failures).clamp(1, suspects.len()));
        match confirm::run(readers, comparison, shard, batch).await {
            Ok(outcomes) => {
                for outcome in outcomes {
                    match outcome {
                        Outcome::Consistent => {}
                        Outcome::Repaired(row) => {
                            tracing::info!(
                                object = report.object,
                                row,
                                "the data check repaired a row"
                            );
                            report.repaired += 1;
                        }
                        Outcome::Inconsistent(row) => report.add_inconsistent(&row),
                    }
                }
                suspects = rest;
                failures = 0;
            }
            Err(error) if failures + 1 == ATTEMPTS_MAX => return Err(error),
            Err(_) => {
                failures += 1;
                readers.open.clear();
                readers.scan.require_current(comparison)?;
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }
    Ok(())
}
