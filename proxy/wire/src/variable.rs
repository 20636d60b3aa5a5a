//! Interprets system variable values in text result sets.

/// Whether a boolean variable such as `read_only` is on. Most releases return 0 or 1. MariaDB 12
/// returns OFF, ON, or the name of a stricter level.
pub fn is_on(value: impl AsRef<[u8]>) -> bool {
    !matches!(value.as_ref(), b"0" | b"OFF")
}

#[cfg(test)]
mod tests {
    #[test]
    fn read_only_is_read_in_every_spelling() {
        assert_eq!(["0", "OFF"].map(super::is_on), [false; 2]);
        assert_eq!(["1", "ON", "NO_LOCK", "NO_LOCK_NO_ADMIN"].map(super::is_on), [true; 4]);
    }
}
