//! Tests with the statements that real clients send.

use crate::{
    digest::Digest,
    lexer::{Lexer, SqlMode, TokenKind},
    session,
};

const CLIENT_STATEMENTS: &str = include_str!("../testdata/client-statements.tsv");

fn client_statements() -> impl Iterator<Item = &'static str> {
    CLIENT_STATEMENTS
        .lines()
        .filter(|line| !line.starts_with('#'))
        .skip(1)
        .filter_map(|line| line.splitn(3, '\t').nth(2))
}

#[test]
fn client_statements_are_read() {
    let mut digest = Digest::new();
    let mut count = 0;
    for sql in client_statements() {
        let tokens = Lexer::tokenize(sql.as_bytes(), SqlMode::default());
        assert!(tokens.is_ok(), "{tokens:?} in {sql}");
        digest.scan(sql.as_bytes(), SqlMode::default()).unwrap();
        count += 1;
    }
    assert!(count > 700, "only {count} statements");
}

/// Pins the real client statements that are refused, so that new refusals are deliberate.
#[test]
fn client_statements_refused_are_known() {
    let mut refused = std::collections::BTreeMap::<String, String>::new();
    for sql in client_statements() {
        let mut tokens = Lexer::tokenize(sql.as_bytes(), SqlMode::default()).unwrap();
        tokens.tokens.retain(|token| token.kind != TokenKind::Semicolon);
        if tokens.is_empty() {
            continue;
        }
        let database = Some("bank");
        let result = match session::recognise(&tokens, database) {
            Ok(session::Recognised::Ddl) => {
                crate::ddl::recognise(&tokens, database, &Default::default()).map(|_| ())
            }
            other => other.map(|_| ()),
        };
        if let Err(refusal) = result {
            let start = sql.chars().take(60).collect::<String>();
            refused.entry(refusal.reason).or_insert(start);
        }
    }
    let text: String = refused.iter().map(|(why, sql)| format!("{why}\n  {sql}\n")).collect();
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/client-refusals.txt");
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        std::fs::write(path, &text).unwrap();
    }
    assert_eq!(std::fs::read_to_string(path).unwrap(), text, "UPDATE_EXPECT=1 rewrites {path}");
}
