//! Extracts the plain single-session SQL from a `mysqltest` file.

/// Keywords of `mysqltest` commands, which are terminated like statements.
const COMMANDS: &[&str] = &[
    "let",
    "eval",
    "evalp",
    "inc",
    "dec",
    "echo",
    "sleep",
    "real_sleep",
    "source",
    "error",
    "exec",
    "system",
    "query",
    "query_vertical",
    "query_horizontal",
    "sorted_result",
    "vertical_results",
    "horizontal_results",
    "replace_result",
    "replace_column",
    "replace_regex",
    "remove_file",
    "copy_file",
    "move_file",
    "cat_file",
    "list_files",
    "chmod",
    "mkdir",
    "rmdir",
    "result_format",
    "character_set",
    "lowercase_result",
    "die",
    "skip",
    "file_exists",
    "change_user",
    "ping",
    "assert",
    "optimizer_trace",
    "output",
];
/// Commands after which the file needs another session or access to the host.
const LAST: &[&str] = &[
    "connect",
    "connection",
    "disconnect",
    "perl",
    "write_file",
    "append_file",
    "send",
    "reap",
    "exit",
];

/// Returns a file's statements up to the point where it needs more than one session.
pub(super) fn statements(text: &str) -> Vec<String> {
    up_to(text, LAST)
}

/// Returns the statements of all sessions, and anything else terminated like one.
pub(super) fn all(text: &str) -> Vec<String> {
    up_to(text, &[])
}

fn up_to(text: &str, last: &[&str]) -> Vec<String> {
    let mut found = Vec::new();
    let mut delimiter = ";".to_owned();
    let (mut statement, mut quote) = (String::new(), None);
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        let bare = line.trim();
        if statement.is_empty() {
            if bare.is_empty() || bare.starts_with('#') {
                continue;
            }
            if let Some(command) = bare.strip_prefix("--") {
                let mut words = command.split_whitespace();
                let word = words.next().unwrap_or_default().to_lowercase();
                if word == "delimiter" {
                    delimiter = words.next().unwrap_or(";").to_owned();
                }
                if last.contains(&word.as_str()) {
                    return found;
                }
                continue;
            }
            let word = bare.split(|letter: char| !letter.is_alphanumeric() && letter != '_').next();
            let word = word.unwrap_or_default().to_lowercase();
            if word == "if" || word == "while" {
                skip_block(bare, &mut lines);
                continue;
            }
            if bare == "}" {
                continue;
            }
        }
        // A line may end several statements.
        for letter in line.chars() {
            statement.push(letter);
            quote = match quote {
                Some(open) if open == letter => None,
                None if "'\"`".contains(letter) => Some(letter),
                quote => quote,
            };
            if quote.is_none() && statement.ends_with(&delimiter) {
                let text = statement[..statement.len() - delimiter.len()].trim().to_owned();
                statement.clear();
                let mut words = text.split_whitespace();
                let word = words.next().unwrap_or_default().to_lowercase();
                if word == "delimiter" {
                    delimiter = words.next().unwrap_or(";").to_owned();
                } else if last.contains(&word.as_str()) {
                    return found;
                } else if !text.is_empty() && !is_command(&word) {
                    found.push(text);
                }
            }
        }
        if statement.trim().is_empty() {
            statement.clear();
        } else {
            statement.push('\n');
        }
    }
    found
}

fn is_command(word: &str) -> bool {
    COMMANDS.contains(&word) || word.starts_with("enable_") || word.starts_with("disable_")
}

/// Skips the braced body of a conditional or a loop.
fn skip_block<'a>(first: &'a str, lines: &mut impl Iterator<Item = &'a str>) {
    let (mut depth, mut opened) = (0_i32, false);
    let mut line = Some(first);
    while let Some(text) = line {
        for letter in text.chars() {
            match letter {
                '{' => (depth, opened) = (depth + 1, true),
                '}' => depth -= 1,
                _ => {}
            }
        }
        if opened && depth <= 0 {
            return;
        }
        line = lines.next();
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn plain_sql_of_one_session_is_found() {
        let text = "# Note\n--source include/x.inc\nselect 1; select ';',\n 2;\nlet $a= 1;\nif ($a)\n{\n  drop table t;\n}\n\
                    --delimiter |\nselect 3|\n--connection other\nselect 4|\n";
        assert_eq!(super::statements(text), ["select 1", "select ';',\n 2", "select 3"]);
    }
}
