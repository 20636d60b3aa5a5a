//! Adapts a client's ALTER TABLE to the shards' tables, and a job's error to the client.

use shardline_error::SqlError;
use shardline_lexer::SqlMode;
use shardline_model::{
    catalog::{Catalog, Table},
    details::ROW_ID,
    er,
};
use shardline_syntax::ddl::{AlterSpec, AlterTable, DropKind, Element, splice};

/// ER_BAD_NULL_ERROR, which an INSERT gives and an ALTER TABLE does not.
const NULL_IN_COLUMN: u16 = er::BAD_NULL_ERROR;

/// Fails as a server would if the statement drops a primary key that the client has not declared.
pub fn check_keeps_row_id(alter: &AlterTable, table: &Table) -> Result<(), SqlError> {
    let drops_primary_key = alter.specs.iter().any(|spec| {
        matches!(spec, AlterSpec::Drop { kind: DropKind::Index | DropKind::Constraint, name, .. }
            if name.eq_ignore_ascii_case("PRIMARY"))
    });
    match drops_primary_key && table.primary_key() == [ROW_ID] {
        true => Err(SqlError::no_primary_key_to_drop()),
        false => Ok(()),
    }
}

/// Returns the statement `sql` as the shards must run it on `table`.
pub fn for_shards(
    alter: &AlterTable,
    sql: &[u8],
    catalog: &Catalog,
    table: &Table,
    checks_foreign_keys: bool,
) -> Vec<u8> {
    let mut edits = Vec::new();
    if table.has_row_id() && alter.elements().any(Element::is_primary_key) {
        edits.push((alter.specs_start..alter.specs_start, format!(" DROP {ROW_ID}, ")));
    }

    // MariaDB ignores this name, but gives it to the constraint when it does not check the rows.
    let ignored = alter.elements().filter_map(|it| it.foreign_key()?.second_name.clone());
    edits.extend(ignored.filter(|_| checks_foreign_keys).map(|span| (span, String::new())));

    // The shards have a global unique key as a plain index, which is no constraint.
    for spec in &alter.specs {
        if let AlterSpec::Drop { kind: DropKind::Constraint, keywords, name } = spec
            && catalog.global_index(table, name).is_some_and(|it| it.unique && !it.is_primary())
            && table.foreign_keys().iter().all(|key| !key.name.eq_ignore_ascii_case(name))
        {
            edits.push((keywords.clone(), "INDEX".to_owned()));
        }
    }
    splice(sql, edits)
}

/// Turns the error of a job that copied a table into the one that the server's ALTER TABLE gives.
pub fn error_of_job(text: &str, mode: SqlMode) -> SqlError {
    let parse = || {
        let (number, rest) = text.split_once(": ERROR ")?.1.split_once(" (")?;
        let (state, message) = rest.split_once("): ")?;
        Some((number.parse().ok()?, state.as_bytes().try_into().ok()?, message.to_owned()))
    };
    let (number, state, message) = match parse() {
        Some((NULL_IN_COLUMN, _, message)) if mode.is_mariadb() => {
            let column = message.split('\'').nth(1).unwrap_or_default();
            (1265, *b"01000", format!("Data truncated for column '{column}' at row 1"))
        }
        Some((NULL_IN_COLUMN, ..)) => (1138, *b"22004", "Invalid use of NULL value".to_owned()),
        Some(error) => error,
        None => return SqlError::invalid_sharding(text.to_owned()),
    };
    SqlError::from_server(number, state, message.into_bytes())
}
