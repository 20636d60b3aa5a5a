//! Generated columns whose values depend on the session that computes them, like `DATE(timestamp)`.

use crate::{
    catalog::{Column, Table},
    sql::quote_identifier,
};
use data_encoding::HEXLOWER;

impl Table {
    /// Each generated column, with its expression as the servers print it.
    pub fn generated_columns(&self) -> impl Iterator<Item = (&Column, &str)> {
        let all = self.details.iter().flat_map(|it| &it.constraints.generated);
        all.filter_map(|(name, expression)| Some((self.column(name)?, expression.as_str())))
    }

    /// Whether a generated column or a functional index depends on the time zone.
    pub fn depends_on_time_zone(&self) -> bool {
        let mut all = self.details.iter().flat_map(|it| &it.constraints.generated);
        all.any(|(name, expression)| self.reads_time_zone(name, expression))
    }

    /// Whether the generated column with this name and expression does so directly.
    pub fn reads_time_zone(&self, name: &str, expression: &str) -> bool {
        let mut timestamps = self.columns.iter().filter(|it| it.type_name() == "timestamp");
        ["from_unixtime(", "unix_timestamp("].iter().any(|call| expression.contains(call))
            || timestamps
                .any(|it| it.name == name || expression.contains(&quote_identifier(&it.name)))
    }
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
