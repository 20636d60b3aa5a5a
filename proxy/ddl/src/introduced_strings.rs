//! MariaDB prints `_latin1 0xe9` in an expression as `'xE9'`. A constant default keeps its value only until
//! the next `ALTER TABLE`, and one that is computed for each row never has it.

use shardline_router::lexer::{Lexer, SqlMode, TokenKind, Tokens, literal::unquote};
use shardline_syntax::ddl::{Column, ShownTable, splice};

/// Writes such strings in the default expressions of a statement so that MariaDB prints them exactly.
/// `None` if it has none.
pub fn rewrite_defaults(sql: &[u8], mode: SqlMode) -> Option<Vec<u8>> {
    let tokens = Lexer::tokenize(sql, mode).ok()?;
    let (mut edits, mut depth) = (Vec::new(), 0_usize);
    for at in 1..tokens.len() {
        match tokens[at].kind {
            TokenKind::LeftParen if depth > 0 || opens_default(&tokens, at) => depth += 1,
            TokenKind::RightParen => depth = depth.saturating_sub(1),
            TokenKind::Introducer if depth > 0 => {
                if let Some(exact) = without_introducer(&tokens, at) {
                    edits.push((
                        tokens[at].span.range().start..tokens[at + 1].span.range().end,
                        exact,
                    ));
                }
            }
            _ => {}
        }
    }
    (!edits.is_empty()).then(|| splice(sql, edits))
}

/// Whether the parenthesis at `at` follows `DEFAULT`, or a function name after it.
fn opens_default(tokens: &Tokens<'_>, at: usize) -> bool {
    let is_call =
        tokens[at - 1].kind == TokenKind::Word && at > 1 && tokens.is_keyword(at - 2, "DEFAULT");
    is_call || tokens.is_keyword(at - 1, "DEFAULT")
}

fn without_introducer(tokens: &Tokens<'_>, at: usize) -> Option<String> {
    let digits = match tokens.kind(at + 1)? {
        TokenKind::String if tokens.kind(at + 2) != Some(TokenKind::String) => {
            let value = unquote(tokens.text(at + 1), tokens.mode);
            Vec::from_iter(value.iter().map(|byte| format!("{byte:02x}"))).concat()
        }
        TokenKind::Hex => {
            let digits = str::from_utf8(&tokens.text(at + 1)[2..]).ok()?.trim_end_matches('\'');
            format!("{}{digits}", "0".repeat(digits.len() % 2))
        }
        _ => return None,
    };
    let is_printable = digits.bytes().step_by(2).all(|high| (b'2'..=b'7').contains(&high));
    match str::from_utf8(&tokens.text(at)[1..]).ok()? {
        _ if is_printable => None,
        charset if charset.eq_ignore_ascii_case("binary") => Some(format!("x'{digits}'")),
        charset => Some(format!("CONVERT(x'{digits}' USING {charset})")),
    }
}

/// The columns whose printed default may be damaged in this way.
pub fn damaged_defaults<'t>(table: &'t ShownTable<'_>) -> impl Iterator<Item = &'t Column> {
    table.columns().filter(|column| {
        let default = column.default_value().filter(|_| column.has_default_expression());
        default.is_some_and(|span| {
            table.text[span].as_bytes().windows(3).any(|it| {
                matches!(it, [b'x', b'8' | b'9' | b'A'..=b'F', b'0'..=b'9' | b'A'..=b'F'])
            })
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unprintable_strings_in_default_expressions_change() {
        let create = |columns: &str| format!("CREATE TABLE t ({columns})").into_bytes();
        let given = "a TEXT DEFAULT (CONCAT(_latin1 0xe9, _latin1'a', _binary x'FF')), \
                     b TEXT DEFAULT UPPER(_utf8mb4'é'), c CHAR DEFAULT _latin1 0xe9";
        let wanted = "a TEXT DEFAULT (CONCAT(CONVERT(x'e9' USING latin1), _latin1'a', x'FF')), \
                      b TEXT DEFAULT UPPER(CONVERT(x'c3a9' USING utf8mb4)), c CHAR DEFAULT _latin1 0xe9";
        assert_eq!(rewrite_defaults(&create(given), SqlMode::default()), Some(create(wanted)));
        assert_eq!(rewrite_defaults(&create(wanted), SqlMode::default()), None);
    }

    #[test]
    fn a_damaged_default_is_recognized() {
        let text = "CREATE TABLE `t` (\n  `a` char(9) DEFAULT concat('a','xE9'),\n  `b` char(9) DEFAULT 'xE9'\n)";
        let table = ShownTable::parse(text);
        assert_eq!(Vec::from_iter(damaged_defaults(&table).map(|it| &*it.name)), ["a"]);
    }
}
