//! Applies the rotation rules of `cluster.yaml`. Ranges are added and archived by ordinary rebalance
//! jobs, and expired rows are deleted through the proxy, so that indexes and foreign keys follow.

mod confirm;
mod schedule;

use crate::{Operations, PlanRequest, SCHEDULE_PAUSE, StartRequest, UntilRequest};
use jiff::{Timestamp, civil::Date, tz::Offset};
use shardline_admin::{error::OperationError, server::Server};
use shardline_base::Shutdown;
use shardline_config::{
    planner::{confirmations::Confirmations, full_name, rotated_tables},
    rotation::{RotationSpec, Rotations},
};
use shardline_model::{
    catalog::{Catalog, ServerAddress, Table},
    id::{ShardId, TableId},
    retention_clock::RetentionClock,
    sql::{quote_identifier, quote_qualified},
};
use shardline_mysql::account::Account;
use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

/// Rows deleted per transaction.
const DELETED_ROWS: u64 = 1_000;
/// How long one table's rows are deleted before the rules are read again.
const DELETE_TIME: Duration = Duration::from_secs(10);

/// For each table, the day on which its expired rows were last all deleted, and the cutoff then.
type Expired = HashMap<TableId, (Date, Date)>;

impl Operations {
    /// Applies the rules until `stop`, while this process runs the cluster's schedules.
    pub async fn run_rotations(self: Arc<Self>, stop: Shutdown) {
        let rotate = async {
            let mut expired = Expired::new();
            while stop.or(tokio::time::sleep(SCHEDULE_PAUSE)).await.is_some() {
                if self.recovery.leads() {
                    stop.or(self.rotate_all(&mut expired)).await;
                }
            }
        };
        tokio::join!(rotate, stop.or(self.confirm_created_tables()));
    }

    async fn rotate_all(&self, expired: &mut Expired) {
        let (catalog, now) = (self.control.catalog(), shardline_base::unix_s());
        let [today, retention_day] =
            [now, RetentionClock::of(&catalog).earliest(now)].map(|unix_s| {
                Offset::UTC
                    .to_datetime(Timestamp::from_second(unix_s.cast_signed()).unwrap_or_default())
                    .date()
            });
        self.control.update_restored_tables(&catalog).await;
        expired.retain(|_, (day, _)| *day == today);
        let cutoff = |table: &Table, rule: &RotationSpec| {
            let kept = rule.drop_after.filter(|_| rule.group_of(&catalog, table).is_ok())?;
            schedule::start(rule.every, retention_day, -i32::from(kept))
        };
        let rules = Rotations::of(&catalog);
        self.confirm_unexpired_tables(&catalog, &rules, cutoff).await;
        for (table, rule) in Vec::from_iter(rotated_tables(&rules, &catalog)) {
            if self.control.is_exempt_from_rotation(&catalog, table) {
                continue;
            }
            let moved = self.move_ranges(&catalog, table, rule, today).await;
            let mut deleted = Ok(false);
            if let Some(cutoff) =
                cutoff(table, rule).filter(|it| expired.get(&table.id) != Some(&(today, *it)))
            {
                deleted = self.delete_expired(table, rule, cutoff).await;
                expired.extend((deleted == Ok(true)).then_some((table.id, (today, cutoff))));
            }
            for error in moved.err().into_iter().chain(deleted.err()) {
                let table = full_name(&table.database, &table.name);
                tracing::warn!(table, %error, "cannot rotate the table's ranges; will retry");
            }
        }
    }

    async fn connect_proxy(&self) -> Result<Server, OperationError> {
        let login = self.recovery.own_login()?;
        let address = ServerAddress { host: login.host, port: login.port, socket: None };
        let account = Account { user: login.user, password: login.password, roots: None };
        Server::connect("(all)", &address, &account).await
    }

    /// Starts the next job that the rule calls for, unless the table is being moved.
    async fn move_ranges(
        &self,
        catalog: &Catalog,
        table: &Table,
        rule: &RotationSpec,
        today: Date,
    ) -> Result<(), OperationError> {
        let group = rule.group_of(catalog, table).map_err(OperationError::usage)?;
        let members =
            || catalog.tables().filter(|it| it.group(catalog).is_some_and(|it| it.id == group.id));
        let is_resharded =
            catalog.reshards.values().any(|one| members().any(|it| it.id == one.table));
        if catalog.move_of_group(group.id).is_some() || is_resharded {
            return Ok(());
        }
        let named = |name: &String| {
            let shard = catalog.shard_named(name).map(|shard| shard.id);
            shard.ok_or_else(|| OperationError::not_found("shard", name))
        };
        let (open, archive) =
            (catalog.open_shards(), rule.archive_on.as_ref().map(named).transpose()?);
        let mut shards: Vec<ShardId> = rule.shards.iter().map(named).collect::<Result<_, _>>()?;
        if shards.is_empty() {
            shards.extend(open.iter().filter(|shard| Some(**shard) != archive));
        }
        shards.retain(|shard| open.contains(shard));
        let archived =
            || schedule::old_range(rule, group, archive.filter(|it| open.contains(it))?, today);
        let Some((range, to)) = schedule::new_range(rule, group, &shards, today).or_else(archived)
        else {
            return Ok(());
        };
        let goal = PlanRequest {
            tables: vec![full_name(&table.database, &table.name)],
            range: Some(range),
            to: vec![catalog.shard_name(to)],
            ..PlanRequest::default()
        };
        // With a plan, it is not queued: the next round decides again.
        let plan = Some(self.rebalancing.plan_of_now(&goal).await?);
        let request = StartRequest { plan, until: UntilRequest::Finished, ..Default::default() };
        self.rebalancing.start(request).await.map(drop)
    }

    /// Deletes rows before `cutoff` for up to [`DELETE_TIME`]. Returns whether none is left.
    async fn delete_expired(
        &self,
        table: &Table,
        rule: &RotationSpec,
        cutoff: Date,
    ) -> Result<bool, OperationError> {
        let mut proxy = self.connect_proxy().await?;
        proxy.run("SET foreign_key_checks = 1").await?;
        // Rows that are read and not deleted then stay unlocked.
        proxy.run("SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED").await?;
        let name = quote_qualified(&table.database, &table.name);
        let delete = delete_sql(table, cutoff);
        let (begun, mut rows, mut is_done) = (Instant::now(), 0, false);
        while !is_done && begun.elapsed() < DELETE_TIME && self.still_applies(table, rule) {
            let deleted = proxy.execute(&delete).await?;
            (rows, is_done) = (rows + deleted, deleted == 0);
        }
        if rows > 0 {
            tracing::info!(table = name, %cutoff, rows, "deleted expired rows");
        }
        Ok(is_done)
    }

    /// Whether neither the table nor its rule has changed, and the rule is confirmed for it.
    fn still_applies(&self, table: &Table, rule: &RotationSpec) -> bool {
        let catalog = self.control.meta.catalog();
        rotated_tables(&Rotations::of(&catalog), &catalog).any(|found| found == (table, rule))
            && Confirmations::of(&catalog).covers(table, rule)
    }
}

/// The `FROM` and `WHERE` clauses for a table's rows before `cutoff`. A date with a zero part has no age.
fn expired_rows(table: &Table, cutoff: Date) -> String {
    let key = quote_identifier(&table.key_column_names().concat());
    let name = quote_qualified(&table.database, &table.name);
    format!(
        "FROM {name} WHERE {key} < '{cutoff}' AND YEAR({key}) * MONTH({key}) * DAYOFMONTH({key}) > 0"
    )
}

/// Deletes some expired rows. MariaDB's DELETE would compute a generated key again in this session's time zone.
fn delete_sql(table: &Table, cutoff: Date) -> String {
    let rows = format!("{} LIMIT {DELETED_ROWS}", expired_rows(table, cutoff));
    let key = Vec::from_iter(table.primary_key().iter().map(|it| quote_identifier(it))).join(", ");
    if !table.has_generated_shard_key() || key.is_empty() {
        return format!("DELETE {rows}");
    }
    let name = quote_qualified(&table.database, &table.name);
    format!("DELETE FROM {name} WHERE ({key}) IN (SELECT * FROM (SELECT {key} {rows}) AS expired)")
}

#[cfg(test)]
mod tests {
    use shardline_config::{
        planner::confirmations::StoredConfirmations, rotation::StoredRotations,
    };
    use shardline_formats::{Walker, layout};

    #[test]
    fn the_record_does_not_change_without_a_new_version() {
        layout::check("rotation-rules", 1, &Walker::json(&[]).layout::<StoredRotations>());
        layout::check(
            "rotation-confirmations",
            1,
            &Walker::json(&[]).layout::<StoredConfirmations>(),
        );
    }
}
