//! Finds the ALTER TABLE statements that give rows other values when a binary log is replayed.

use super::{dry_run, online::Alteration};
use crate::{
    Cluster, DdlExecutor,
    key_changes::KeyChanges,
    spec::{SchemaChangeSpec, name_of},
};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{
    catalog::Column,
    er,
    replay::{self, UNLOGGED_VARIABLES},
    session_defaults::VECTOR_DEFAULTS,
};
use shardline_syntax::ddl::AttributeKind;

/// Returns true if nothing replays the binary logs, and keeps later replicas from doing so.
pub(super) async fn try_forbid_replay(cluster: &Cluster) -> bool {
    if replay::is_in_use(&cluster.meta.catalog()) {
        return false;
    }
    // It fails if the record exists.
    drop(cluster.meta.propose(replay::forbid()).await);
    let catalog = cluster.meta.catalog();
    replay::is_forbidden(&catalog) && !replay::is_in_use(&catalog)
}

/// Lets such a statement run if [`try_forbid_replay`] does. `reason` says why the table has no shadow table.
pub(super) async fn forbid_replay(
    cluster: &Cluster,
    column: &str,
    reason: &str,
) -> Result<(), SqlError> {
    if try_forbid_replay(cluster).await {
        return Ok(());
    }
    let text = format!(
        "Statement is unsafe: replicas would compute other values of '{column}' for existing rows, \
         and the table cannot be copied instead, because {reason}; add a plain column, fill it \
         with UPDATE, then MODIFY it"
    );
    Err(SqlError::from_server(er::BINLOG_UNSAFE_SYSTEM_FUNCTION, *b"HY000", text.into_bytes()))
}

/// Refuses a `definition` with a vector index that may have taken an option from the session.
pub(super) async fn check_vector_defaults(
    exec: &impl DdlExecutor,
    definition: &str,
) -> Result<(), SqlError> {
    let changed = VECTOR_DEFAULTS.into_iter().find(|(name, default)| {
        exec.state().variable(name).is_some_and(|it| !it.plain_text().eq_ignore_ascii_case(default))
    });
    if let Some((name, _)) = changed
        && definition.contains("\n  VECTOR KEY ")
        && !try_forbid_replay(exec.cluster()).await
    {
        let reason = format!("replicas would not give the vector index this session's {name}");
        return Err(SqlError::not_supported(
            reason,
            "unset it, and write M and DISTANCE in the index",
        ));
    }
    Ok(())
}

impl Alteration<'_> {
    /// Returns a column for which a replica would compute other values.
    pub(super) async fn nondeterministic_column(
        &self,
        exec: &mut impl DdlExecutor,
        wanted: &SchemaChangeSpec,
    ) -> Result<Option<&str>, Failure> {
        if let Some(column) = self
            .added_columns()
            .find(|it| super::values::is_nondeterministic(self.changes.new.shown, it))
        {
            return Ok(Some(&column.name));
        }
        let KeyChanges { old, new, catalog, .. } = self.changes;
        let columns = self.session_dependent_columns(exec);
        // An unchanged column keeps its values unless the table is rebuilt.
        let changed =
            columns.iter().find(|it| old.shown.column_line(it) != new.shown.column_line(it));
        if changed.is_some() || columns.is_empty() {
            return Ok(changed.copied());
        }
        let names = (&name_of(old.table), &name_of(new.table));
        let rebuilds = dry_run::reads_all_rows(exec, catalog, names, &wanted.forward).await?;
        Ok(rebuilds.then_some(columns[0]))
    }

    /// The columns that a rebuild computes or converts under a session variable which replicas lack.
    fn session_dependent_columns(&self, exec: &impl DdlExecutor) -> Vec<&str> {
        let new = self.changes.new;
        let computed = self.computed_columns().filter(|name| {
            UNLOGGED_VARIABLES.iter().any(|it| {
                exec.state().variable(it.name).is_some() && self.uses_operator(name, it.operator)
            })
        });

        let is_time = |it: &Column| it.column_type.split('(').next() == Some("time");
        let old_mode = exec.state().variable("old_mode");
        let casts_to_zero_date =
            old_mode.is_some_and(|it| it.plain_text().contains("ZERO_DATE_TIME_CAST"));
        let converted = new.table.columns.iter().filter(|it| {
            casts_to_zero_date
                && !is_time(it)
                && self.changes.predecessor(&it.name).is_some_and(|(old, _)| is_time(old))
        });
        computed.chain(converted.map(|it| &*it.name)).collect()
    }

    /// Whether computing a column evaluates the operator.
    fn uses_operator(&self, name: &str, operator: &str) -> bool {
        self.changes
            .new
            .shown
            .evaluated_columns(name)
            .iter()
            .any(|(_, line)| line.contains(operator))
    }

    /// The columns whose values a rebuild computes.
    fn computed_columns(&self) -> impl Iterator<Item = &str> {
        let computed = self.changes.new.shown.columns().filter(|column| {
            let is_added = || self.changes.predecessor(&column.name).is_none();
            column.has(&AttributeKind::Stored) || (column.has_default_expression() && is_added())
        });
        computed.map(|column| &*column.name)
    }

    /// Returns a variable of the session that a computed column needs, and that a shadow table would
    /// take from another session.
    pub(super) fn variable_fixed_at_open(&self, exec: &impl DdlExecutor) -> Option<&'static str> {
        let found = UNLOGGED_VARIABLES.iter().find(|it| {
            it.is_fixed_at_open
                && exec.state().variable(it.name).is_some()
                && self.computed_columns().any(|name| self.uses_operator(name, it.operator))
        });
        found.map(|it| it.name)
    }
}
