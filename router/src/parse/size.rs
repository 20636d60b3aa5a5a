//! Limits on the size of a statement, checked before it is parsed. Syntax trees are walked, cloned
//! and dropped by recursion, so their height must be known to fit the stack.

use super::Pieces;
use crate::lexer::TokenKind;
use smallvec::SmallVec;
use sqlparser::keywords::Keyword;

/// The stack that a thread needs to plan any statement within these limits. Only the part that a
/// statement uses becomes resident memory.
pub const STACK_BYTES: usize = 128 << 20;

/// Maximum nesting depth of parentheses.
pub(super) const NESTING_MAX: usize = 64;
/// Maximum number of operators and keywords on one path from the root of the tree to a leaf.
const HEIGHT_MAX: usize = 20_000;
/// Maximum number of tokens to parse.
const TOKENS_MAX: usize = 2_000_000;

/// One nesting level: a pair of parentheses, or CASE .. END.
#[derive(Clone, Copy, Default)]
struct Level {
    is_case: bool,
    /// UNION and the like: each adds a node above all items so far.
    set_operators: usize,
    /// Possible operators of the current list item, and the highest level nested in it.
    operators: usize,
    nested: usize,
    /// The greatest height among the finished items.
    finished: usize,
}

impl Level {
    fn end_item(&mut self) {
        self.finished = self.finished.max(self.operators + self.nested);
        (self.operators, self.nested) = (0, 0);
    }

    fn height(mut self) -> usize {
        self.end_item();
        1 + self.set_operators + self.finished
    }
}

/// The current nesting level and the enclosing ones.
#[derive(Default)]
struct Levels {
    current: Level,
    outer: SmallVec<Level, 4>,
}

impl Levels {
    fn open(&mut self, level: Level) {
        self.outer.push(std::mem::replace(&mut self.current, level));
    }

    /// Returns false if no level is open.
    fn close(&mut self) -> bool {
        let Some(outer) = self.outer.pop() else { return false };
        let nested = outer.nested.max(self.current.height());
        self.current = Level { nested, ..outer };
        true
    }
}

/// Checks the limits; the error names what the statement has too much of.
pub(super) fn check(pieces: &Pieces<'_>) -> Result<(), String> {
    if pieces.len() > TOKENS_MAX {
        return Err(format!("more than {TOKENS_MAX} tokens"));
    }
    // No limit can be reached, and the parser finds unbalanced parentheses.
    if pieces.len() < NESTING_MAX {
        return Ok(());
    }
    let (mut levels, mut parentheses) = (Levels::default(), 0_usize);
    for (index, piece) in pieces.iter().enumerate() {
        let is_name = index > 0 && pieces.is(index - 1, TokenKind::Dot);
        let keyword = if is_name { Keyword::NoKeyword } else { piece.keyword };
        let in_case = levels.current.is_case;
        match (piece.kind, keyword) {
            (TokenKind::LeftParen, _) => {
                parentheses += 1;
                if parentheses >= NESTING_MAX {
                    return Err(format!("more than {} nested parentheses", NESTING_MAX - 1));
                }
                levels.open(Level::default());
            }
            (TokenKind::RightParen, _) => {
                while levels.current.is_case && levels.close() {}
                if !levels.close() {
                    return Err("a closing parenthesis without an opening one".to_owned());
                }
                parentheses -= 1;
            }
            (_, Keyword::CASE) => levels.open(Level { is_case: true, ..Level::default() }),
            (_, Keyword::END) if in_case => {
                levels.close();
            }
            (_, Keyword::WHEN | Keyword::THEN) if in_case => levels.current.end_item(),
            (TokenKind::Comma, _) => levels.current.end_item(),
            (_, Keyword::UNION | Keyword::EXCEPT | Keyword::INTERSECT) => {
                levels.current.end_item();
                levels.current.set_operators += 1;
            }
            // Not reserved, so it may also be a column inside a long expression.
            (_, Keyword::MINUS) => levels.current.set_operators += 1,
            (TokenKind::Word, Keyword::NoKeyword)
            | (TokenKind::QuotedIdentifier | TokenKind::Dot | TokenKind::Parameter, _) => {}
            (kind, _) if kind.is_literal() => {}
            _ => levels.current.operators += 1,
        }
    }
    while levels.close() {}
    match levels.current.height() > HEIGHT_MAX {
        true => {
            Err(format!("a chain of more than {HEIGHT_MAX} operators, keywords or UNION parts"))
        }
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lexer::SqlMode;

    fn checked(sql: &str) -> Result<(), String> {
        check(&Pieces::of(sql.as_bytes(), SqlMode::default()).unwrap())
    }

    #[test]
    fn lists_and_case_branches_add_no_height() {
        let branches = "WHEN a = 1 THEN b + 1 ".repeat(50_000);
        assert_eq!(checked(&format!("SELECT CASE {branches} END")), Ok(()));
        assert_eq!(checked(&format!("SELECT {}1", "a + 1, ".repeat(50_000))), Ok(()));
        assert_eq!(checked(&format!("SELECT {}1", "id = 1 OR ".repeat(6_000))), Ok(()));
    }

    #[test]
    fn chains_add_up_across_commas_and_levels() {
        let sum = "+1".repeat(HEIGHT_MAX / 2);
        for sql in [
            format!("{}SELECT 1, 2", "SELECT 1, 2 UNION ALL ".repeat(HEIGHT_MAX)),
            format!("SELECT ((1{sum}){sum}){sum}"),
            format!("SELECT CASE WHEN a THEN 1{sum} END{sum}{sum}"),
            format!("SELECT 1{}", "+CASE WHEN a THEN 1 END".repeat(HEIGHT_MAX)),
        ] {
            let refused = checked(&sql).unwrap_err();
            assert!(refused.contains("20000"), "{refused}");
        }
    }
}
