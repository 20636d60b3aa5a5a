//! The clauses of an ALTER TABLE, CREATE INDEX or DROP INDEX that decide how it can run online.

use shardline_lexer::{Lexer, SqlMode, TokenKind, Tokens};
use shardline_model::{
    catalog::{Column, Table},
    moves::{DesiredState, StopPoint},
};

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
/// What DROP may name other than a column.
const NOT_COLUMNS: [&str; 9] =
    ["CHECK", "CONSTRAINT", "FOREIGN", "INDEX", "KEY", "PARTITION", "PERIOD", "PRIMARY", "SYSTEM"];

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

/// Returns the token after the table name that follows the keyword at `head`, and after its `WAIT`.
pub(crate) fn first_clause(tokens: &Tokens<'_>, head: usize) -> usize {
    let name = skip(tokens, head + 1, &["IF", "EXISTS"]);
    let next = name + if tokens.kind(name + 1) == Some(TokenKind::Dot) { 3 } else { 1 };
    if tokens.is_keyword(next, "WAIT") { next + 2 } else { skip(tokens, next, &["NOWAIT"]) }
}

impl AlterClauses {
    /// Reads the clauses of a statement that a server has accepted.
    pub fn of(sql: &[u8], mode: SqlMode) -> Self {
        let mut found = Self::default();
        let Ok(tokens) = Lexer::tokenize(sql, mode) else { return found };
        let is_any = |at: usize, words: &[&str]| words.iter().any(|it| tokens.is_keyword(at, it));
        let is_alter = tokens.is_keyword(0, "ALTER");
        let Some(head) = (1..tokens.len()).find(|at| is_any(*at, &["TABLE", "ON"])) else {
            return found;
        };
        found.lock = (1..head).any(|at| is_alter && is_any(at, &["ONLINE"])).then(|| "NONE".into());
        found.may_remove_rows = (1..head).any(|at| is_any(at, &["IGNORE"]));
        found.deleted_rows = found.may_remove_rows.then_some(DeletedRows::Violating);
        found.is_storage_only = is_alter;
        let first = first_clause(&tokens, head);
        let mut depth = 0_usize;
        for at in first..tokens.len() {
            match tokens.kind(at) {
                Some(TokenKind::LeftParen) => depth += 1,
                Some(TokenKind::RightParen) => depth = depth.saturating_sub(1),
                _ => {}
            }
            let starts = at == first || tokens.kind(at - 1) == Some(TokenKind::Comma);
            let is_option = tokens.kind(at + 1) == Some(TokenKind::Equal);
            if depth > 0 || !(starts || is_option || !is_alter) {
                continue;
            }
            found.is_storage_only &= is_any(at, &STORAGE);
            found.may_remove_rows |= is_any(at + 1, &["PARTITION"]);
            // A new list may lack values that rows have.
            let is_relisted = is_any(at, &["REORGANIZE"])
                && (at..tokens.len()).any(|at| is_any(at, &["VALUES"]) && is_any(at + 1, &["IN"]));
            if (is_relisted || is_any(at, &["DROP", "TRUNCATE"])) && is_any(at + 1, &["PARTITION"])
            {
                found.deleted_rows = Some(DeletedRows::OfPartitions);
            }
            found.read_clause(&tokens, at);
        }
        found
    }

    fn read_clause(&mut self, tokens: &Tokens<'_>, at: usize) {
        let is = |at: usize, word: &str| tokens.is_keyword(at, word);
        let name = |at: usize| tokens.identifier(at).map(String::from);
        let value =
            tokens.text(at + 1 + usize::from(tokens.kind(at + 1) == Some(TokenKind::Equal)));
        let value = Some(String::from_utf8_lossy(value).to_ascii_uppercase());
        let column = skip(tokens, at + 1, &["COLUMN", "IF", "EXISTS"]);
        if is(at, "ALGORITHM") {
            self.algorithm = value;
        } else if is(at, "LOCK") {
            self.lock = value;
        } else if is(at, "CHANGE") {
            self.renames.extend(name(column).zip(name(column + 1)));
        } else if is(at, "RENAME") && is(at + 1, "COLUMN") {
            self.renames.extend(name(column).zip(name(column + 2)));
        } else if is(at, "DROP") {
            let is_named = !matches!(tokens.kind(at + 2), None | Some(TokenKind::Comma));
            // PERIOD and SYSTEM are not reserved words.
            if !NOT_COLUMNS.iter().any(|word| is(at + 1, word)) || !is_named {
                self.drops.extend(name(column));
            }
        }
    }

    /// Returns the column of the altered table `new` that has the values of the column `name`.
    pub fn successor<'t>(&self, new: &'t Table, name: &str) -> Option<&'t Column> {
        let renamed = self.renames.iter().find(|(from, _)| from.eq_ignore_ascii_case(name));
        let is_dropped = self.drops.iter().any(|it| it.eq_ignore_ascii_case(name));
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

/// Returns the first token from `at` on that is none of these keywords.
fn skip(tokens: &Tokens<'_>, at: usize, words: &[&str]) -> usize {
    (at..).find(|at| !words.iter().any(|word| tokens.is_keyword(*at, word))).unwrap_or(at)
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
        AlterClauses::of(sql.as_bytes(), SqlMode::default())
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
