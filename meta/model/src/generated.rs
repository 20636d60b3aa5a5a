//! Generated columns whose values depend on the session that computes them, like `DATE(timestamp)`.

use crate::{
    catalog::{Column, Table},
    replay::{UNLOGGED_VARIABLES, UnloggedVariable},
    sql::quote_identifier,
};
use data_encoding::HEXLOWER;

/// How the servers print the operations that convert a string to a date.
const DATE_OPERATIONS: [&str; 10] = [
    " as date",
    "date(",
    "day(",
    "days(",
    "dayof",
    "week(",
    "month(",
    "quarter(",
    "year(",
    " interval ",
];

/// A server computes a quotient to this many decimal places, even if it shows fewer.
const QUOTIENT_DIGITS: u8 = 9;

impl Table {
    /// Each generated column, with its expression as the servers print it.
    pub fn generated_columns(&self) -> impl Iterator<Item = (&Column, &str)> {
        let all = self.details.iter().flat_map(|it| &it.constraints.generated);
        all.filter_map(|(name, expression)| Some((self.column(name)?, expression.as_str())))
    }

    /// Whether a column of the shard key is generated.
    pub fn has_generated_shard_key(&self) -> bool {
        self.key_column_names().iter().any(|name| self.column(name).is_some_and(|it| it.generated))
    }

    /// Whether a generated column or a functional index depends on the time zone or the SQL mode.
    pub fn depends_on_session(&self) -> bool {
        self.depends_on_time_zone() || self.parses_dates()
    }

    /// Whether a generated column or a functional index depends on the time zone.
    pub fn depends_on_time_zone(&self) -> bool {
        let mut all = self.details.iter().flat_map(|it| &it.constraints.generated);
        all.any(|(name, expression)| self.reads_time_zone(name, expression))
    }

    /// Whether computing a generated column again may give another value.
    pub fn has_unstable_columns(&self) -> bool {
        self.depends_on_session() || self.depends_on_opening_session() || self.computes_dates()
    }

    /// Whether a generated column depends on a variable of the session that made the server open
    /// the table, which need not be the one that writes.
    pub fn depends_on_opening_session(&self) -> bool {
        self.generated_columns().any(|(column, expression)| {
            let mut variables = UNLOGGED_VARIABLES.iter().filter(|it| it.is_fixed_at_open);
            variables.any(|it| {
                expression.contains(it.operator)
                    && (it.name != "div_precision_increment" || keeps_all_digits(column))
            })
        })
    }

    /// Returns a generated column whose values may depend on this value of a variable that the
    /// binary log omits.
    pub fn column_changed_by(&self, variable: &UnloggedVariable, value: &str) -> Option<&Column> {
        let mut users = self.generated_columns().filter(|(_, it)| it.contains(variable.operator));
        let found = users.find(|(column, expression)| {
            // Rounding hides the last digits of a quotient, unless an operation scales them up.
            let is_rounded = value != "0"
                && !keeps_all_digits(column)
                && expression.matches(" / ").count() == 1
                && !expression.contains(" * ");
            variable.name != "div_precision_increment" || !is_rounded
        });
        found.map(|(column, _)| column)
    }

    /// Whether a generated column makes a date of a string. The SQL mode decides which are valid.
    fn parses_dates(&self) -> bool {
        self.computes_dates_from(|it| it.collation.is_some())
    }

    /// Whether a generated column may meet a zero or invalid date, for which each SQL mode has its own result.
    pub fn computes_dates(&self) -> bool {
        self.computes_dates_from(|it| it.type_name() != "timestamp")
    }

    fn computes_dates_from(&self, is_source: fn(&Column) -> bool) -> bool {
        self.generated_columns().any(|(column, expression)| {
            let mut sources = self.columns.iter().filter(|it| is_source(it));
            // Every other part is a quoted name.
            let mut code = expression.split('`').step_by(2);
            (column.type_name().starts_with("date")
                || code.any(|part| DATE_OPERATIONS.iter().any(|it| part.contains(it))))
                && sources.any(|it| reads_value(expression, &it.name))
        })
    }

    /// Whether the generated column with this name and expression reads the time zone directly.
    pub fn reads_time_zone(&self, name: &str, expression: &str) -> bool {
        let mut timestamps = self.columns.iter().filter(|it| it.type_name() == "timestamp");
        ["from_unixtime(", "unix_timestamp("].iter().any(|call| expression.contains(call))
            || timestamps.any(|it| it.name == name || reads_value(expression, &it.name))
    }
}

fn keeps_all_digits(column: &Column) -> bool {
    let scale = column.column_type.split([',', ')']).nth(1).and_then(|it| it.parse::<u8>().ok());
    !column.type_name().ends_with("int") && scale.is_none_or(|it| it >= QUOTIENT_DIGITS)
}

/// Whether an expression, as the servers print it, does more with a column than test it for NULL.
pub fn reads_value(expression: &str, column: &str) -> bool {
    let name = quote_identifier(column);
    expression.match_indices(&name).any(|(at, _)| {
        let (before, after) = (&expression[..at], &expression[at + name.len()..]);
        // MariaDB prints `(a + b) IS NULL` without parentheses.
        let is_operand = before.is_empty()
            || ["(", ",", " and ", " or ", " when "].iter().any(|it| before.ends_with(it));
        !(is_operand && (after.starts_with(" is null") || after.starts_with(" is not null")))
    })
}

/// Builds the SQL for *fingerprints*, which are the same in every session. One has 32 hexadecimal
/// digits: 16 identify a generated column of a row, and 16 its value. They are a stored format.
#[derive(Clone, Debug)]
pub struct FingerprintSql {
    table: String,
    row: Vec<String>,
}

impl FingerprintSql {
    /// Starts with no columns.
    pub fn new(database: &str, table: &str) -> Self {
        Self { table: format!("{database}\0{table}"), row: Vec::new() }
    }

    /// Adds the next column that is not generated.
    pub fn add_column(&mut self, name: &str, is_timestamp: bool) {
        self.row.push(self.hash(name, is_timestamp));
    }

    /// The fingerprint of a generated column.
    pub fn of(&self, name: &str, is_timestamp: bool) -> String {
        format!(
            "CONCAT(LEFT(CONVERT(MD5(CONCAT_WS(x'2c',x'{}',{})) USING ascii),16),LEFT({},16))",
            HEXLOWER.encode(format!("{}\0{name}", self.table).as_bytes()),
            self.row.join(","),
            self.hash(name, is_timestamp)
        )
    }

    fn hash(&self, name: &str, is_timestamp: bool) -> String {
        let column = quote_identifier(name);
        let value = if is_timestamp { format!("UNIX_TIMESTAMP({column})") } else { column };
        // PAD_CHAR_TO_FULL_LENGTH adds spaces.
        format!("CONVERT(IFNULL(MD5(RTRIM(CAST({value} AS BINARY))),REPEAT('0',32)) USING ascii)")
    }
}

#[cfg(test)]
mod tests {
    use super::reads_value;

    #[test]
    fn a_null_test_does_not_read_the_value() {
        for expression in ["`at` is null", "if((`at` is not null),`id`,NULL)", "`other`"] {
            assert!(!reads_value(expression, "at"), "{expression}");
        }
        for expression in ["if(`at` is null,0,hour(`at`))", "1 / `at` is null", "`at`"] {
            assert!(reads_value(expression, "at"), "{expression}");
        }
    }
}
