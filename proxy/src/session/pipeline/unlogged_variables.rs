//! Refuses the writes for which a replica would store other generated values. The replicas of MySQL and
//! of MariaDB 11 compute them again, without the session variables that the binary log omits.

use super::{planned::AnnotatedPlan, unlocked_reads::shards_of};
use crate::{
    execute::{Executor, transaction::write_set::UnloggedUse},
    session::Session,
};
use shardline_error::SqlError;
use shardline_model::{
    catalog::Catalog,
    replay::{self, UNLOGGED_VARIABLES, UnloggedVariable},
};
use shardline_router::template::{BindInput, Template};
use std::sync::Arc;

/// MariaDB 10.11 applies the logged values.
const MARIADB_RECOMPUTES_FROM: u32 = 110_000;

/// Returns the generated columns of a write that read a variable which the session has changed.
pub(super) fn uses(
    session: &Session,
    template: &Template,
    input: &BindInput<'_>,
) -> Vec<UnloggedUse> {
    let exec = &session.exec;
    let recomputes =
        !exec.mode().is_mariadb() || exec.mode().server_version >= MARIADB_RECOMPUTES_FROM;
    if !recomputes || !template.traits().writes || exec.state().variables().next().is_none() {
        return Vec::new();
    }

    let mut uses = Vec::new();
    // A definition has the mode of each WEEK(), but not that of an EXTRACT().
    let is_read = |it: &&UnloggedVariable| it.is_fixed_at_open || it.operator == "(week from";
    for variable in UNLOGGED_VARIABLES.iter().filter(is_read) {
        let Some(value) = exec.state().variable(variable.name).map(|it| it.plain_text()) else {
            continue;
        };
        if exec.shared.distributed.server_defaults.is_default(variable.name, &value)
            || !replay::is_in_use(input.catalog)
        {
            continue;
        }
        for table in session.tables_written(template, input) {
            uses.extend(table.column_changed_by(variable, &value).map(|column| UnloggedUse {
                table: Arc::new(shardline_ddl::spec::name_of(table)),
                column: column.name.clone(),
                variable: variable.name,
            }));
        }
    }
    uses
}

/// Fails if one of those columns may be stored.
pub(super) async fn refuse_stored(
    exec: &Executor,
    noted: &AnnotatedPlan,
    catalog: &Catalog,
) -> Result<(), SqlError> {
    let uses = noted.note.iter().flat_map(|it| &it.unlogged_uses);
    let Some(&shard) = shards_of(&noted.plan, catalog).first() else { return Ok(()) };
    for UnloggedUse { table, column, variable } in uses {
        if !exec.shared.distributed.lacks_stored_columns(catalog, shard, table).await {
            let reason = format!(
                "replicas would compute column '{column}' of '{}' without this session's {variable}",
                table.table
            );
            let hint = "reset the variable, or make its value the default of all servers";
            return Err(SqlError::not_supported(reason, hint));
        }
    }
    Ok(())
}
