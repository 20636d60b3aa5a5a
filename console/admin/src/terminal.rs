//! Escapes control characters in text that is printed to a terminal.

use std::borrow::Cow;

/// Escapes control characters other than line breaks and tabs as `\u001b`, a form that has the same
/// meaning inside a JSON string.
pub fn escape_control_characters(text: &str) -> Cow<'_, str> {
    let is_unsafe = |character: char| character.is_control() && !matches!(character, '\n' | '\t');
    if !text.contains(is_unsafe) {
        return Cow::Borrowed(text);
    }
    let shown = text.char_indices().map(|(at, character)| {
        match is_unsafe(character) && !text[at..].starts_with("\r\n") {
            true => format!("\\u{:04x}", u32::from(character)),
            false => character.to_string(),
        }
    });
    Cow::Owned(shown.collect())
}
