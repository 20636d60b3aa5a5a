//! Decides which writes call the procedure of [`shardline_model::time_zone_log`].

use super::{planned::AnnotatedPlan, unlocked_reads::shards_of};
use crate::{execute::Executor, session::Session};
use shardline_error::SqlError;
use shardline_model::{catalog::Catalog, replay};
use shardline_router::template::{BindInput, Template};

/// Whether MySQL's replicas need the session's time zone to apply what the statement writes.
pub(super) fn is_needed(session: &Session, template: &Template, input: &BindInput<'_>) -> bool {
    if session.exec.mode().is_mariadb() || !template.traits().writes {
        return false;
    }
    session.tables_written(template, input).any(|table| table.depends_on_time_zone())
}

/// Fails if a function may change the zone after it is logged.
pub(super) fn require_fixed_zone(template: &Template, catalog: &Catalog) -> Result<(), SqlError> {
    let mut assigned = template.side_effects().into_iter().flat_map(|it| &it.system_variables);
    if !assigned.any(|name| name.eq_ignore_ascii_case("time_zone")) || !replay::is_in_use(catalog) {
        return Ok(());
    }
    let reason = "a function of this statement sets time_zone, so a replica would compute other \
                  values for the generated columns that it writes";
    Err(SqlError::not_supported(
        reason,
        "use CONVERT_TZ(), or call the function before the statement",
    ))
}

/// Omits the call for a nontransactional table. The procedure writes an InnoDB table, and with GTIDs no
/// transaction may write both kinds.
pub(super) async fn omit_if_nontransactional(
    exec: &Executor,
    noted: &mut AnnotatedPlan,
    catalog: &Catalog,
) {
    let Some(&shard) = shards_of(&noted.plan, catalog).first() else { return };
    let Some(note) = &mut noted.note else { return };
    let distributed = &exec.shared.distributed;
    // The statement's own table is the first. Triggers may only read the others.
    for (at, name) in note.touches.iter().flat_map(|it| &it.tables).enumerate() {
        let table = catalog.table(&name.database, &name.table);
        if (at == 0 || table.is_some_and(|it| it.depends_on_time_zone()))
            && distributed.is_nontransactional(catalog, shard, name).await
        {
            note.logs_time_zone = false;
        }
    }
}
