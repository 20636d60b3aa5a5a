//! The SQL of a comparison. The servers render and compare all values, so their collations apply,
//! and no encoder of the write path or of a copy takes part. No I/O.

use super::plan::Comparison;
use shardline_codec::set_equals;
use shardline_model::{
    catalog::Column,
    id::ShardId,
    sql::{json_types, quote_identifier},
};

/// Rows per page of a scan.
pub(super) const PAGE_ROWS: usize = 200;
/// Characters of a value that a report shows.
const SHOWN_CHARS: usize = 64;

/// A typed expression on a table's row.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Value {
    /// Its name in a report.
    pub(super) name: String,
    pub(super) sql: String,
    pub(super) kind: ValueKind,
}

/// The types whose values are written alike.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum ValueKind {
    Number,
    Float,
    Bits,
    /// ENUM and SET, which sort by number.
    Member,
    /// Dates, times and addresses.
    Quoted,
    Text,
    Json,
    Bytes,
}

impl Value {
    pub(super) fn of(column: &Column) -> Self {
        let kind = match column.type_name() {
            "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "decimal" | "year" => {
                ValueKind::Number
            }
            "float" | "double" => ValueKind::Float,
            "bit" => ValueKind::Bits,
            "enum" | "set" => ValueKind::Member,
            "date" | "time" | "datetime" | "timestamp" | "uuid" | "inet4" | "inet6" => {
                ValueKind::Quoted
            }
            "char" | "varchar" | "tinytext" | "text" | "mediumtext" | "longtext" => ValueKind::Text,
            "json" => ValueKind::Json,
            _ => ValueKind::Bytes,
        };
        Self { name: column.name.clone(), sql: quote_identifier(&column.name), kind }
    }

    /// Compares an ENUM or SET as text, for tables that number its members differently.
    pub(super) fn by_member_name(self) -> Self {
        if self.kind == ValueKind::Member { Self { kind: ValueKind::Text, ..self } } else { self }
    }

    /// A hash of the exact bytes of `values`.
    pub(super) fn digest(values: &[Self]) -> Self {
        let parts = list(values, |it| match it.kind {
            // A point has the bits. MariaDB does not print the sign of zero.
            ValueKind::Float => format!("IFNULL(HEX(POINT({},0)),'')", it.sql),
            _ => format!("IFNULL(SHA2(CAST({} AS BINARY),256),'')", it.exact()),
        });
        let documents = values.iter().filter(|it| it.kind == ValueKind::Json);
        let types: String =
            documents.map(|it| format!(",SHA2({},256)", json_types(&it.sql))).collect();
        let sql = format!("UNHEX(SHA2(CONCAT_WS(',',{parts}{types}),256))");
        Self { name: String::new(), sql, kind: ValueKind::Bytes }
    }

    /// The value in a form whose text loses nothing.
    fn exact(&self) -> String {
        let sql = &self.sql;
        match self.kind {
            ValueKind::Float => format!("({sql}*1e0)"),
            ValueKind::Bits | ValueKind::Member => format!("CAST({sql} AS UNSIGNED)"),
            ValueKind::Quoted | ValueKind::Json => {
                format!("CAST({sql} AS CHAR CHARACTER SET utf8mb4)")
            }
            ValueKind::Number | ValueKind::Text | ValueKind::Bytes => sql.clone(),
        }
    }

    /// An expression for the value's SQL literal. It is NULL beyond `max_allowed_packet`.
    pub(super) fn literal(&self) -> String {
        let value = self.exact();
        let parts = match self.kind {
            ValueKind::Number | ValueKind::Float | ValueKind::Bits | ValueKind::Member => {
                value.clone()
            }
            ValueKind::Quoted => format!("QUOTE({value})"),
            ValueKind::Text | ValueKind::Json => {
                format!("'_',CHARSET({value}),' x',QUOTE(HEX({value}))")
            }
            ValueKind::Bytes => format!("'x',QUOTE(HEX({value}))"),
        };
        format!("IF({value} IS NULL,'NULL',CONCAT({parts}))")
    }

    /// An expression for the value as a report shows it.
    pub(super) fn display(&self) -> String {
        let text = format!("LEFT(CAST({} AS CHAR CHARACTER SET utf8mb4),{SHOWN_CHARS})", self.sql);
        match self.kind {
            ValueKind::Number | ValueKind::Float | ValueKind::Bits | ValueKind::Quoted => {
                self.literal()
            }
            ValueKind::Member | ValueKind::Text | ValueKind::Json => format!("QUOTE({text})"),
            ValueKind::Bytes => format!("LEFT({},{SHOWN_CHARS})", self.literal()),
        }
    }
}

/// Joins an expression for each value with commas.
pub(super) fn list(values: &[Value], expression: impl Fn(&Value) -> String) -> String {
    values.iter().map(expression).collect::<Vec<_>>().join(",")
}

/// The condition that the leading `values` equal `literals`.
pub(super) fn equal(values: &[Value], literals: &[String]) -> String {
    let terms = values.iter().zip(literals).map(|(it, literal)| match it.kind {
        ValueKind::Member if literal != "NULL" => set_equals(&it.sql, literal),
        _ => format!("{}<=>{literal}", it.sql),
    });
    terms.collect::<Vec<_>>().join(" AND ")
}

/// Names a row by the results of [`Value::display`].
pub(super) fn describe(values: &[Value], texts: &[String]) -> String {
    let pairs = values.iter().zip(texts).map(|(it, text)| format!("{}={text}", it.name));
    format!("({})", pairs.collect::<Vec<_>>().join(", "))
}

/// A source row, as SQL literals.
#[derive(Debug)]
pub(super) struct SourceRow {
    /// The shard that should have its match, if that is known.
    pub(super) route: Option<ShardId>,
    pub(super) key: Vec<String>,
    pub(super) values: Vec<String>,
}

impl Comparison {
    /// Selects the source rows for [`Self::parse`].
    pub(super) fn select(&self, condition: &str) -> String {
        let route = self.route.as_deref().unwrap_or("-1");
        let (key, values) =
            (list(&self.key, Value::literal), list(&self.source.values, Value::literal));
        let condition = self.without_exempt(condition);
        format!("SELECT {route},{key},{values} FROM {} WHERE {condition}", self.source.table)
    }

    /// Restricts a condition to the source rows that need a match.
    pub(super) fn without_exempt(&self, condition: &str) -> String {
        let required = self.source.values.iter().take(self.required);
        let required: String = required.map(|it| format!(" AND {} IS NOT NULL", it.sql)).collect();
        format!("({condition}){required}")
    }

    /// Selects the page of source rows after the key `last`, or the first page if that is empty.
    pub(super) fn select_page(&self, last: &[String]) -> String {
        // The servers use no index for a comparison of rows.
        let after = self.key.iter().zip(last).rfold(None, |rest, (value, literal)| {
            // A server sorts a SET by its unsigned number, but compares another.
            let sql =
                if value.kind == ValueKind::Member { value.exact() } else { value.sql.clone() };
            let tie = rest.map(|rest| format!(" OR {sql}={literal} AND ({rest})"));
            Some(format!("{sql}>{literal}{}", tie.unwrap_or_default()))
        });
        let order = list(&self.key, |it| it.sql.clone());
        format!(
            "{} ORDER BY {order} LIMIT {PAGE_ROWS}",
            self.select(after.as_deref().unwrap_or("TRUE"))
        )
    }

    pub(super) fn parse(&self, mut row: Vec<String>) -> SourceRow {
        let values = row.split_off(1 + self.key.len());
        let key = row.split_off(1);
        SourceRow { route: row[0].parse().ok().map(ShardId), key, values }
    }

    /// Selects `tag` if the target has a match for the row.
    pub(super) fn select_match(&self, row: &SourceRow, tag: usize) -> String {
        let condition = equal(&self.target.values, &row.values);
        format!("SELECT {tag} FROM {} WHERE {condition} LIMIT 1", self.target.table)
    }
}
