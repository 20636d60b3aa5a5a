//! Chooses how to read a query's result so that no value is rounded or converted.

use super::{DataType, charset};
use shardline_backend::state::{Names, SessionState};
use shardline_error::SqlError;
use shardline_model::catalog::Catalog;
use shardline_results::answer::Protocol;
use shardline_router::lexer::{Lexer, SqlMode, TokenKind};

/// The types and functions that may give a floating-point number whose text has fewer digits.
const FIXED_SCALE: &str = "FLOAT DOUBLE PI ROUND TRUNCATE FLOOR CEIL CEILING STD STDDEV STDDEV_POP \
     STDDEV_SAMP VARIANCE VAR_POP VAR_SAMP";

/// How a result differs from text in UTF-8, which is the cheapest to read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResultFormat {
    /// It uses the binary protocol, which rounds no floating-point number.
    pub is_binary: bool,
    /// Each string is in its own character set.
    pub keeps_charsets: bool,
}

impl ResultFormat {
    /// The format that is exact for every query.
    pub const EXACT: Self = Self { is_binary: true, keeps_charsets: true };

    /// The protocol of its rows.
    pub fn protocol(self) -> Protocol {
        if self.is_binary { Protocol::Binary } else { Protocol::Text }
    }

    /// Sets `character_set_results` for this format. Returns the character sets to restore.
    pub fn apply(self, state: &mut SessionState) -> Result<Names, SqlError> {
        let names = state.names().clone();
        let results = (!self.keeps_charsets).then_some("utf8mb4");
        state.set_names(Names::new(names.client(), results, names.collation())?);
        Ok(names)
    }

    /// Returns the format for all types, character sets and tables that `sql` may name.
    pub fn of(sql: &[u8], catalog: &Catalog, mode: SqlMode) -> Self {
        let mut format = Self::default();
        let Ok(tokens) = Lexer::tokenize(sql, mode) else { return format };
        for at in 0..tokens.len() {
            let name = match tokens.identifier(at) {
                Some(name) => name,
                None if tokens.kind(at) == Some(TokenKind::Introducer) => {
                    String::from_utf8_lossy(tokens.text(at))
                }
                None => continue,
            };
            // The catalog does not have the result types of functions.
            if tokens.kind(at + 1) == Some(TokenKind::LeftParen)
                && catalog.has_function_named(&name)
            {
                return Self::EXACT;
            }
            format.is_binary |= FIXED_SCALE.split(' ').any(|it| name.eq_ignore_ascii_case(it));
            format.keeps_charsets |= charset::of_name(&name).is_some();

            let tables =
                catalog.databases.keys().filter_map(|database| catalog.table(database, &name));
            for column in tables.flat_map(|table| &table.columns) {
                format.is_binary |= DataType::of(&column.column_type).is_printed_rounded();
                format.keeps_charsets |=
                    column.collation.as_deref().and_then(charset::of_name).is_some();
            }
        }
        format
    }
}
