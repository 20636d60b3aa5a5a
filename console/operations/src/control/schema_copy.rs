//! Copies the schema (databases, empty tables, views, triggers and routines) to a new server.
//! The copy can be repeated: objects that differ are re-created.

use shardline_admin::{error::OperationError, server::Server};
use shardline_model::{
    catalog::Catalog,
    sql::{quote_identifier, quote_qualified, quote_string},
};
use std::collections::BTreeMap;

/// Maximum number of passes to create views that reference each other.
const ROUNDS_MAX: usize = 64;

/// `CREATE` statements, by database and object name.
type CreateStatements = BTreeMap<(String, String), String>;

/// A kind of schema object, with the SQL to list, show and drop it.
struct ObjectKind {
    word: &'static str,
    list: &'static str,
    /// Index of the `SHOW CREATE` column that holds the statement.
    column: usize,
}

const TABLES: ObjectKind = ObjectKind {
    word: "TABLE",
    list: "SELECT table_name FROM information_schema.tables WHERE table_type NOT IN ('VIEW', 'SYSTEM VIEW') \
           AND table_schema = ",
    column: 1,
};
const VIEWS: ObjectKind = ObjectKind {
    word: "VIEW",
    list: "SELECT table_name FROM information_schema.views WHERE table_schema = ",
    column: 1,
};
const OTHERS: [ObjectKind; 4] = [
    ObjectKind {
        word: "PROCEDURE",
        list: "SELECT routine_name FROM information_schema.routines WHERE routine_type = 'PROCEDURE' AND \
               routine_schema = ",
        column: 2,
    },
    ObjectKind {
        word: "FUNCTION",
        list: "SELECT routine_name FROM information_schema.routines WHERE routine_type = 'FUNCTION' AND \
               routine_schema = ",
        column: 2,
    },
    ObjectKind {
        word: "TRIGGER",
        list: "SELECT trigger_name FROM information_schema.triggers WHERE trigger_schema = ",
        column: 2,
    },
    ObjectKind {
        word: "EVENT",
        list: "SELECT event_name FROM information_schema.events WHERE event_schema = ",
        column: 3,
    },
];

/// Makes the schema of the target, which owns no rows, match the source. Returns `true` if a
/// broadcast table was changed, which loses its rows on the target.
pub(crate) async fn copy_schema(
    catalog: &Catalog,
    source: &mut Server,
    target: &mut Server,
) -> Result<bool, OperationError> {
    let databases: Vec<String> = catalog.databases.keys().cloned().collect();
    refuse_other_databases(&databases, target).await?;
    for name in &databases {
        let shown =
            source.texts(&format!("SHOW CREATE DATABASE {}", quote_identifier(name))).await?;
        let sql = shown.first().and_then(|row| row.get(1)).cloned().unwrap_or_default();
        target.run(&sql.replacen("CREATE DATABASE", "CREATE DATABASE IF NOT EXISTS", 1)).await?;
    }
    let changed = copy_objects(&TABLES, &databases, source, target).await?;
    let mut lost = false;
    for (database, name) in &changed {
        let table = catalog.table(database, name);
        lost |=
            table.is_some_and(|table| table.kind == shardline_model::catalog::TableKind::Broadcast);
    }
    for kind in &OTHERS[..2] {
        copy_objects(kind, &databases, source, target).await?;
    }
    copy_objects(&VIEWS, &databases, source, target).await?;
    for kind in &OTHERS[2..] {
        copy_objects(kind, &databases, source, target).await?;
    }
    Ok(lost)
}

/// Returns the kind, database, name and `CREATE` statement of each view and stored program.
pub(crate) async fn read_views_and_programs(
    databases: &[String],
    server: &mut Server,
) -> Result<Vec<[String; 4]>, OperationError> {
    let mut all = Vec::new();
    for kind in OTHERS.iter().chain([&VIEWS]) {
        for ((database, name), create) in read(kind, databases, server).await? {
            all.push([kind.word.to_owned(), database, name, create]);
        }
    }
    Ok(all)
}

/// The kind and name of every table, view and stored program in a database.
pub(crate) async fn objects(
    database: &str,
    server: &mut Server,
) -> Result<Vec<(&'static str, String)>, OperationError> {
    let mut all = Vec::new();
    for kind in [&TABLES, &VIEWS].into_iter().chain(&OTHERS) {
        let names = server.texts(&format!("{}{}", kind.list, quote_string(database))).await?;
        all.extend(names.into_iter().flatten().map(|name| (kind.word, name)));
    }
    Ok(all)
}

/// Refuses a server that has tables in databases which the cluster does not have. Changes nothing.
pub(crate) async fn refuse_other_databases(
    databases: &[String],
    target: &mut Server,
) -> Result<(), OperationError> {
    for row in target.texts("SELECT schema_name FROM information_schema.schemata").await? {
        let name = row.into_iter().next().unwrap_or_default();
        let system = ["information_schema", "performance_schema", "mysql", "sys", "_shardline"];
        if system.contains(&name.to_ascii_lowercase().as_str()) || databases.contains(&name) {
            continue;
        }
        let list = format!("{}{} LIMIT 1", TABLES.list, quote_string(&name));
        if !target.rows(&list).await?.is_empty() {
            return Err(OperationError::precondition(
                "not_empty",
                format!("the new server has tables in database {name}, unknown to the cluster"),
            )
            .hint("use an empty server"));
        }
    }
    Ok(())
}

/// Copies the objects of one kind, and returns the names of those created or dropped.
async fn copy_objects(
    kind: &ObjectKind,
    databases: &[String],
    source: &mut Server,
    target: &mut Server,
) -> Result<Vec<(String, String)>, OperationError> {
    let (wanted, has) =
        (read(kind, databases, source).await?, read(kind, databases, target).await?);
    let mut changed = Vec::new();
    for (name, definition) in &has {
        if wanted.get(name).is_none_or(|wanted| comparable(wanted) != comparable(definition)) {
            target.run(&format!("DROP {} {}", kind.word, full(name))).await?;
            changed.push(name.clone());
        }
    }
    let mut missing: Vec<_> = wanted
        .iter()
        .filter(|(name, _)| !has.contains_key(*name) || changed.contains(name))
        .collect();
    for _ in 0..ROUNDS_MAX {
        let (before, mut last) = (missing.len(), None);
        let mut left = Vec::new();
        for (name, definition) in missing {
            target.run(&format!("USE {}", quote_identifier(&name.0))).await?;
            match target.run(definition).await {
                Ok(()) => changed.push(name.clone()),
                Err(error) => {
                    last = Some(error);
                    left.push((name, definition));
                }
            }
        }
        missing = left;
        match last {
            None => break,
            // Retry objects that reference others not yet created.
            Some(_) if missing.len() < before => {}
            Some(error) => return Err(error),
        }
    }
    Ok(changed)
}

async fn read(
    kind: &ObjectKind,
    databases: &[String],
    server: &mut Server,
) -> Result<CreateStatements, OperationError> {
    let mut all = CreateStatements::new();
    for database in databases {
        for row in server.texts(&format!("{}{}", kind.list, quote_string(database))).await? {
            let name = (database.clone(), row.into_iter().next().unwrap_or_default());
            let shown = server.texts(&format!("SHOW CREATE {} {}", kind.word, full(&name))).await?;
            let sql =
                shown.first().and_then(|row| row.get(kind.column)).cloned().unwrap_or_default();
            all.insert(name, if kind.word == "TRIGGER" { strip_definer(&sql) } else { sql });
        }
    }
    Ok(all)
}

/// Strips `DEFINER`: a trigger runs as that account, which another server may not have.
fn strip_definer(create: &str) -> String {
    match create.split_once(" TRIGGER ") {
        Some((head, rest)) if head.starts_with("CREATE DEFINER=") => {
            format!("CREATE TRIGGER {rest}")
        }
        _ => create.to_owned(),
    }
}

fn full((database, name): &(String, String)) -> String {
    quote_qualified(database, name)
}

/// Strips the `AUTO_INCREMENT` counter, which differs between servers.
fn comparable(definition: &str) -> String {
    let Some((before, after)) = definition.split_once(" AUTO_INCREMENT=") else {
        return definition.to_owned();
    };
    format!("{before}{}", after.trim_start_matches(|one: char| one.is_ascii_digit()))
}

/// SQL list of the system schemas and Shardline's own schema.
pub(crate) const NOT_OURS: &str =
    "('information_schema', 'performance_schema', 'mysql', 'sys', '_shardline')";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn triggers_are_of_whoever_makes_them() {
        let shown = "CREATE DEFINER=`shardline`@`localhost` TRIGGER `a` BEFORE INSERT ON t ...";
        assert_eq!(strip_definer(shown), "CREATE TRIGGER `a` BEFORE INSERT ON t ...");
    }

    #[test]
    fn numbers_that_servers_count_are_no_difference() {
        let left = "CREATE TABLE `t` (...) ENGINE=InnoDB AUTO_INCREMENT=17 DEFAULT CHARSET=utf8mb4";
        let right = "CREATE TABLE `t` (...) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4";
        assert_eq!(comparable(left), comparable(right));
        assert_eq!(comparable(right), right);
    }
}
