//! Tries an ALTER TABLE that cannot be undone on a copy of the rows. A shard that would reject it
//! then does so before any shard has changed.

use super::dry_run::{copy, in_own_schema, make_copy, not_found, renamed, run_ddl};
use crate::{
    DdlExecutor,
    retarget::retarget,
    spec::{Trial, full_name},
};
use shardline_backend::state::SqlLiteral;
use shardline_error::{SqlError, failure::Failure};
use shardline_model::sql::quote_identifier;

/// The mode in which rows are copied as they are.
const EXACT_MODE: &[u8] = b"NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES";

/// Runs the trial on each shard but the first, where the change itself runs before all others.
///
/// # Errors
/// A server rejects the statement.
pub(super) async fn run<E: DdlExecutor>(
    exec: &mut E,
    trial: &Trial,
    sql: &[u8],
) -> Result<(), Failure> {
    let (table, now) = (&trial.table, &trial.new_name);
    let (copy, moved) = (copy(exec, "trial"), copy(exec, "moved"));
    let alter = retarget(sql, exec.mode(), &copy, (table != now).then_some(&moved));
    let alter = alter.ok_or_else(|| not_found("ALTER TABLE"))?;
    let list =
        |names: &[String]| Vec::from_iter(names.iter().map(|it| quote_identifier(it))).join(",");
    let (from, to) = (full_name(table), full_name(&copy));
    let limit = if trial.reads_rows { "" } else { " LIMIT 1" };
    // Earlier servers cannot insert history.
    let with_history = |sql: &str| {
        if trial.period.is_empty() { String::new() } else { format!("/*M!101100 {sql} */") }
    };
    let columns = list(&trial.columns) + &with_history(&format!(",{}", list(&trial.period)));
    let fill = format!(
        "{} INSERT INTO {to} ({columns}) SELECT {columns} FROM {from} {}{limit}",
        with_history("SET STATEMENT system_versioning_insert_history = 1 FOR"),
        with_history("FOR SYSTEM_TIME ALL")
    );
    let internal = |error: &dyn std::error::Error| SqlError::internal(error.to_string());
    let exact = SqlLiteral::text(EXACT_MODE, None).map_err(|error| internal(&error))?;
    let notes = std::mem::take(exec.diagnostics());
    for (shard, _) in crate::shard::definition::asked_shards(&exec.catalog()).into_iter().skip(1) {
        let tried = async |exec: &mut E| {
            make_copy(exec, shard, table, &copy, sql).await?;
            let own = exec.state().clone();
            exec.state_mut().set_variable("sql_mode", exact.clone()).map_err(|it| internal(&it))?;
            if exec.mode().is_mariadb() {
                let unchecked = exec
                    .state_mut()
                    .set_variable("check_constraint_checks", SqlLiteral::integer(0));
                unchecked.map_err(|it| internal(&it))?;
            }
            let filled = exec.query_shard(shard, &fill).await;
            *exec.state_mut() = own;
            filled?;
            run_ddl(exec, shard, &alter).await
        };
        let tried = in_own_schema(exec, "TABLE", shard, &[&copy, &moved], tried).await;
        tried.map_err(|failure| renamed(renamed(failure, &copy, table), &moved, now))?;
    }
    *exec.diagnostics() = notes;
    Ok(())
}
