//! What triggers see of a column with `ON UPDATE CURRENT_TIMESTAMP`. MariaDB always shows them the
//! current time. MySQL shows it to BEFORE triggers only if the statement changes the row.

use crate::{
    Host, Run, Value,
    change::{Assignments, reference},
    row::{Row, TableInfo},
};
use shardline_model::{catalog::Column, details::RowEvent};

impl<H: Host> Run<'_, H> {
    /// Returns the columns that show the current time to the triggers of a row, with their values.
    pub(crate) async fn update_times(
        &mut self,
        info: &TableInfo,
        alias: Option<&str>,
        old: &Row,
        assignments: &mut Assignments,
    ) -> Result<Vec<(usize, Value)>, H::Failure> {
        let (columns, is_mariadb) = (&info.table.columns, self.settings.mode.is_mariadb());
        let mut used = info.used(true, RowEvent::Update);
        if is_mariadb {
            used.extend(info.used(false, RowEvent::Update));
        }
        used.retain(|at| {
            ["timestamp", "datetime"].contains(&columns[*at].type_name())
                && assignments.iter().all(|it| it.0 != *at)
        });
        if used.is_empty() {
            return Ok(Vec::new());
        }

        let mut places = self.host.auto_updated_columns(&info.table).await?;
        places.retain(|at| used.contains(at));
        if places.is_empty()
            || !(is_mariadb || self.changes_row(info, alias, old, assignments).await?)
        {
            return Ok(Vec::new());
        }
        let mut times = Vec::new();
        for at in places {
            times.push((at, self.current_time(&columns[at]).await?));
        }
        Ok(times)
    }

    /// Returns the statement's time with the precision of a column.
    pub(crate) async fn current_time(&mut self, column: &Column) -> Result<Value, H::Failure> {
        let digits = column.column_type.split(['(', ')']).nth(1).unwrap_or_default();
        let now = self.evaluate(&[format!("NOW({digits})").into_bytes()], "").await?.remove(0);
        Ok(now.assigned_to(column))
    }

    /// Evaluates the assignments, and returns whether one gives its column another value.
    pub(crate) async fn changes_row(
        &mut self,
        info: &TableInfo,
        alias: Option<&str>,
        old: &Row,
        assignments: &mut Assignments,
    ) -> Result<bool, H::Failure> {
        let assigned = Vec::from_iter(assignments.iter().map(|it| it.0));
        let mut new = self.assign(info, alias, old, assignments, &assigned).await?;
        self.convert(info, &mut new, &assigned).await?;

        let is_same = |at: &usize| {
            let (column, name) = (&info.table.columns[*at], info.quoted(*at));
            let value = new[*at].as_ref().filter(|it| !it.is_ambiguous())?.sql();
            let bytes = |text: &str| format!("CAST(CONVERT({text} USING utf8mb4) AS BINARY)");
            let is_text =
                column.collation.is_some() && !["enum", "set"].contains(&column.type_name());
            let (left, right) = if is_text { (bytes(&name), bytes(&value)) } else { (name, value) };
            Some(format!("{left}<=>{right}").into_bytes())
        };
        let from = format!(
            " FROM {} WHERE {}{} FOR UPDATE",
            reference(info, alias),
            info.locate(&[old]),
            info.limit()
        );
        let same =
            self.evaluate(&Vec::from_iter(assigned.iter().filter_map(is_same)), &from).await?;
        Ok(same.into_iter().any(|it| it.into_literal().integer() != Some(1)))
    }
}
