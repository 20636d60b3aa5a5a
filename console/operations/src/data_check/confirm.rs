//! Decides about suspects under row locks, and repairs them.
//!
//! With a row and the place of its match both locked, no open transaction has changed either. One
//! that has committed on only some shards has left a prepared branch, whose compensation would need
//! these locks. So if the branches of that time all commit or end, the difference is permanent.

use super::{
    plan::{Comparison, Repair},
    row_copy::RowSource,
    scan::Connections,
    sql::{SourceRow, Value, describe, equal, list},
};
use futures_util::future::join_all;
use shardline_admin::{error::OperationError, server::number};
use shardline_failover::claim::Premise;
use shardline_model::id::ShardId;
use shardline_syntax::ddl::ShownTable;
use std::time::Duration;
use tokio::time::timeout;

/// Maximum number of suspects that are locked together.
pub(super) const BATCH_ROWS: usize = 50;
/// Timeouts for a whole batch, and for the branches that are in doubt.
const BATCH_MAX: Duration = Duration::from_secs(10);
const BRANCHES_MAX: Duration = Duration::from_secs(1);
const BRANCH_PAUSE: Duration = Duration::from_millis(10);
/// REPEATABLE READ also locks the gap of a missing row. The server ends the locks of a stalled check.
const LOCKING: &[&str] = &[
    "SET innodb_lock_wait_timeout = 1, lock_wait_timeout = 1, wait_timeout = 15, sql_safe_updates = 0",
    "SET unique_checks = 1 /*M! , check_constraint_checks = 0 */",
    "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ",
    "START TRANSACTION",
];
/// A transaction that writes this table is left out of the cluster binlog.
const CREATE_MARK: &str = "CREATE TABLE IF NOT EXISTS _shardline.repair \
     (id INT PRIMARY KEY, repaired_rows BIGINT NOT NULL) ENGINE=InnoDB";
const MARK: &str = "INSERT INTO _shardline.repair VALUES (1, 1) \
     ON DUPLICATE KEY UPDATE repaired_rows = repaired_rows + 1";
/// Find the table of branches, and those that are in doubt.
pub(super) const HAS_BRANCHES: &str = "SELECT 1 FROM information_schema.tables \
     WHERE table_schema = '_shardline' AND table_name = 'branch'";
pub(super) const PREPARED: &str = "SELECT HEX(xid), anchor FROM _shardline.branch WHERE state = 1";

/// What became of a suspect, with its description.
pub(super) enum Outcome {
    Consistent,
    Repaired(String),
    Inconsistent(String),
}

/// Confirms and repairs suspects of one source shard.
pub(super) async fn run(
    readers: &mut Connections<'_>,
    comparison: &Comparison,
    shard: ShardId,
    suspects: &[SourceRow],
) -> Result<Vec<Outcome>, OperationError> {
    let scan = readers.scan;
    scan.require_comparable(comparison).await?;
    let confirmed = async {
        prepare_repair(readers, comparison).await?;
        let mut batch =
            Batch { locks: Connections::new(scan, LOCKING), comparison, shard, source: None };
        let mut outcomes = Vec::new();
        for suspect in suspects {
            outcomes.push(batch.decide(&suspect.key).await?);
        }
        if outcomes.iter().any(|it| !matches!(it, Outcome::Consistent)) {
            let shards = batch.locks.open.keys().copied().collect();
            timeout(BRANCHES_MAX, await_branches(readers, shards)).await.map_err(|_| {
                let text = "a distributed transaction is unresolved; see shardline txn list";
                OperationError::timed_out("data_check", text)
            })??;
            // This also fetches the newest catalog.
            Premise::new(scan.shard(shard)?, None).confirm(&scan.control.meta).await?;
            scan.require_current(comparison)?;
        }
        // The first shows that no lock was lost. Each repair is complete on its own shard.
        for sql in ["DO 0", "COMMIT"] {
            let ended = join_all(batch.locks.open.values_mut().map(|server| server.run(sql))).await;
            ended.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(outcomes)
    };
    timeout(BATCH_MAX, confirmed).await.map_err(|_| {
        let text = format!("a shard did not respond or commit within {} s", BATCH_MAX.as_secs());
        OperationError::timed_out("data_check", text)
    })?
}

/// Readies the shards whose rows are about to be written.
async fn prepare_repair(
    readers: &mut Connections<'_>,
    comparison: &Comparison,
) -> Result<(), OperationError> {
    let inserted =
        matches!(comparison.repair, Some(Repair::InsertRow { .. })).then_some(&comparison.target);
    let Some(side) = comparison.erased_side().or(inserted) else { return Ok(()) };
    for shard in &side.shards {
        let definition =
            readers.query(*shard, &format!("SHOW CREATE TABLE {}", side.table)).await?;
        if !ShownTable::parse(&definition.concat().pop().unwrap_or_default()).has_engine("InnoDB") {
            let text = "the copies differ, and only InnoDB tables can be repaired; change its engine \
                 (after --serve-unrepaired, if the shard does not serve)";
            return Err(OperationError::precondition("data_check", text));
        }
        readers.query(*shard, CREATE_MARK).await?;
    }
    Ok(())
}

/// Waits until each branch that is prepared now is gone, or its transaction has committed.
async fn await_branches(
    readers: &mut Connections<'_>,
    shards: Vec<ShardId>,
) -> Result<(), OperationError> {
    for shard in shards {
        // A server that came back blank may not have the table yet.
        if readers.query(shard, HAS_BRANCHES).await?.is_empty() {
            continue;
        }
        let mut pending = readers.query(shard, PREPARED).await?;
        while let Some([_, anchor]) = pending.first().map(Vec::as_slice) {
            let xids: Vec<_> = pending.iter().map(|row| format!("x'{}'", row[0])).collect();
            let decided = format!(
                "SELECT HEX(xid) FROM _shardline.gtx WHERE state = 1 AND xid IN ({})",
                xids.join(",")
            );
            let committed = readers.query(ShardId(number(anchor) as u32), &decided).await?.concat();
            let prepared = readers.query(shard, PREPARED).await?;
            pending.retain(|row| prepared.contains(row) && !committed.contains(&row[0]));
            if pending.len() == xids.len() {
                tokio::time::sleep(BRANCH_PAUSE).await;
            }
        }
    }
    Ok(())
}

/// The open transactions of one batch. Dropping it rolls them back.
struct Batch<'a> {
    locks: Connections<'a>,
    comparison: &'a Comparison,
    /// The source's shard.
    shard: ShardId,
    /// Opened for the first row that is copied.
    source: Option<RowSource>,
}

impl Batch<'_> {
    /// Returns the row of a query with a shared lock; empty if there is none.
    async fn lock(&mut self, shard: ShardId, select: &str) -> Result<Vec<String>, OperationError> {
        Ok(self.locks.query(shard, &format!("{select} LOCK IN SHARE MODE")).await?.concat())
    }

    async fn source(&mut self) -> Result<&mut RowSource, OperationError> {
        let scan = self.locks.scan;
        match &mut self.source {
            Some(source) => Ok(source),
            none => Ok(none.insert(RowSource::open(scan, self.shard, &*scan.base_table()?).await?)),
        }
    }

    async fn has_match(&mut self, row: &SourceRow) -> Result<bool, OperationError> {
        let comparison = self.comparison;
        // A misplaced row still needs its entry, but what is inserted counts only on its owner.
        let needs_owner = matches!(
            comparison.repair,
            Some(Repair::InsertEntry { .. } | Repair::InsertRow { .. })
        );
        for shard in &comparison.target.shards {
            if (!needs_owner || row.route == Some(*shard))
                && !self.lock(*shard, &comparison.select_match(row, 0)).await?.is_empty()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether any shard of the target owns a row with this key, whose shard key may have changed.
    async fn has_key(&mut self, condition: &str) -> Result<bool, OperationError> {
        let Comparison { target, route, .. } = self.comparison;
        for shard in &target.shards {
            let owned =
                route.as_ref().map(|it| format!(" AND {it} = {}", shard.0)).unwrap_or_default();
            let select = format!("SELECT 1 FROM {} WHERE {condition}{owned}", target.table);
            if !self.lock(*shard, &select).await?.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn decide(&mut self, key: &[String]) -> Result<Outcome, OperationError> {
        let (comparison, shard) = (self.comparison, self.shard);
        let Comparison { source, target, shown, problem, .. } = comparison;
        let condition = equal(&comparison.key, key);
        let row = self.lock(shard, &format!("{} LIMIT 1", comparison.select(&condition))).await?;
        if row.is_empty() {
            return Ok(Outcome::Consistent);
        }
        let row = comparison.parse(row);
        if self.has_match(&row).await? {
            return Ok(Outcome::Consistent);
        }

        let from = format!("FROM {} WHERE {condition} LIMIT 1", source.table);
        let texts =
            self.lock(shard, &format!("SELECT {} {from}", list(shown, Value::display))).await?;
        let name = format!("{} on {}", describe(shown, &texts), self.locks.scan.shard(shard)?.name);
        let finding = format!("{name}: {problem}");
        let to = row.route.or(target.shards.first().copied()).unwrap_or(shard);
        let statements = match &comparison.repair {
            None => return Ok(Outcome::Inconsistent(finding)),
            Some(repair @ (Repair::DeleteEntry | Repair::DeleteCopy)) => {
                if *repair == Repair::DeleteCopy {
                    self.locks.query(shard, MARK).await?;
                }
                self.locks.query(shard, &format!("DELETE {from}")).await?;
                return Ok(Outcome::Repaired(finding));
            }
            Some(Repair::DeleteDuplicate { digest, chosen }) => {
                let Some(owner) = row.route else { return Ok(Outcome::Inconsistent(finding)) };
                let select = format!("SELECT HEX({}) {from}", digest.sql);
                let owned = self.lock(owner, &select).await?;
                let owner_name = &self.locks.scan.shard(owner)?.name;
                let advice = if owned.is_empty() {
                    "lacks it; to move it there, run misplaced-rows.sql (see shardline shard journal)".to_owned()
                } else if *chosen != Some(owner) && owned != self.lock(shard, &select).await? {
                    format!("has other values; to keep those, use --from {owner_name}")
                } else {
                    self.locks.query(shard, MARK).await?;
                    self.locks.query(shard, &format!("DELETE {from}")).await?;
                    return Ok(Outcome::Repaired(finding));
                };
                return Ok(Outcome::Inconsistent(format!("{finding}, which {advice}")));
            }
            Some(Repair::InsertRow { unique, is_published }) => {
                if self.has_key(&condition).await? {
                    return Ok(Outcome::Inconsistent(format!(
                        "{name}: the table has other values, and keeps them"
                    )));
                }
                for key in unique {
                    let values = self
                        .lock(shard, &format!("SELECT {} {from}", list(key, Value::literal)))
                        .await?;
                    if values.iter().all(|it| it != "NULL")
                        && self.has_key(&equal(key, &values)).await?
                    {
                        return Ok(Outcome::Inconsistent(format!(
                            "{finding}, which violates a unique key"
                        )));
                    }
                }
                if !is_published {
                    self.locks.query(to, MARK).await?;
                }
                if self.locks.scan.enforces_checks {
                    self.locks
                        .query(to, "SET unique_checks = 1 /*M! , check_constraint_checks = 1 */")
                        .await?;
                }
                self.source().await?.statements("INSERT IGNORE", &source.table, &condition).await?
            }
            Some(Repair::InsertEntry { unique }) => {
                let locator = &target.values[comparison.required..];
                let is_taken = equal(&target.values[..*unique], &row.values);
                let select = format!(
                    "SELECT {} FROM {} WHERE {is_taken}",
                    list(locator, Value::display),
                    target.table
                );
                let other = self.lock(to, &select).await?;
                if !other.is_empty() {
                    let other = describe(locator, &other);
                    return Ok(Outcome::Inconsistent(format!(
                        "{name}: duplicate of the row {other}"
                    )));
                }
                let (names, literals) =
                    (list(&target.values, |it| it.sql.clone()), row.values.join(","));
                let insert = format!("INSERT INTO {} ({names}) VALUES ({literals})", target.table);
                Vec::from_iter(row.values.iter().all(|it| !it.is_empty()).then_some(insert))
            }
            Some(Repair::ReplaceCopy) => {
                self.locks.query(to, MARK).await?;
                // MariaDB's REPLACE sees no change in a row that differs only in a generated value.
                let delete = vec![format!("DELETE {from}")];
                [
                    delete,
                    self.source().await?.statements("REPLACE", &source.table, &condition).await?,
                ]
                .concat()
            }
        };
        if !statements.is_empty() {
            self.locks.query(to, "SAVEPOINT unrepaired").await?;
            for sql in statements {
                self.locks.query(to, &sql).await?;
            }
            if self.has_match(&row).await? {
                return Ok(Outcome::Repaired(finding));
            }
            self.locks.query(to, "ROLLBACK TO unrepaired").await?;
        }
        let cause = match comparison.repair {
            Some(Repair::InsertRow { .. }) => {
                "which violates a unique key or does not fit its definition"
            }
            _ => "and cannot be copied exactly",
        };
        Ok(Outcome::Inconsistent(format!("{finding}, {cause}")))
    }
}
