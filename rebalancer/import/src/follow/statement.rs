//! Decides what a statement in the origin's binlog means for the target. No I/O.

use crate::{
    job::{Name, ObjectKind},
    objects::KINDS,
};
use shardline_binlog::control::Query;
use shardline_replicate::logged::LoggedStatement;
use shardline_syntax::ddl::{
    self, AlterSpec, AlterTable, AttributeKind, Column, Element, ShownTable, Subject,
};

/// A conversion from or to these types depends on the session's clock, time zone or rounding.
const TEMPORAL: [&str; 3] = ["timestamp", "datetime", "time"];
const FLOATING: [&str; 3] = ["float", "double", "real"];

/// What to do about a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// It does not concern the imported databases.
    Nothing,
    /// It writes rows, and names no imported database.
    Elsewhere,
    /// Run it; it changes these tables.
    Replay(Vec<Name>),
    /// Copy these tables again, or drop them.
    Copy(Vec<Name>),
    /// Replace these objects.
    Objects(ObjectKind, Vec<Name>),
    /// It only enables or disables this event.
    EventStatus(Name),
    /// It creates, changes or drops this database.
    Database(String),
    /// It may have changed any row.
    Unknown,
}

/// Whether the result depends on the time, the session or the order of rows, on any table.
fn is_nondeterministic(alter: &AlterTable) -> bool {
    let is_computed = |column: &Column| {
        column.has_default_expression()
            || column.has(&AttributeKind::AutoIncrement)
            || column.has(&AttributeKind::Stored)
            || ["timestamp", "serial"].contains(&&*column.type_name)
    };
    alter.ignores
        || alter
            .specs
            .iter()
            .any(|spec| matches!(spec, AlterSpec::Tablespace(_) | AlterSpec::Malformed(_)))
        || alter.elements().filter_map(Element::column).any(is_computed)
}

/// Whether a statement's effect on `table` depends on the session, or on the server if the target
/// `has_other_version`.
pub(super) fn may_differ(query: &Query, table: &ShownTable<'_>, has_other_version: bool) -> bool {
    let Some(Subject::Alter { alter, .. }) = LoggedStatement::read(query).map(|it| it.subject)
    else {
        return false;
    };
    let converts = |spec: &AlterSpec| {
        let AlterSpec::Change { from, to } = spec else { return false };
        let old = table.columns().filter(|it| it.name.to_lowercase() == from.to_lowercase());
        old.chain(to.column()).any(|it| TEMPORAL.contains(&&*it.type_name))
            || table.columns().any(|it| it.has(&AttributeKind::Stored))
            // MariaDB drops a column's CHECK with its old definition, and MySQL keeps it.
            || (has_other_version && table.text.contains(" CHECK ("))
    };
    // Only the origin may drop an index that it has made for a foreign key, and use its name again.
    let names_index = table.elements.iter().any(Element::is_foreign_key)
        && alter.elements().filter_map(Element::index).any(|it| it.name.is_empty());
    names_index
        || alter.specs.iter().any(converts)
        || (has_other_version && !is_portable(&alter, &query.sql))
}

/// Whether the statement may rename a table or a column.
pub(super) fn renames(query: &Query) -> bool {
    let is_rename = |spec: &AlterSpec| match spec {
        AlterSpec::Change { from, to } => to.column().is_none_or(|it| it.name != *from),
        AlterSpec::RenameColumn(..) | AlterSpec::RenameTable(_) | AlterSpec::Malformed(_) => true,
        _ => false,
    };
    match LoggedStatement::read(query).map(|it| it.subject) {
        Some(Subject::Alter { alter, .. }) => alter.specs.iter().any(is_rename),
        Some(Subject::Rename(_)) | None => true,
        Some(_) => false,
    }
}

/// Whether the target may differ after the statement, which only a comparison shows. A server replaces an index
/// that it has made for a foreign key. A session may choose a default collation, or an algorithm that rounds.
pub(super) fn needs_verification(query: &Query) -> bool {
    let Some(Subject::Alter { alter, .. }) = LoggedStatement::read(query).map(|it| it.subject)
    else {
        return false;
    };
    let lacks_collation = |column: &Column| {
        let has =
            |is_it: fn(&AttributeKind) -> bool| column.attributes.iter().any(|it| is_it(&it.kind));
        has(|it| matches!(it, AttributeKind::Charset(_)))
            && !has(|it| matches!(it, AttributeKind::Collate(_)))
    };
    let may_round = |spec: &AlterSpec| {
        let AlterSpec::Change { to, .. } = spec else { return false };
        to.column().is_some_and(|it| FLOATING.contains(&&*it.type_name) && it.arguments.len() == 2)
    };
    alter.specs.iter().any(may_round)
        || alter
            .elements()
            .any(|it| it.is_foreign_key() || it.column().is_some_and(lacks_collation))
}

/// Versions differ in executable comments, constraints, expressions and default collations.
fn is_portable(alter: &AlterTable, sql: &[u8]) -> bool {
    let text = String::from_utf8_lossy(sql).to_uppercase();
    let mut words = text.split(|it: char| !it.is_alphanumeric() && it != '_');
    let mut attributes = alter.elements().filter_map(Element::column).flat_map(|it| &it.attributes);
    !(text.contains("/*!")
        || text.contains("/*M!")
        || words.any(|word| ["CHECK", "ENFORCED", "CHARSET", "CHARACTER"].contains(&word))
        || attributes.any(|it| {
            matches!(it.kind, AttributeKind::References(_) | AttributeKind::Generated(_))
        }))
}

/// Whether the origin has read the statement's bytes as UTF-8 would.
fn is_utf8(query: &Query) -> bool {
    // The common collations of utf8mb3 and utf8mb4. Any other only causes a copy.
    let is_known = |id| matches!(id, 33 | 45 | 46 | 83 | 192..=247 | 255..=323 | 2_048..=2_559);
    query.sql.is_ascii() || query.status.client_collation.is_none_or(is_known)
}

/// Classifies a statement for an import of `databases`. An origin that `folds_names` stores them in
/// lower case.
pub(super) fn effect(query: &Query, databases: &[String], folds_names: bool) -> Effect {
    let Some(LoggedStatement { subject, mentioned }) = LoggedStatement::read(query) else {
        return Effect::Unknown;
    };
    let fold = |name: &str| if folds_names { name.to_lowercase() } else { name.to_owned() };
    let written = |it: &ddl::Name| {
        Name(it.database.as_deref().unwrap_or(&query.database).to_owned(), it.table.clone())
    };
    let imported = |names: &[Name]| {
        let stored = names.iter().map(|it| Name(fold(&it.0), fold(&it.1)));
        Vec::from_iter(stored.filter(|it| databases.contains(&it.0)))
    };

    let is_repeatable = match &subject {
        Subject::Nothing => return Effect::Nothing,
        Subject::EventStatus(name) => {
            let Name(database, event) = written(name);
            let name = Name(fold(&database), event);
            let is_imported = databases.contains(&name.0);
            return if is_imported { Effect::EventStatus(name) } else { Effect::Nothing };
        }
        Subject::Rows | Subject::Unknown => {
            let is_used = |name: &String| mentioned.iter().any(|it| it.0 == name.to_lowercase());
            let other =
                if matches!(subject, Subject::Rows) { Effect::Elsewhere } else { Effect::Nothing };
            return if databases.iter().any(is_used) { Effect::Unknown } else { other };
        }
        Subject::Database { name, .. } => {
            // A server logs it as the default database, but a cluster logs the session's.
            let name = fold(name.as_deref().filter(|_| is_utf8(query)).unwrap_or(&query.database));
            return if databases.contains(&name) {
                Effect::Database(name)
            } else {
                Effect::Nothing
            };
        }
        Subject::Objects { kind, names, .. } => {
            let Some(kind) = KINDS.into_iter().find(|it| it.word().eq_ignore_ascii_case(kind))
            else {
                return Effect::Unknown;
            };
            let is_table = matches!(kind, ObjectKind::View | ObjectKind::Sequence);
            let names = names
                .iter()
                .map(written)
                .map(|it| Name(fold(&it.0), if is_table { fold(&it.1) } else { it.1 }));
            let names = Vec::from_iter(names.filter(|it| databases.contains(&it.0)));
            return if names.is_empty() { Effect::Nothing } else { Effect::Objects(kind, names) };
        }
        // The origin's definition has its defaults, such as the collation, spelled out.
        Subject::Tables(_) => false,
        Subject::Rename(_) | Subject::Truncate(_) => true,
        Subject::Alter { alter, .. } => {
            !is_nondeterministic(alter) && !shardline_replicate::logged::has_unrepeated_mode(query)
        }
    };

    let names = Vec::from_iter(subject.tables().into_iter().map(written));
    let tables = imported(&names);
    if !is_utf8(query) && names.iter().any(|it| !it.0.is_ascii() || !it.1.is_ascii()) {
        Effect::Unknown
    } else if tables.is_empty() {
        Effect::Nothing
    } else if is_repeatable
        && tables == names
        && is_utf8(query)
        && query.error == 0
        && !query.status.is_thread_specific
    {
        Effect::Replay(tables)
    } else {
        Effect::Copy(tables)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_and_their_effects() {
        let names = |names: &str| names.split(' ').map(|it| Name("d".into(), it.into())).collect();
        for (sql, expected) in [
            ("/* x */ alter table t add c int, add key (c)", Effect::Replay(names("t"))),
            ("ALTER TABLE t AUTO_INCREMENT = 7, ADD c INT", Effect::Replay(names("t"))),
            ("ALTER TABLE t ADD c DATETIME DEFAULT NOW()", Effect::Copy(names("t"))),
            ("ALTER TABLE t RENAME COLUMN a TO b, RENAME TO u", Effect::Replay(names("t u"))),
            ("ALTER TABLE t EXCHANGE PARTITION p WITH TABLE u", Effect::Copy(names("t u"))),
            ("CREATE UNIQUE INDEX i ON d.`t` (a)", Effect::Replay(names("t"))),
            ("RENAME TABLE t TO u, v TO t", Effect::Replay(names("t u v t"))),
            ("RENAME TABLE t TO other.t", Effect::Copy(names("t"))),
            (
                "DROP TABLE IF EXISTS `t`,`o`.`u` /* generated by server */",
                Effect::Copy(names("t")),
            ),
            ("TRUNCATE TABLE D.T", Effect::Copy(names("t"))),
            ("ALTER TABLE t ADD c INT DEFAULT (CONNECTION_ID())", Effect::Copy(names("t"))),
            ("ALTER TABLE t ADD uuid INT", Effect::Replay(names("t"))),
            ("TRUNCATE t", Effect::Replay(names("t"))),
            ("CREATE TABLE o.t LIKE t", Effect::Nothing),
            ("DROP TEMPORARY TABLE t", Effect::Nothing),
            ("GRANT SELECT ON d.* TO x", Effect::Nothing),
            (
                "ALTER DEFINER=`a`@`%` EVENT `d`.`e` DISABLE",
                Effect::EventStatus(Name("d".into(), "e".into())),
            ),
            ("ALTER EVENT o.e ENABLE", Effect::Nothing),
            ("ALTER DATABASE o COLLATE latin1_bin", Effect::Nothing),
            ("ALTER DATABASE COLLATE latin1_bin", Effect::Database("d".into())),
            (
                "CREATE DEFINER=`a`@`%` TRIGGER g BEFORE INSERT ON t FOR EACH ROW DO 1",
                Effect::Objects(ObjectKind::Trigger, names("g")),
            ),
            ("UPDATE t SET a = 1", Effect::Unknown),
        ] {
            assert_eq!(effect(&query(sql), &["d".to_owned()], true), expected, "{sql}");
        }
    }

    #[test]
    fn only_a_new_name_of_a_table_or_a_column_is_a_rename() {
        for (sql, expected) in [
            ("RENAME TABLE t TO u", true),
            ("ALTER TABLE t RENAME TO u", true),
            ("ALTER TABLE t ADD c INT, CHANGE a b INT", true),
            ("ALTER TABLE t CHANGE a a BIGINT", false),
            ("ALTER TABLE t ADD `change` INT COMMENT 'rename'", false),
        ] {
            assert_eq!(renames(&query(sql)), expected, "{sql}");
        }
    }

    #[test]
    fn a_new_scale_of_a_floating_point_column_is_verified() {
        assert!(needs_verification(&query("ALTER TABLE t MODIFY d DOUBLE(12, 2)")));
        assert!(needs_verification(&query("ALTER TABLE t MODIFY d DOUBLE PRECISION(12, 2)")));
        assert!(!needs_verification(&query("ALTER TABLE t MODIFY d DOUBLE, ADD e FLOAT(5, 2)")));
    }

    fn query(sql: &'static str) -> Query {
        Query {
            thread_id: 1,
            error: 0,
            database: "d".into(),
            status: Default::default(),
            variables: Default::default(),
            sql: sql.into(),
        }
    }
}
