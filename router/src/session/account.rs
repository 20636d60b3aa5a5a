//! Parses CREATE, ALTER, DROP and RENAME USER, SET PASSWORD, GRANT and REVOKE. Accounts belong to
//! the cluster, so these statements never reach the servers.

mod roles;

use super::end;
use crate::{
    cursor::Cursor,
    lexer::{Lexer, SqlMode, TokenKind},
    plan::{AccountOptions, AccountStatement, IfExists, Login, LoginMethod, Password, Refusal},
};
use shardline_model::{
    account::AccountName,
    er,
    privileges::{AccountPrivileges, Grant, Privileges, Scope},
    roles::Requirement,
};

use std::{num::NonZeroU16, str::FromStr};

/// Maximum number of accounts in one statement.
const ACCOUNTS_MAX: usize = 1_000;
/// Authentication plugins for which password hashes are stored.
const PLUGINS: &[&str] = &["mysql_native_password", "caching_sha2_password"];
/// Resource limits that are accepted only with the value 0, which means no limit.
const HOURLY_LIMITS: &[&str] =
    &["MAX_QUERIES_PER_HOUR", "MAX_UPDATES_PER_HOUR", "MAX_CONNECTIONS_PER_HOUR"];
const BEGINNINGS: &[&str] = &[
    "GRANT",
    "REVOKE",
    "CREATE USER",
    "CREATE OR REPLACE USER",
    "ALTER USER",
    "DROP USER",
    "RENAME USER",
    "SET PASSWORD",
];

/// Whether this is an account management statement.
pub(super) fn is(cursor: &Cursor<'_, '_>) -> bool {
    BEGINNINGS.iter().any(|words| cursor.are(words)) || roles::is(cursor)
}

/// Parses an account statement; `database` applies to unqualified names.
pub(super) fn recognise(
    cursor: &mut Cursor<'_, '_>,
    database: Option<&str>,
) -> Result<AccountStatement, Refusal> {
    if let Some(statement) = roles::recognise(cursor)? {
        return end(cursor).map(|()| statement);
    }
    let replaces = cursor.accept("CREATE OR REPLACE USER");
    let statement = if replaces || cursor.accept("CREATE USER") {
        let there = match (replaces, cursor.accept("IF NOT EXISTS")) {
            (true, _) => IfExists::Replaced,
            (false, true) => IfExists::Kept,
            (false, false) => IfExists::Refused,
        };
        let (accounts, options) = (list(cursor, login)?, options(cursor)?);
        AccountStatement::Create { accounts, options, there }
    } else if cursor.accept("ALTER USER") {
        let if_exists = cursor.accept("IF EXISTS");
        let (accounts, options) = (list(cursor, login)?, options(cursor)?);
        AccountStatement::Alter { accounts, options, if_exists }
    } else if cursor.accept("DROP USER") {
        let if_exists = cursor.accept("IF EXISTS");
        AccountStatement::Drop { accounts: list(cursor, named)?, if_exists }
    } else if cursor.accept("RENAME USER") {
        AccountStatement::Rename { pairs: list(cursor, renamed)? }
    } else if cursor.accept("SET PASSWORD") {
        let (accounts, options) = (vec![set_password(cursor)?], AccountOptions::default());
        AccountStatement::Alter { accounts, options, if_exists: false }
    } else if cursor.accept("GRANT") {
        granted(cursor, database)?
    } else {
        cursor.accept("REVOKE");
        revoked(cursor, database)?
    };
    end(cursor)?;
    Ok(statement)
}

/// Parses grant lines of the form `SELECT, INSERT ON bank.* [WITH GRANT OPTION]`. A line with only
/// a role name grants that role.
///
/// # Errors
/// A line is invalid.
pub(crate) fn parse_grant_lines(lines: &[impl AsRef<str>]) -> Result<AccountPrivileges, Refusal> {
    let mut rights = AccountPrivileges::default();
    for line in lines {
        let tokens = Lexer::tokenize(line.as_ref().as_bytes(), SqlMode::default())?;
        let mut cursor = Cursor::new(&tokens);
        if let Some((role, membership)) = roles::line(&mut cursor)? {
            rights.roles.insert(role, membership);
            continue;
        }
        let mut grants = grants(&mut cursor, None)?;
        with_grant_option(&mut cursor, &mut grants);
        end(&cursor)?;
        grants.iter().for_each(|grant| rights.grant(grant));
    }
    Ok(rights)
}

fn list<T>(
    cursor: &mut Cursor<'_, '_>,
    one: impl Fn(&mut Cursor<'_, '_>) -> Result<T, Refusal>,
) -> Result<Vec<T>, Refusal> {
    let mut all = vec![one(cursor)?];
    while cursor.accept_kind(TokenKind::Comma) {
        all.push(one(cursor)?);
        if all.len() > ACCOUNTS_MAX {
            return Err(Refusal::not_supported(
                format!("the statement names more than {ACCOUNTS_MAX} accounts"),
                "split it into several statements",
            ));
        }
    }
    Ok(all)
}

/// Parses `name[@host]` into the account's key; None means the current user.
pub(super) fn account(cursor: &mut Cursor<'_, '_>) -> Result<Option<String>, Refusal> {
    if cursor.accept_any(&["CURRENT_USER", "USER", "SESSION_USER"]) {
        if cursor.accept_kind(TokenKind::LeftParen) && !cursor.accept_kind(TokenKind::RightParen) {
            return Err(cursor.unexpected(")"));
        }
        return Ok(None);
    }
    let name = cursor.name_or_string().ok_or_else(|| cursor.unexpected("an account name"))?;
    if name.is_empty() {
        return Err(Refusal::not_supported(
            "anonymous accounts are not supported",
            "specify a user name",
        ));
    }
    let host = cursor.host().unwrap_or_default();
    Ok(Some(AccountName { user: &name, host: &host }.key()))
}

fn named(cursor: &mut Cursor<'_, '_>) -> Result<String, Refusal> {
    account(cursor)?.ok_or_else(|| {
        Refusal::not_supported(
            "the current user cannot be specified by a function here",
            "use the account name, which SELECT CURRENT_USER() returns",
        )
    })
}

fn renamed(cursor: &mut Cursor<'_, '_>) -> Result<(String, String), Refusal> {
    let old = named(cursor)?;
    if !cursor.accept("TO") {
        return Err(cursor.unexpected("TO"));
    }
    Ok((old, named(cursor)?))
}

/// Parses an account and its optional IDENTIFIED clause.
fn login(cursor: &mut Cursor<'_, '_>) -> Result<Login, Refusal> {
    let (user, method) = (account(cursor)?, LoginMethod::Usual);
    if !cursor.accept("IDENTIFIED") {
        return Ok(Login { user, password: None, method });
    }
    if cursor.accept_any(&["WITH", "VIA"]) {
        let plugin = cursor.name_or_string().ok_or_else(|| cursor.unexpected("a plugin name"))?;
        if plugin.eq_ignore_ascii_case("ed25519") {
            let password = Some(called_password(cursor)?);
            return Ok(Login { user, password, method: LoginMethod::Ed25519 });
        }
        if !PLUGINS.iter().any(|one| one.eq_ignore_ascii_case(&plugin)) {
            return Err(Refusal::not_supported(
                format!("authentication plugin {plugin} is not supported"),
                "use IDENTIFIED BY 'password' (for mysql_native_password and \
                 caching_sha2_password) or IDENTIFIED VIA ed25519 USING PASSWORD('password')",
            ));
        }
    }
    if cursor.accept_any(&["BY PASSWORD", "AS", "USING"]) {
        return Err(hash_alone());
    }
    if !cursor.accept("BY") {
        return Err(cursor.unexpected("BY and the password"));
    }
    Ok(Login { user, password: Some(password(cursor)?), method })
}

/// Parses `USING PASSWORD('text')`, or MySQL's `BY 'text'`.
fn called_password(cursor: &mut Cursor<'_, '_>) -> Result<Password, Refusal> {
    if cursor.accept("BY") {
        return password(cursor);
    }
    if !cursor.accept_any(&["USING", "AS"]) {
        return Err(cursor.unexpected("USING PASSWORD('text')"));
    }
    if !cursor.accept("PASSWORD") {
        return Err(hash_alone());
    }
    let opens = cursor.accept_kind(TokenKind::LeftParen);
    let password = password(cursor)?;
    match opens && cursor.accept_kind(TokenKind::RightParen) {
        true => Ok(password),
        false => Err(cursor.unexpected("PASSWORD('text')")),
    }
}

fn hash_alone() -> Refusal {
    Refusal::not_supported(
        "password hashes are not accepted: each authentication plugin needs a different hash",
        "use IDENTIFIED BY 'password'",
    )
}

fn password(cursor: &mut Cursor<'_, '_>) -> Result<Password, Refusal> {
    let text = cursor.string();
    // Do not quote the token in the error: it may be part of a password.
    let missing = || Refusal::syntax("expected a password in quotes", "write it as 'text'");
    text.map(Password).ok_or_else(missing)
}

/// Parses the rest of SET PASSWORD: `[FOR account] = 'text' | PASSWORD('text')`.
fn set_password(cursor: &mut Cursor<'_, '_>) -> Result<Login, Refusal> {
    let user = match cursor.accept("FOR") {
        true => account(cursor)?,
        false => None,
    };
    if !cursor.accept_kind(TokenKind::Equal) {
        return Err(cursor.unexpected("="));
    }
    let called = cursor.accept("PASSWORD");
    if called && !cursor.accept_kind(TokenKind::LeftParen) {
        return Err(cursor.unexpected("("));
    }
    let password = password(cursor)?;
    if called && !cursor.accept_kind(TokenKind::RightParen) {
        return Err(cursor.unexpected(")"));
    }
    // MariaDB treats a bare string as a hash, and its 41 characters are not meant as a password.
    let is_hash = |text: &str| text.len() == 41 && text.starts_with('*');
    if !called && is_hash(&password.0) {
        return Err(hash_alone());
    }
    Ok(Login { user, password: Some(password), method: LoginMethod::Usual })
}

/// Parses the account options up to the end of the statement.
fn options(cursor: &mut Cursor<'_, '_>) -> Result<AccountOptions, Refusal> {
    let mut options = AccountOptions::default();
    while !cursor.at_end() {
        if cursor.accept("REQUIRE") {
            options.requires = Some(requirement(cursor)?);
        } else if cursor.accept("ACCOUNT LOCK") {
            options.locked = Some(true);
        } else if cursor.accept("ACCOUNT UNLOCK") {
            options.locked = Some(false);
        } else if cursor.accept("MAX_USER_CONNECTIONS") {
            options.connections_max = Some(number(cursor)?);
        } else if cursor.accept("MAX_ROWS") {
            options.rows_max = Some(number(cursor)?);
        } else if cursor.accept("MAX_STATEMENT_TIME") {
            options.statement_ms_max = Some((number::<f64>(cursor)? * 1e3).ceil() as u64);
        } else if cursor.accept("PASSWORD EXPIRE DEFAULT") {
            options.password_lifetime_days = Some(None);
        } else if cursor.accept("PASSWORD EXPIRE NEVER") {
            options.password_lifetime_days = Some(Some(0));
        } else if cursor.accept("PASSWORD EXPIRE INTERVAL") {
            options.password_lifetime_days = Some(Some(number::<NonZeroU16>(cursor)?.get()));
            if !cursor.accept("DAY") {
                return Err(cursor.unexpected("DAY"));
            }
        } else if cursor.accept("PASSWORD EXPIRE") {
            options.expires_password = true;
        } else if !cursor.accept_any(&["WITH", "DEFAULT ROLE NONE"]) {
            let option = cursor.describe_next();
            if !(cursor.accept_any(HOURLY_LIMITS) && cursor.integer() == Some(0)) {
                return Err(Refusal::not_supported(
                    format!("the account option {option} is not supported"),
                    "use a statement rule to limit rates, and the password policy for lockouts",
                ));
            }
        }
    }
    Ok(options)
}

fn number<T: FromStr>(cursor: &mut Cursor<'_, '_>) -> Result<T, Refusal> {
    let is_number = matches!(cursor.kind(), Some(TokenKind::Integer | TokenKind::Decimal));
    let text = is_number.then(|| String::from_utf8_lossy(cursor.tokens.text(cursor.index)));
    let number = text.and_then(|text| text.parse().ok());
    let number = number.ok_or_else(|| cursor.unexpected("a number in the option's range"))?;
    cursor.index += 1;
    Ok(number)
}

/// Parses an optional WITH GRANT OPTION, which belongs to the first grant: never that of a column.
fn with_grant_option(cursor: &mut Cursor<'_, '_>, grants: &mut [Grant]) {
    if let (true, Some(first)) = (cursor.accept("WITH GRANT OPTION"), grants.first_mut()) {
        first.privileges |= Privileges::GRANT_OPTION;
    }
}

/// Parses what follows REQUIRE.
pub(crate) fn requirement(cursor: &mut Cursor<'_, '_>) -> Result<Requirement, Refusal> {
    if cursor.accept("NONE") {
        return Ok(Requirement::Nothing);
    }
    if cursor.accept("SSL") {
        return Ok(Requirement::Tls);
    }
    let (mut subject, mut issuer) = (None, None);
    if cursor.accept("X509") {
        return Ok(Requirement::Certificate { subject, issuer });
    }
    loop {
        let place = if cursor.accept("SUBJECT") {
            &mut subject
        } else if cursor.accept("ISSUER") {
            &mut issuer
        } else if subject.is_some() || issuer.is_some() {
            return Ok(Requirement::Certificate { subject, issuer });
        } else {
            return Err(cursor.unexpected("NONE, SSL, X509, SUBJECT 'name' or ISSUER 'name'"));
        };
        *place = Some(cursor.string().ok_or_else(|| cursor.unexpected("a name in quotes"))?);
        cursor.accept("AND");
    }
}

/// Parses what follows GRANT.
fn granted(
    cursor: &mut Cursor<'_, '_>,
    database: Option<&str>,
) -> Result<AccountStatement, Refusal> {
    let mut grants = grants(cursor, database)?;
    if !cursor.accept("TO") {
        return Err(cursor.unexpected("TO"));
    }
    let to = list(cursor, login)?;
    cursor.accept("REQUIRE NONE");
    with_grant_option(cursor, &mut grants);
    Ok(AccountStatement::Grant { grants, to })
}

/// Parses what follows REVOKE.
fn revoked(
    cursor: &mut Cursor<'_, '_>,
    database: Option<&str>,
) -> Result<AccountStatement, Refusal> {
    let everything = ["ALL PRIVILEGES , GRANT OPTION", "ALL , GRANT OPTION"].iter().any(|words| {
        let mut ahead = *cursor;
        let fits = words.split(' ').all(|word| match word {
            "," => ahead.accept_kind(TokenKind::Comma),
            word => ahead.accept(word),
        });
        if fits {
            *cursor = ahead;
        }
        fits
    });
    if everything {
        if !cursor.accept("FROM") {
            return Err(cursor.unexpected("FROM"));
        }
        return Ok(AccountStatement::RevokeAll { from: list(cursor, named)? });
    }
    let grants = grants(cursor, database)?;
    if !cursor.accept("FROM") {
        return Err(cursor.unexpected("FROM"));
    }
    Ok(AccountStatement::Revoke { grants, from: list(cursor, named)? })
}

/// Parses `privilege [(column, ..)], .. ON [TABLE] level`: the level's grant, then the columns'.
fn grants(cursor: &mut Cursor<'_, '_>, database: Option<&str>) -> Result<Vec<Grant>, Refusal> {
    let mut columns = Vec::new();
    let all = cursor.accept("ALL");
    let mut privileges = Privileges::NONE;
    if all {
        cursor.accept("PRIVILEGES");
    } else {
        loop {
            let privilege = privilege(cursor)?;
            if cursor.accept_kind(TokenKind::LeftParen) {
                let name = |at: &mut Cursor<'_, '_>| {
                    at.identifier().ok_or_else(|| at.unexpected("a column name"))
                };
                columns.extend(list(cursor, name)?.into_iter().map(|column| (privilege, column)));
                if !cursor.accept_kind(TokenKind::RightParen) {
                    return Err(cursor.unexpected(")"));
                }
            } else {
                privileges |= privilege;
            }
            if !cursor.accept_kind(TokenKind::Comma) {
                break;
            }
        }
    }
    if !cursor.accept("ON") {
        return Err(cursor.unexpected("ON"));
    }
    if cursor.accept_any(&["FUNCTION", "PROCEDURE", "PACKAGE"]) {
        return Err(Refusal::not_supported(
            "privileges on individual stored routines are not supported",
            "grant privileges on databases and tables instead",
        ));
    }
    cursor.accept("TABLE");
    let scope = scope(cursor, database)?;
    let possible = Privileges::all_on(&scope).union(Privileges::GRANT_OPTION);
    if all {
        privileges = Privileges::all_on(&scope);
    }
    let wrong = privileges.difference(possible);
    if wrong.is_empty() {
        let on_columns = columns.into_iter().map(|(held, column)| on_column(held, &scope, &column));
        return std::iter::once(Ok(Grant { privileges, scope: scope.clone() }))
            .chain(on_columns)
            .collect();
    }
    let (code, hint) = match scope {
        Scope::Table { .. } | Scope::Column { .. } => {
            (er::ILLEGAL_GRANT_FOR_TABLE, "grant it on the database, or ON *.*")
        }
        Scope::Database(_) | Scope::Everywhere => (er::WRONG_USAGE, "grant it ON *.*"),
    };
    let reason = format!("{} cannot be granted on {scope}", wrong.names().join(", "));
    Err(Refusal::new(code, reason, hint))
}

fn on_column(privileges: Privileges, scope: &Scope, column: &str) -> Result<Grant, Refusal> {
    let Scope::Table { database, table } = scope.clone() else {
        let reason = format!("column privileges cannot be granted on {scope}");
        return Err(Refusal::new(er::ILLEGAL_GRANT_FOR_TABLE, reason, "name a table"));
    };
    let scope = Scope::Column { database, table, column: column.to_lowercase() };
    match Privileges::all_on(&scope).contains(privileges) {
        true => Ok(Grant { privileges, scope }),
        false => Err(Refusal::syntax(
            format!("{} cannot be granted on columns", privileges.names().join(", ")),
            "column privileges are SELECT, INSERT, UPDATE and REFERENCES",
        )),
    }
}

/// Parses one privilege name, which may have several words.
fn privilege(cursor: &mut Cursor<'_, '_>) -> Result<Privileges, Refusal> {
    let first = cursor.index;
    let mut words = Vec::new();
    while cursor.kind() == Some(TokenKind::Word) && !cursor.is("ON") {
        words.push(String::from_utf8_lossy(cursor.tokens.text(cursor.index)).to_uppercase());
        cursor.index += 1;
    }
    let name = match words.join(" ") {
        name if name == "USAGE" => return Ok(Privileges::NONE),
        name if ["BINLOG MONITOR", "REPLICA MONITOR", "SLAVE MONITOR"].contains(&&*name) => {
            "REPLICATION CLIENT".to_owned()
        }
        name if name == "REPLICATION REPLICA" => "REPLICATION SLAVE".to_owned(),
        name => name,
    };
    Privileges::named(&name).ok_or_else(|| {
        cursor.index = first;
        Refusal::syntax(
            format!("unknown or unsupported privilege {}", cursor.describe_next()),
            format!("supported privileges: {}", Privileges::ALL.names().join(", ")),
        )
    })
}

/// `*.*`, `*`, `database.*`, `database.table` or `table`.
fn scope(cursor: &mut Cursor<'_, '_>, database: Option<&str>) -> Result<Scope, Refusal> {
    let current = || database.map(str::to_owned).ok_or_else(Refusal::no_database);
    if cursor.accept_kind(TokenKind::Star) {
        if !cursor.accept_kind(TokenKind::Dot) {
            return current().map(Scope::Database);
        }
        let all = cursor.accept_kind(TokenKind::Star);
        return if all { Ok(Scope::Everywhere) } else { Err(cursor.unexpected("*")) };
    }
    let first = cursor.identifier().ok_or_else(|| cursor.unexpected("a database or table name"))?;
    if !cursor.accept_kind(TokenKind::Dot) {
        return Ok(Scope::Table { database: current()?, table: first });
    }
    if cursor.accept_kind(TokenKind::Star) {
        return Ok(Scope::Database(first));
    }
    let table = cursor.identifier().ok_or_else(|| cursor.unexpected("a table name or *"))?;
    Ok(Scope::Table { database: first, table })
}
