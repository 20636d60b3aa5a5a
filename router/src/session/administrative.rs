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

/// Whether such a statement may start at this token.
pub(super) fn is_administrative(tokens: &Tokens<'_>, at: usize) -> bool {
    let is = |at: usize, words: &[&str]| words.iter().any(|word| tokens.is_keyword(at, word));
    let next = tokens.kind(at + 1);
    let starts = is(at, &VERBS)
        || PHRASES.iter().any(|(first, second)| is(at, first) && is(at + 1, second))
        || (is(at, &["SHUTDOWN", "RESTART"]) && matches!(next, None | Some(TokenKind::Semicolon)))
        || (is(at, &["BINLOG"])
            && matches!(next, Some(TokenKind::String | TokenKind::UserVariable)));
    starts && tokens.kind(at.wrapping_sub(1)) != Some(TokenKind::Dot)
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
        assert!(!has_one("SET NEW.change = stop - start + binlog + shutdown * NEW.restart;"));
    }
}
