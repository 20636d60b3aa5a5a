//! Quotes identifiers and string literals. Which escaping rule is right depends on the SQL mode of
//! the session that reads the text, so each rule has its own function. Also builds `KILL`.

/// Quotes an identifier with backticks.
pub fn quote_identifier(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// `` `database`.`name` ``.
pub fn quote_qualified(database: &str, name: &str) -> String {
    format!("{}.{}", quote_identifier(database), quote_identifier(name))
}

/// A string literal for a session without `NO_BACKSLASH_ESCAPES`.
pub fn quote_string(text: &str) -> String {
    format!("'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

/// A string literal of standard SQL, in which a backslash is an ordinary character.
pub fn quote_standard_string(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// The statement that interrupts a connection's running statement.
///
/// On MariaDB, a plain `KILL` ends the semisynchronous wait of a whole commit group, whose clients
/// then get OK for commits that no replica has. `KILL SOFT` leaves that wait alone, as MySQL's
/// `KILL` does. Only MariaDB reads the comment.
pub fn kill_query(connection: impl std::fmt::Display) -> String {
    format!("KILL /*M! SOFT */ QUERY {connection}")
}

/// The statement that closes a connection. As with [`kill_query`], its commit keeps waiting.
pub fn kill_connection(connection: impl std::fmt::Display) -> String {
    format!("KILL /*M! SOFT */ CONNECTION {connection}")
}

/// Selects the text of a MySQL JSON value. Dates and times in it print as strings do. If it may have
/// some, a NUL byte follows, and then the paths of the real strings that look like them.
pub fn select_json(value: &str) -> String {
    let strings = ["____-__-__", "%:__:__.______"]
        .map(|pattern| format!("JSON_SEARCH({value},_utf8mb4'all',_utf8mb4'{pattern}')"));
    format!(
        "IF(/*M! TRUE OR */ {value}<=>JSON_EXTRACT(CONCAT({value}),_utf8mb4'$'),{value},\
         IFNULL(CONCAT({value},_utf8mb4 x'00',JSON_ARRAY({})),{value}))",
        strings.join(",")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rule_escapes_its_own_characters() {
        assert_eq!(quote_qualified("a`b", "c.d"), "`a``b`.`c.d`");
        assert_eq!(quote_string(r"a'\b"), r"'a''\\b'");
        assert_eq!(quote_standard_string(r"a'\b"), r"'a''\b'");
    }
}
