//! Reads a statement in the binlog. No I/O.

use shardline_binlog::control::Query;
use shardline_lexer::{SqlMode, TokenKind};
use shardline_syntax::{cursor::Sql, ddl::Subject};

/// The bits of a logged `sql_mode` that change what a schema change means.
const MODES: [(u32, &str); 6] = [
    (0, "REAL_AS_FLOAT"),
    (1, "PIPES_AS_CONCAT"),
    (2, "ANSI_QUOTES"),
    (19, "NO_AUTO_VALUE_ON_ZERO"),
    (20, "NO_BACKSLASH_ESCAPES"),
    (29, "HIGH_NOT_PRECEDENCE"),
];

/// The bits of NO_UNSIGNED_SUBTRACTION, ORACLE and MAXDB, and all from PAD_CHAR_TO_FULL_LENGTH on, which
/// differ between the families.
const UNREPEATED_MODES: u64 = 1 << 6 | 1 << 9 | 1 << 12 | u64::MAX << 31;

/// Whether the statement ran in a mode that may change types or values, and that [`sql_mode`] omits.
pub fn has_unrepeated_mode(query: &Query) -> bool {
    query.status.sql_mode & UNREPEATED_MODES != 0
}

/// The `sql_mode` in which to repeat a statement.
pub fn sql_mode(query: &Query) -> String {
    let set = MODES.into_iter().filter(|(bit, _)| query.status.sql_mode >> bit & 1 == 1);
    set.map(|(_, name)| name).collect::<Vec<_>>().join(",")
}

/// A statement that a server has run.
#[derive(Debug)]
pub struct LoggedStatement {
    /// What it changes.
    pub subject: Subject,
    /// Each of its names that may be a table's, after its database and in lower case.
    pub mentioned: Vec<(String, String)>,
}

impl LoggedStatement {
    /// `None` if it cannot be tokenized.
    pub fn read(query: &Query) -> Option<Self> {
        let mode = SqlMode::parse(&sql_mode(query)).unwrap_or_default();
        let sql = Sql::new(&query.sql, SqlMode { utf8: true, utf8_names: true, ..mode }).ok()?;
        let mut mentioned = Vec::new();
        let mut cursor = sql.cursor();
        while !cursor.is_empty() {
            let Some(first) = cursor.name().map(|it| it.to_lowercase()) else {
                cursor.step();
                continue;
            };
            let second = cursor.eat_kind(TokenKind::Dot).then(|| cursor.name()).flatten();
            mentioned.push(match second {
                Some(second) => (first, second.to_lowercase()),
                None => (query.database.to_lowercase(), first),
            });
        }
        Some(Self { subject: Subject::read(sql.cursor()), mentioned })
    }
}
