//! Which rows of `information_schema` an account sees, as conditions in SQL.

use shardline_model::{
    catalog::Catalog,
    privileges::{Privileges, Scope},
    roles::EffectivePrivileges,
};

const SYSTEM_SCHEMAS: [&str; 3] = ["mysql", "performance_schema", "sys"];

/// The privileges that make a table visible.
fn on_tables() -> Privileges {
    Privileges::all_on(&Scope::Table { database: String::new(), table: String::new() })
}

/// Whether the account sees a table in SHOW TABLES and `information_schema`.
pub fn sees_table(rights: &EffectivePrivileges<'_>, database: &str, table: &str) -> bool {
    database.eq_ignore_ascii_case("information_schema")
        || rights.within_table(database, table).intersects(on_tables())
}

/// The privileges that make a routine visible.
fn on_routines() -> Privileges {
    Privileges::EXECUTE | Privileges::CREATE_ROUTINE | Privileges::ALTER_ROUTINE
}

/// Whether the account sees the routines of a database in SHOW PROCEDURE STATUS.
pub fn sees_routines(rights: &EffectivePrivileges<'_>, database: &str) -> bool {
    rights.on(database, None).intersects(on_routines())
        || rights.on("mysql", Some("proc")).contains(Privileges::SELECT)
}

/// Whether the account sees a column of a table that it sees: it has no column grants there, or one
/// on this column.
pub fn sees_column(
    rights: &EffectivePrivileges<'_>,
    database: &str,
    table: &str,
    column: &str,
) -> bool {
    rights.within_table(database, table) == rights.on(database, Some(table))
        || rights.on_column(database, table, column).intersects(on_tables())
}

/// Returns the condition for the visible rows `t` of an `information_schema` table; `None` if the
/// account sees all of them.
pub fn condition(of: &str, rights: &EffectivePrivileges<'_>, catalog: &Catalog) -> Option<String> {
    let (schema, table) = match of {
        "SCHEMATA" => ("SCHEMA_NAME", None),
        "ROUTINES" => ("ROUTINE_SCHEMA", None),
        "PARAMETERS" => ("SPECIFIC_SCHEMA", None),
        "TRIGGERS" => ("EVENT_OBJECT_SCHEMA", Some("EVENT_OBJECT_TABLE")),
        "REFERENTIAL_CONSTRAINTS" => ("CONSTRAINT_SCHEMA", Some("TABLE_NAME")),
        // On MySQL it has no table name.
        "CHECK_CONSTRAINTS" => ("CONSTRAINT_SCHEMA", None),
        "COLUMNS" | "KEY_COLUMN_USAGE" | "PARTITIONS" | "STATISTICS" | "TABLE_CONSTRAINTS"
        | "TABLES" | "VIEWS" => ("TABLE_SCHEMA", Some("TABLE_NAME")),
        _ => return None,
    };
    let wanted = match of {
        "TRIGGERS" => Privileges::TRIGGER,
        "ROUTINES" | "PARAMETERS" => on_routines(),
        _ => on_tables(),
    };
    if rights.everywhere().intersects(wanted) {
        return None;
    }
    let is_whole = |name: &&str| match of {
        "SCHEMATA" => {
            rights.reaches(name) || rights.everywhere().contains(Privileges::SHOW_DATABASES)
        }
        _ => rights.on(name, None).intersects(wanted),
    };
    let schemas =
        catalog.databases.keys().map(String::as_str).chain(SYSTEM_SCHEMAS).filter(is_whole);
    let mut visible =
        vec![is_in(&[schema], schemas.chain(["information_schema"]).map(|it| vec![it]))];
    let grants = rights.grants();
    let (mut tables, mut columns) = (Vec::new(), Vec::new());
    for grant in grants.iter().filter(|grant| grant.privileges.intersects(wanted)) {
        match &grant.scope {
            Scope::Column { database, table, column } if of == "COLUMNS" => {
                let all = catalog.table(database, table).into_iter().flat_map(|it| &it.columns);
                let named = all.filter(|it| it.name.to_lowercase() == *column);
                columns.extend(named.map(|it| vec![&**database, table, &it.name]));
            }
            Scope::Table { database, table } | Scope::Column { database, table, .. } => {
                tables.push(vec![&**database, table]);
            }
            Scope::Everywhere | Scope::Database(_) => {}
        }
    }
    if let Some(table) = table {
        visible.extend((!tables.is_empty()).then(|| is_in(&[schema, table], tables.into_iter())));
        let names = [schema, table, "COLUMN_NAME"];
        visible.extend((!columns.is_empty()).then(|| is_in(&names, columns.into_iter())));
    }
    Some(format!("({})", visible.join(" OR ")))
}

/// Compares bytes, because names are case-sensitive and the columns' collation is not.
fn is_in<'a>(columns: &[&str], rows: impl Iterator<Item = Vec<&'a str>>) -> String {
    let hex = |row: Vec<&str>| {
        row.join("\0").bytes().map(|byte| format!("{byte:02x}")).collect::<String>()
    };
    let rows: Vec<String> = rows.map(|row| format!("x'{}'", hex(row))).collect();
    let columns: Vec<String> =
        columns.iter().map(|name| format!("CAST(t.{name} AS BINARY)")).collect();
    format!("CONCAT_WS(0x00, {}) IN ({})", columns.join(", "), rows.join(", "))
}
