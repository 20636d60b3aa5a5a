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

/// The results of `JSON_TYPE` that the text of a MySQL JSON value does not show.
pub const JSON_TYPES: [&str; 9] = [
    "INTEGER",
    "UNSIGNED INTEGER",
    "DECIMAL",
    "DATE",
    "TIME",
    "DATETIME",
    "TIMESTAMP",
    "BIT",
    "BLOB",
];

/// Selects a digit for each value in a MySQL document: its position in [`JSON_TYPES`] from 1, or 0.
/// The root comes first, then the elements of all arrays, and then the members of all objects.
pub fn json_types(document: &str) -> String {
    let names = JSON_TYPES.map(|name| format!("_utf8mb4'{name}'")).join(",");
    format!(
        "CONCAT_WS(_utf8mb4'',FIELD(JSON_TYPE({document}),{names}),\
         (SELECT JSON_ARRAYAGG(FIELD(JSON_TYPE(`json node`),{names})) \
         FROM JSON_TABLE(JSON_EXTRACT({document},_utf8mb4'$**[*]',_utf8mb4'$**.*'),\
         '$[*]' COLUMNS(`json node` JSON PATH '$')) AS `json nodes`))"
    )
}

/// What stores a negative zero in a `FLOAT`. MariaDB neither prints nor parses one, but rounds this
/// number to one. It is not equal to the stored value.
pub const FLOAT_NEGATIVE_ZERO: &str = "-1e-300";

/// Selects a `FLOAT` with all its digits, or [`FLOAT_NEGATIVE_ZERO`].
pub fn select_float(column: &str) -> String {
    format!("IF({column} = 0e0 AND ATAN2({column}, -1) < 0, {FLOAT_NEGATIVE_ZERO}, {column} * 1e0)")
}

/// Selects the text of a JSON column. On MySQL, a NUL byte and its [`json_types`] follow.
pub fn select_json(column: &str) -> String {
    let types = format!(",_utf8mb4 x'00',{}", json_types(column));
    // MariaDB skips this comment, unless the name ends it or begins another.
    let types = if column.contains('*') { types } else { format!("/*!80000 {types}*/") };
    format!("IFNULL(CONCAT({column}{types}),CONCAT({column}))")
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
