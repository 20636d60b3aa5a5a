//! Searches SQL text for a word before it is tokenized. A statement may have many megabytes, and
//! the search runs on a thread that serves other sessions.

/// Whether `text` contains `part` in any ASCII letter case.
pub fn contains_ignoring_case(text: &[u8], part: impl AsRef<[u8]>) -> bool {
    let part = part.as_ref();
    let Some(first) = part.first() else { return true };
    memchr::memchr2_iter(first.to_ascii_lowercase(), first.to_ascii_uppercase(), text)
        .any(|at| text.get(at..at + part.len()).is_some_and(|it| it.eq_ignore_ascii_case(part)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_is_found_in_any_case_and_at_either_end() {
        for text in ["MySQL.user", "m my mYsql", "mysql"] {
            assert!(contains_ignoring_case(text.as_bytes(), "mysql"), "{text}");
        }
        for text in ["", "mysq", "my sql"] {
            assert!(!contains_ignoring_case(text.as_bytes(), "mysql"), "{text}");
        }
    }
}
