//! Terminal-safe output. These macros shadow the standard ones throughout the crate, so that a name
//! containing control characters cannot move the cursor or alter the terminal. Code that writes
//! escape sequences or raw data on purpose calls the `std::` macros.

use shardline_admin::terminal::escape_control_characters;
use std::io::Write;

macro_rules! print {
    ($($text:tt)+) => { std::print!("{}", shardline_admin::terminal::escape_control_characters(&format!($($text)+))) };
}

macro_rules! println {
    () => { std::println!() };
    ($($text:tt)+) => { std::println!("{}", shardline_admin::terminal::escape_control_characters(&format!($($text)+))) };
}

macro_rules! eprint {
    ($($text:tt)+) => { std::eprint!("{}", shardline_admin::terminal::escape_control_characters(&format!($($text)+))) };
}

macro_rules! eprintln {
    () => { std::eprintln!() };
    ($($text:tt)+) => { std::eprintln!("{}", shardline_admin::terminal::escape_control_characters(&format!($($text)+))) };
}

/// Prints a line and ignores write errors, for processes that must survive `up | head -1`.
pub(crate) fn announce(line: &str) {
    writeln!(std::io::stdout(), "{}", escape_control_characters(line)).ok();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_shown_as_text() {
        assert_eq!(
            escape_control_characters("a\x1b[2J\r\u{9b}é\t\n"),
            "a\\u001b[2J\\u000d\\u009bé\t\n"
        );
        assert_eq!(escape_control_characters("a\r\nb"), "a\r\nb");
    }
}
