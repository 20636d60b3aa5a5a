//! MariaDB computes a constant default expression in each CREATE, ALTER and OPTIMIZE. Refuses those after
//! which a replica or a recovery would have another value than the primary.

use super::{dry_run, prepare::first_shard, replay_safety::try_forbid_replay};
use crate::{
    DdlExecutor,
    spec::{full_name, name_of},
};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{
    catalog::{Catalog, Column, Table},
    replay::{self, UNLOGGED_VARIABLES},
    sql::quote_identifier,
};
use shardline_syntax::ddl::{AlterSpec, AlterTable, ShownTable};

/// The room for a remedy in an error message, which is cut at 512 bytes.
const CLAUSES_BYTES_MAX: usize = 280;

/// Returns what an `exact` definition has in place of a column's default expression, if anything.
fn substitute<'t>(exact: &ShownTable<'t>, column: &Column) -> Option<&'t str> {
    let printed = column.default.as_deref().filter(|_| column.may_have_constant_default())?;
    let found = exact.columns().find(|it| it.name == column.name)?;
    let value = found.default_value().map_or("NULL", |span| exact.text[span].trim());
    let is_value = !found.has_default_expression() || value.starts_with("from_unixtime(");
    (is_value && value != printed).then_some(value)
}

/// Refuses a value that depends on a session variable which the binary log omits.
pub(super) async fn check_replayable(
    exec: &impl DdlExecutor,
    columns: &[Column],
    exact: &str,
) -> Result<(), SqlError> {
    let exact = ShownTable::parse(exact);
    for column in columns.iter().filter(|_| exec.mode().is_mariadb()) {
        let expression = column.default.as_deref().unwrap_or_default();
        let mut variables = UNLOGGED_VARIABLES.iter();
        if let Some(variable) = variables
            .find(|it| exec.state().variable(it.name).is_some() && expression.contains(it.operator))
            && let Some(value) = substitute(&exact, column)
            && !try_forbid_replay(exec.cluster()).await
        {
            let reason = format!(
                "the default of column '{}' depends on this session's {}, which replicas do not get",
                column.name, variable.name
            );
            return Err(SqlError::not_supported(reason, format!("write it as DEFAULT {value}")));
        }
    }
    Ok(())
}

/// Refuses an ALTER that gives an unchanged expression another value, if a dump has had to replace
/// that expression. `columns` and `exact` describe the table afterwards.
pub(super) async fn check_kept(
    exec: &mut impl DdlExecutor,
    (catalog, table): (&Catalog, &Table),
    alter: &AlterTable,
    (columns, exact): (&[Column], &str),
) -> Result<(), Failure> {
    let is_redefined = |column: &Column| {
        let is_it = |name: &str| name.to_lowercase() == column.name.to_lowercase();
        alter.specs.iter().any(|it| matches!(it, AlterSpec::Change { from, .. } if is_it(from)))
    };
    let is_kept = |old: &&Column| {
        old.may_have_constant_default()
            && !is_redefined(old)
            && columns.iter().any(|new| (&new.name, &new.default) == (&old.name, &old.default))
    };
    let kept = Vec::from_iter(table.columns.iter().filter(is_kept));
    if kept.is_empty() || !exec.mode().is_mariadb() || !replay::is_in_use(catalog) {
        return Ok(());
    }

    let before = dry_run::definition_text(exec, first_shard(catalog)?, &name_of(table)).await?;
    let (before, after) = (ShownTable::parse(&before), ShownTable::parse(exact));
    let changed = kept.into_iter().filter_map(|column| {
        let value =
            substitute(&before, column).filter(|it| Some(*it) != substitute(&after, column))?;
        Some(format!("ALTER {} SET DEFAULT {value}", quote_identifier(&column.name)))
    });
    // A statement with the clauses that fit is shown the next ones.
    let mut bytes = 0;
    let fitting = changed.enumerate().take_while(|(at, clause)| {
        bytes += clause.len() + ", ".len();
        *at == 0 || bytes <= CLAUSES_BYTES_MAX
    });
    let clauses = Vec::from_iter(fitting.map(|(_, clause)| clause)).join(", ");
    if clauses.is_empty() {
        return Ok(());
    }
    Err(other_value(&table.name, format!("keep the value by adding: {clauses}")).into())
}

/// Refuses an OPTIMIZE TABLE that gives an expression another value. It rebuilds an InnoDB table as an
/// ALTER does, but the cluster binlog omits it, and so may a shard's.
pub async fn check_optimize(
    exec: &mut impl DdlExecutor,
    catalog: &Catalog,
    table: &Table,
) -> Result<(), Failure> {
    let columns = Vec::from_iter(table.columns.iter().filter(|it| it.may_have_constant_default()));
    if columns.is_empty()
        || table.is_view()
        || !exec.mode().is_mariadb()
        || !replay::is_in_use(catalog)
    {
        return Ok(());
    }
    let (shard, name) = (first_shard(catalog)?, &name_of(table));
    let before = dry_run::definition_text(exec, shard, name).await?;
    let before = ShownTable::parse(&before);
    if !before.has_engine("InnoDB") {
        return Ok(());
    }

    let rebuild = format!("ALTER TABLE {} FORCE", full_name(name));
    let tried =
        dry_run::dry_run_alter(exec, catalog, shard, (name, name), rebuild.as_bytes()).await?;
    let after = ShownTable::parse(&tried.texts.1);
    if columns.iter().all(|it| substitute(&before, it) == substitute(&after, it)) {
        return Ok(());
    }
    Err(other_value(&table.name, format!("rebuild the table with {rebuild}")).into())
}

fn other_value(table: &str, remedy: String) -> SqlError {
    let reason = format!(
        "this session would compute another value for a default expression of '{table}', which a \
         replica or a recovery may not"
    );
    SqlError::not_supported(reason, remedy)
}
