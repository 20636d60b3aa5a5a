//! Tells MariaDB's constant default expressions from those that it computes for each row.

use crate::catalog::Column;

/// Whether MariaDB may compute this default once, in the session that creates or alters the table.
/// `expression` is as the server prints it, and reads no column.
pub fn may_be_constant(type_name: &str, expression: &str) -> bool {
    /// The usual functions that it computes for each row.
    const PER_ROW: [&str; 5] = ["current_", "curdate(", "curtime(", "utc_", "uuid"];
    let expression = expression.to_ascii_lowercase();
    let is_in_row = ["text", "blob", "json"].iter().all(|it| !type_name.ends_with(it));
    is_in_row && PER_ROW.iter().all(|it| !expression.starts_with(it))
}

impl Column {
    /// Whether its default is an expression that [`may_be_constant`].
    pub fn may_have_constant_default(&self) -> bool {
        self.default.as_deref().is_some_and(|default| {
            // A backtick after a quote may be part of a string.
            let reads_column = default.split('\'').next().is_some_and(|it| it.contains('`'));
            default.ends_with(')') && !reads_column && may_be_constant(self.type_name(), default)
        })
    }
}
