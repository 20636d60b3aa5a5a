//! The binary log omits some session variables that decide what DDL does. Replicas and a recovery
//! from the archive would fail, or build another table, so the statement itself must have them.
//! No I/O.

use crate::explicit_defaults::{with_enforced_engine, with_engine, with_week_mode};
use shardline_backend::state::SessionState;
use shardline_error::SqlError;
use shardline_model::{catalog::Catalog, replay::is_unlogged};
use shardline_router::{lexer::SqlMode, plan::DdlKind};
use shardline_syntax::{cursor::Sql, ddl::CreateTable};

/// Those that affect the table itself.
const UNLOGGED: [&str; 6] = [
    "default_storage_engine",
    "innodb_compression_default",
    "innodb_ft_enable_stopword",
    "innodb_strict_mode",
    "max_heap_table_size",
    "system_versioning_alter_history",
];

/// Writes out the session's defaults that the statement would store in a definition.
pub(crate) fn with_defaults(state: &SessionState, mode: SqlMode, sql: &[u8]) -> Vec<u8> {
    let engine = state.variable("default_storage_engine");
    let sql = engine
        .and_then(|it| with_engine(sql, mode, &it.plain_text()))
        .unwrap_or_else(|| sql.to_vec());
    let week_mode = state.variable("default_week_format").filter(|_| !mode.is_mariadb());
    week_mode.and_then(|it| with_week_mode(&sql, mode, &it.plain_text())).unwrap_or(sql)
}

/// Writes out the engine that the session's `enforce_storage_engine` would substitute.
pub(crate) fn with_substituted_engine(
    state: &SessionState,
    mode: SqlMode,
    mode_names: &str,
    sql: &[u8],
) -> Result<Vec<u8>, SqlError> {
    let engine = state.variable("enforce_storage_engine").map(|it| it.plain_text());
    let substitutes = !mode_names.contains("NO_ENGINE_SUBSTITUTION");
    let Some(engine) = engine.filter(|it| substitutes && !it.is_empty() && it != "NULL") else {
        return Ok(sql.to_vec());
    };
    let table = Sql::new(sql, mode).ok().and_then(|it| CreateTable::read(it.cursor()));
    if table.is_some_and(|it| it.like.is_some()) {
        let reason = "replicas would not apply this session's enforce_storage_engine to CREATE TABLE .. LIKE";
        return Err(SqlError::not_supported(
            reason,
            "unset it, or add NO_ENGINE_SUBSTITUTION to sql_mode",
        ));
    }
    Ok(with_enforced_engine(sql, mode, &engine).unwrap_or_else(|| sql.to_vec()))
}

/// The session's own stopword settings, as assignments.
pub(crate) fn stopword_settings(state: &SessionState) -> Vec<String> {
    let names = ["innodb_ft_enable_stopword", "innodb_ft_user_stopword_table"].into_iter();
    names.filter_map(|name| Some(format!("{name} = {}", state.variable(name)?.as_str()))).collect()
}

/// Returns a warning if the statement builds a full-text index with those.
pub fn stopword_warning(state: &SessionState, sql: &[u8]) -> Option<String> {
    let text =
        "Replicas use the servers' stopword settings, not this session's; set them on every server";
    (!stopword_settings(state).is_empty() && has_word(sql, "FULLTEXT")).then(|| text.to_owned())
}

/// The warning for a table whose values or index entries MariaDB's replication may change.
pub fn time_zone_warning(
    state: &SessionState,
    mode: SqlMode,
    catalog: &Catalog,
    ddl: &DdlKind,
) -> Option<String> {
    let (DdlKind::CreateTable { table, .. } | DdlKind::AlterTable { table, .. }) = ddl else {
        return None;
    };
    let has_replicas = catalog.shards.values().any(|it| !it.replicas.is_empty());
    state.variable("time_zone").filter(|_| has_replicas && mode.is_mariadb())?;
    let table = catalog.table(&table.database, &table.table)?;
    let (column, _) = table
        .generated_columns()
        .find(|(it, expression)| table.reads_time_zone(&it.name, expression))?;
    Some(format!(
        "Replicas compute column '{}' and its indexes in the servers' default time zone; write this table only in that zone",
        column.name
    ))
}

fn has_word(sql: &[u8], word: &str) -> bool {
    sql.split(|byte| !byte.is_ascii_alphanumeric())
        .any(|it| it.eq_ignore_ascii_case(word.as_bytes()))
}

/// Returns a statement for MariaDB with those that the session has changed. A recovery applies them,
/// but a replica ignores them.
pub(crate) fn with_settings(state: &SessionState, sql: &[u8]) -> Vec<u8> {
    let changed =
        state.variables().filter(|(name, _)| UNLOGGED.contains(name) || is_unlogged(name));
    let changed: Vec<_> =
        changed.map(|(name, value)| format!("{name} = {}", value.as_str())).collect();
    if changed.is_empty() {
        return sql.to_vec();
    }
    [format!("SET STATEMENT {} FOR ", changed.join(", ")).as_bytes(), sql].concat()
}

/// Rejects the name `utf8` if the session has changed its meaning. A server resolves it before it
/// applies a statement's own settings.
pub(crate) fn check_utf8_alias(state: &SessionState, sql: &[u8]) -> Result<(), SqlError> {
    let flag = data_encoding::HEXUPPER.encode(b"UTF8_IS_UTF8MB3");
    let has_flag = |value: String| value.contains(&flag) || value.contains("UTF8_IS_UTF8MB3");
    let is_changed =
        state.variable("old_mode").is_some_and(|it| !has_flag(it.as_str().to_uppercase()));
    if is_changed && has_word(sql, "utf8") {
        let reason = "replicas would not read 'utf8' as this session's old_mode does";
        return Err(SqlError::not_supported(reason, "write utf8mb4 or utf8mb3"));
    }
    Ok(())
}
