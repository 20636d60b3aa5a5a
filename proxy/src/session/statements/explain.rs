//! EXPLAIN SHARDING: a plan's text form, plus estimates of the rows fetched to the compute node.

use super::show::explain_statement;
use crate::{
    error::failure::Failure,
    execute::{answer::Table, compute::expected_rows},
    session::Session,
};
use shardline_router::{
    plan::{Fetch, TableName},
    privileges,
};

impl Session {
    /// Explains a statement without running it. Sequence values in the plan are placeholders.
    pub(super) async fn explain(&mut self, sql: &[u8]) -> Result<Table, Failure> {
        let catalog = self.exec.catalog_of(sql);
        let (snapshot, values) = (catalog.clone(), self.exec.values.clone());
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
        drop(catalog);
        let mut table = Table::of_text(&["Plan"]);
        plan.lines.into_iter().for_each(|line| table.push([Some(line)]));
        for fetch in plan.fetches.iter().filter(|_| may_read) {
            let TableName { database, table: name } = &fetch.table;
            let rows = match self.estimate(fetch).await? {
                Some(rows) => format!("up to about {rows:.0} rows"),
                None => "not available from a shard".into(),
            };
            table.push([Some(format!("estimate for {database}.{name}: {rows}"))]);
        }
        Ok(table)
    }

    async fn estimate(&mut self, fetch: &Fetch) -> Result<Option<f64>, Failure> {
        let (state, mut all) = (self.exec.state_without_transaction(), 0.0);
        for part in &fetch.parts {
            let mut connection = match self.exec.connection_outside_transaction(part.shard).await {
                Ok(connection) => connection,
                Err(Failure::Sql(error)) if error.is_unreachable_shard() => return Ok(None),
                Err(failure) => return Err(failure),
            };
            let asked = async {
                connection.apply(&state).await?;
                expected_rows(&mut connection, &part.sql).await
            };
            let Ok(rows) = asked.await else { return Ok(None) };
            all += rows;
        }
        Ok(Some(all))
    }
}
