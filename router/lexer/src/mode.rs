//! The session settings that affect tokenizing and parsing.

/// The `sql_mode` flags, server version and character sets that affect how SQL is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SqlMode {
    /// `"x"` is an identifier.
    pub ansi_quotes: bool,
    /// A backslash in a string is not an escape character.
    pub no_backslash_escapes: bool,
    /// `||` concatenates.
    pub pipes_as_concat: bool,
    /// Whitespace is allowed between a function name and its parenthesis.
    pub ignore_space: bool,
    /// NOT binds like `!`.
    pub high_not_precedence: bool,
    /// Inserting 0 into an AUTO_INCREMENT column stores 0 instead of generating an id.
    pub no_auto_value_on_zero: bool,
    /// MariaDB reads an empty string literal or parameter as NULL.
    pub empty_string_is_null: bool,
    /// In an UPDATE on MariaDB, no assignment sees an earlier one.
    pub simultaneous_assignment: bool,
    /// The oldest server's version, in executable-comment form such as 101100.
    pub server_version: u32,
    /// Strings are in UTF-8 and compared as such. Otherwise only ASCII strings are evaluated.
    pub utf8: bool,
    /// Identifiers are in UTF-8, as in the catalog.
    pub utf8_names: bool,
}

impl Default for SqlMode {
    fn default() -> Self {
        Self {
            ansi_quotes: false,
            no_backslash_escapes: false,
            pipes_as_concat: false,
            ignore_space: false,
            high_not_precedence: false,
            no_auto_value_on_zero: false,
            empty_string_is_null: false,
            simultaneous_assignment: false,
            server_version: 101_100,
            utf8: true,
            utf8_names: true,
        }
    }
}

/// An `sql_mode` that this lexer does not support.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("sql_mode {0} changes the grammar and is not supported")]
pub struct SqlModeError(pub String);

impl SqlMode {
    /// Returns the default mode for a server version string such as `10.11.19-MariaDB` or `9.7.4`.
    /// MariaDB may prefix its version with `5.5.5-`.
    pub fn of_server(greeting: &str) -> Self {
        let version = greeting.strip_prefix("5.5.5-").unwrap_or(greeting);
        let mut numbers = version.split(|letter: char| !letter.is_ascii_digit());
        let mut number = || numbers.next().and_then(|text| text.parse::<u32>().ok());
        match (number(), number(), number()) {
            (Some(major), Some(minor), patch) if major < 1_000 && minor < 100 => {
                let server_version = major * 10_000 + minor * 100 + patch.unwrap_or(0).min(99);
                Self { server_version, ..Self::default() }
            }
            _ => Self::default(),
        }
    }

    /// Whether the servers are MariaDB, whose major version is 10 or higher.
    pub fn is_mariadb(self) -> bool {
        self.server_version >= 100_000
    }

    /// Whether a BEFORE INSERT trigger sees NULL in an omitted `NOT NULL` column without a default.
    pub fn shows_omitted_as_null(self) -> bool {
        let version = self.server_version;
        !matches!(version, 100_000..100_621 | 100_700..101_111 | 110_000..110_405 | 110_500..110_702)
    }

    /// Parses a value such as `ANSI_QUOTES,STRICT_TRANS_TABLES`, ignoring irrelevant modes.
    pub fn parse(text: &str) -> Result<Self, SqlModeError> {
        let mut mode = Self::default();
        for name in text.split(',').map(str::trim) {
            match name.to_ascii_uppercase().as_str() {
                "ANSI_QUOTES" => mode.ansi_quotes = true,
                "NO_BACKSLASH_ESCAPES" => mode.no_backslash_escapes = true,
                "PIPES_AS_CONCAT" => mode.pipes_as_concat = true,
                "IGNORE_SPACE" => mode.ignore_space = true,
                "HIGH_NOT_PRECEDENCE" => mode.high_not_precedence = true,
                "NO_AUTO_VALUE_ON_ZERO" => mode.no_auto_value_on_zero = true,
                "EMPTY_STRING_IS_NULL" => mode.empty_string_is_null = true,
                "SIMULTANEOUS_ASSIGNMENT" => mode.simultaneous_assignment = true,
                "ANSI" | "DB2" | "MSSQL" | "POSTGRESQL" | "MAXDB" => {
                    mode.ansi_quotes = true;
                    mode.pipes_as_concat = true;
                    mode.ignore_space = true;
                }
                "MYSQL40" | "MYSQL323" => mode.high_not_precedence = true,
                "ORACLE" => return Err(SqlModeError(name.to_owned())),
                _ => {}
            }
        }
        Ok(mode)
    }

    /// Like [`Self::parse`], but keeps the server version and character set flags.
    ///
    /// # Errors
    /// The mode changes the grammar.
    pub fn changed_to(self, text: &str) -> Result<Self, SqlModeError> {
        let Self { server_version, utf8, utf8_names, .. } = self;
        Ok(Self { server_version, utf8, utf8_names, ..Self::parse(text)? })
    }

    /// Whether the oldest supported server and a future one differ on a comment with this version.
    pub(crate) fn differs_by_version(self, version: u32, own: bool) -> bool {
        let (oldest, future) =
            if self.is_mariadb() { (100_600, 999_998) } else { (80_000, 99_998) };
        let runs = |server_version| Self { server_version, ..self }.executes(version, own);
        // MySQL's versions may have six digits too.
        let is_future_mysql = !self.is_mariadb() && !own && (100_000..999_999).contains(&version);
        runs(oldest) != runs(future)
            || runs(oldest) != self.executes(version, own)
            || is_future_mysql
    }

    /// Whether the server executes a comment with this version. MariaDB skips versions that it
    /// regards as newer MySQL syntax, unless the comment is its own (`/*M!`).
    pub(crate) fn executes(self, version: u32, own: bool) -> bool {
        let mariadb = self.is_mariadb();
        if version > self.server_version || (own && !mariadb) {
            return false;
        }
        !mariadb || own || !(50_700..=99_999).contains(&version)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn greetings_tell_which_comments_are_executed() {
        let version = |greeting: &str| SqlMode::of_server(greeting).server_version;
        assert_eq!(version("10.11.19-MariaDB-shardline-0.1.0"), 101_119);
        assert_eq!(version("5.5.5-11.4.2-MariaDB"), 110_402);
        assert_eq!(version("9.7.4-shardline-0.1.0"), 90_704);
        assert_eq!(version("8.4"), 80_400);
        assert_eq!(version("custom"), SqlMode::default().server_version);
        assert!(!SqlMode::of_server("9.7.4").executes(100_100, false));
    }
}
