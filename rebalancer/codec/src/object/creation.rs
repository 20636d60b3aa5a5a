//! The statements that create an object under its own settings.

use super::{DefinitionEntry, ObjectSettings, leading_tokens};
use crate::query::{Query, bytes};
use shardline_binlog::literal;
use shardline_lexer::{Lexer, SqlMode, TokenKind, charset::is_allowed_for_clients};
use shardline_model::sql::{quote_identifier, quote_string};

/// The session in which an object is created.
#[derive(Clone, Copy, Debug)]
pub struct Destination<'a> {
    /// The current default collation of the object's database.
    pub collation: &'a str,
    /// Whether it may be on a proxy of MariaDB shards.
    pub may_be_mariadb_proxy: bool,
    /// The statement that restores its SQL mode and time zone.
    pub settings: &'a str,
}

/// What to run, in order.
#[derive(Debug, PartialEq, Eq)]
pub struct Creation {
    /// These select the database, and apply the object's settings.
    pub before: Vec<String>,
    /// The `CREATE` statement.
    pub create: Vec<u8>,
    /// These undo the settings. They must run even if an earlier statement has failed.
    pub after: Vec<String>,
}

impl DefinitionEntry {
    /// Returns the statements that create it.
    pub fn creation(&self, destination: Destination<'_>) -> Creation {
        let settings = self.settings.clone().unwrap_or_default();
        let database = quote_identifier(&self.database);
        let mut before = vec![format!("USE {database}")];
        // The names come first: in a collation of utf16, no time zone or SQL mode is found.
        let mut after = vec!["SET NAMES utf8mb4".to_owned(), destination.settings.to_owned()];

        // Parameters and variables keep the collation that the database had at the time.
        let collations = [settings.database_collation.as_str(), destination.collation];
        if collations[0] != collations[1] && !collations.contains(&"") {
            let [then, now] = collations
                .map(|it| format!("ALTER DATABASE {database} COLLATE {}", quote_string(it)));
            before.push(then);
            after.push(now);
        }

        // A proxy's pooled connection remembers the collation of its current database. MySQL gives
        // parameters that collation even if the routine is in another one.
        let mut create = self.statement();
        let tokens = leading_tokens(&create);
        let name =
            self.kind_token(&tokens).and_then(|at| Some(tokens.get(at + 1)?.span.start as usize));
        if let Some(name) = name
            && destination.may_be_mariadb_proxy
            && matches!(self.kind.as_str(), "FUNCTION" | "PROCEDURE")
            && (database.is_ascii() || settings.character_set.starts_with("utf8"))
        {
            create.splice(name..name, format!("{database}.").into_bytes());
            before.push("USE information_schema".to_owned());
        }
        before.push(settings.sql());
        Creation { before, create, after }
    }

    /// Converts the statement to UTF-8 if a proxy does not accept its character set, such as sjis.
    /// Its strings keep their collation. Where that could change a byte, it stays as it is, and the
    /// proxy rejects it.
    ///
    /// # Errors
    /// A query fails.
    pub async fn transcode_for_proxy<Q: Query>(&mut self, server: &mut Q) -> Result<(), Q::Error> {
        let statement = self.statement();
        let Some(settings) =
            self.settings.as_mut().filter(|it| !is_allowed_for_clients(&it.character_set))
        else {
            return Ok(());
        };
        let charset = &settings.character_set;
        let text = format!("CONVERT({} USING utf8mb4)", literal::text(charset, &statement));
        let sql = format!(
            "SELECT CAST({text} AS BINARY), CAST(CONVERT({text} USING {charset}) AS BINARY)"
        );
        let row = server.query(sql.as_bytes()).await?.concat();
        let (converted, mode) =
            (bytes(&row, 0), SqlMode::parse(&settings.sql_mode).unwrap_or_default());
        // A string after an introducer keeps the client's bytes.
        let has_raw_string = Lexer::tokenize(converted, mode).is_ok_and(|tokens| {
            (1..tokens.len()).any(|at| {
                tokens.kind(at - 1) == Some(TokenKind::Introducer) && !tokens.text(at).is_ascii()
            })
        });
        if bytes(&row, 1) == statement && !has_raw_string {
            "utf8mb4".clone_into(&mut settings.character_set);
            self.set_statement(converted);
        }
        Ok(())
    }
}

impl ObjectSettings {
    /// The statement that applies them.
    fn sql(&self) -> String {
        let optional = [
            ("time_zone", &self.time_zone),
            ("character_set_client", &self.character_set),
            ("collation_connection", &self.collation),
        ];
        let known = optional.into_iter().filter(|(_, value)| !value.is_empty());
        let all = known.chain([("sql_mode", &self.sql_mode)]);
        let all: Vec<_> = all.map(|(name, it)| format!("{name} = {}", quote_string(it))).collect();
        format!("SET {}", all.join(", "))
    }
}
