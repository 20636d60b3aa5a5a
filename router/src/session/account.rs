//! Statements about accounts: CREATE, ALTER, DROP and RENAME USER, SET PASSWORD, GRANT and REVOKE. Accounts are
//! the cluster's; servers never see these statements.

mod roles;

use super::end;
use crate::{
    cursor::Cursor,
    lexer::{Lexer, SqlMode, TokenKind},
    plan::{AccountOptions, AccountStatement, Login, LoginMethod, Password, Refusal, WhereThere},
};
use shardline_model::{
    rights::{Grant, Privileges, Rights, Scope},
    roles::Requirement,
};

/// Most accounts in one statement.
const ACCOUNTS_MAX: usize = 1_000;
/// ER_ILLEGAL_GRANT_FOR_TABLE.
const NOT_ON_TABLES: u16 = 1144;
/// ER_WRONG_USAGE.
const NOT_ON_DATABASES: u16 = 1221;
/// Ways to log in that passwords are kept for.
const PLUGINS: &[&str] = &["mysql_native_password", "caching_sha2_password"];
/// Behind accounts: what says that nothing special is asked of them.
const USUAL: &[&str] = &["PASSWORD EXPIRE DEFAULT", "PASSWORD EXPIRE NEVER", "DEFAULT ROLE NONE"];

/// How these statements begin.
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

/// Whether a statement is about accounts.
pub(super) fn is(cursor: &Cursor<'_, '_>) -> bool {
    BEGINNINGS.iter().any(|words| cursor.are(words)) || roles::is(cursor)
}

/// Reads one; `database` is what names without one are in.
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
            (true, _) => WhereThere::Replaced,
            (false, true) => WhereThere::Kept,
            (false, false) => WhereThere::Refused,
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

/// The rights that lines of the form `SELECT, INSERT ON bank.*` give, with `WITH GRANT OPTION` behind if it holds. A
/// line that is a role's name gives the role.
///
/// # Errors
/// A line is none.
pub(crate) fn rights(lines: &[impl AsRef<str>]) -> Result<Rights, Refusal> {
    let mut rights = Rights::default();
    for line in lines {
        let tokens = Lexer::tokenize(line.as_ref().as_bytes(), SqlMode::default())?;
        let mut cursor = Cursor::new(&tokens);
        if let Some((role, membership)) = roles::line(&mut cursor)? {
            rights.roles.insert(role, membership);
            continue;
        }
        let mut grant = grant(&mut cursor, None)?;
        if cursor.accept("WITH GRANT OPTION") {
            grant.privileges = grant.privileges.union(Privileges::GRANT_OPTION);
        }
        end(&cursor)?;
        rights.grant(&grant);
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

/// `name[@'%']`, or the session's own account.
fn account(cursor: &mut Cursor<'_, '_>) -> Result<Option<String>, Refusal> {
    if cursor.accept_any(&["CURRENT_USER", "USER", "SESSION_USER"]) {
        if cursor.accept_kind(TokenKind::LeftParen) && !cursor.accept_kind(TokenKind::RightParen) {
            return Err(cursor.unexpected(")"));
        }
        return Ok(None);
    }
    let name = cursor.name_or_string().ok_or_else(|| cursor.unexpected("an account's name"))?;
    if name.is_empty() {
        return Err(Refusal::not_supported(
            "an account without a name lets everybody in",
            "give it a name",
        ));
    }
    if cursor.kind() == Some(TokenKind::UserVariable) {
        let host = String::from_utf8_lossy(cursor.tokens.text(cursor.index)).into_owned();
        let host = host.trim_start_matches('@').trim_matches(['\'', '"', '`']);
        if host != "%" {
            return Err(Refusal::not_supported(
                format!("accounts are not told apart by host, and '{name}'@'{host}' asks for one"),
                format!("write '{name}'@'%'; a firewall says who reaches the proxies"),
            ));
        }
        cursor.index += 1;
    }
    Ok(Some(name))
}

fn named(cursor: &mut Cursor<'_, '_>) -> Result<String, Refusal> {
    account(cursor)?.ok_or_else(|| {
        Refusal::not_supported(
            "the session's own account cannot be meant here",
            "write its name: SELECT CURRENT_USER() tells it",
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

/// An account and what stands behind it about its password.
fn login(cursor: &mut Cursor<'_, '_>) -> Result<Login, Refusal> {
    let (user, method) = (account(cursor)?, LoginMethod::Usual);
    if !cursor.accept("IDENTIFIED") {
        return Ok(Login { user, password: None, method });
    }
    if cursor.accept_any(&["WITH", "VIA"]) {
        let plugin = cursor.name_or_string().ok_or_else(|| cursor.unexpected("a plugin"))?;
        if plugin.eq_ignore_ascii_case("ed25519") {
            let password = Some(called_password(cursor)?);
            return Ok(Login { user, password, method: LoginMethod::Ed25519 });
        }
        if !PLUGINS.iter().any(|one| one.eq_ignore_ascii_case(&plugin)) {
            return Err(Refusal::not_supported(
                format!("accounts do not log in by {plugin}"),
                "write IDENTIFIED BY 'password': clients choose between mysql_native_password and \
                 caching_sha2_password; or IDENTIFIED VIA ed25519 USING PASSWORD('password')",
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

/// `USING PASSWORD('text')`, or `BY 'text'` as MySQL has it.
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
        "of a password's hash alone no other hash can be made, and clients differ in which they use",
        "write IDENTIFIED BY 'password'",
    )
}

fn password(cursor: &mut Cursor<'_, '_>) -> Result<Password, Refusal> {
    let text = cursor.string();
    // What stands there may be part of one, so it is not shown.
    let missing = || Refusal::syntax("expected a password in quotes", "write it as 'text'");
    text.map(Password).ok_or_else(missing)
}

/// Behind SET PASSWORD: `[FOR account] = 'text' | PASSWORD('text')`.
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
    // On MariaDB a bare text is a hash; nobody means its 41 letters to be typed in.
    let is_hash = |text: &str| text.len() == 41 && text.starts_with('*');
    if !called && is_hash(&password.0) {
        return Err(hash_alone());
    }
    Ok(Login { user, password: Some(password), method: LoginMethod::Usual })
}

/// Options behind the accounts, to the end.
fn options(cursor: &mut Cursor<'_, '_>) -> Result<AccountOptions, Refusal> {
    let mut options = AccountOptions::default();
    while !cursor.at_end() {
        if cursor.accept("REQUIRE") {
            options.requires = Some(requirement(cursor)?);
        } else if cursor.accept("ACCOUNT LOCK") {
            options.locked = Some(true);
        } else if cursor.accept("ACCOUNT UNLOCK") {
            options.locked = Some(false);
        } else if !cursor.accept_any(USUAL) {
            return Err(Refusal::not_supported(
                format!(
                    "accounts have names, passwords and rights, and nothing like {}",
                    cursor.shown()
                ),
                "leave it out",
            ));
        }
    }
    Ok(options)
}

/// Behind REQUIRE.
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

/// Behind GRANT.
fn granted(
    cursor: &mut Cursor<'_, '_>,
    database: Option<&str>,
) -> Result<AccountStatement, Refusal> {
    let mut grant = grant(cursor, database)?;
    if !cursor.accept("TO") {
        return Err(cursor.unexpected("TO"));
    }
    let to = list(cursor, login)?;
    cursor.accept("REQUIRE NONE");
    if cursor.accept("WITH GRANT OPTION") {
        grant.privileges = grant.privileges.union(Privileges::GRANT_OPTION);
    }
    Ok(AccountStatement::Grant { grant, to })
}

/// Behind REVOKE.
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
    let grant = grant(cursor, database)?;
    if !cursor.accept("FROM") {
        return Err(cursor.unexpected("FROM"));
    }
    Ok(AccountStatement::Revoke { grant, from: list(cursor, named)? })
}

/// `privilege, .. ON [TABLE] what`.
fn grant(cursor: &mut Cursor<'_, '_>, database: Option<&str>) -> Result<Grant, Refusal> {
    let all = cursor.accept("ALL");
    let mut privileges = Privileges::NONE;
    if all {
        cursor.accept("PRIVILEGES");
    } else {
        loop {
            privileges = privileges.union(privilege(cursor)?);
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
            "there are no stored programs over shards to have rights on",
            "grant rights on databases and tables",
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
        return Ok(Grant { privileges, scope });
    }
    let (code, hint) = match scope {
        Scope::Table { .. } => (NOT_ON_TABLES, "grant it on the database, or ON *.*"),
        Scope::Database(_) | Scope::Everywhere => (NOT_ON_DATABASES, "grant it ON *.*"),
    };
    let reason = format!("{} is not granted on {scope}", wrong.names().join(", "));
    Err(Refusal::new(code, reason, hint))
}

/// One privilege's name, of one or several words.
fn privilege(cursor: &mut Cursor<'_, '_>) -> Result<Privileges, Refusal> {
    let first = cursor.index;
    let mut words = Vec::new();
    while cursor.kind() == Some(TokenKind::Word) && !cursor.is("ON") {
        words.push(String::from_utf8_lossy(cursor.tokens.text(cursor.index)).to_uppercase());
        cursor.index += 1;
    }
    if cursor.kind() == Some(TokenKind::LeftParen) {
        return Err(Refusal::not_supported(
            "rights are not kept for single columns",
            "make a view of these columns and grant rights on it",
        ));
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
            format!("there is no privilege {} here", cursor.shown()),
            format!("these are there: {}", Privileges::ALL.names().join(", ")),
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
    let first = cursor.identifier().ok_or_else(|| cursor.unexpected("a database or a table"))?;
    if !cursor.accept_kind(TokenKind::Dot) {
        return Ok(Scope::Table { database: current()?, table: first });
    }
    if cursor.accept_kind(TokenKind::Star) {
        return Ok(Scope::Database(first));
    }
    let table = cursor.identifier().ok_or_else(|| cursor.unexpected("a table or *"))?;
    Ok(Scope::Table { database: first, table })
}
