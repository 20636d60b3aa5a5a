//! Compares the expressions in two definitions of a table, from servers of one family. Those print
//! parentheses, conversions and the character sets of strings differently. No I/O.

use shardline_lexer::{Lexer, SqlMode, TokenKind, Tokens, literal::unquote};
use shardline_syntax::ddl::{Attribute, AttributeKind, Column, ShownTable};

const OPERATORS: [&str; 11] =
    ["AND", "OR", "XOR", "NOT", "IN", "BETWEEN", "IS", "NULL", "LIKE", "DIV", "MOD"];

/// A part of an expression that every server prints.
#[derive(Debug, PartialEq)]
enum Term {
    Exact(Vec<u8>),
    /// A string; `None` if a server may print it in another notation.
    String(Option<Vec<u8>>),
}

/// Describes the first generated column, default or CHECK constraint whose expressions differ. Versions
/// print types, functions and parentheses differently, so those count only if both `have_same_version`.
pub fn differing_expression(wanted: &str, found: &str, have_same_version: bool) -> Option<String> {
    if wanted != found && [wanted, found].iter().any(|it| tokenize(it).is_none()) {
        return Some("a definition that cannot be parsed".to_owned());
    }
    if let Some(column) = differing_column_expression(wanted, found, have_same_version) {
        return Some(format!("the definition of column '{column}'"));
    }

    let (wanted, found) = (checks(wanted, have_same_version)?, checks(found, have_same_version)?);
    let covers = |all: &[Vec<Term>], others: &[Vec<Term>]| {
        others.iter().all(|other| all.iter().any(|one| are_same(one, other)))
    };
    (!covers(&wanted, &found) || !covers(&found, &wanted)).then(|| "a CHECK constraint".to_owned())
}

/// Returns the name of the first column for which [`differing_expression`] finds a difference.
pub fn differing_column_expression(
    wanted: &str,
    found: &str,
    have_same_version: bool,
) -> Option<String> {
    let tables = [wanted, found].map(ShownTable::parse);
    let of_column = |table: &ShownTable<'_>, column: &Column| {
        let text = if have_same_version {
            // MySQL prints a column's collation or not, depending on how it was declared.
            let is_collation = |it: &&Attribute| {
                matches!(it.kind, AttributeKind::Charset(_) | AttributeKind::Collate(_))
            };
            let clauses = column.attributes.iter().filter(is_collation);
            let line = table.column_line(&column.name)?.to_owned();
            clauses.fold(line, |line, it| line.replacen(&table.text[it.span.clone()], "", 1))
        } else {
            let default = column.default_value().filter(|_| column.has_default_expression());
            column.expression().or(default).map_or("", |span| &table.text[span]).to_owned()
        };
        tokenize(&text).map(|tokens| terms(&tokens, 0..tokens.len(), have_same_version))
    };
    for (one, other) in tables[0].columns().zip(tables[1].columns()) {
        let both = of_column(&tables[0], one).zip(of_column(&tables[1], other));
        if both.is_some_and(|(one, other)| !are_same(&one, &other))
            || has_termless_default(&tables[0], one) != has_termless_default(&tables[1], other)
        {
            return Some(one.name.clone());
        }
    }
    None
}

/// Whether the default is a call without arguments, such as `uuid()`, which [`terms`] omits.
fn has_termless_default(table: &ShownTable<'_>, column: &Column) -> bool {
    let default = column.default_value().filter(|_| column.has_default_expression());
    default.and_then(|span| tokenize(&table.text[span])).is_some_and(|tokens| {
        // MariaDB prints these as numbers.
        let is_literal = |at| tokens.is_keyword(at, "TRUE") || tokens.is_keyword(at, "FALSE");
        !(0..tokens.len()).any(is_literal) && terms(&tokens, 0..tokens.len(), false).is_empty()
    })
}

fn tokenize(text: &str) -> Option<Tokens<'_>> {
    let mode = SqlMode { utf8: true, utf8_names: true, ..SqlMode::default() };
    Lexer::tokenize(text.as_bytes(), mode).ok()
}

/// The terms of each CHECK constraint of a table or its columns.
fn checks(create: &str, is_exact: bool) -> Option<Vec<Vec<Term>>> {
    let tokens = tokenize(create)?;
    let group = |start: usize| {
        let mut depth = 0;
        let end = (start..tokens.len()).find(|at| {
            depth += i32::from(tokens[*at].kind == TokenKind::LeftParen);
            depth -= i32::from(tokens[*at].kind == TokenKind::RightParen);
            depth == 0
        });
        terms(&tokens, start..end.unwrap_or(start), is_exact)
    };
    let starts = (0..tokens.len()).filter(|at| tokens.is_keyword(*at, "CHECK"));
    Some(starts.map(|at| group(at + 1)).collect())
}

/// With `is_exact`, it omits only the conversions that MySQL adds when it reads its own text again.
fn terms(tokens: &Tokens<'_>, range: std::ops::Range<usize>, is_exact: bool) -> Vec<Term> {
    let (mut terms, mut groups) = (Vec::new(), Vec::new());
    for at in range {
        let (text, previous) = (tokens.text(at), at.wrapping_sub(1));
        let is_kept = match tokens[at].kind {
            TokenKind::LeftParen => {
                groups.push(is_exact && !tokens.is_keyword(previous, "CONVERT"));
                groups.last() == Some(&true)
            }
            TokenKind::RightParen => groups.pop() == Some(true),
            TokenKind::Dot | TokenKind::Introducer => false,
            TokenKind::Word if is_exact => {
                !tokens.is_any_keyword(at, &["CONVERT", "USING"])
                    && !tokens.is_keyword(previous, "USING")
            }
            TokenKind::Word => tokens.is_any_keyword(at, &OPERATORS),
            _ => true,
        };
        let is_introduced = tokens.kind(previous) == Some(TokenKind::Introducer);
        terms.extend(is_kept.then(|| match tokens[at].kind {
            TokenKind::Hex if is_introduced || !is_exact => Term::String(None),
            TokenKind::String => {
                let is_plain = |it: &u8| (b' '..=b'~').contains(it) && !b"?\\'".contains(it);
                let value = unquote(text, tokens.mode).into_owned();
                let is_stable = (is_exact && !is_introduced) || value.iter().all(is_plain);
                Term::String(is_stable.then_some(value))
            }
            _ => Term::Exact(String::from_utf8_lossy(text).to_lowercase().into_bytes()),
        }));
    }
    terms
}

fn are_same(one: &[Term], other: &[Term]) -> bool {
    let is_same = |pair: (&Term, &Term)| match pair {
        (Term::String(one), Term::String(other)) => {
            one.is_none() || other.is_none() || one == other
        }
        (one, other) => one == other,
    };
    one.len() == other.len() && one.iter().zip(other).all(is_same)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_differ_in_meaning_but_not_in_notation() {
        let differs = |one: &str, other: &str, same_version: bool| {
            let [one, other] = [one, other].map(|it| format!("CREATE TABLE t (`a` int, {it})"));
            differing_expression(&one, &other, same_version).is_some()
        };
        for (one, other, expected) in [
            ("`g` int AS (`a` * 3)", "`g` int AS (`a` * 2)", true),
            ("`g` int AS ((`a` + 1) * 2)", "`g` int AS (`a` + 1 * 2)", true),
            ("`g` text DEFAULT 'NULL'", "`g` text DEFAULT NULL", true),
            ("`g` bit(2) DEFAULT b'1'", "`g` bit(2) DEFAULT b'10'", true),
            (
                "`g` text COLLATE latin1_bin",
                "`g` text CHARACTER SET latin1 COLLATE latin1_bin",
                false,
            ),
            ("`g` int DEFAULT (`a` + 1)", "`g` int DEFAULT NULL", true),
            ("`g` int CHECK (`g` > 0)", "`g` int CHECK (`g` >= 0)", true),
            ("CHECK (`a` > 0 and `a` < 9)", "CHECK (`a` > 0 or `a` < 9)", true),
            ("CHECK (`a` > 0), CHECK (`a` < 9)", "CHECK (`a` < 9), CHECK (`a` > 0)", false),
            ("CHECK (`a` <> 'x')", "CHECK (`a` <> 'X')", true),
            (
                "CHECK (`a` <> _utf8mb4'é')",
                "CHECK (convert(`a` using latin1) <> _latin1 x'e9')",
                false,
            ),
        ] {
            assert_eq!(differs(one, other, true), expected, "{one}, {other}");
        }
        let (one, other) = ("`g` int AS (floor(`a`))", "`g` int AS (ceiling(`a`))");
        assert_eq!([true, false].map(|it| differs(one, other, it)), [true, false]);
    }
}
