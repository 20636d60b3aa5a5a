//! A referential action keeps the stored generated values of its rows, whereas an UPDATE computes them again.
//! So rows from another time zone are updated in one that reproduces their values.

use crate::{Host, Run, Value, change::Assignments, old_values, row::TableInfo};
use shardline_codec::UtcOffset;
use shardline_error::SqlError;

impl<H: Host> Run<'_, H> {
    /// Applies an action to the rows that match `condition`, and returns true, if the session would compute other
    /// values for one. `has_times` says that the foreign key has a `TIMESTAMP`, whose literal needs this zone.
    pub(crate) async fn update_in_other_zones(
        &mut self,
        child: &TableInfo,
        condition: &str,
        assignments: &Assignments,
        has_times: bool,
    ) -> Result<bool, H::Failure> {
        if !child.table.depends_on_session() {
            return Ok(false);
        }
        let differs = old_values::differs(&child.table, "", self.settings.mode);
        if !self.has_row(child, &format!("({condition}) AND {differs}")).await? {
            return Ok(false);
        }

        let reproduced = format!("({condition}) AND NOT {differs}");
        let own = self.host.replace_variable("time_zone", None);
        self.host.replace_variable("time_zone", own.clone());
        let offsets =
            UtcOffset::all().into_iter().map(|it| Some(Value::Text(it.to_string()).sql()));
        for zone in [own.clone(), None].into_iter().chain(offsets).filter(|_| !has_times) {
            self.host.replace_variable("time_zone", zone);
            let updated = self.update_each(child, &reproduced, assignments).await;
            self.host.replace_variable("time_zone", own.clone());
            if updated? && !self.has_row(child, condition).await? {
                return Ok(true);
            }
        }

        let reason = format!(
            "a referential action would change the stored generated columns of '{}'",
            child.table.name
        );
        let hint = "set time_zone and sql_mode to those that wrote its rows";
        Err(SqlError::not_supported(reason, hint).into())
    }

    async fn has_row(&mut self, info: &TableInfo, condition: &str) -> Result<bool, H::Failure> {
        let sql = format!("SELECT 1 FROM {} WHERE {condition} LIMIT 1 FOR UPDATE", info.name);
        Ok(!self.host.query(sql.as_bytes()).await?.is_empty())
    }

    /// Updates the rows that match a condition one at a time, and returns whether there was one.
    pub(crate) async fn update_each(
        &mut self,
        child: &TableInfo,
        condition: &str,
        assignments: &Assignments,
    ) -> Result<bool, H::Failure> {
        let rows =
            self.read(child, condition, &format!("{} FOR UPDATE", child.key_order(""))).await?;
        for old in &rows {
            self.write_update(child, (None, false), old, assignments.clone()).await?;
        }
        Ok(!rows.is_empty())
    }
}
