//! Handling of the client character set.

use super::Session;
use crate::cluster::peers::PEER_USER;
use data_encoding::HEXUPPER;
use shardline_backend::state::{Names, SqlLiteral};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::session_defaults::PLAIN_SQL_MODE;
use shardline_router::{
    lexer::{
        Lexer, SqlMode,
        multibyte::{AsciiUnsafeCharset, TranscodeError},
        raw_string::RawString,
    },
    naming,
    router::check_charset,
};
use shardline_wire::{
    Capabilities,
    command::Command,
    statement::{Parameter, ParameterType},
    value::{ColumnType, Value},
};
use std::borrow::Cow;

impl Session {
    /// Applies the character sets that the client connected with.
    ///
    /// # Errors
    /// The client character set is not supported.
    pub(super) fn take_names(&mut self, names: Names) -> Result<(), SqlError> {
        check_charset(names.client()).map_err(|refusal| SqlError::refused(&refusal))?;
        self.exec.state_mut().set_names(names);
        self.client_characters();
        Ok(())
    }

    /// Applies the collation and CLIENT_IGNORE_SPACE from the client's handshake.
    ///
    /// # Errors
    /// The client character set is not supported.
    pub(super) fn take_handshake(&mut self, collation: u16) -> Result<(), SqlError> {
        self.reset_sql_mode()?;
        self.take_names(Names::of_login(collation, self.exec.mode()))
    }

    /// Gives a new session state the servers' SQL mode. Shardline's own sessions keep the plain syntax.
    pub(super) fn reset_sql_mode(&mut self) -> Result<(), SqlError> {
        let shared = &self.exec.shared;
        let global =
            shared.distributed.server_defaults.syntax_mode().filter(|_| self.user != PEER_USER);
        let plain = SqlMode::of_server(&shared.settings().config.server_version);
        // ORACLE comes with the modes that it implies.
        let known = global.as_ref().and_then(|it| plain.changed_to(&it.replace("ORACLE", "")).ok());
        *self.exec.variables.mode_mut() = known.unwrap_or(plain);

        let ignores_space = self.exec.client.capabilities().contains(Capabilities::IGNORE_SPACE);
        self.exec.variables.mode_mut().ignore_space |= ignores_space;
        let added = if ignores_space { ",IGNORE_SPACE" } else { "" };
        let value = match global {
            Some(global) => SqlLiteral::text((global + added).as_bytes(), None)?,
            None if ignores_space => {
                SqlLiteral::from_trusted(&format!("CONCAT({},'{added}')", *PLAIN_SQL_MODE))
            }
            None => return Ok(()),
        };
        Ok(self.exec.state_mut().set_variable("sql_mode", value)?)
    }

    /// Call after `character_set_client` changes. If the proxy transcodes it, servers get UTF-8.
    pub(super) fn client_characters(&mut self) {
        self.wide = AsciiUnsafeCharset::of(self.exec.state().names().client());
        if self.wide.is_some() {
            let names = self.exec.state().names();
            // Cannot fail: these names were accepted before.
            let names = Names::new("utf8mb4", names.results(), names.collation());
            names.into_iter().for_each(|names| self.exec.state_mut().set_names(names));
        }
        self.reads_utf8();
    }

    /// Updates the UTF-8 flags of the SQL mode. Call after any character set changes.
    pub(super) fn reads_utf8(&mut self) {
        self.exec.variables.mode_mut().utf8 =
            self.wide.is_some() || self.exec.state().names().are_utf8();
        self.exec.variables.mode_mut().utf8_names = self.exec.state().names().client_is_utf8();
    }

    /// Runs `with` on the statement in UTF-8, the catalog's encoding, declared as such to servers.
    pub(super) async fn as_utf8<T>(
        &mut self,
        sql: &[u8],
        with: impl AsyncFnOnce(&mut Self, &[u8]) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let own = self.exec.state().names().clone();
        let text = self.text_in_utf8(sql, own.client()).await?;
        self.exec.state_mut().set_names(own.with_utf8_client());
        self.reads_utf8();
        let done = with(self, &text).await;
        // Restore the character sets, unless the statement changed them.
        if *self.exec.state().names() == own.with_utf8_client() {
            self.exec.state_mut().set_names(own);
            self.reads_utf8();
        }
        done
    }

    /// Converts a statement to UTF-8 on a server, and verifies that it round-trips.
    async fn text_in_utf8(&mut self, sql: &[u8], charset: &str) -> Result<Vec<u8>, Failure> {
        let sql = with_bytes_in_digits(sql, self.exec.mode())?;
        if sql.is_ascii() {
            return Ok(sql);
        }
        let utf8 = format!("CONVERT(_{charset} x'{}' USING utf8mb4)", HEXUPPER.encode(&sql));
        let asked = format!(
            "SELECT CAST({utf8} AS BINARY), CAST(CONVERT({utf8} USING {charset}) AS BINARY) LIMIT 1"
        );
        match self.query_any_shard(asked.as_bytes()).await?.rows.pop().as_deref() {
            Some([Some(text), Some(back)]) if *back == sql => Ok(text.to_vec()),
            _ => Err(SqlError::invalid_characters(charset).into()),
        }
    }

    /// Transcodes a command's text to UTF-8.
    ///
    /// # Errors
    /// The text is not valid in the client character set.
    pub(super) fn in_utf8<'a>(
        &self,
        wide: AsciiUnsafeCharset,
        payload: &'a [u8],
    ) -> Result<Cow<'a, [u8]>, SqlError> {
        let text = match Command::decode(payload) {
            Ok(Command::Query(sql) | Command::StmtPrepare(sql)) => {
                wide.statement(sql, self.exec.mode())
            }
            Ok(Command::InitDb(name)) => {
                wide.utf8(name).map(|name| Cow::Owned(name.into_owned().into_bytes()))
            }
            _ => return Ok(Cow::Borrowed(payload)),
        };
        match text {
            Ok(Cow::Borrowed(_)) => Ok(Cow::Borrowed(payload)),
            Ok(Cow::Owned(text)) => Ok(Cow::Owned([&payload[..1], &text].concat())),
            Err(TranscodeError::Characters) => Err(SqlError::invalid_characters(wide.name())),
            Err(TranscodeError::Statement(error)) => Err(SqlError::refused(&error.into())),
        }
    }
}

/// Rewrites strings with a charset introducer as hex literals, so transcoding keeps their bytes.
fn with_bytes_in_digits(sql: &[u8], mode: SqlMode) -> Result<Vec<u8>, SqlError> {
    let tokens = Lexer::tokenize(sql, mode).map_err(|error| SqlError::refused(&error.into()))?;
    Ok(naming::replace_keeping_names(sql, mode, RawString::edits(&tokens)))
}

/// Transcodes string parameters to UTF-8. `None` marks a parameter that is unchanged.
///
/// # Errors
/// A string is not valid in the client character set.
pub(super) fn texts_in_utf8(
    wide: AsciiUnsafeCharset,
    types: &[ParameterType],
    values: &[Parameter<'_>],
) -> Result<Vec<Option<String>>, SqlError> {
    let text = |(kind, value): (&ParameterType, &Parameter<'_>)| match value {
        Parameter::Value(Value::Bytes(bytes)) | Parameter::Long(bytes)
            if is_text(kind.kind) && !bytes.is_ascii() =>
        {
            let text = wide.utf8(bytes).map_err(|_| SqlError::invalid_characters(wide.name()))?;
            Ok(Some(text.into_owned()))
        }
        _ => Ok(None),
    };
    types.iter().zip(values).map(text).collect()
}

/// Returns the parameters with `texts` substituted and long data inlined.
pub(super) fn with_texts<'a>(
    values: &[Parameter<'a>],
    texts: &'a [Option<String>],
) -> Vec<Parameter<'a>> {
    let own = |value: &Parameter<'a>| match value {
        Parameter::Long(bytes) => Parameter::Value(Value::Bytes(bytes)),
        value @ Parameter::Value(_) => *value,
    };
    let text = |text: &'a String| Parameter::Value(Value::Bytes(text.as_bytes()));
    values
        .iter()
        .zip(texts)
        .map(|(value, fetched)| fetched.as_ref().map_or_else(|| own(value), text))
        .collect()
}

/// Whether servers treat this parameter type as a string in the client character set.
fn is_text(kind: ColumnType) -> bool {
    matches!(kind, ColumnType::VarChar | ColumnType::VarString | ColumnType::String)
}
