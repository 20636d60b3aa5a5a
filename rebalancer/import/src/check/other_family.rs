//! Checks what changes if the source and the shards are of different server families.

use super::{
    Report,
    Severity::{Obstacle, Warning},
};
use crate::{dialect::Dialect, error::Result, job::Name, objects::Object, server::Server};
use shardline_binlog::Family;
use shardline_codec::other_family::{DIFFERENCES, TYPED_JSON, lost_properties};
use shardline_syntax::ddl::ShownTable;
use std::collections::BTreeMap;

const REMEDY: &str = "Change it, or use shards of the source's server family.";

/// Warns of what the application's own statements will notice.
pub(super) fn check_sessions(dialect: &Dialect, report: &mut Report) {
    if dialect.keeps_collations {
        return;
    }
    let (behavior, mode) = match dialect.family {
        Family::Mariadb => ("truncate", "TIME_ROUND_FRACTIONAL"),
        Family::Mysql => ("round", "TIME_TRUNCATE_FRACTIONAL"),
    };
    let message = format!(
        "Unlike the source's default, the shards {behavior} the fractional seconds that a column cannot store."
    );
    report.add(
        Warning,
        "settings",
        message,
        format!("Add {mode} to the shards' sql_mode. Stored programs get it by themselves."),
    );
    let message = format!("{DIFFERENCES}.");
    report.add(
        Warning,
        "settings",
        message,
        "Test the application, its views and its stored programs.",
    );
    let message = "Statements cannot pass through from a session whose collation the source lacks, such as \
                   the default of MySQL or MariaDB 11.";
    report.add(
        Warning,
        "character_set",
        message,
        "Connect with utf8mb4_general_ci until the cutover.",
    );
}

pub(super) async fn check_table(
    cluster: &mut Server,
    (name, create): (&Name, &str),
    dialect: &Dialect,
    report: &mut Report,
) -> Result<()> {
    if dialect.keeps_collations {
        return Ok(());
    }
    for lost in lost_properties(create, dialect.family) {
        let (shards, source) = match dialect.family {
            Family::Mariadb => ("MariaDB", "MySQL"),
            Family::Mysql => ("MySQL", "MariaDB"),
        };
        let message = format!("On {shards}, {name} would lose {lost}.");
        report.add(Warning, "table", message, format!("Use {source} shards to keep that."));
    }
    if dialect.family == Family::Mariadb
        && ShownTable::parse(create).columns().any(|it| it.type_name == "json")
    {
        let message = format!(
            "On MariaDB, {name} would lose {TYPED_JSON}. If it has any, the cutover needs --force."
        );
        report.add(Warning, "table", message, "Use MySQL shards to keep that.");
    }
    let rejection = cluster.rejection_of((&name.0, create), dialect).await?;
    if let Some(reason) = dialect.changed_by_family(create, "").or(rejection) {
        report.add(Obstacle, "table", format!("{name} cannot be imported: {reason}."), REMEDY);
    }
    Ok(())
}

/// The table of each `CHECK` constraint, by its database and its name in lower case.
#[derive(Default)]
pub(super) struct CheckNames(BTreeMap<(String, String), Name>);

impl CheckNames {
    /// Adds a table's. MySQL needs names that are unique in the database, and MariaDB only in the table.
    pub(super) fn add(
        &mut self,
        (name, create): (&Name, &str),
        dialect: &Dialect,
        report: &mut Report,
    ) {
        let table = ShownTable::parse(create);
        for (check, _) in table.checks().filter(|_| dialect.family == Family::Mysql) {
            let first =
                self.0.entry((name.0.clone(), check.to_lowercase())).or_insert(name.clone());
            if first != name {
                let message = format!(
                    "{name} cannot be imported: {first} has a CHECK constraint named {check} too, which MySQL forbids."
                );
                report.add(
                    Obstacle,
                    "table",
                    message,
                    "Drop the constraint, and add it under another name.",
                );
            }
        }
    }
}

pub(super) fn check_object(object: &Object, dialect: &Dialect, report: &mut Report) {
    if let Some(reason) = dialect.changed_by_family(&object.definition.create, object.sql_mode()) {
        let message = format!(
            "The {} {} would behave differently: {reason}.",
            object.kind.word(),
            object.name
        );
        report.add(Obstacle, "object", message, REMEDY);
    }
}
