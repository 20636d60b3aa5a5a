//! The clauses of an ALTER TABLE, CREATE INDEX or DROP INDEX that decide how it can run online.

use shardline_lexer::{Lexer, SqlMode, TokenKind};
use shardline_model::{
    catalog::{Column, Table},
    moves::{DesiredState, StopPoint},
};
use shardline_syntax::ddl::{AlterSpec, AlterTable, DropKind, PartitionOperation};

/// Clauses that change how rows are stored, but no result.
const STORAGE: [&str; 10] = [
    "ALGORITHM",
    "COMMENT",
    "ENGINE",
    "FORCE",
    "KEY_BLOCK_SIZE",
    "LOCK",
    "ROW_FORMAT",
    "STATS_AUTO_RECALC",
    "STATS_PERSISTENT",
    "STATS_SAMPLE_PAGES",
];

/// What a statement says beyond the definition that it leads to.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct AlterClauses {
    /// The value of ALGORITHM, in upper case.
    pub algorithm: Option<String>,
    /// The value of LOCK, in upper case. ALTER ONLINE TABLE means `NONE`.
    pub lock: Option<String>,
    /// The renamed columns, as (old, new).
    pub renames: Vec<(String, String)>,
    /// The dropped columns.
    pub drops: Vec<String>,
    /// The renamed and dropped indexes, each with its new name.
    indexes: Vec<(String, Option<String>)>,
    /// Whether it has only clauses such as FORCE and ROW_FORMAT.
    pub is_storage_only: bool,
    /// Whether it may remove rows: by IGNORE, or by an operation on partitions.
    pub may_remove_rows: bool,
    /// The rows that it deletes. No statement undoes that, and global indexes must follow.
    pub deleted_rows: Option<DeletedRows>,
}

/// Which rows an ALTER TABLE deletes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeletedRows {
    /// Those that violate a constraint, by IGNORE.
    Violating,
    /// Those of dropped, truncated or reorganized partitions.
    OfPartitions,
}

impl AlterClauses {
    /// Summarizes a statement.
    pub fn of(alter: &AlterTable) -> Self {
        let value = |name: &str| {
            alter
                .options()
                .filter(|it| it.name == name)
                .last()
                .map(|it| it.value.to_ascii_uppercase())
        };
        let storage = alter.options().filter(|option| STORAGE.contains(&option.name.as_str()));
        let mut found = Self {
            algorithm: value("ALGORITHM"),
            lock: value("LOCK").or_else(|| alter.online.is_some().then(|| "NONE".to_owned())),
            is_storage_only: storage.count() == alter.specs.len(),
            may_remove_rows: alter.ignores,
            deleted_rows: alter.ignores.then_some(DeletedRows::Violating),
            ..Self::default()
        };
        for spec in alter.specs.iter().cloned() {
            match spec {
                AlterSpec::Change { from, to } => {
                    found.renames.extend(to.column().map(|to| (from, to.name.clone())));
                }
                AlterSpec::RenameColumn(from, to) => found.renames.push((from, to)),
                AlterSpec::RenameIndex(from, to) => found.indexes.push((from, Some(to))),
                AlterSpec::Drop { kind: DropKind::Column, name, .. } => found.drops.push(name),
                AlterSpec::Drop { kind: DropKind::Index, name, .. } => {
                    found.indexes.push((name, None))
                }
                AlterSpec::Partitions(operation) => {
                    found.may_remove_rows = true;
                    if operation == PartitionOperation::Deletes {
                        found.deleted_rows = Some(DeletedRows::OfPartitions);
                    }
                }
                _ => {}
            }
        }
        found.renames.retain(|(from, to)| from != to);
        found
    }

    /// Returns an index's name after the statement; `None` if the statement drops it.
    pub fn index_name<'n>(&'n self, name: &'n str) -> Option<&'n str> {
        let changed = self.indexes.iter().find(|(from, _)| is_same_name(from, name));
        changed.map_or(Some(name), |(_, to)| to.as_deref())
    }

    /// Returns the column of the altered table `new` that has the values of the column `name`.
    pub fn successor<'t>(&self, new: &'t Table, name: &str) -> Option<&'t Column> {
        let renamed = self.renames.iter().find(|(from, _)| is_same_name(from, name));
        let is_dropped = self.drops.iter().any(|it| is_same_name(it, name));
        new.column(renamed.map_or(name, |(_, to)| to)).filter(|_| !is_dropped)
    }

    /// Whether the two definitions alone tell where each column's values are. They do not if a
    /// column is dropped, or if another column takes over its name.
    pub fn is_traceable_by_name(&self, old: &Table, new: &Table) -> bool {
        old.columns.iter().all(|column| {
            self.successor(new, &column.name).is_some_and(|successor| {
                new.column(&column.name).is_none_or(|namesake| namesake.name == successor.name)
            })
        })
    }

    /// Whether the statement has `LOCK=kind`.
    pub fn locks(&self, kind: &str) -> bool {
        self.lock.as_deref() == Some(kind)
    }
}

/// Servers ignore the case of all letters in the names of columns and indexes.
fn is_same_name(one: &str, other: &str) -> bool {
    one.to_lowercase() == other.to_lowercase()
}

/// Splits a final `ASYNC [UNTIL READY]` off a statement.
pub fn without_async(sql: &[u8], mode: SqlMode) -> (&[u8], Option<DesiredState>) {
    let Ok(tokens) = Lexer::tokenize(sql, mode) else { return (sql, None) };
    let end = (0..tokens.len()).rfind(|at| tokens.text(*at) != b";").unwrap_or(0);
    let is = |at: Option<usize>, word: &str| at.is_some_and(|at| tokens.is_keyword(at, word));
    let is_postponed = is(Some(end), "READY") && is(end.checked_sub(1), "UNTIL");
    let at = if is_postponed { end.saturating_sub(2) } else { end };
    // After these, it is the name of a column, index or table.
    let before_names = [
        "AFTER",
        "AS",
        "BY",
        "CHECK",
        "COLUMN",
        "CONSTRAINT",
        "DROP",
        "EXISTS",
        "INDEX",
        "ON",
        "PARTITION",
        "REFERENCES",
        "RENAME",
        "TABLE",
        "TABLESPACE",
        "TO",
    ];
    let (last, second) = (at.checked_sub(1), at.checked_sub(2));
    let is_name = before_names.iter().any(|word| is(last, word))
        || (is(last, "KEY") && (is(second, "DROP") || is(second, "FOREIGN")))
        || matches!(
            last.and_then(|at| tokens.kind(at)),
            Some(TokenKind::Dot | TokenKind::Comma | TokenKind::Equal)
        );
    match tokens.get(at).filter(|_| is(Some(at), "ASYNC") && !is_name) {
        Some(word) => {
            let wish =
                DesiredState::GoOn(if is_postponed { StopPoint::Ready } else { StopPoint::Moved });
            (&sql[..word.span.range().start], Some(wish))
        }
        None => (sql, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(sql: &str) -> AlterClauses {
        AlterClauses::of(&AlterTable::parse(sql.as_bytes(), SqlMode::default()).unwrap())
    }

    #[test]
    fn renames_drops_and_options_are_found() {
        let found =
            of("ALTER TABLE d.t WAIT 5 CHANGE COLUMN a b DECIMAL(9,2), RENAME COLUMN c TO `d`, \
                        DROP e, DROP KEY f, DROP period, algorithm inplace, LOCK=none");
        assert_eq!(found.renames, [("a".into(), "b".into()), ("c".into(), "d".into())]);
        assert_eq!(found.drops, ["e", "period"]);
        assert!(found.locks("NONE") && found.algorithm.as_deref() == Some("INPLACE"));
        assert!(of("CREATE INDEX i ON t (a) LOCK SHARED").locks("SHARED"));
        assert!(of("ALTER ONLINE TABLE t FORCE").locks("NONE"));
    }

    #[test]
    fn only_storage_clauses_change_no_result() {
        assert!(
            of("ALTER TABLE t FORCE, ENGINE=InnoDB ROW_FORMAT=DYNAMIC, LOCK=NONE").is_storage_only
        );
        assert!(!of("ALTER TABLE t ENGINE=InnoDB AUTO_INCREMENT=5").is_storage_only);
        assert!(!of("ALTER TABLE t DROP a, ADD a INT").is_storage_only);
        assert!(of("ALTER TABLE t TRUNCATE PARTITION p").may_remove_rows);
        assert!(of("ALTER IGNORE TABLE t ADD UNIQUE (a)").may_remove_rows);
    }

    #[test]
    fn an_index_is_followed_through_the_statement() {
        assert_eq!(of("ALTER TABLE t DROP KEY IF EXISTS `U`, ADD KEY u (a)").index_name("u"), None);
        assert_eq!(of("DROP INDEX u ON t").index_name("u"), None);
        assert_eq!(of("ALTER TABLE t RENAME INDEX u TO v").index_name("u"), Some("v"));
        assert_eq!(of("ALTER TABLE t DROP u, DROP FOREIGN KEY u").index_name("u"), Some("u"));
    }

    #[test]
    fn async_is_not_taken_for_a_name() {
        let split = |sql: &'static str| {
            let (rest, wish) = without_async(sql.as_bytes(), SqlMode::default());
            wish.map(|wish| (std::str::from_utf8(rest).unwrap(), wish))
        };
        let ready = DesiredState::GoOn(StopPoint::Ready);
        assert_eq!(
            split("ALTER TABLE t FORCE async until ready;"),
            Some(("ALTER TABLE t FORCE ", ready))
        );
        assert!(split("ALTER TABLE t DROP PRIMARY KEY ASYNC").is_some());
        for sql in [
            "ALTER TABLE t DROP async",
            "ALTER TABLE t ADD a INT AFTER async",
            "DROP INDEX i ON async",
        ] {
            assert_eq!(split(sql), None);
        }
    }
}
