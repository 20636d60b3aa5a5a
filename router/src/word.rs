//! Keyword table for all words that the router looks for. Each word of a statement is looked up
//! once and its flags are stored in its piece, so later passes compare text only where it can
//! match.

use crate::{
    parse,
    planner::{functions, shape},
};
use bitflags::bitflags;
use sqlparser::keywords::{ALL_KEYWORDS, ALL_KEYWORDS_INDEX, Keyword};
use std::sync::LazyLock;

/// Flags that classify a word. A flag only marks a candidate, since a column may have any name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct WordFlags(u8);

bitflags! {
    impl WordFlags: u8 {
        /// A function or word that [`functions`] looks for.
        const CALL = 1;
        /// A word that starts syntax which is hidden from sqlparser.
        const SKIPPED = 2;
        /// A word that is replaced before sqlparser sees it.
        const RENAMED = 4;
        /// A word that starts a clause of a SELECT.
        const CLAUSE = 8;
    }
}

/// A word's keyword and marks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WordInfo {
    /// The sqlparser keyword.
    pub(crate) keyword: Keyword,
    pub(crate) marks: WordFlags,
}

const UNKNOWN: WordInfo = WordInfo { keyword: Keyword::NoKeyword, marks: WordFlags(0) };

/// A power of two, several times the number of words.
const SLOTS: usize = 4_096;

/// A hash table with linear probing.
struct Table {
    slots: Vec<Option<(&'static str, WordInfo)>>,
}

static TABLE: LazyLock<Table> = LazyLock::new(Table::build);

/// FNV-1a over the bytes, with the ASCII case bit cleared.
fn slot_of(word: &[u8]) -> usize {
    let hash = word.iter().fold(0x811c_9dc5_u32, |hash, byte| {
        (hash ^ u32::from(byte & 0xdf)).wrapping_mul(0x0100_0193)
    });
    (hash ^ (hash >> 15)) as usize % SLOTS
}

impl Table {
    fn build() -> Self {
        let mut table = Self { slots: vec![None; SLOTS] };
        for (word, keyword) in ALL_KEYWORDS.iter().zip(ALL_KEYWORDS_INDEX) {
            table.known(word).keyword = *keyword;
        }
        for (mark, lists) in [
            (WordFlags::CALL, functions::WORDS),
            (WordFlags::SKIPPED, parse::SKIPPED_WORDS),
            (WordFlags::RENAMED, parse::RENAMED_WORDS),
            (WordFlags::CLAUSE, shape::WORDS),
        ] {
            for word in lists.iter().copied().flatten() {
                let known = table.known(word);
                known.marks = known.marks.union(mark);
            }
        }
        table
    }

    /// Returns the entry for a word, inserting it if needed.
    fn known(&mut self, word: &'static str) -> &mut WordInfo {
        let mut slot = slot_of(word.as_bytes());
        while self.slots[slot].is_some_and(|(there, _)| there != word) {
            slot = (slot + 1) % SLOTS;
        }
        &mut self.slots[slot].get_or_insert((word, UNKNOWN)).1
    }

    fn find(&self, word: &[u8]) -> WordInfo {
        let mut slot = slot_of(word);
        while let Some((there, known)) = self.slots[slot] {
            if there.as_bytes().eq_ignore_ascii_case(word) {
                return known;
            }
            slot = (slot + 1) % SLOTS;
        }
        UNKNOWN
    }
}

/// Looks up an unquoted word, ignoring case.
pub(crate) fn look_up(word: &[u8]) -> WordInfo {
    TABLE.find(word)
}

#[cfg(test)]
mod tests {
    use super::*;
    use sqlparser::tokenizer::Token;

    #[test]
    fn the_table_has_room() {
        let used = TABLE.slots.iter().flatten().count();
        assert!(used * 2 < SLOTS, "{used} words");
    }

    #[test]
    fn keywords_are_those_of_sqlparser_in_any_case() {
        let others = ["id", "sbtest1", "", "x", "_utf8mb4", "ende", "größe", "select1"];
        for word in ALL_KEYWORDS.iter().copied().chain(others) {
            for word in [word.to_owned(), word.to_ascii_lowercase()] {
                let Token::Word(expected) = Token::make_word(&word, None) else { panic!() };
                assert_eq!(look_up(word.as_bytes()).keyword, expected.keyword, "{word}");
            }
        }
    }

    #[test]
    fn marks_add_up() {
        assert_eq!(look_up(b"into").marks, WordFlags(1 | 2 | 8));
        assert_eq!(look_up(b"Low_Priority").marks, WordFlags::SKIPPED);
        assert_eq!(look_up(b"id").marks, WordFlags(0));
    }
}
