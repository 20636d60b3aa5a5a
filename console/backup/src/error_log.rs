//! Finds the cause of a failure in a program's log. No I/O.

/// Maximum number of bytes that an error quotes from a log.
const SAID_BYTES_MAX: usize = 1_500;

/// Returns a log's lines from its first error on, as one line; without an error, its end. A server's
/// last line says only "Aborting".
pub(crate) fn error_lines(log: &str) -> String {
    let is_error = |line: &&str| line.contains("ERROR") || line.starts_with("error");
    let start = log.lines().find(is_error).and_then(|line| log.find(line));
    let start =
        start.unwrap_or_else(|| log.floor_char_boundary(log.len().saturating_sub(SAID_BYTES_MAX)));
    let lines =
        log[start..].lines().map(str::trim).filter(|it| is_error(it) || !it.contains("[Note]"));
    let mut text = Vec::from_iter(lines.filter(|it| !it.is_empty())).join("; ");
    text.truncate(text.floor_char_boundary(SAID_BYTES_MAX));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_quoted_from_its_first_error() {
        let log = "[Note] start\n[ERROR] No space\n[Note] shutdown\n[ERROR] Aborting\n";
        assert_eq!(error_lines(log), "[ERROR] No space; [ERROR] Aborting");
        assert_eq!(error_lines("killed\n"), "killed");
    }
}
