//! Wildcard patterns with `%` and `_`, as in LIKE and GRANT.

enum PatternPart {
    Letter(char),
    One,
    Any,
}

/// Whether all of `text` matches: `%` is any string, `_` is one character, and `\` escapes.
pub fn matches(pattern: &str, text: &str) -> bool {
    let mut letters = pattern.chars();
    let mut parts = Vec::new();
    while let Some(letter) = letters.next() {
        parts.push(match letter {
            '%' => PatternPart::Any,
            '_' => PatternPart::One,
            '\\' => PatternPart::Letter(letters.next().unwrap_or(letter)),
            letter => PatternPart::Letter(letter),
        });
    }
    // `reached[n]`: whether the parts so far match the first `n` characters of the text.
    let mut reached = vec![true];
    reached.resize(text.chars().count() + 1, false);
    for part in parts {
        let mut before = false;
        for (place, letter) in std::iter::once(None).chain(text.chars().map(Some)).enumerate() {
            let now = reached[place];
            reached[place] = match &part {
                PatternPart::Any => now || (place > 0 && reached[place - 1]),
                PatternPart::One => before,
                PatternPart::Letter(wanted) => before && letter == Some(*wanted),
            };
            before = now;
        }
    }
    reached.last().copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns() {
        for (pattern, text, expected) in [
            ("bank", "bank", true),
            ("bank", "Bank", false),
            ("b_nk", "bank", true),
            ("b\\_nk", "bank", false),
            ("b\\_nk", "b_nk", true),
            ("%", "", true),
            ("%a%a%a", "aaaa", true),
            ("%a%b", "aab", true),
            ("%a%b", "aaba", false),
            ("_", "", false),
            ("\\x\\", "x\\", true),
        ] {
            assert_eq!(matches(pattern, text), expected, "{pattern} {text}");
        }
    }
}
