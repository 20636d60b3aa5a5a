//! The SQL interface for operators: jobs, moves, shards and the procedures that control them. Rows
//! are inlined into the client's query as a derived table of literals, and any shard evaluates it.

use crate::{
    execute::{Position, statement::Statement},
    operations::{Caller, OperationRefusal, OperationTable, Operations, VirtualTable},
    session::Session,
};
use shardline_error::{SqlError, failure::Failure};
use shardline_results::answer::{Protocol, Table};
use shardline_router::plan::{OperationRole, OperationTable as Place};
use shardline_wire::column::ColumnDefinition;
use std::{sync::Arc, time::Instant};

/// Maximum size of a query with its rows inlined, in bytes.
const TEXT_BYTES_MAX: usize = 8 << 20;

impl Session {
    fn operations(&self) -> Result<Arc<dyn Operations>, Failure> {
        let operations = self.exec.shared.startup.operations.clone();
        let refuse = || {
            let reason = "this proxy was built without cluster operations";
            SqlError::operation(reason, Some("connect to a proxy started by `shardline`")).into()
        };
        operations.ok_or_else(refuse)
    }

    /// SHOW JOBS.
    pub(super) async fn jobs_table(&self) -> Result<Table, Failure> {
        let jobs = self.operations()?.table(VirtualTable::Jobs).await;
        Ok(shown(jobs.map_err(refused)?))
    }

    /// The columns of SHOW JOBS.
    pub(super) fn jobs_columns(&self) -> Vec<ColumnDefinition> {
        let operations = self.exec.shared.startup.operations.as_ref();
        operations.map(|all| shown(all.columns(VirtualTable::Jobs)).columns).unwrap_or_default()
    }

    /// `CALL shardline.procedure(..)`.
    pub(super) async fn call_operation(
        &self,
        procedure: String,
        arguments: Vec<String>,
    ) -> Result<Table, Failure> {
        let caller = Caller { user: self.user.clone(), host: self.host.clone() };
        let done = self.operations()?.call(caller, procedure, arguments).await;
        Ok(shown(done.map_err(refused)?))
    }

    /// Runs a query on the virtual tables of the `shardline` database.
    pub(super) async fn read_operations(
        &mut self,
        sql: &[u8],
        places: &[Place],
        protocol: Protocol,
        position: Position,
    ) -> Result<(), Failure> {
        if protocol == Protocol::Binary {
            return Err(SqlError::operation_not_prepared().into());
        }
        let operations = self.operations()?;
        let mut text = Vec::with_capacity(sql.len() + 1_024);
        let mut copied = 0;
        for place in places {
            text.extend_from_slice(sql.get(copied..place.place.start).unwrap_or_default());
            copied = place.place.end;
            let Some(table) = VirtualTable::of(&place.name) else { continue };
            match place.role {
                OperationRole::Qualifier => text.extend_from_slice(place.name.as_bytes()),
                OperationRole::Named | OperationRole::Plain => {
                    let rows = operations.clone().table(table).await.map_err(refused)?;
                    text.extend(derived(rows));
                    if place.role == OperationRole::Plain {
                        text.extend_from_slice(format!(" AS {}", place.name).as_bytes());
                    }
                }
            }
            if text.len() > TEXT_BYTES_MAX {
                let reason = format!(
                    "the query exceeds {TEXT_BYTES_MAX} bytes once the `shardline` tables \
                         are inlined"
                );
                return Err(SqlError::operation(&reason, None).into());
            }
        }
        text.extend_from_slice(sql.get(copied..).unwrap_or_default());
        let statement = Statement::text(&text, position);
        Box::pin(self.statement(statement, None, Instant::now())).await
    }
}

fn refused(refusal: OperationRefusal) -> Failure {
    SqlError::operation(&refusal.reason, refusal.hint.as_deref()).into()
}

fn shown(answer: OperationTable) -> Table {
    let names: Vec<&str> = answer.columns.iter().map(|column| column.name.as_str()).collect();
    let mut table = Table::of_text(&names);
    answer.rows.into_iter().for_each(|row| table.push(row));
    table
}

/// Renders the rows as a derived table.
fn derived(answer: OperationTable) -> Vec<u8> {
    let numbers: Vec<bool> = answer.columns.iter().map(|column| column.is_number).collect();
    let numbers = (0..numbers.len()).filter(|place| numbers[*place]);
    let table = numbers.fold(shown(answer), Table::with_integer);
    // A column's collation must win over that of the client's literals, which a literal's does not.
    table.as_derived(|digits| format!("CONVERT(x'{digits}' USING utf8mb4)"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operations::OperationColumn;

    #[test]
    fn rows_are_literals_and_no_rows_are_none() {
        let column = |name: &str, is_number| OperationColumn { name: name.into(), is_number };
        let mut table = OperationTable {
            columns: vec![column("id", true), column("text", false)],
            rows: vec![vec![Some("7".into()), Some("é'".into())], vec![None, Some(String::new())]],
        };
        assert_eq!(
            derived(table.clone()),
            b"(SELECT 7 AS `id`, CONVERT(x'C3A927' USING utf8mb4) AS `text` \
              UNION ALL SELECT NULL, CONVERT(x'' USING utf8mb4))"
        );
        table.rows.clear();
        assert_eq!(derived(table), b"(SELECT NULL AS `id`, NULL AS `text` LIMIT 0)");
    }
}
