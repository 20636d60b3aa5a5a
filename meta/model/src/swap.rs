//! Renames a table while its foreign keys and triggers stay with its name. A server would carry
//! them along, so they are dropped before the rename and created again after it. No I/O.

pub mod conflict;
pub mod dry_run;

use crate::{
    catalog::{Catalog, Table},
    er,
    sql::{quote_identifier, quote_qualified, quote_string},
};
use serde::{Deserialize, Serialize};

/// The database on each shard that holds shadow tables and the recycle bin.
pub const INTERNAL_DATABASE: &str = "_shardline";

/// Errors for a constraint or table that is already gone.
const GONE: [u16; 4] = [
    er::CANT_DROP_FIELD_OR_KEY,
    er::CHECK_CONSTRAINT_NOT_FOUND,
    er::BAD_DB_ERROR,
    er::NO_SUCH_TABLE,
];
/// Errors of a rename that has already happened.
const RENAMED: [u16; 3] = [er::FILE_NOT_FOUND, er::TABLE_EXISTS_ERROR, er::NO_SUCH_TABLE];

/// A statement of a swap. All steps run in order on one connection, and the whole list can be
/// repeated from its start after a crash at any step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SwapStep {
    /// The statement, in UTF-8.
    pub sql: String,
    /// Error numbers which mean that it has already run.
    pub tolerated: Vec<u16>,
}

impl SwapStep {
    /// A statement that succeeds when it is repeated.
    pub fn new(sql: impl Into<String>) -> Self {
        Self { sql: sql.into(), tolerated: Vec::new() }
    }

    /// An atomic rename of (from, to) pairs of quoted names.
    pub fn rename(pairs: &[(&str, &str)]) -> Self {
        let pairs: Vec<String> = pairs.iter().map(|(from, to)| format!("{from} TO {to}")).collect();
        Self { sql: format!("RENAME TABLE {}", pairs.join(", ")), tolerated: RENAMED.into() }
    }

    /// The session settings of a swap.
    pub fn settings() -> Self {
        // A step that copies the table must keep invalid dates and an id of 0.
        Self::new(
            "SET NAMES utf8mb4, sql_mode = 'ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO', \
             foreign_key_checks = 0, lock_wait_timeout = 5",
        )
    }
}

/// The steps of a swap, and those that undo any prefix of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Swap {
    /// The steps that apply the change.
    pub forward: Vec<SwapStep>,
    /// The steps that undo it.
    pub back: Vec<SwapStep>,
}

impl Swap {
    /// Whether it drops a constraint or a trigger, as [`Attachments::around`] does.
    fn detaches(&self) -> bool {
        let verbs = ["ALTER TABLE ", "DROP TRIGGER "];
        self.forward.iter().any(|step| verbs.iter().any(|verb| step.sql.starts_with(verb)))
    }
}

/// The definitions that belong to a table's name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachments {
    /// The table's own constraints whose names are unique in their database.
    pub own: Vec<Constraint>,
    /// The foreign keys of other tables that reference it.
    pub referencing: Vec<Constraint>,
    /// Its triggers, in firing order.
    pub triggers: Vec<TriggerDefinition>,
}

/// A constraint, as SHOW CREATE TABLE prints it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Constraint {
    /// The quoted, qualified name of its table.
    pub table: String,
    /// The ALTER TABLE clause that drops it.
    pub drop: String,
    /// Its line in the table's definition.
    pub line: String,
    /// The quoted name of the index on exactly a foreign key's columns, if there is one.
    pub index: Option<String>,
}

/// A trigger, as SHOW CREATE TRIGGER prints it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TriggerDefinition {
    /// Its database.
    pub database: String,
    /// Its name.
    pub name: String,
    /// The `sql_mode` that it was created with.
    pub sql_mode: String,
    /// The `collation_connection` that it was created with.
    pub collation: String,
    /// The CREATE TRIGGER statement.
    pub create: String,
}

/// A connection to a shard, with the [`SwapStep::settings`].
pub trait DefinitionSource {
    /// Why a query failed.
    type Error;

    /// The server's error number, if it has rejected the query.
    fn error_number(error: &Self::Error) -> Option<u16>;

    /// Whether CHECK constraint names are unique in their database, as on MySQL.
    fn has_global_check_names(&self) -> bool;

    /// Reads the foreign keys and CHECK constraints of a table, with the exact bytes of their strings.
    fn constraints(
        &mut self,
        table: &Table,
    ) -> impl Future<Output = Result<Vec<Constraint>, Self::Error>> + Send;

    /// Spells out `collation` wherever a trigger inherits its database's.
    fn with_database_collation(&self, trigger: &str, sql_mode: &str, collation: &str) -> String;

    /// Runs a query, and returns its rows with NULL as an empty string.
    fn texts(
        &mut self,
        sql: &str,
    ) -> impl Future<Output = Result<Vec<Vec<String>>, Self::Error>> + Send;
}

impl Attachments {
    /// Reads a table's attachments from a shard.
    ///
    /// # Errors
    /// A query fails.
    pub async fn read<S: DefinitionSource>(
        source: &mut S,
        catalog: &Catalog,
        table: &Table,
    ) -> Result<Self, S::Error> {
        let mut found = Self::default();
        let has_checks = source.has_global_check_names();
        let own = source.constraints(table).await?.into_iter();
        found.own = own.filter(|it| has_checks || it.drop.starts_with("DROP FOREIGN")).collect();
        for (child, key) in catalog.children_of(table) {
            let drop = format!("DROP FOREIGN KEY {}", quote_identifier(&key.name));
            if child.id != table.id {
                let all = source.constraints(child).await?;
                found.referencing.extend(all.into_iter().filter(|it| it.drop == drop));
            }
        }
        let names = format!(
            "SELECT trigger_name FROM information_schema.triggers WHERE event_object_schema = {} \
             AND event_object_table = {} ORDER BY action_order",
            quote_string(&table.database),
            quote_string(&table.name)
        );
        for name in source.texts(&names).await?.into_iter().flatten() {
            let sql = format!("SHOW CREATE TRIGGER {}", quote_qualified(&table.database, &name));
            for row in source.texts(&sql).await? {
                let [_, sql_mode, create, _, collation, inherited, ..] = row.as_slice() else {
                    continue;
                };
                let create = match catalog.databases.get(&table.database) {
                    Some(now) if now.collation != *inherited => {
                        source.with_database_collation(create, sql_mode, inherited)
                    }
                    Some(_) | None => create.clone(),
                };
                found.triggers.push(TriggerDefinition {
                    database: table.database.clone(),
                    name: name.clone(),
                    sql_mode: sql_mode.clone(),
                    collation: collation.clone(),
                    create,
                });
            }
        }
        Ok(found)
    }

    /// Returns the steps that drop these definitions, run `between`, and create those of `after`.
    pub fn around(&self, between: Vec<SwapStep>, after: &Self) -> Vec<SwapStep> {
        let mut steps = vec![SwapStep::settings()];
        for Constraint { table, drop, .. } in self.own.iter().chain(&self.referencing) {
            let sql = format!("ALTER TABLE {table} {drop}");
            steps.push(SwapStep { sql, tolerated: GONE.into() });
        }
        for trigger in &self.triggers {
            let name = quote_qualified(&trigger.database, &trigger.name);
            steps.push(SwapStep::new(format!("DROP TRIGGER IF EXISTS {name}")));
        }
        steps.extend(between);
        for Constraint { table, line, index, .. } in after.own.iter().chain(&after.referencing) {
            // A server replaces an index that it created for a foreign key, unless it was renamed.
            steps.extend(index.iter().map(|index| SwapStep {
                sql: format!("ALTER TABLE {table} RENAME KEY {index} TO {index}"),
                tolerated: vec![er::KEY_DOES_NOT_EXITS],
            }));
            steps.push(SwapStep::new(format!("ALTER TABLE {table} ADD {line}")));
        }
        for trigger in &after.triggers {
            let (mode, collation) = (&trigger.sql_mode, &trigger.collation);
            let settings = format!(
                "SET sql_mode = {}, collation_connection = {}",
                quote_string(mode),
                quote_string(collation)
            );
            let database = format!("USE {}", quote_identifier(&trigger.database));
            steps.extend([settings, database, trigger.create.clone()].map(SwapStep::new));
            // The names come first: in a collation of utf16, no SQL mode is found.
            steps.extend([SwapStep::new("SET NAMES utf8mb4"), SwapStep::settings()]);
        }
        steps
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_constraint_is_dropped_before_the_rename_and_added_after_it() {
        let line = "CONSTRAINT `a`` b` FOREIGN KEY (`p`) REFERENCES `p` (`id`)".into();
        let own = Attachments {
            own: vec![Constraint {
                table: "t".into(),
                drop: "DROP FOREIGN KEY `a`` b`".into(),
                line,
                index: Some("`i`".into()),
            }],
            ..Default::default()
        };
        let steps = own.around(vec![SwapStep::rename(&[("t", "u"), ("v", "t")])], &own);
        let texts: Vec<&str> = steps[1..].iter().map(|step| &*step.sql).collect();
        assert_eq!(
            texts,
            [
                "ALTER TABLE t DROP FOREIGN KEY `a`` b`",
                "RENAME TABLE t TO u, v TO t",
                "ALTER TABLE t RENAME KEY `i` TO `i`",
                "ALTER TABLE t ADD CONSTRAINT `a`` b` FOREIGN KEY (`p`) REFERENCES `p` (`id`)",
            ]
        );
    }
}
