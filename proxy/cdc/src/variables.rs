//! The system variables and the function through which replicas and tools learn of their source. A
//! shard would answer with its own server id and GTIDs.

use crate::{
    CdcError, ClusterBinlog,
    identity::{DOMAIN, Identity},
    status::{CATCH_UP_MAX, Status},
};
use shardline_binlog::Family;
use shardline_lexer::contains_ignoring_case;
use shardline_lexer::{Lexer, SqlMode, TokenKind, Tokens};
use shardline_model::sql::quote_identifier;
use std::ops::Range;

/// Words of which every statement that needs a correction contains one.
const WORDS: [&str; 5] = ["gtid", "server_id", "server_uuid", "binlog_checksum", "semi_sync"];

/// The cluster's value of a variable.
#[derive(Debug, PartialEq, Eq)]
enum Variable {
    Number(u32),
    Off,
    Text(String),
    Executed,
    Purged,
}

impl Variable {
    fn named(name: &str, identity: &Identity) -> Option<Self> {
        Some(match (name.to_ascii_lowercase().as_str(), identity.family) {
            ("server_id", _) => Self::Number(identity.server_id),
            ("binlog_checksum", _) => Self::Text("CRC32".to_owned()),
            ("rpl_semi_sync_master_enabled" | "rpl_semi_sync_source_enabled", _) => Self::Off,
            ("gtid_domain_id", Family::Mariadb) => Self::Number(DOMAIN),
            ("gtid_binlog_pos" | "gtid_current_pos" | "gtid_binlog_state", Family::Mariadb) => {
                Self::Executed
            }
            ("gtid_slave_pos", Family::Mariadb) => Self::Text(String::new()),
            ("server_uuid", Family::Mysql) => Self::Text(identity.source.to_string()),
            ("gtid_executed", Family::Mysql) => Self::Executed,
            ("gtid_purged", Family::Mysql) => Self::Purged,
            _ => return None,
        })
    }

    fn needs_status(&self) -> bool {
        matches!(self, Self::Executed | Self::Purged)
    }

    /// Returns the value as SHOW VARIABLES has it.
    fn text(&self, status: Option<&Status>) -> String {
        let gtids = |count: fn(&Status) -> u64| {
            status
                .map(|status| status.identity.gtids(count(status)).to_string())
                .unwrap_or_default()
        };
        match self {
            Self::Number(number) => number.to_string(),
            Self::Off => "OFF".to_owned(),
            Self::Text(text) => text.clone(),
            Self::Executed => gtids(|status| status.tail().map_or(0, |tail| tail.transactions)),
            Self::Purged => gtids(Status::purged),
        }
    }

    fn literal(&self, status: Option<&Status>) -> String {
        match self {
            Self::Number(number) => format!("({number}|0)"),
            Self::Off => "0".to_owned(),
            Self::Text(_) | Self::Executed | Self::Purged => {
                format!("_utf8mb4'{}'", self.text(status))
            }
        }
    }
}

/// Whether [`ClusterBinlog::substitute`] may change a statement.
pub fn is_mentioned(sql: &[u8]) -> bool {
    WORDS.iter().any(|word| contains_ignoring_case(sql, word))
}

/// Whether a statement is SHOW VARIABLES.
pub fn is_shown(sql: &[u8], mode: SqlMode) -> bool {
    let is_show = |tokens: Tokens<'_>| {
        tokens.is_keyword(0, "SHOW") && (1..3).any(|at| tokens.is_keyword(at, "VARIABLES"))
    };
    contains_ignoring_case(sql, "VARIABLES") && Lexer::tokenize(sql, mode).is_ok_and(is_show)
}

/// Something in a statement that has another value in the cluster than on a shard.
#[derive(Debug, PartialEq, Eq)]
enum Use {
    Variable(Variable),
    /// `BINLOG_GTID_POS(file, offset)`.
    GtidsAt(String, u64),
}

/// Returns the uses, with their token ranges.
fn uses(tokens: &Tokens<'_>, identity: &Identity) -> Vec<(Range<usize>, Use)> {
    let text = |at: usize| String::from_utf8_lossy(tokens.text(at));
    let at_token = |at: usize| {
        if tokens.kind(at) == Some(TokenKind::SystemVariable) {
            let variable = Variable::named(text(at).rsplit(['@', '.']).next()?, identity)?;
            return Some((at..at + 1, Use::Variable(variable)));
        }
        let kinds = [TokenKind::LeftParen, TokenKind::String, TokenKind::Comma];
        let is_call = tokens.is_keyword(at, "BINLOG_GTID_POS")
            && (1..).zip(kinds).all(|(ahead, kind)| tokens.kind(at + ahead) == Some(kind))
            && tokens.kind(at + 5) == Some(TokenKind::RightParen);
        let argument = |ahead: usize| text(at + ahead).trim_matches(['\'', '"']).to_owned();
        let offset = is_call.then(|| argument(4).parse().ok())??;
        Some((at..at + 6, Use::GtidsAt(argument(2), offset)))
    };
    (0..tokens.len()).filter_map(at_token).collect()
}

/// Whether the tokens are a whole item of the outermost select list, so that they name its column.
fn is_select_item(tokens: &Tokens<'_>, range: &Range<usize>) -> bool {
    let count =
        |kind: TokenKind| (0..range.start).filter(|at| tokens.kind(*at) == Some(kind)).count();
    let ends =
        matches!(tokens.kind(range.end), None | Some(TokenKind::Comma | TokenKind::Semicolon));
    tokens.is_keyword(0, "SELECT")
        && (range.start == 1
            || tokens.kind(range.start.saturating_sub(1)) == Some(TokenKind::Comma))
        && (ends || tokens.is_any_keyword(range.end, &["FROM", "LIMIT"]))
        && count(TokenKind::LeftParen) == count(TokenKind::RightParen)
        && !(0..range.start)
            .any(|at| tokens.is_any_keyword(at, &["FROM", "WHERE", "ORDER", "GROUP"]))
}

impl ClusterBinlog {
    /// Replaces the variables in a statement by the cluster's values; `None` if it has none.
    pub async fn substitute(&self, sql: &[u8], mode: SqlMode) -> Result<Option<Vec<u8>>, CdcError> {
        let (Some(settings), Ok(tokens)) = (self.settings(), Lexer::tokenize(sql, mode)) else {
            return Ok(None);
        };
        let uses = uses(&tokens, &self.identity(&settings));
        let status =
            match uses.iter().any(|(_, it)| matches!(it, Use::Variable(it) if it.needs_status())) {
                true => Some(self.caught_up(CATCH_UP_MAX).await?),
                false => None,
            };
        let (mut text, mut done) = (Vec::new(), 0);
        for (range, used) in &uses {
            let start = tokens.tokens[range.start].span.range().start;
            text.extend_from_slice(&sql[done..start]);
            done = tokens.tokens[range.end - 1].span.range().end;
            let literal = match used {
                Use::Variable(variable) => variable.literal(status.as_ref()),
                Use::GtidsAt(file, offset) => match self.gtids_at(file, *offset).await? {
                    Some(gtids) => Variable::Text(gtids.to_string()).literal(None),
                    None => "NULL".to_owned(),
                },
            };
            text.extend_from_slice(format!(" {literal}").as_bytes());
            if is_select_item(&tokens, range) {
                let name = quote_identifier(&String::from_utf8_lossy(&sql[start..done]));
                text.extend_from_slice(format!(" AS {name}").as_bytes());
            }
        }
        Ok((!uses.is_empty()).then(|| [&text, &sql[done..]].concat()))
    }

    /// Corrects the rows that a shard has returned for the SHOW VARIABLES statement `sql`. One that
    /// does not ask for GTIDs neither waits for the binlog nor fails with it.
    pub async fn correct(
        &self,
        sql: &[u8],
        rows: &mut [Vec<Option<Vec<u8>>>],
    ) -> Result<(), CdcError> {
        let Some(settings) = self.settings() else { return Ok(()) };
        let identity = self.identity(&settings);
        let variable = |row: &[Option<Vec<u8>>]| {
            Variable::named(std::str::from_utf8(row.first()?.as_ref()?).ok()?, &identity)
        };
        let status = match rows.iter().filter_map(|row| variable(row)).any(|it| it.needs_status()) {
            true if contains_ignoring_case(sql, "gtid") => {
                Some(self.caught_up(CATCH_UP_MAX).await?)
            }
            true => self.status().await.ok(),
            false => None,
        };
        for row in rows {
            if let (Some(variable), Some(value)) = (variable(row), row.get_mut(1)) {
                *value = Some(variable.text(status.as_ref()).into_bytes());
            }
        }
        Ok(())
    }
}
