//! Parses role statements in MariaDB and MySQL syntax: CREATE, DROP, GRANT, REVOKE and SET.

use super::{account, list, named};
use crate::{
    cursor::Cursor,
    lexer::TokenKind,
    plan::{AccountStatement, IfExists, Refusal, RoleChoice},
};
use shardline_model::roles::Membership;

const BEGINNINGS: &[&str] =
    &["CREATE ROLE", "CREATE OR REPLACE ROLE", "DROP ROLE", "SET ROLE", "SET DEFAULT ROLE"];

/// Whether the leading keywords identify a role statement.
pub(super) fn is(cursor: &Cursor<'_, '_>) -> bool {
    BEGINNINGS.iter().any(|words| cursor.are(words))
}

/// Parses a role statement; None for any other account statement.
pub(super) fn recognise(cursor: &mut Cursor<'_, '_>) -> Result<Option<AccountStatement>, Refusal> {
    let replaces = cursor.accept("CREATE OR REPLACE ROLE");
    let statement = if replaces || cursor.accept("CREATE ROLE") {
        let there = match (replaces, cursor.accept("IF NOT EXISTS")) {
            (true, _) => IfExists::Replaced,
            (false, true) => IfExists::Kept,
            (false, false) => IfExists::Refused,
        };
        let roles = list(cursor, named)?;
        let admin = if cursor.accept("WITH ADMIN") { account(cursor)? } else { None };
        AccountStatement::CreateRoles { roles, admin, there }
    } else if cursor.accept("DROP ROLE") {
        let if_exists = cursor.accept("IF EXISTS");
        AccountStatement::DropRoles { roles: list(cursor, named)?, if_exists }
    } else if cursor.accept("SET ROLE") {
        AccountStatement::SetRoles(choice(cursor)?)
    } else if cursor.accept("SET DEFAULT ROLE") {
        let roles = choice(cursor)?;
        let others = cursor.accept_any(&["FOR", "TO"]);
        let accounts = if others { list(cursor, account)? } else { vec![None] };
        AccountStatement::SetDefaultRoles { roles, accounts }
    } else if cursor.is("GRANT") && names_roles(cursor, "TO") {
        cursor.index += 1;
        let roles = list(cursor, named)?;
        expect(cursor, "TO")?;
        let to = list(cursor, account)?;
        let may_grant = cursor.accept("WITH ADMIN OPTION");
        AccountStatement::GrantRoles { roles, to, may_grant }
    } else if cursor.is("REVOKE") && names_roles(cursor, "FROM") {
        cursor.index += 1;
        let option_alone = cursor.accept("ADMIN OPTION FOR");
        let roles = list(cursor, named)?;
        expect(cursor, "FROM")?;
        AccountStatement::RevokeRoles { roles, from: list(cursor, account)?, option_alone }
    } else {
        return Ok(None);
    };
    Ok(Some(statement))
}

/// Parses a whole line of the form `[DEFAULT ROLE] role [WITH ADMIN OPTION]`.
pub(super) fn line(cursor: &mut Cursor<'_, '_>) -> Result<Option<(String, Membership)>, Refusal> {
    let mut ahead = *cursor;
    let is_default = ahead.accept("DEFAULT ROLE");
    let Some(role) = ahead.name_or_string() else { return Ok(None) };
    let may_grant = ahead.accept("WITH ADMIN OPTION");
    if !ahead.at_end() {
        // More text follows, so this is a privilege line with ON.
        return if is_default { Err(ahead.unexpected("no further text")) } else { Ok(None) };
    }
    *cursor = ahead;
    Ok(Some((role, Membership { may_grant, is_default })))
}

/// Whether TO or FROM comes before any ON, so that the list names roles, not privileges.
fn names_roles(cursor: &Cursor<'_, '_>, before_accounts: &str) -> bool {
    let tokens = cursor.tokens;
    let all_at_once = ["ALL PRIVILEGES", "ALL"].iter().any(|words| {
        let mut ahead = Cursor { index: cursor.index + 1, ..*cursor };
        ahead.accept(words) && ahead.kind() == Some(TokenKind::Comma)
    });
    let decides = |index: &usize| {
        tokens.is_keyword(*index, "ON") || tokens.is_keyword(*index, before_accounts)
    };
    let first = (cursor.index + 1..tokens.len()).find(decides);
    !all_at_once && first.is_some_and(|index| tokens.is_keyword(index, before_accounts))
}

fn expect(cursor: &mut Cursor<'_, '_>, word: &str) -> Result<(), Refusal> {
    if cursor.accept(word) { Ok(()) } else { Err(cursor.unexpected(word)) }
}

fn choice(cursor: &mut Cursor<'_, '_>) -> Result<RoleChoice, Refusal> {
    if cursor.accept("NONE") {
        return Ok(RoleChoice::None);
    }
    if cursor.accept("DEFAULT") {
        return Ok(RoleChoice::Default);
    }
    if cursor.accept("ALL") {
        let except = if cursor.accept("EXCEPT") { list(cursor, named)? } else { Vec::new() };
        return Ok(RoleChoice::All { except });
    }
    Ok(RoleChoice::Named(list(cursor, named)?))
}
