//! Finds assignments to system variables in the body of a trigger or stored function. On a shard,
//! they change a pooled connection instead of the client's session.

use super::routine::COMPOUND;
use crate::{
    lexer::{TokenKind, Tokens},
    reserved,
};

/// The statements that have a SET clause.
const WITH_SET_CLAUSE: [&str; 5] = ["UPDATE", "INSERT", "REPLACE", "SIGNAL", "RESIGNAL"];

/// A server restores these when the program ends.
const RESTORED: [&str; 6] = [
    "sql_mode",
    "foreign_key_checks",
    "sql_big_selects",
    "sql_notes",
    "sql_safe_updates",
    "sql_warnings",
];
/// Variables that only affect how a server evaluates SQL, so that a function may set them there.
const EVALUATION_SETTINGS: [&str; 20] = [
    "block_encryption_mode",
    "cte_max_recursion_depth",
    "default_regex_flags",
    "default_week_format",
    "div_precision_increment",
    "group_concat_max_len",
    "innodb_lock_wait_timeout",
    "join_buffer_size",
    "lc_messages",
    "lc_time_names",
    "max_heap_table_size",
    "max_recursive_iterations",
    "max_sort_length",
    "max_sp_recursion_depth",
    "optimizer_search_depth",
    "optimizer_switch",
    "sort_buffer_size",
    "sql_select_limit",
    "time_zone",
    "tmp_table_size",
];

/// Whether a shard may run a function that sets this variable.
pub(super) fn is_evaluation_setting(name: &str) -> bool {
    EVALUATION_SETTINGS.contains(&name)
}

/// Whether setting a session variable of MariaDB may need a privilege. A name that is not a plain
/// word gets no benefit of a doubt.
fn is_privileged(name: &str) -> bool {
    const PREFIXES: [&str; 8] =
        ["binlog_", "debug", "gtid_", "log_", "pseudo_", "skip_", "sql_log_", "wsrep_"];
    reserved::is_binlog_variable(name)
        || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        || matches!(name, "timestamp" | "system_versioning_insert_history")
        || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// The system variables that the tokens from index `from`, a body after any parameters, leave set.
/// Other forms of SET appear with their first word, such as `names`. The variables of SET STATEMENT count
/// only if they need a privilege.
pub fn assigned_system_variables(tokens: &Tokens<'_>, from: usize) -> Vec<String> {
    let mut assigned = Vec::new();
    let is = |at: usize, words: &[&str]| words.iter().any(|word| tokens.is_keyword(at, word));
    let opens = |at: usize| tokens.kind(at) == Some(TokenKind::LeftParen);
    let assigns = |at: usize| matches!(tokens.text(at), b"=" | b":=");
    let name = |at: usize| {
        String::from_utf8_lossy(tokens.text(at)).trim_matches(['`', '"']).to_lowercase()
    };

    let mut locals = Vec::new();
    if opens(from) {
        let skip_mode = |at: usize| at + usize::from(is(at, &["IN", "OUT", "INOUT"]));
        locals.extend(list_items(tokens, from + 1).into_iter().map(skip_mode).map(name));
    }

    // For each open block, the number of variables declared before it.
    let mut blocks = Vec::new();
    let mut has_set_clause = false;
    for at in from..tokens.len() {
        let before = at.wrapping_sub(1);
        if tokens.kind(at) == Some(TokenKind::Semicolon) {
            has_set_clause = false;
        } else if tokens.kind(before) == Some(TokenKind::Dot) {
            // It is a name, whatever the word.
        } else if is(at, &WITH_SET_CLAUSE) && !opens(at + 1) && !is(before, &["FOR"]) {
            has_set_clause = true;
        } else if is(at, &["BEGIN"]) {
            blocks.push(locals.len());
        } else if is(at, &["END"])
            && (tokens.kind(before) == Some(TokenKind::Semicolon) || is(before, &["BEGIN"]))
            && !is(at + 1, &COMPOUND)
        {
            locals.truncate(blocks.pop().unwrap_or(usize::MAX));
        } else if is(at, &["DECLARE"]) {
            if !is(at + 2, &["CONDITION", "CURSOR", "HANDLER"]) {
                locals.extend(list_items(tokens, at + 1).into_iter().map(name));
            }
        } else if is(at, &["SET"]) && is(at + 1, &["STATEMENT"]) && !assigns(at + 2) {
            let plain_name = |at| if assigns(at + 1) { name(at) } else { name(at) + "." };
            assigned.extend(
                list_items(tokens, at + 2)
                    .into_iter()
                    .map(plain_name)
                    .filter(|it| is_privileged(it)),
            );
        } else if is(at, &["SET"])
            && !(has_set_clause || opens(at + 1))
            && !is(before, &["CHARACTER", "CHAR"])
        {
            let variable = |at: usize| {
                let name = name(at + usize::from(is(at, &["SESSION", "LOCAL"])));
                name.trim_start_matches('@').trim_start_matches("session.").to_owned()
            };
            let is_system = |&at: &usize| match tokens.kind(at) {
                Some(TokenKind::SystemVariable) => true,
                Some(TokenKind::Word | TokenKind::QuotedIdentifier) => {
                    // A trigger is privileged on a shard, so it gets no benefit of a doubt about scopes.
                    let is_local = locals.contains(&name(at))
                        && assigns(at + 1)
                        && (opens(from) || !reserved::is_binlog_variable(&name(at)));
                    tokens.kind(at + 1) != Some(TokenKind::Dot) && !is_local
                }
                _ => false,
            };
            assigned.extend(list_items(tokens, at + 1).into_iter().filter(is_system).map(variable));
        }
    }
    assigned.retain(|name| !RESTORED.contains(&name.as_str()));
    assigned
}

/// Returns the first token of each item of a list that ends at `;`, FOR or a closing parenthesis.
fn list_items(tokens: &Tokens<'_>, first: usize) -> Vec<usize> {
    let (mut items, mut depth) = (vec![first], 0_usize);
    for at in first..tokens.len() {
        match tokens.kind(at) {
            Some(TokenKind::LeftParen) => depth += 1,
            Some(TokenKind::RightParen) if depth > 0 => depth -= 1,
            Some(TokenKind::RightParen | TokenKind::Semicolon) => break,
            Some(TokenKind::Comma) if depth == 0 => items.push(at + 1),
            _ if depth == 0
                && tokens.is_keyword(at, "FOR")
                && tokens.kind(at - 1) != Some(TokenKind::Dot) =>
            {
                break;
            }
            _ => {}
        }
    }
    items
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lexer::{Lexer, SqlMode};

    fn sets(body: &str) -> bool {
        let tokens = Lexer::tokenize(body.as_bytes(), SqlMode::default()).unwrap();
        !assigned_system_variables(&tokens, 0).is_empty()
    }

    #[test]
    fn finds_every_spelling_of_a_system_variable() {
        for body in [
            "SET time_zone = '+05:00'",
            "SET SESSION sql_select_limit = 1",
            "SET NEW.a = IF(1, 2, 3), @@session.timestamp = 1",
            "SET NAMES latin1",
            "SET STATEMENT time_zone = 'UTC', server_id = 3 FOR INSERT t VALUES (1)",
            "BEGIN DECLARE global INT; SET GLOBAL sync_binlog = 0; END",
            "BEGIN DECLARE statement INT; SET statement = 1, timestamp = 1; END",
            "BEGIN DECLARE c CURSOR FOR SELECT 1, timestamp FROM t; SET timestamp = 1; END",
            "BEGIN BEGIN DECLARE server_id, begin INT; END; SET server_id = 3; END",
            "IF NEW.update THEN SET timestamp = 1; END IF",
            "BEGIN BEGIN DECLARE time_zone INT; END; SET time_zone = 'UTC'; END",
            "(a INT) RETURNS INT BEGIN UPDATE t SET b = 1; SET a = 1, `time_zone` = 'UTC'; END",
            "IF (SELECT REPLACE(a, 1, 2) FROM t FOR UPDATE) THEN SET timestamp = 1; END IF",
        ] {
            assert!(sets(body), "{body}");
        }
    }

    #[test]
    fn ignores_local_variables_columns_and_types() {
        for body in [
            "SET NEW.a = @@time_zone, NEW.b = CONCAT(x, y), @c = 1",
            "(a DECIMAL(5, 2), OUT `B` SET('x')) RETURNS TEXT CHARACTER SET utf8 SET A = 1, b = 2",
            "BEGIN DECLARE a, timestamp INT; SET timestamp = 1; INSERT t SET b = 1, c = 2; END",
            "BEGIN DECLARE a INT; IF 1 THEN BEGIN END; END IF; SET a = CASE WHEN 1 THEN 2 END; SET a = 1; END",
            "SET STATEMENT join_cache_level = 0, sql_mode = '' FOR SELECT 1 INTO a",
            "SET SESSION sql_notes = 0, @@foreign_key_checks = 0, sql_mode = ''",
            "BEGIN SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'x'; UPDATE t SET b = 1; END",
        ] {
            assert!(!sets(body), "{body}");
        }
    }
}
