//! EXPLAIN SHARDING: a plan's text form, plus estimates of the rows fetched to the compute node.
//! EXPLAIN ANALYZE SHARDING: the measured steps of one execution.

use super::show::explain_statement;
use crate::{
    execute::profile::Profile,
    session::{Session, nested::inner},
};
use shardline_error::failure::Failure;
use shardline_results::answer::{Protocol, Table};
use shardline_router::{
    plan::{Fetch, TableName},
    privileges,
    write_plan::{WritePlan, effects},
};
use shardline_wire::connection::Overflow;

/// Bytes of an analyzed statement's result that are buffered before they are discarded.
const DISCARDED_BYTES: usize = 64 << 10;

impl Session {
    /// Explains a statement without running it. Sequence values in the plan are placeholders.
    pub(super) async fn explain(&mut self, sql: &[u8]) -> Result<Table, Failure> {
        let catalog = self.exec.catalog_of(sql);
        let (snapshot, values) = (catalog.clone(), self.exec.values().clone());
        let is_checked = !self.needs_no_check(&catalog);
        let (plan, needs) = self
            .off_worker(sql, move |router, sql, view| {
                let plan = explain_statement(router, sql, view, &snapshot, &values)?;
                Ok((
                    plan,
                    is_checked.then(|| privileges::required_privileges(sql, view, &snapshot)),
                ))
            })
            .await?;
        // Row estimates reveal data, so they need the statement's privileges.
        let may_read = self.check_resolved(needs, &catalog).is_ok();
        let effects = effects::describe(sql, &self.view(), &catalog);
        let steps =
            WritePlan::of(sql, &self.view(), &catalog).map(|it| it.to_string()).unwrap_or_default();
        drop(catalog);
        let mut table = Table::of_text(&["Plan"]);
        effects.into_iter().for_each(|line| table.push([Some(line.to_owned())]));
        // It is the plan itself if no server can run the write.
        let steps = steps
            .lines()
            .filter(|_| plan.lines.first().is_none_or(|it| !steps.starts_with(it.as_str())));
        let steps = Vec::from_iter(steps.map(str::to_owned));
        plan.lines.into_iter().for_each(|line| table.push([Some(line)]));
        for fetch in plan.fetches.iter().filter(|_| may_read) {
            let TableName { database, table: name } = &fetch.table;
            let rows = match self.estimate(fetch).await? {
                Some(rows) => format!("up to about {rows:.0} rows"),
                None => "not available from a shard".into(),
            };
            table.push([Some(format!("estimate for {database}.{name}: {rows}"))]);
        }
        steps.into_iter().for_each(|line| table.push([Some(line)]));
        Ok(table)
    }

    /// Runs a statement, discards its result, and returns its steps.
    pub(super) async fn analyze(&mut self, sql: &[u8]) -> Result<Table, Failure> {
        let profile = Box::new(Profile::new());
        let meter = profile.meter.clone();
        self.exec.running.replace_profile(Some(profile));
        let run = self.held(inner(sql, Protocol::Text), DISCARDED_BYTES, Overflow::Drop);
        let done = meter.measure(run).await;
        let profile = self.exec.running.replace_profile(None);
        done?;
        Ok(profile.map_or_else(Profile::header, |profile| profile.table()))
    }

    async fn estimate(&mut self, fetch: &Fetch) -> Result<Option<f64>, Failure> {
        let mut all = 0.0;
        for part in &fetch.parts {
            match self.exec.estimate_on(part.shard, &part.sql).await {
                Ok(Some(rows)) => all += rows,
                Err(Failure::Sql(error)) if error.is_unreachable_shard() => return Ok(None),
                other => return other,
            }
        }
        Ok(Some(all))
    }
}
