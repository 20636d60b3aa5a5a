//! Reads the DEFINER and SQL SECURITY clauses of a view, routine or trigger.

use crate::{
    cursor::Cursor,
    lexer::{Lexer, SqlMode, TokenKind, Tokens},
};
use shardline_model::{
    account::AccountName,
    catalog::Catalog,
    definer::{Definer, SqlSecurity, is_backend_account},
};

/// Keywords that name the object type.
const KINDS: [&str; 5] = ["VIEW", "PROCEDURE", "FUNCTION", "TRIGGER", "EVENT"];
/// Keywords that appear only in a routine's body, after its characteristics.
const BODY: [&str; 4] = ["BEGIN", "RETURN", "CREATE", "ALTER"];

/// The security clauses of a CREATE or ALTER statement; None for an absent clause.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Clauses {
    /// The account, without its host. None also for CURRENT_USER and for a backend account.
    pub account: Option<String>,
    /// The account's host.
    pub host: Option<String>,
    /// SQL SECURITY.
    pub security: Option<SqlSecurity>,
}

impl Clauses {
    /// Reads the clauses of a statement.
    pub fn of(sql: &[u8], mode: SqlMode) -> Self {
        Lexer::tokenize(sql, mode).map(|tokens| Self::of_tokens(&tokens)).unwrap_or_default()
    }

    pub(crate) fn of_tokens(tokens: &Tokens<'_>) -> Self {
        let is_any =
            |at: &usize, words: &[&str]| words.iter().any(|one| tokens.is_keyword(*at, one));
        let is_kind =
            |at: &usize| is_any(at, &KINDS) && tokens.kind(at - 1) != Some(TokenKind::Equal);
        let kind = (1..tokens.len()).find(is_kind).unwrap_or(0);
        let is_view = tokens.is_keyword(kind, "VIEW");
        let is_definer = |at: &usize| {
            tokens.is_keyword(*at, "DEFINER") && tokens.kind(at + 1) == Some(TokenKind::Equal)
        };
        let name = (1..kind).find(is_definer).map(|at| at + 2);
        let name = name.filter(|at| !is_any(at, &["CURRENT_USER", "CURRENT_ROLE"]));
        let account = name.and_then(|index| Cursor { tokens, index }.name_or_string());
        let host = name.and_then(|index| Cursor { tokens, index: index + 1 }.host());
        let end = match is_view {
            true => kind,
            false => (kind..tokens.len()).find(|at| is_any(at, &BODY)).unwrap_or(tokens.len()),
        };
        let security = (1..end).rfind(|index| Cursor { tokens, index: *index }.are("SQL SECURITY"));
        let security = security.map(|at| match tokens.is_keyword(at + 2, "INVOKER") {
            true => SqlSecurity::Invoker,
            false => SqlSecurity::Definer,
        });
        let is_substitute =
            host.as_deref().is_some_and(|host| AccountName { user: "", host }.is_substitute());
        match account {
            // Earlier releases showed every view as INVOKER, although it behaved as DEFINER.
            Some(name) if is_backend_account(&name) && !is_substitute => {
                Self { account: None, host: None, security: security.filter(|_| !is_view) }
            }
            account => Self { account, host, security },
        }
    }

    /// Makes `account` the key of the account with this host, if the catalog has one. Otherwise the
    /// host is ignored, so that a dump's `root@localhost` becomes the cluster's `root`.
    #[must_use]
    pub fn in_catalog(self, catalog: &Catalog) -> Self {
        let name = self.account.as_deref().zip(self.host.as_deref());
        let key = name.map(|(user, host)| AccountName { user, host }.key());
        let is_exact =
            |key: &String| catalog.users.contains_key(key) || AccountName::of(key).is_substitute();
        let account = key.filter(is_exact).or(self.account);
        Self { account, host: None, security: self.security }
    }

    /// Like [`Self::in_catalog`], for the definition that `SHOW CREATE` returns in `database`.
    #[must_use]
    pub fn as_shown_in(self, database: &str, catalog: &Catalog) -> Self {
        let host = self.host.as_deref().unwrap_or_default();
        let name = self.account.as_deref().map(|user| AccountName { user, host });
        match name.and_then(|name| catalog.passing_definer(database, name)) {
            Some(key) => Self { account: Some(key), host: None, security: self.security },
            None => self.in_catalog(catalog),
        }
    }

    /// Fills in the defaults for a statement run by `current_user`.
    pub fn or_default(self, current_user: &str) -> Definer {
        Definer {
            account: self.account.unwrap_or_else(|| current_user.to_owned()),
            security: self.security.unwrap_or(SqlSecurity::Definer),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use SqlSecurity::{Definer, Invoker};

    #[test]
    fn clauses_are_read_where_they_belong() {
        for (sql, account, security) in [
            ("CREATE VIEW v AS SELECT 1", None, None),
            (
                "CREATE DEFINER=`a`@`h` SQL SECURITY INVOKER VIEW v AS SELECT 1",
                Some("a"),
                Some(Invoker),
            ),
            (
                "ALTER DEFINER=view SQL SECURITY DEFINER VIEW v AS SELECT 1",
                Some("view"),
                Some(Definer),
            ),
            (
                "CREATE DEFINER=`shardline-7`@`%` SQL SECURITY INVOKER VIEW v AS SELECT 1",
                None,
                None,
            ),
            (
                "CREATE DEFINER=CURRENT_USER PROCEDURE p() SQL SECURITY INVOKER DO 1",
                None,
                Some(Invoker),
            ),
            (
                "CREATE PROCEDURE p() CREATE DEFINER=b SQL SECURITY INVOKER VIEW v AS SELECT 1",
                None,
                None,
            ),
        ] {
            let expected = Clauses { account: account.map(str::to_owned), host: None, security };
            let clauses = Clauses::of(sql.as_bytes(), SqlMode::default());
            assert_eq!(clauses.in_catalog(&Catalog::default()), expected, "{sql}");
        }
    }
}
