//! Derives the [`ReplacedRows`] of a write.

use crate::{
    execute::statement_context::StatementContext,
    execute::transaction::old_values::{NO_ROWS, ReplacedRows, expression_settings},
    session::{Session, statements::sql_prepare::with_values},
};
use shardline_model::{catalog::Table, sql::quote_identifier};
use shardline_router::{
    access_set::{AccessSet, Keys, RowKeySpace},
    plan::{Plan, TableName},
    template::{BindInput, Template, literal_sql},
    write_statement::{WriteStatement, replaced_rows::WriteContext},
};

/// Returns entries for the written tables that depend on the time zone or other session settings.
pub(super) fn of_write(
    session: &Session,
    (template, input): (&Template, &BindInput<'_>),
    context: StatementContext,
    plan: &Plan,
    touches: &AccessSet,
) -> Vec<ReplacedRows> {
    let effects = template.effects(input.sql, &session.view(), input.catalog);
    let has_settings = !expression_settings(session.exec.state()).is_empty();
    if effects.is_none() && !has_settings {
        return Vec::new();
    }

    let state = session.exec.state();
    // MySQL evaluates CHECK constraints in a compensation too, and the catalog does not list them.
    let has_expressions = |table: &Table| {
        !session.exec.mode().is_mariadb() || table.generated_columns().next().is_some()
    };
    let zoned = touches.tables.iter().filter(|name| {
        input
            .catalog
            .table(&name.database, &name.table)
            .is_some_and(|it| it.depends_on_session() || (has_settings && has_expressions(it)))
    });
    let zones = zoned
        .map(|name| ReplacedRows::new(TableName::clone(name), Some(NO_ROWS.to_owned()), state));
    // An import writes the rows of an aborted transaction again.
    let Some(effects) = effects.filter(|_| session.importer.is_none()) else {
        return zones.collect();
    };

    // A staged write adds the keys of its rows.
    let direct = effects.replaced.iter().filter(|_| !matches!(plan, Plan::StagedWrite(_)));
    let indirect = effects.replaced_by_programs.iter().filter(|_| !context.is_write_step());

    let direct = direct.map(|table| (table, condition(session, (template, input), table)));
    let entries = direct.chain(indirect.map(|table| (table, None))).filter_map(|(table, own)| {
        let name = TableName { database: table.database.clone(), table: table.name.clone() };
        let parts = own.into_iter().chain(shard_keys(table, touches)).map(|it| format!("({it})"));
        let condition = parts.reduce(|own, keys| format!("{own} AND {keys}"));
        let is_shared = !session.exec.is_temporary(&name);
        is_shared.then(|| ReplacedRows::new(name, condition, state))
    });
    entries.chain(zones).collect()
}

fn condition(
    session: &Session,
    (template, input): (&Template, &BindInput<'_>),
    table: &Table,
) -> Option<String> {
    let mode = session.exec.mode();
    let values = Vec::from_iter(input.params.into_iter().flatten().map(|it| literal_sql(it, mode)));
    let sql = with_values(input.sql, mode, &values).ok()?;
    let keeps_variables = !template.traits().assigns_variables && template.side_effects().is_none();
    let variable = |name: &str| {
        let value = session.exec.state().user_variable(name).filter(|_| keeps_variables)?;
        value.as_str().parse().ok()
    };
    WriteStatement::of(&sql, &session.view(), input.catalog)?
        .replaced_rows(table, &WriteContext { mode, variable: &variable })
}

/// The condition for the locked values of a shard key that is one integer.
fn shard_keys(table: &Table, touches: &AccessSet) -> Option<String> {
    let space = RowKeySpace::Group(table.sharding()?.group);
    let Keys::Listed(keys) = &touches.rows.iter().find(|it| it.space == space)?.keys else {
        return None;
    };
    let [name] = table.key_column_names()[..] else { return None };
    table.column(name).filter(|it| it.type_name().ends_with("int") && !it.generated)?;
    let values: String =
        keys.iter().map(|it| format!(",{}", String::from_utf8_lossy(&it.canonical_text))).collect();
    Some(format!("{0} IN ({1}) OR {0} IS NULL", quote_identifier(name), values.get(1..)?))
}
