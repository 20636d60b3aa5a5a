//! What a statement changes, for readers of a binary log.

use super::{AlterTable, Name};
use crate::cursor::Cursor;
use shardline_lexer::TokenKind;

/// The keywords that say what CREATE, ALTER, DROP or RENAME applies to.
const OBJECTS: &str = "TABLE TABLES DATABASE SCHEMA SEQUENCE FUNCTION PROCEDURE VIEW TRIGGER EVENT \
                       TEMPORARY USER ROLE PACKAGE SERVER";

/// What a statement changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// No permanent table, stored program or database.
    Nothing,
    /// It creates, replaces or drops these tables.
    Tables(Vec<Name>),
    /// `RENAME TABLE`, with all old and new names.
    Rename(Vec<Name>),
    /// `TRUNCATE`.
    Truncate(Name),
    /// It alters a table.
    Alter {
        /// The statement.
        alter: AlterTable,
        /// The other table of an exchanged or converted partition.
        partner: Option<Name>,
    },
    /// It defines or drops views, sequences or stored programs.
    Objects {
        /// The keyword for their kind, in upper case.
        kind: String,
        /// Their names.
        names: Vec<Name>,
        /// The table of a new trigger.
        table: Option<Name>,
    },
    /// It only enables or disables this event.
    EventStatus(Name),
    /// It creates, alters or drops a database.
    Database {
        /// Its name, unless the statement leaves it to the default database.
        name: Option<String>,
        /// Its name, if its tables are dropped.
        dropped: Option<String>,
    },
    /// It writes rows.
    Rows,
    /// It is not understood.
    Unknown,
}

impl Subject {
    /// Reads a statement that a server has accepted.
    pub fn read(mut cursor: Cursor<'_>) -> Self {
        if cursor.eat("SET STATEMENT") {
            cursor.until(|at| at.is_any("FOR"));
            cursor.skip();
        }
        if cursor.is_any("INSERT UPDATE DELETE REPLACE LOAD WITH") {
            Self::Rows
        } else if cursor.is_any("GRANT REVOKE SET FLUSH ANALYZE OPTIMIZE REPAIR XA") {
            Self::Nothing
        } else if let Some(alter) = AlterTable::read(cursor) {
            cursor.until(|at| at.span().start >= alter.name.span.end);
            Self::Alter { alter, partner: name_after(cursor, "TABLE") }
        } else {
            Self::read_definition(cursor).unwrap_or(Self::Unknown)
        }
    }

    fn read_definition(mut cursor: Cursor<'_>) -> Option<Self> {
        if cursor.eat("TRUNCATE") {
            cursor.eat("TABLE");
            return Name::parse(&mut cursor).map(Self::Truncate);
        }
        let verb = cursor;
        cursor.eat_any("CREATE ALTER DROP RENAME").then_some(())?;
        let drops = verb.is_any("DROP") || cursor.eat("OR REPLACE");
        cursor.until(|at| at.is_any(OBJECTS));
        let kind = cursor.upper_case();
        cursor.skip();
        cursor.until(|at| !at.is_any("IF NOT EXISTS"));

        let names = || -> Option<Vec<Name>> {
            let parts = cursor.split(|at| at.is_any("TO") || at.kind() == Some(TokenKind::Comma));
            let count = if verb.is_any("DROP RENAME") { parts.len() } else { 1 };
            parts.into_iter().take(count).map(|mut part| Name::parse(&mut part)).collect()
        };
        Some(match kind.as_str() {
            "" | "PACKAGE" => return None,
            "TEMPORARY" | "USER" | "ROLE" | "SERVER" => Self::Nothing,
            "DATABASE" | "SCHEMA" => {
                const OPTIONS: &str =
                    "DEFAULT CHAR CHARACTER CHARSET COLLATE COMMENT ENCRYPTION READ";
                let name = { cursor }.name();
                let has_name = !verb.is_any("ALTER") || !cursor.is_any(OPTIONS);
                Self::Database {
                    dropped: name.clone().filter(|_| drops),
                    name: name.filter(|_| has_name),
                }
            }
            "TABLE" | "TABLES" if verb.is_any("RENAME") => Self::Rename(names()?),
            "TABLE" | "TABLES" => Self::Tables(names()?),
            "EVENT" if sets_only_status(cursor) => Self::EventStatus(Name::parse(&mut cursor)?),
            _ => {
                let table = name_after(cursor, "ON").filter(|_| kind == "TRIGGER");
                let mut names = names()?;
                names.extend(new_event_name(cursor).filter(|_| kind == "EVENT"));
                Self::Objects { kind, names, table }
            }
        })
    }

    /// The tables that it defines, renames, empties or drops by name.
    pub fn tables(&self) -> Vec<&Name> {
        match self {
            Self::Tables(names) | Self::Rename(names) => names.iter().collect(),
            Self::Truncate(name) => vec![name],
            Self::Alter { alter, partner } => {
                [&alter.name].into_iter().chain(alter.new_names()).chain(partner).collect()
            }
            Self::Objects { table, .. } => table.iter().collect(),
            Self::Nothing
            | Self::EventStatus(_)
            | Self::Database { .. }
            | Self::Rows
            | Self::Unknown => Vec::new(),
        }
    }
}

fn name_after(mut cursor: Cursor<'_>, keyword: &str) -> Option<Name> {
    cursor.until(|at| at.is_any(keyword));
    cursor.skip();
    Name::parse(&mut cursor)
}

fn new_event_name(mut cursor: Cursor<'_>) -> Option<Name> {
    Name::parse(&mut cursor)?;
    cursor.until(|at| at.is_any("RENAME DO"));
    cursor.eat("RENAME TO").then(|| Name::parse(&mut cursor))?
}

fn sets_only_status(mut cursor: Cursor<'_>) -> bool {
    Name::parse(&mut cursor).is_some() && cursor.eat_any("ENABLE DISABLE") && cursor.is_empty()
}
