//! Views and stored programs, with everything that determines their behaviour: their bytes, and the
//! settings of the session that created them. Every copy reads and creates them through this module.

mod creation;
mod parameters;
mod read;

pub use creation::{Creation, Destination};
pub use read::{list_details_sql, list_sql, read};

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use shardline_lexer::{Lexer, SqlMode, TokenKind, Tokens};
use shardline_model::sql::quote_identifier;
use std::ops::Range;

/// The kinds of objects, in the order of their creation.
pub const KINDS: [&str; 5] = ["FUNCTION", "PROCEDURE", "VIEW", "TRIGGER", "EVENT"];
/// MariaDB's packages. They can only be created on a server, so only server dumps have them.
pub const PACKAGE_KINDS: [&str; 2] = ["PACKAGE", "PACKAGE BODY"];
/// A server prints the definer, the name and an event's status within this many tokens.
const HEAD_TOKENS: usize = 40;

/// A view or a stored program.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefinitionEntry {
    /// Object type, such as `VIEW` or `PROCEDURE`.
    pub kind: String,
    /// Database name.
    pub database: String,
    /// Object name.
    pub name: String,
    /// The `CREATE` statement.
    pub create: String,
    /// Its bytes in hexadecimal, if they are not UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub create_hex: Option<String>,
    /// The settings to create it with; `None` before format 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings: Option<ObjectSettings>,
}

/// The settings that an object keeps from its creation. Those that do not apply to it are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectSettings {
    /// `sql_mode`.
    pub sql_mode: String,
    /// `time_zone`.
    pub time_zone: String,
    /// `character_set_client`.
    pub character_set: String,
    /// `collation_connection`.
    pub collation: String,
    /// The default collation of its database.
    pub database_collation: String,
}

impl DefinitionEntry {
    /// The kind and the qualified name, for messages.
    pub fn label(&self) -> String {
        format!("{} {}.{}", self.kind, self.database, self.name)
    }

    /// Whether both have the same kind and name.
    pub fn is_same_object(&self, other: &Self) -> bool {
        (&self.name, &self.kind, &self.database) == (&other.name, &other.kind, &other.database)
    }

    /// Whether it is the same object with the same text and SQL mode, whatever its definer's host.
    pub fn has_definition_of(&self, other: &Self) -> bool {
        let essence = |it: &Self| {
            let mut it = it.clone();
            it.set_definer("");
            (it.statement(), it.settings.map(|settings| settings.sql_mode))
        };
        self.is_same_object(other) && essence(self) == essence(other)
    }

    /// The bytes of the `CREATE` statement.
    pub fn statement(&self) -> Vec<u8> {
        let exact = self.create_hex.as_ref().and_then(|hex| HEXLOWER.decode(hex.as_bytes()).ok());
        exact.unwrap_or_else(|| self.create.clone().into_bytes())
    }

    /// Replaces that statement.
    pub fn set_statement(&mut self, bytes: &[u8]) {
        self.create = String::from_utf8_lossy(bytes).into_owned();
        self.create_hex = (self.create.as_bytes() != bytes).then(|| HEXLOWER.encode(bytes));
    }

    /// Edits the statement as text. Each byte that is not UTF-8 appears as a private-use character.
    pub fn edit(&mut self, edit: impl FnOnce(&str) -> String) {
        const BYTE_ZERO: u32 = 0x0010_ff00;
        if self.create_hex.is_none() {
            self.create = edit(&self.create);
            return;
        }
        let escape = |byte: &u8| char::from_u32(BYTE_ZERO + u32::from(*byte));
        let (mut text, mut bytes) = (String::new(), Vec::new());
        for chunk in self.statement().utf8_chunks() {
            for one in chunk.valid().chars() {
                match u32::from(one) < BYTE_ZERO {
                    true => text.push(one),
                    false => text.extend(one.to_string().as_bytes().iter().filter_map(escape)),
                }
            }
            text.extend(chunk.invalid().iter().filter_map(escape));
        }
        for one in edit(&text).chars() {
            match u8::try_from(u32::from(one).wrapping_sub(BYTE_ZERO)) {
                Ok(byte) => bytes.push(byte),
                Err(_) => bytes.extend_from_slice(one.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        self.set_statement(&bytes);
    }

    /// Gives an event that is enabled another status.
    pub fn disable(&mut self, status: &str) {
        self.replace(status, |_, tokens| {
            let at = (1..tokens.len()).find(|at| tokens.is_keyword(at - 1, "PRESERVE"))?;
            tokens.is_keyword(at, "ENABLE").then(|| tokens[at].span.range())
        });
    }

    /// Gives an event `ON COMPLETION PRESERVE`.
    pub fn set_preserved(&mut self) {
        self.edit(|text| text.replacen(" COMPLETION NOT PRESERVE ", " COMPLETION PRESERVE ", 1));
    }

    /// Makes the statement replace an existing object.
    pub fn set_or_replace(&mut self) {
        self.replace("CREATE OR REPLACE", |_, tokens| {
            tokens.is_keyword(0, "CREATE").then(|| tokens[0].span.range())
        });
    }

    /// Has a trigger fire before the one of this name. A server stores the text without that clause.
    pub fn set_precedes(&mut self, name: &str) {
        let mut statement = self.statement();
        let tokens = leading_tokens(&statement);
        let is_row =
            |at: &usize| tokens.is_keyword(at - 1, "EACH") && tokens.is_keyword(*at, "ROW");
        let Some(end) = (1..tokens.len()).find(is_row).map(|at| tokens[at].span.range().end) else {
            return;
        };
        let space = if statement.get(end).is_some_and(u8::is_ascii_whitespace) { "" } else { " " };
        statement
            .splice(end..end, format!(" PRECEDES {}{space}", quote_identifier(name)).into_bytes());
        self.set_statement(&statement);
    }

    /// Returns an event with `ALTER EVENT` as its statement. A server gives an event the definer and
    /// the settings of the session that alters it, so this must run as a [`Creation`].
    pub fn with_status(&self, status: &str) -> Self {
        let (create, mut altered) = (self.statement(), self.clone());
        let tokens = leading_tokens(&create);
        let name = self.kind_token(&tokens).map_or(&[][..], |at| tokens.text(at + 1));
        let definer = self.definer_range(&tokens).map_or(&[][..], |range| &create[range]);
        let parts = [b"ALTER ", definer, b"EVENT ", name, b" ", status.as_bytes()];
        altered.set_statement(&parts.concat());
        altered
    }

    /// Returns a view under another name; `None` if that cannot be written in its character set.
    pub fn view_named(&self, name: &str) -> Option<Self> {
        let mut view = Self { name: name.to_owned(), ..self.clone() };
        if name == self.name {
            return Some(view);
        }
        view.replace(&quote_identifier(name), |view, tokens| {
            let first = view.kind_token(tokens)? + 1;
            let at = if tokens.kind(first + 1) == Some(TokenKind::Dot) { first + 2 } else { first };
            Some(tokens.get(at)?.span.range())
        });
        let is_utf8 = self.settings.as_ref().is_none_or(|it| it.character_set.starts_with("utf8"));
        Some(view).filter(|it| it.create != self.create && (is_utf8 || name.is_ascii()))
    }

    /// The statement up to its name, which has the `DEFINER` clause and lexes in any SQL mode.
    pub fn head(&self) -> &str {
        let tokens = leading_tokens(self.create.as_bytes());
        let name = self.kind_token(&tokens).and_then(|at| tokens.get(at + 1));
        &self.create[..name.map_or(0, |it| it.span.start as usize)]
    }

    /// The `DEFINER` clause.
    pub fn definer_clause(&self) -> Option<&str> {
        let clause =
            self.create[self.definer_range(&leading_tokens(self.create.as_bytes()))?].trim_end();
        Some(clause).filter(|it| !it.is_empty())
    }

    /// Adds, replaces or removes the `DEFINER` clause.
    pub fn set_definer(&mut self, clause: &str) {
        let space = if clause.is_empty() { "" } else { " " };
        self.replace(&format!("{clause}{space}"), Self::definer_range);
    }

    /// Where the clause and the space after it are, or would be.
    fn definer_range(&self, tokens: &Tokens<'_>) -> Option<Range<usize>> {
        let kind = self.kind_token(tokens)?;
        let end = (1..kind)
            .find(|at| tokens.is_keyword(*at, "SQL") || tokens.is_keyword(*at, "AGGREGATE"));
        let end = end.unwrap_or(kind);
        let is_start = |at: &usize| {
            tokens.is_keyword(*at, "DEFINER") && tokens.kind(at + 1) == Some(TokenKind::Equal)
        };
        let start = (1..end).find(is_start).unwrap_or(end);
        Some(tokens[start].span.start as usize..tokens[end].span.start as usize)
    }

    /// A server quotes the parts of a definer, so none is taken for the keyword.
    fn kind_token(&self, tokens: &Tokens<'_>) -> Option<usize> {
        let word = self.kind.split(' ').next()?;
        (1..tokens.len()).find(|at| tokens.is_keyword(*at, word))
    }

    /// Replaces the bytes that `find` selects among the first tokens.
    fn replace(
        &mut self,
        text: &str,
        find: impl FnOnce(&Self, &Tokens<'_>) -> Option<Range<usize>>,
    ) {
        let mut statement = self.statement();
        if let Some(range) = find(self, &leading_tokens(&statement)) {
            statement.splice(range, text.bytes());
            self.set_statement(&statement);
        }
    }
}

/// A server quotes names with `"` in some SQL modes, and strings always with `'`.
fn leading_tokens(sql: &[u8]) -> Tokens<'_> {
    Lexer::leading_tokens(sql, SqlMode { ansi_quotes: true, ..SqlMode::default() }, HEAD_TOKENS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(kind: &str, create: &[u8]) -> DefinitionEntry {
        let mut object = DefinitionEntry { kind: kind.to_owned(), ..DefinitionEntry::default() };
        object.set_statement(create);
        object
    }

    #[test]
    fn only_the_definer_clause_is_replaced() {
        for (kind, before, after) in [
            ("VIEW", "CREATE ALGORITHM=MERGE ", "SQL SECURITY DEFINER VIEW `v` AS select 1"),
            ("FUNCTION", "CREATE ", "AGGREGATE FUNCTION \"f\"() RETURNS int RETURN '\\"),
            ("TRIGGER", "CREATE ", "trigger g BEFORE INSERT ON t FOR EACH ROW DO ' DEFINER=x '"),
        ] {
            let clause = "DEFINER=`a`` VIEW `@`10.%`";
            let mut object = object(kind, format!("{before}{after}").as_bytes());
            assert_eq!(object.definer_clause(), None);
            object.set_definer("DEFINER=`role`");
            object.set_definer(clause);
            assert_eq!(object.create, format!("{before}{clause} {after}"));
            assert_eq!(object.definer_clause(), Some(clause));
            object.set_definer("");
            assert_eq!(object.create, format!("{before}{after}"));
        }
    }

    #[test]
    fn a_change_of_status_keeps_the_definer_and_the_bytes_of_the_name() {
        let event = object("EVENT", b"CREATE DEFINER=`a`@`%` EVENT `\xe9` ON SCHEDULE EVERY 1 DAY");
        let mut altered = event.with_status("ENABLE");
        assert_eq!(altered.statement(), b"ALTER DEFINER=`a`@`%` EVENT `\xe9` ENABLE");
        altered.set_definer("");
        assert_eq!(altered.statement(), b"ALTER EVENT `\xe9` ENABLE");
    }

    #[test]
    fn an_event_is_disabled_whatever_its_name_and_bytes() {
        let text = |status: &str| {
            let head =
                "CREATE EVENT ` PRESERVE ENABLE` ON SCHEDULE EVERY 1 DAY ON COMPLETION PRESERVE ";
            [head.as_bytes(), status.as_bytes(), b" DO DO '\xff ENABLE'"].concat()
        };
        let mut event = object("EVENT", &text("ENABLE"));
        event.disable("DISABLE");
        assert_eq!(event.statement(), text("DISABLE"));
    }
}
