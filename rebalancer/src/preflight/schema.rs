//! Preflight checks of table definitions.

use super::{Finding, full};
use crate::{
    error::{MoveError, Side},
    session::Session,
    spec::{MovedRows, TableSpec},
    table::Table,
};
use shardline_binlog::{literal, undo::Generated};
use shardline_codec::stopwords::Stopwords;
use shardline_mysql::connection::text;
use shardline_replicate::verify::virtual_index::{REMEDY, SAMPLE_ROWS, find_local_index};
use shardline_syntax::ddl::ShownTable;
use std::sync::Arc;

/// Checks that a table's definition allows its rows to be moved.
pub(super) fn check_table(table: &Table, spec: &TableSpec) -> Vec<Finding> {
    let mut findings = Vec::new();
    let definition = &table.definition;
    let place = full(spec, Side::Source);
    let mut block = |code, problem: String, advice: &str| {
        findings.push(Finding::blocking(code, &place, problem, advice));
    };
    if !definition.engine.eq_ignore_ascii_case("InnoDB") {
        block(
            "engine",
            format!("the table uses the {} storage engine instead of InnoDB", definition.engine),
            "ALTER TABLE ... ENGINE=InnoDB",
        );
    }
    if definition.primary_key.is_empty() {
        block(
            "primary_key",
            "the table has no primary key, so its rows cannot be identified".into(),
            "add a primary key; ALTER TABLE ... SHARD BY adds an invisible one, also with the current shard key",
        );
    }
    if definition.system_versioned {
        block(
            "versioning",
            "the table is system-versioned".into(),
            "ALTER TABLE ... DROP SYSTEM VERSIONING",
        );
    }
    if !definition.triggers.is_empty() {
        block(
            "triggers",
            format!(
                "the table's triggers ({}) would fire again on the target",
                definition.triggers.join(", ")
            ),
            "drop the triggers for the duration of the move",
        );
    }
    let computed = |name: &&String| {
        let column = definition.columns.iter().find(|column| column.name == **name);
        column.is_some_and(|column| column.generated == Generated::Virtual)
    };
    if let Some(column) = definition.primary_key.iter().find(computed) {
        block(
            "generated",
            format!("the primary key contains the virtual generated column {column}"),
            "convert it to an ordinary column",
        );
    }
    let has_shard_key = |key: &&Vec<String>| {
        let has = |name: &String| key.iter().any(|column| column.eq_ignore_ascii_case(name));
        spec.key_columns.iter().all(has)
    };
    // Such a primary key has a global index.
    let is_unique = |key: &&Vec<String>| key.len() == 1 || **key == definition.primary_key;
    for key in table.unique_keys.iter().filter(|key| !has_shard_key(key) && !is_unique(key)) {
        block(
            "unique_key",
            format!(
                "unique key ({}) does not contain the shard key, so the source and target may \
                 hold duplicate values",
                key.join(", ")
            ),
            "add the shard key columns to the unique key",
        );
    }
    findings
}

/// Checks that a move would keep the entries of the indexes on expressions, and find the rows of a virtual key.
pub(super) async fn check_virtual_indexes(
    source: &mut Session,
    spec: &TableSpec,
) -> Result<Option<Finding>, MoveError> {
    let schema = source.read_table(&spec.database, &spec.table).await?;
    let key = Vec::from_iter(spec.key_columns.iter().map(String::as_str));
    // A reshard is the way out.
    if let MovedRows::Units(_) = spec.units
        && let Some(name) = ShownTable::parse(&schema.create).session_dependent_virtual_column(&key)
    {
        let problem =
            format!("shard key column {name} is VIRTUAL, and depends on session variables");
        let advice = "reshard the table by a stored column";
        return Ok(Some(Finding::blocking("generated", full(spec, Side::Source), problem, advice)));
    }
    let problem = find_local_index(source, &schema, SAMPLE_ROWS).await?;
    Ok(problem.map(|it| Finding::blocking("generated", full(spec, Side::Source), it, REMEDY)))
}

/// Checks that both servers have the same table definition.
pub(super) async fn check_same_definition(
    source: &mut Session,
    target: &mut Session,
    spec: &TableSpec,
) -> Result<Vec<Finding>, MoveError> {
    let ours = definition(source, spec).await?;
    let theirs = definition(target, spec).await?;
    let (Some(ours), Some(theirs)) = (&ours, &theirs) else {
        let side = if ours.is_none() { Side::Source } else { Side::Target };
        return Ok(vec![Finding::blocking(
            "schema",
            full(spec, side),
            "the table does not exist",
            "create it with the same definition as on the other server",
        )]);
    };
    if let Some(own) = Stopwords::read(source, &spec.database, &spec.table, ours).await
        && let Some(other) = Stopwords::read(target, &spec.database, &spec.table, theirs).await
        && own != other
    {
        return Ok(vec![Finding::blocking(
            "schema",
            spec.full_name(),
            format!("its full-text indexes have {own} on the source, and {other} on the target"),
            "run ALTER TABLE .. FORCE through a proxy, with the stopword settings that it should have",
        )]);
    }
    if with_invisible_last(ours) == with_invisible_last(theirs)
        || exact_definition(source, spec).await? == exact_definition(target, spec).await?
    {
        return Ok(Vec::from_iter(super::server_programs::check_defaults(ours, spec)));
    }
    let lines = |text: &str| {
        text.lines().map(|line| line.trim_end_matches(',').trim().to_owned()).collect::<Vec<_>>()
    };
    let (ours, theirs) = (lines(ours), lines(theirs));
    let only = |these: &[String], others: &[String]| {
        these.iter().find(|line| !others.contains(line)).cloned().unwrap_or_else(|| {
            match these.len() == others.len() {
                true => "the same lines in a different order".into(),
                false => "no such line".into(),
            }
        })
    };
    Ok(vec![Finding::blocking(
        "schema",
        spec.full_name(),
        format!(
            "the table definitions differ: the source has [{}], the target has [{}]",
            only(&ours, &theirs),
            only(&theirs, &ours)
        ),
        "run ALTER TABLE through a proxy to make them identical",
    )])
}

/// Versions print `INVISIBLE` at different places among a column's attributes.
fn with_invisible_last(definition: &str) -> String {
    let shown = ShownTable::parse(definition);
    shown.with_replaced(|element| {
        let line = element.column().map(|_| shown.line(element))?;
        line.split_once(" INVISIBLE").map(|(head, tail)| format!("{head}{tail} INVISIBLE"))
    })
}

async fn definition(session: &mut Session, spec: &TableSpec) -> Result<Option<String>, MoveError> {
    let (database, table) =
        (literal::quote_identifier(&spec.database), literal::quote_identifier(&spec.table));
    let sql = format!("SHOW CREATE TABLE {database}.{table}");
    match session.one("reading a table definition", &sql).await {
        Ok(answer) => Ok(answer.text(1).map(|text| ShownTable::parse(&text).without_counter())),
        Err(MoveError::Refused { error, .. }) if matches!(error.code, 1146 | 1049) => Ok(None),
        Err(error) => Err(error),
    }
}

/// A copy of a table may have the value of a default in place of its expression.
async fn exact_definition(session: &mut Session, spec: &TableSpec) -> Result<String, MoveError> {
    let table = session.read_table(&spec.database, &spec.table).await?;
    Ok(with_invisible_last(&ShownTable::parse(&table.create).without_counter()))
}

/// Reports foreign keys that cross the boundary of `group`, and cascading foreign keys.
pub(super) async fn check_foreign_keys(
    source: &mut Session,
    spec: &TableSpec,
    group: &[Arc<Table>],
) -> Result<Vec<Finding>, MoveError> {
    let name = |name: &str| literal::text("utf8mb4", name.as_bytes());
    let (database, table) = (name(&spec.database), name(&spec.table));
    let sql = format!(
        "SELECT DISTINCT CONSTRAINT_NAME, TABLE_SCHEMA, TABLE_NAME, REFERENCED_TABLE_SCHEMA, \
         REFERENCED_TABLE_NAME FROM information_schema.KEY_COLUMN_USAGE \
         WHERE REFERENCED_TABLE_NAME IS NOT NULL AND ((TABLE_SCHEMA = {database} AND TABLE_NAME = {table}) \
         OR (REFERENCED_TABLE_SCHEMA = {database} AND REFERENCED_TABLE_NAME = {table}))"
    );
    let mut findings = Vec::new();
    for row in source.one("listing foreign keys", &sql).await?.rows {
        let at = |place| text(&row, place).unwrap_or_default();
        let (constraint, child, parent) =
            (at(0), format!("{}.{}", at(1), at(2)), format!("{}.{}", at(3), at(4)));
        let known = |name: &String| group.iter().any(|table| table.name.eq_ignore_ascii_case(name));
        if known(&child) && known(&parent) {
            continue;
        }
        findings.push(Finding::blocking(
            "foreign_key",
            full(spec, Side::Source),
            format!(
                "foreign key {constraint} from {child} to {parent} involves a table outside the \
                 colocation group being moved"
            ),
            "put both tables in the same colocation group, or drop the foreign key",
        ));
    }
    for cascade in &group
        .iter()
        .find(|table| table.name == spec.full_name())
        .map_or(Vec::new(), |table| table.definition.cascades.clone())
    {
        findings.push(Finding::blocking(
            "cascade",
            full(spec, Side::Source),
            format!(
                "foreign key {cascade} has a cascading action, whose row changes are not written \
                 to the binlog"
            ),
            "change the action to RESTRICT, and update both tables from the application",
        ));
    }
    Ok(findings)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::tests::table_of;

    #[test]
    fn unique_keys_without_the_shard_key() {
        let spec = crate::table::tests::spec(vec!["k".into()]);
        let codes = |keys: &[&[&str]]| {
            let found = check_table(&table_of(&["k"], keys), &spec);
            found.into_iter().map(|finding| finding.code).collect::<Vec<_>>()
        };
        assert_eq!(codes(&[&["k", "id"], &["id"]]), Vec::<&str>::new());
        assert_eq!(codes(&[&["k", "id"], &["id", "note"]]), ["unique_key"]);
    }
}
