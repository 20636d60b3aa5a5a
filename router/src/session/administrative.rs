//! Finds the administrative statements that a server accepts in a trigger or stored function. On a
//! shard they would act on that server, and as Shardline's account.

use crate::lexer::{TokenKind, Tokens};

/// Reserved words, which need no context.
const VERBS: [&str; 7] = ["KILL", "PURGE", "CHANGE", "GRANT", "REVOKE", "RENAME", "UNLOCK"];
/// Words that may also be names, and the words that follow them in a statement.
const PHRASES: [(&[&str], &[&str]); 7] = [
    (&["START", "STOP"], &["SLAVE", "REPLICA", "ALL", "GROUP_REPLICATION"]),
    (&["XA"], &["START", "BEGIN", "END", "COMMIT", "ROLLBACK"]),
    (&["INSTALL", "UNINSTALL"], &["PLUGIN", "COMPONENT"]),
    (&["CLONE"], &["LOCAL", "INSTANCE"]),
    (&["BACKUP"], &["STAGE", "LOCK"]),
    (&["LOCK"], &["INSTANCE"]),
    (&["SHUTDOWN"], &["WAIT"]),
];

/// Tokens that are followed by an expression or a name, and never by a statement.
const BEFORE_OPERANDS: [&str; 44] = [
    "(", ",", ".", "=", ":=", "<", ">", "<=", ">=", "<>", "!=", "<=>", "+", "-", "*", "/", "%",
    "!", "&", "|", "&&", "||", "AND", "AS", "BY", "DEFAULT", "DIV", "FROM", "HAVING", "INTO",
    "ITERATE", "JOIN", "LEAVE", "LIKE", "LIMIT", "MOD", "NOT", "ON", "OR", "REGEXP", "RETURN",
    "SELECT", "WHERE", "XOR",
];

/// Whether such a statement may start at this token.
pub(super) fn is_administrative(tokens: &Tokens<'_>, at: usize) -> bool {
    let is = |at: usize, words: &[&str]| words.iter().any(|word| tokens.is_keyword(at, word));
    let next = tokens.kind(at + 1);
    let starts = is(at, &VERBS)
        || PHRASES.iter().any(|(first, second)| is(at, first) && is(at + 1, second))
        || (is(at, &["SHUTDOWN", "RESTART"]) && matches!(next, None | Some(TokenKind::Semicolon)))
        || (is(at, &["BINLOG"])
            && matches!(next, Some(TokenKind::String | TokenKind::UserVariable)));
    starts && !is_name(tokens, at)
}

/// Whether the tokens before a word prove that it is a name.
fn is_name(tokens: &Tokens<'_>, at: usize) -> bool {
    let is = |back: usize, texts: &[&str]| {
        let text = tokens.text(at.wrapping_sub(back));
        texts.iter().any(|it| it.as_bytes().eq_ignore_ascii_case(text))
    };
    // A label of Oracle mode ends in `>>`.
    (is(1, &BEFORE_OPERANDS) && !is(2, &[">"]))
        || (is(1, &["END", "OPEN", "CLOSE"]) && is(2, &[";"]))
        || (is(1, &["LOOP", "REPEAT", "WHILE"]) && is(2, &["END"]) && is(3, &[";"]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lexer::{Lexer, SqlMode};

    fn has_one(body: &str) -> bool {
        let tokens = Lexer::tokenize(body.as_bytes(), SqlMode::default()).unwrap();
        (0..tokens.len()).any(|at| is_administrative(&tokens, at))
    }

    #[test]
    fn statements_are_told_from_names() {
        for body in
            ["KILL (id)", "SHUTDOWN", "IF a THEN STOP SLAVE; END IF", "BINLOG 'x'", "XA END 'x'"]
        {
            assert!(has_one(body), "{body}");
        }
        assert!(has_one("BEGIN DECLARE EXIT HANDLER FOR end SHUTDOWN; END"));
        assert!(has_one("BEGIN <<a>> SHUTDOWN; END"));
        for body in [
            "SET NEW.change = stop - start + binlog + shutdown * NEW.restart;",
            "RETURN restart",
            "BEGIN SELECT 1 INTO shutdown; SET a = shutdown; RETURN 1 + restart; END",
            "restart: LOOP ITERATE restart; END LOOP restart;",
        ] {
            assert!(!has_one(body), "{body}");
        }
    }
}
