//! Gives a string another collation than the connection's, while it keeps the coercibility of a literal.
//! A view's strings have the collation of the session that created it, and on MariaDB a parameter has
//! that of its variable. A `COLLATE` clause would not do: it prevails over the collations of columns.

mod operands;

pub(crate) use operands::uncoerced;

use crate::{
    lexer::{Lexer, SqlMode, TokenKind, literal::unquote},
    parse::Pieces,
    reserved::{CONVERSIONS, OWN_SCHEMA},
    splice::write_string,
};
use data_encoding::{HEXLOWER_PERMISSIVE, HEXUPPER};
use shardline_model::catalog::Catalog;
use std::collections::BTreeSet;

/// From this version on, MariaDB's Unicode character sets default to their `uca1400_ai_ci` collation.
const UCA1400_DEFAULT: u32 = 110_500;

/// Returns the function that gives its argument this collation. The result of a stored function is
/// coercible.
pub fn function(collation: &str) -> String {
    format!("{OWN_SCHEMA}.{CONVERSIONS}text_{collation}")
}

/// Returns the collations whose [`function`] a statement calls.
pub fn collations_in(sql: &[u8], mode: SqlMode) -> BTreeSet<String> {
    let prefix = function("");
    let may_call = memchr::memmem::find(sql, prefix.as_bytes()).is_some();
    let Some(Ok(tokens)) = may_call.then(|| Lexer::tokenize(sql, mode)) else {
        return BTreeSet::new();
    };
    let collation = |at: usize| {
        let name = sql.get(tokens[at].span.range().start..tokens.get(at + 2)?.span.range().end)?;
        let name = str::from_utf8(name).ok()?.strip_prefix(&prefix)?;
        name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_').then(|| name.to_owned())
    };
    (0..tokens.len()).filter_map(collation).collect()
}

/// Returns the numbers of the parameters whose own collation may matter.
pub fn uncoerced_parameters(
    sql: &[u8],
    mode: SqlMode,
    database: Option<&str>,
    catalog: &Catalog,
) -> Vec<usize> {
    let Ok(pieces) = Pieces::of(sql, mode) else { return Vec::new() };
    let found = uncoerced(&pieces, database, catalog);
    let markers = (0..pieces.len()).filter(|at| pieces.is(*at, TokenKind::Parameter));
    markers.enumerate().filter(|(_, at)| found.contains(at)).map(|(number, _)| number).collect()
}

/// Returns the character set of a collation.
pub fn charset_of(collation: &str) -> &str {
    collation.split('_').next().unwrap_or(collation)
}

/// Writes a string in `collation` for a session whose `collation_connection` is `connection`. `literal`
/// is a quoted string in UTF-8, or hexadecimal digits with an introducer; `None` if it is neither.
pub fn with_collation(
    literal: &[u8],
    collation: &str,
    connection: &str,
    mode: SqlMode,
) -> Option<Vec<u8>> {
    let (charset, bytes) = read(literal)?;
    let collation = match mode.is_mariadb() && bytes.is_ascii() && !is_default(collation, mode) {
        true => yielding(collation, connection),
        false => collation,
    };
    let (wanted, digits) = (charset_of(collation), HEXUPPER.encode(&bytes));
    let text = str::from_utf8(&bytes).ok().filter(|_| charset == "utf8mb4");
    (text.is_some() || charset != "utf8mb4").then_some(())?;
    let fits = text.is_some_and(|text| match wanted {
        "utf8mb3" => text.chars().all(|it| it.len_utf8() < 4),
        "utf8mb4" | "binary" => true,
        _ => text.is_ascii(),
    });
    let is_quotable = (mode.utf8 || bytes.is_ascii())
        && !bytes.iter().any(|it| matches!(it, b'\\' | 0))
        && !(bytes.is_empty() && mode.empty_string_is_null);

    // A session in utf8mb3 can write such a string only with an introducer.
    (fits || wanted != "utf8mb3").then_some(())?;

    let mut sql = Vec::new();
    if collation == connection && fits && is_quotable {
        write_string(&bytes, true, &mut sql);
    } else if is_default(collation, mode) && (fits || charset == wanted) {
        sql.extend(format!("_{wanted} X'{digits}'").into_bytes());
    } else {
        // LEFT() gives the result the type and length of the literal.
        let length = text.map_or(bytes.len(), |it| it.chars().count());
        let call = format!("LEFT({}(_{charset} X'{digits}'),{length})", function(collation));
        sql.extend(call.into_bytes());
    }
    Some(sql)
}

/// An ASCII literal yields to the strings of a connection with a larger character set. MariaDB knows that
/// a function returns only ASCII if that is its character set, so a similar collation of that stands in.
fn yielding<'c>(collation: &'c str, connection: &str) -> &'c str {
    let rank = |collation: &str| match charset_of(collation) {
        "utf8mb4" | "ucs2" | "utf16" | "utf16le" | "utf32" => 2,
        "utf8mb3" => 1,
        _ => 0,
    };
    match (collation.ends_with("_ci"), connection.ends_with("_ci")) {
        _ if rank(collation) >= rank(connection) => collation,
        (true, true) => collation,
        (true, false) => "ascii_general_ci",
        (false, _) => "ascii_bin",
    }
}

/// Returns a literal's character set and bytes.
fn read(literal: &[u8]) -> Option<(String, Vec<u8>)> {
    let tokens = Lexer::tokenize(literal, SqlMode::default()).ok()?;
    match (tokens.len(), tokens.kind(0)?) {
        (1, TokenKind::String) => {
            Some(("utf8mb4".to_owned(), unquote(tokens.text(0), SqlMode::default()).to_vec()))
        }
        (2, TokenKind::Introducer) => {
            let digits = tokens.text(1).strip_prefix(b"x'")?.strip_suffix(b"'")?;
            let charset = String::from_utf8(tokens.text(0)[1..].to_ascii_lowercase()).ok()?;
            Some((charset, HEXLOWER_PERMISSIVE.decode(digits).ok()?))
        }
        _ => None,
    }
}

/// Whether an introducer gives this collation. Other defaults than the usual ones count as none.
fn is_default(collation: &str, mode: SqlMode) -> bool {
    let unicode = match mode.server_version {
        UCA1400_DEFAULT.. => ["utf8mb3_uca1400_ai_ci", "utf8mb4_uca1400_ai_ci"],
        _ if mode.is_mariadb() => ["utf8mb3_general_ci", "utf8mb4_general_ci"],
        _ => ["utf8mb3_general_ci", "utf8mb4_0900_ai_ci"],
    };
    unicode.contains(&collation)
        || ["binary", "ascii_general_ci", "latin1_swedish_ci"].contains(&collation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_string_gets_the_simplest_form_that_has_its_collation() {
        let mode = SqlMode::default();
        for (literal, collation, expected) in [
            ("'it''s'", "utf8mb4_unicode_ci", "'it''s'"),
            ("_utf8mb4 x'f09f9880'", "utf8mb4_unicode_ci", "'😀'"),
            ("'a'", "utf8mb3_general_ci", "_utf8mb3 X'61'"),
            ("_latin1 x'e9'", "latin1_swedish_ci", "_latin1 X'E9'"),
            ("'é'", "utf8mb4_bin", "LEFT(_shardline.as_text_utf8mb4_bin(_utf8mb4 X'C3A9'),1)"),
        ] {
            let sql = with_collation(literal.as_bytes(), collation, "utf8mb4_unicode_ci", mode);
            assert_eq!(String::from_utf8(sql.unwrap()).unwrap(), expected);
        }
        assert_eq!(with_collation(b"x'41'", "utf8mb4_bin", "binary", mode), None);
    }

    #[test]
    fn operands_are_found_in_a_statement_that_the_parser_rejects() {
        let sql =
            b"SELECT IF(a, ?, 'b'), DATE_FORMAT(d, ?), ? ESCAPE ? FROM t NO SUCH CLAUSE LIMIT ?, ?";
        let found = uncoerced_parameters(sql, SqlMode::default(), None, &Catalog::default());
        assert_eq!(found, [0, 2]);
    }

    #[test]
    fn only_calls_name_a_collation() {
        let sql = b"SELECT '_shardline.as_text_a', _shardline.as_text_latin1_bin('b')";
        assert_eq!(Vec::from_iter(collations_in(sql, SqlMode::default())), ["latin1_bin"]);
    }
}
