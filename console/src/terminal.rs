//! Output for people. These macros replace the standard ones throughout the crate, so that a name
//! with control characters in it cannot move the cursor or change the terminal. Code that writes
//! escape sequences or data on purpose calls the `std::` macros.

use std::{borrow::Cow, io::Write};

macro_rules! print {
    ($($text:tt)+) => { std::print!("{}", $crate::terminal::escaped(&format!($($text)+))) };
}

macro_rules! println {
    () => { std::println!() };
    ($($text:tt)+) => { std::println!("{}", $crate::terminal::escaped(&format!($($text)+))) };
}

macro_rules! eprint {
    ($($text:tt)+) => { std::eprint!("{}", $crate::terminal::escaped(&format!($($text)+))) };
}

macro_rules! eprintln {
    () => { std::eprintln!() };
    ($($text:tt)+) => { std::eprintln!("{}", $crate::terminal::escaped(&format!($($text)+))) };
}

/// Replaces control characters other than line ends and tab by `\u001b` and the like, which means
/// the same inside a JSON string.
pub(crate) fn escaped(text: &str) -> Cow<'_, str> {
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

/// Prints a line for a process that must keep running when its output is closed: `up | head -1`.
pub(crate) fn announce(line: &str) {
    writeln!(std::io::stdout(), "{}", escaped(line)).ok();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_shown_as_text() {
        assert_eq!(escaped("a\x1b[2J\r\u{9b}é\t\n"), "a\\u001b[2J\\u000d\\u009bé\t\n");
        assert_eq!(escaped("a\r\nb"), "a\r\nb");
    }
}
