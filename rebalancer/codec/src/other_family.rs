//! Keeps the behaviour of definitions that are copied between MariaDB and MySQL, or says why it would
//! change. No I/O.

use crate::{default_collations::tokens, object::DefinitionEntry};
use shardline_binlog::Family;
use shardline_lexer::{Lexer, SqlMode, TokenKind, Tokens, literal::unquote};
use shardline_syntax::ddl::ShownTable;

/// What no copy can adapt or find.
pub const DIFFERENCES: &str = "MariaDB and MySQL evaluate some statements differently, as with regular expressions, \
     JSON, the axis order of an SRID, optimizer hints, the SQLSTATE of a CHECK, and NULL for a TIMESTAMP NOT NULL";

/// What MySQL's JSON has beyond its text, which is all that MariaDB stores.
pub const TYPED_JSON: &str =
    "the JSON_TYPE of the dates, times, decimals and binary strings in its documents";

/// MySQL rounds fractional seconds, and MariaDB truncates them. Each has a mode that does the other.
const ROUNDS_ON_MARIADB: &str = "TIME_ROUND_FRACTIONAL";
const TRUNCATES_ON_MYSQL: &str = "TIME_TRUNCATE_FRACTIONAL";
/// The modes that change results, and that MySQL lacks.
const MARIADB_MODES: [&str; 5] =
    ["EMPTY_STRING_IS_NULL", "SIMULTANEOUS_ASSIGNMENT", "ORACLE", "MSSQL", "MAXDB"];
/// MariaDB's modes that change no result, or stand for others that it lists too. MySQL's `ANSI`
/// would add `ONLY_FULL_GROUP_BY`.
const DISPENSABLE_MODES: [&str; 10] = [
    "NO_AUTO_CREATE_USER",
    "IGNORE_BAD_TABLE_OPTIONS",
    "NO_KEY_OPTIONS",
    "NO_TABLE_OPTIONS",
    "NO_FIELD_OPTIONS",
    "MYSQL323",
    "MYSQL40",
    "POSTGRESQL",
    "DB2",
    "ANSI",
];

/// Adapts a stored program of the other family to `target`, apart from its [`changed_behavior`].
pub fn adapt_program(program: &mut DefinitionEntry, target: Family) {
    if target == Family::Mariadb {
        disarm_mariadb_comments(program);
    }
    let sql_mode = program.settings.as_ref().map_or("", |it| &it.sql_mode);
    let has_groups = tokens(program.create.as_bytes(), sql_mode)
        .is_some_and(|tokens| (0..tokens.len()).any(|at| tokens.is_keyword(at, "GROUP")));
    let has_mode = !matches!(&*program.kind, "VIEW" | "SEQUENCE");
    let Some(settings) = program.settings.as_mut().filter(|_| has_mode) else { return };
    let (foreign, own) = match target {
        Family::Mariadb => (TRUNCATES_ON_MYSQL, ROUNDS_ON_MARIADB),
        Family::Mysql => (ROUNDS_ON_MARIADB, TRUNCATES_ON_MYSQL),
    };
    let mut modes = Vec::from_iter(settings.sql_mode.split(',').filter(|it| !it.is_empty()));
    match modes.iter().position(|it| *it == foreign) {
        Some(at) => drop(modes.remove(at)),
        None => modes.push(own),
    }
    match target {
        // MariaDB would reject the columns that depend functionally on the groups.
        Family::Mariadb => modes.retain(|it| !(has_groups && *it == "ONLY_FULL_GROUP_BY")),
        Family::Mysql => {
            modes.retain(|it| !DISPENSABLE_MODES.contains(it) && !MARIADB_MODES.contains(it))
        }
    }
    settings.sql_mode = modes.join(",");
}

/// MariaDB would execute the `/*M! */` comments of a program of MySQL.
fn disarm_mariadb_comments(program: &mut DefinitionEntry) {
    let sql_mode = program.settings.as_ref().map_or("", |it| &it.sql_mode);
    let mysql = SqlMode { utf8: true, utf8_names: true, ..SqlMode::of_server("8.4.0") };
    let mode = mysql.changed_to(sql_mode).unwrap_or(mysql);
    program.edit(|text| {
        let comments = Lexer::tokenize(text.as_bytes(), mode).map(|it| it.comments);
        let mut disarmed = text.to_owned();
        for start in comments.iter().flatten().rev().map(|it| it.span.range().start) {
            if text[start..].starts_with("/*M!") {
                disarmed.insert(start + 2, ' ');
            }
        }
        disarmed
    });
}

/// Says why a definition of the other family would compute something else on `target`.
pub fn changed_behavior(create: &str, sql_mode: &str, target: Family) -> Option<String> {
    let lost = sql_mode.split(',').find(|it| target == Family::Mysql && MARIADB_MODES.contains(it));
    if let Some(mode) = lost {
        return Some(format!("it has the SQL mode {mode}, which MySQL lacks"));
    }
    let tokens = tokens(create.as_bytes(), sql_mode)?;
    if (1..tokens.len()).any(|at| is_hexadecimal_operand(&tokens, at)) {
        return Some(
            "it computes with an x'..' literal, which is a number only on MySQL, unlike 0x.."
                .to_owned(),
        );
    }
    let mut calls = (0..tokens.len()).filter(|at| tokens.is_keyword(*at, "REGEXP_REPLACE"));
    calls.any(|at| has_back_reference(&tokens, at + 1)).then(|| {
        r"its REGEXP_REPLACE has a back reference, which is \1 on MariaDB and $1 on MySQL"
            .to_owned()
    })
}

/// Names what the definition of a table of the other family loses on `target`.
pub fn lost_properties(create: &str, target: Family) -> Vec<&'static str> {
    let table = ShownTable::parse(create);
    match target {
        Family::Mariadb => table.lost_on_mariadb(),
        Family::Mysql => table.lost_on_mysql(),
    }
}

fn is_hexadecimal_operand(tokens: &Tokens<'_>, at: usize) -> bool {
    let is_operator = |at: usize| {
        matches!(
            tokens.text(at),
            b"+" | b"-" | b"*" | b"/" | b"%" | b"&" | b"|" | b"^" | b"~" | b"<<" | b">>"
        ) || tokens.is_keyword(at, "DIV")
            || tokens.is_keyword(at, "MOD")
    };
    matches!(tokens.text(at), [b'x' | b'X', b'\'', ..])
        && tokens.kind(at - 1) != Some(TokenKind::Introducer)
        && (is_operator(at - 1) || is_operator(at + 1))
}

/// Whether a string in the third of the arguments that begin at `open` has `$` or `\` before a digit.
fn has_back_reference(tokens: &Tokens<'_>, open: usize) -> bool {
    let (mut depth, mut commas) = (0, 0);
    for at in open..tokens.len() {
        match tokens[at].kind {
            TokenKind::LeftParen => depth += 1,
            TokenKind::RightParen => depth -= 1,
            TokenKind::Comma if depth == 1 => commas += 1,
            TokenKind::String if commas == 2 => {
                let value = unquote(tokens.text(at), tokens.mode);
                if value.windows(2).any(|it| matches!(it, [b'$' | b'\\', b'0'..=b'9'])) {
                    return true;
                }
            }
            _ => {}
        }
        if depth == 0 {
            break;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::ObjectSettings;

    fn function(create: &[u8], sql_mode: &str) -> DefinitionEntry {
        let settings = Some(ObjectSettings { sql_mode: sql_mode.into(), ..Default::default() });
        let mut function =
            DefinitionEntry { kind: "FUNCTION".into(), settings, ..Default::default() };
        function.set_statement(create);
        function
    }

    #[test]
    fn only_mariadb_comments_are_disarmed() {
        let mut program =
            function(b"RETURN '/*M! a */\xff' /*M! +5 */ /*M!100100 +1 */ /* M */", "");
        adapt_program(&mut program, Family::Mariadb);
        assert_eq!(
            program.statement(),
            b"RETURN '/*M! a */\xff' /* M! +5 */ /* M!100100 +1 */ /* M */"
        );
    }

    #[test]
    fn the_treatment_of_fractional_seconds_survives_both_directions() {
        for (mysql, mariadb) in
            [("", ROUNDS_ON_MARIADB), ("ANSI_QUOTES,TIME_TRUNCATE_FRACTIONAL", "ANSI_QUOTES")]
        {
            let mut program = function(b"RETURN 1", mysql);
            adapt_program(&mut program, Family::Mariadb);
            assert_eq!(program, function(b"RETURN 1", mariadb));
            adapt_program(&mut program, Family::Mysql);
            assert_eq!(program, function(b"RETURN 1", mysql));
        }
    }

    #[test]
    fn a_program_accepts_the_same_groups_in_both_families() {
        let query = b"RETURN (SELECT name FROM t GROUP BY id)";
        let mut program = function(query, "ONLY_FULL_GROUP_BY,TIME_TRUNCATE_FRACTIONAL");
        adapt_program(&mut program, Family::Mariadb);
        assert_eq!(program, function(query, ""));
        let mut program =
            function(query, "ANSI_QUOTES,ANSI,NO_AUTO_CREATE_USER,TIME_ROUND_FRACTIONAL");
        adapt_program(&mut program, Family::Mysql);
        assert_eq!(program, function(query, "ANSI_QUOTES"));
    }

    #[test]
    fn only_a_hexadecimal_string_in_arithmetic_changes() {
        let changes = |sql: &str| changed_behavior(sql, "", Family::Mysql).is_some();
        assert!(changes("RETURN f & x'31'") && changes("RETURN X'31' + 0"));
        assert!(!changes("RETURN CONCAT(x'31', 0x31 + 1, _latin1 x'31' + 1) = x'31'"));
    }

    #[test]
    fn only_a_replacement_with_a_back_reference_changes() {
        let changes = |sql: &str| changed_behavior(sql, "", Family::Mariadb).is_some();
        assert!(changes("REGEXP_REPLACE(LEFT(a, 2), '(.)', CONCAT('$1', '-'))"));
        assert!(changes(r"regexp_replace(a, '(.)', '\\1')"));
        assert!(!changes(r"CONCAT(REGEXP_REPLACE(a, '(.)\\1', '$'), '$1')"));
    }
}
