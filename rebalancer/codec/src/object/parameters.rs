//! MySQL gives a routine's parameters the collation of the default database of the session that creates
//! it, even if the routine is in another. One that names utf8mb4 gets that session's
//! `default_collation_for_utf8mb4`. `SHOW CREATE` does not tell.

use super::DefinitionEntry;
use crate::query::{Query, text};
use shardline_binlog::literal;
use shardline_lexer::{Lexer, SqlMode, TokenKind};

/// The types that have a collation.
const TYPES: [&str; 10] = [
    "CHAR",
    "CHARACTER",
    "VARCHAR",
    "TINYTEXT",
    "TEXT",
    "MEDIUMTEXT",
    "LONGTEXT",
    "LONG",
    "ENUM",
    "SET",
];

/// Adds a collation to each parameter that would get another one from its routine's database, or from
/// the server's default.
pub(super) async fn declare_collations<Q: Query>(
    server: &mut Q,
    routine: &mut DefinitionEntry,
) -> Result<(), Q::Error> {
    let ends = uncollated(routine);
    let Some(settings) = routine.settings.as_ref().filter(|_| !ends.is_empty()) else {
        return Ok(());
    };
    let [database, name] =
        [&routine.database, &routine.name].map(|it| literal::text("utf8mb4", it.as_bytes()));
    let sql = format!(
        "SELECT ordinal_position, character_set_name, collation_name, \
         COLLATION(CONVERT(_latin1'' USING utf8mb4)) FROM information_schema.parameters \
         WHERE specific_schema = {database} AND specific_name = {name} AND routine_type = '{}' \
         AND VERSION() NOT LIKE '%MariaDB%' AND collation_name IS NOT NULL ORDER BY 1 DESC",
        routine.kind
    );
    let mut create = routine.statement();
    for row in server.query(sql.as_bytes()).await? {
        let [position, charset, collation, utf8mb4] = [0, 1, 2, 3].map(|at| text(&row, at));
        let Some(parameter) = ends.iter().find(|it| it.position.to_string() == position) else {
            continue;
        };
        let end = parameter.end;
        let (start, clause) = match parameter.attribute {
            Attribute::Utf8mb4 if collation != utf8mb4 => (end, format!(" COLLATE {collation}")),
            Attribute::None if collation != settings.database_collation => {
                (end, format!(" CHARACTER SET {charset} COLLATE {collation}"))
            }
            Attribute::Binary { start } => {
                (start, format!(" CHARACTER SET {charset} COLLATE {collation}"))
            }
            Attribute::Utf8mb4 | Attribute::None => continue,
        };
        create.splice(start..end, clause.bytes());
    }
    routine.set_statement(&create);
    Ok(())
}

/// A string parameter whose collation depends on the session that has created it.
#[derive(Debug, PartialEq, Eq)]
struct Parameter {
    /// Its position, from 1.
    position: usize,
    /// The byte after it.
    end: usize,
    attribute: Attribute,
}

/// The only attribute of such a parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attribute {
    None,
    /// That character set.
    Utf8mb4,
    /// `BINARY`, which MySQL ignores here. It follows the byte `start`.
    Binary {
        start: usize,
    },
}

fn uncollated(routine: &DefinitionEntry) -> Vec<Parameter> {
    let sql_mode = routine.settings.as_ref().map_or("", |it| &it.sql_mode);
    let (create, mode) = (routine.statement(), SqlMode::default().changed_to(sql_mode));
    let tokens = Lexer::leading_tokens(&create, mode.unwrap_or_default(), usize::MAX);
    let Some(open) = routine.kind_token(&tokens).map(|at| at + 2) else { return Vec::new() };

    let (mut found, mut depth, mut position) = (Vec::new(), 0, 1);
    // The tokens of the current parameter that are not in its type's parentheses.
    let mut words = Vec::new();
    for at in open..tokens.len() {
        let kind = tokens[at].kind;
        if depth == 1 && matches!(kind, TokenKind::Comma | TokenKind::RightParen) {
            let is_any = |at: &usize, all: &[&str]| all.iter().any(|it| tokens.is_keyword(*at, it));
            let has_mode = words.first().is_some_and(|at| is_any(at, &["IN", "OUT", "INOUT"]));
            let declared = words.get(1 + usize::from(has_mode)..).unwrap_or_default();
            let names_utf8mb4 = declared.last().is_some_and(|at| is_any(at, &["UTF8MB4"]));
            let is_allowed = |at: &usize| {
                is_any(at, &["VARYING", "VARCHAR", "CHAR"])
                    || (names_utf8mb4 && is_any(at, &["CHARSET", "CHARACTER", "SET", "UTF8MB4"]))
            };
            let (declared, attribute) = match declared {
                [typed @ .., last] if *last == at - 1 && is_any(last, &["BINARY"]) => {
                    (typed, Attribute::Binary { start: tokens[last - 1].span.range().end })
                }
                _ => (declared, if names_utf8mb4 { Attribute::Utf8mb4 } else { Attribute::None }),
            };
            if let [first, rest @ ..] = declared
                && is_any(first, &TYPES)
                && rest.iter().all(is_allowed)
            {
                found.push(Parameter { position, end: tokens[at - 1].span.range().end, attribute });
            }
            words.clear();
            position += 1;
        } else if depth == 1 && kind != TokenKind::LeftParen {
            words.push(at);
        }
        depth += i32::from(kind == TokenKind::LeftParen) - i32::from(kind == TokenKind::RightParen);
        if depth == 0 {
            break;
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_string_parameters_with_an_inherited_collation_are_found() {
        let create = "CREATE PROCEDURE `p`(a INT, OUT text ENUM('a', ')') /* x */, c TEXT CHARSET \
                      latin1, d CHAR(1) BINARY, e TEXT, f TEXT CHARSET utf8mb4) SELECT f(x, y TEXT)";
        let (kind, create) = ("PROCEDURE".to_owned(), create.to_owned());
        let routine = DefinitionEntry { kind, create: create.clone(), ..Default::default() };
        let end = |part: &str| create.find(part).unwrap() + part.len();
        let found = Vec::from_iter(
            uncollated(&routine).iter().map(|it| (it.position, it.end, it.attribute)),
        );
        let expected = [
            (2, end("')')"), Attribute::None),
            (4, end("BINARY"), Attribute::Binary { start: end("CHAR(1)") }),
            (5, end("e TEXT"), Attribute::None),
            (6, end("utf8mb4"), Attribute::Utf8mb4),
        ];
        assert_eq!(found, expected);
    }
}
