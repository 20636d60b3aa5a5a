//! Makes a query a locking read. InnoDB share-locks what any statement but SELECT reads, so the
//! SELECT that the proxy sends for a part of such a statement must ask for those locks.

use crate::{
    bind::is_system_schema,
    lexer::{SqlMode, TokenKind},
    parse::{Pieces, locking_clause},
    splice::{Edit, Splicer},
    table_refs,
};
use std::ops::Range;

const SET_OPERATORS: [&str; 3] = ["UNION", "EXCEPT", "INTERSECT"];

/// Adds `LOCK IN SHARE MODE` to each query block that reads tables and has no locking clause. A query
/// of system tables stays as it is, because they cannot be locked.
pub fn with_shared_locks(sql: &[u8], mode: SqlMode, database: Option<&str>) -> Vec<u8> {
    let Ok(pieces) = Pieces::of(sql, mode) else { return sql.to_vec() };
    let mut tables = table_refs::tables(&pieces);
    let mut names = tables.iter().filter_map(|name| table_refs::named(&pieces, name, database));
    if tables.is_empty() || names.any(|(database, _)| is_system_schema(&database)) {
        return sql.to_vec();
    }

    let insert = |at: usize, text: &str| Edit { pieces: at..at, text: text.into() };
    let mut edits = Vec::new();
    // Inner blocks come first, and take their tables.
    for start in (0..pieces.len()).rev().filter(|at| is_keyword(&pieces, *at, &["SELECT"])) {
        let Block { range, is_operand, is_locking } = Block::at(&pieces, start);
        let own = Vec::from_iter(tables.extract_if(.., |name| range.contains(&name.start)));
        if is_locking || own.is_empty() {
            continue;
        }

        let mut clause = b" LOCK IN SHARE MODE".to_vec();
        // MySQL rejects a locking clause that covers a table function.
        if !mode.is_mariadb() && range.clone().any(|at| pieces.is_word(at, "JSON_TABLE")) {
            let aliases = own.iter().map(|name| {
                let end = table_refs::table_selector(&pieces, name.end).end;
                pieces.text(table_refs::alias(&pieces, end).unwrap_or(name.end - 1))
            });
            clause = [b" FOR SHARE OF ", &Vec::from_iter(aliases).join(&b',')[..]].concat();
        }
        edits.push(Edit { pieces: range.end..range.end, text: clause });
        if is_operand {
            edits.extend([insert(range.start, " ("), insert(range.end, ") ")]);
        }
    }
    Splicer { pieces: &pieces, edits: edits.into(), params: None }.text(0..pieces.len())
}

/// After a dot, a reserved word is a name.
fn is_keyword(pieces: &Pieces<'_>, at: usize, words: &[&str]) -> bool {
    pieces.is_any_word(at, words) && !pieces.is(at.wrapping_sub(1), TokenKind::Dot)
}

/// One SELECT, without the ORDER BY and LIMIT of a set operation that it ends.
struct Block {
    range: Range<usize>,
    /// Whether it is an operand of a set operation, where a locking clause needs parentheses.
    is_operand: bool,
    is_locking: bool,
}

impl Block {
    fn at(pieces: &Pieces<'_>, start: usize) -> Self {
        let before = start.wrapping_sub(1);
        let follows_operator = pieces.is_any_word(before, &SET_OPERATORS)
            || pieces.is_any_word(before, &["ALL", "DISTINCT"]);
        let mut is_locking = false;
        let mut end = start;
        let mut outer_clauses = None;
        while end < pieces.len()
            && !pieces.is(end, TokenKind::RightParen)
            && !is_keyword(pieces, end, &SET_OPERATORS)
        {
            is_locking |= locking_clause(pieces, end) > 0;
            // An index hint has `FOR ORDER BY`.
            if follows_operator
                && is_keyword(pieces, end, &["ORDER", "LIMIT", "FETCH"])
                && !pieces.is_word(end - 1, "FOR")
            {
                outer_clauses.get_or_insert(end);
            }
            let is_open = pieces.is(end, TokenKind::LeftParen);
            end = if is_open { pieces.after_parenthesis(end) } else { end + 1 };
        }

        let is_operand = follows_operator || pieces.is_any_word(end, &SET_OPERATORS);
        Self { range: start..outer_clauses.unwrap_or(end), is_operand, is_locking }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_block_with_tables_gets_one_locking_clause() {
        // `$` is an added clause, and brackets are added parentheses.
        for case in [
            "SELECT (SELECT a FROM t WHERE b IN (SELECT t.union FROM t$) LIMIT 1$) + (SELECT 1)",
            "SELECT * FROM (SELECT a FROM t FOR UPDATE) d, u$",
            "[SELECT a FROM t$] UNION ALL SELECT 1 EXCEPT [SELECT a FROM u$] ORDER BY a LIMIT 2",
            "WITH d AS (SELECT a FROM t$) (SELECT a FROM d LIMIT 1$) UNION (SELECT 2)",
            "SELECT EXTRACT(DAY FROM NOW())",
            "SELECT (SELECT COUNT(*) FROM information_schema.tables)",
        ] {
            let given = case.replace(['$', '[', ']'], "");
            let expected =
                case.replace('$', "LOCK IN SHARE MODE").replace('[', "(").replace(']', ")");
            let found = with_shared_locks(given.as_bytes(), SqlMode::default(), Some("d"));
            assert_eq!(
                String::from_utf8(found).unwrap().replace(' ', ""),
                expected.replace(' ', "")
            );
        }
    }
}
