//! Output for people. These macros replace the standard ones throughout the crate, so that a name
//! with control characters in it cannot move the cursor or change the terminal. Code that writes
//! escape sequences or data on purpose calls the `std::` macros.

use shardline_admin::terminal::escaped;
use std::io::Write;

macro_rules! print {
    ($($text:tt)+) => { std::print!("{}", shardline_admin::terminal::escaped(&format!($($text)+))) };
}

macro_rules! println {
    () => { std::println!() };
    ($($text:tt)+) => { std::println!("{}", shardline_admin::terminal::escaped(&format!($($text)+))) };
}

macro_rules! eprint {
    ($($text:tt)+) => { std::eprint!("{}", shardline_admin::terminal::escaped(&format!($($text)+))) };
}

macro_rules! eprintln {
    () => { std::eprintln!() };
    ($($text:tt)+) => { std::eprintln!("{}", shardline_admin::terminal::escaped(&format!($($text)+))) };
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
