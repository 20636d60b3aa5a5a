//! Table definitions from `information_schema`. They are plain data: the caller runs the queries,
//! either those provided here or its own.

use super::{UndoError, sql_type::SqlType};
use crate::literal;

/// Prefix of trigger bodies that do nothing for the account that compensates and moves rows.
pub const CLIENT_ONLY_TRIGGER_PREFIX: &str = "BEGIN /*shardline:*/ IF USER()";

/// A table's definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableDefinition {
    /// The database name.
    pub database: String,
    /// The table name.
    pub table: String,
    /// The columns in table order, including generated and invisible ones.
    pub columns: Vec<ColumnDefinition>,
    /// Names of the primary key's columns.
    pub primary_key: Vec<String>,
    /// Whether an index has an expression for a part.
    pub has_functional_index: bool,
    /// The storage engine; empty for a view.
    pub engine: String,
    /// Whether the table is system-versioned (MariaDB's `WITH SYSTEM VERSIONING`).
    pub system_versioned: bool,
    /// Names of the table's triggers, except those that fire only for client statements.
    pub triggers: Vec<String>,
    /// Foreign keys to this table that cascade to child rows, as `constraint of database.table`.
    pub cascades: Vec<String>,
}

/// A column's definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColumnDefinition {
    /// The column name.
    pub name: String,
    /// The column type.
    pub kind: SqlType,
    /// Whether this is a generated column, and of which kind.
    pub generated: Generated,
    /// Whether the server sets it when the row changes (`ON UPDATE CURRENT_TIMESTAMP`).
    pub on_update: bool,
}

/// The kind of a generated column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Generated {
    /// An ordinary column, not generated.
    No,
    /// `VIRTUAL`: computed on read. Its value in the binlog may be stale.
    Virtual,
    /// `STORED`: computed when the row is written.
    Stored,
}

/// One row of a text result set; `None` is NULL.
pub type TextRow = Vec<Option<String>>;

/// Returns the queries whose results [`TableDefinition::from_rows`] expects, in order.
pub fn queries(database: &str, table: &str) -> [String; 5] {
    let is = |column: &str, name: &str| {
        // The first condition enables the server's lookup optimization; the second checks case.
        let name = literal::text("utf8mb4", name.as_bytes());
        format!("{column} = {name} AND CAST({column} AS BINARY) = CAST({name} AS BINARY)")
    };
    let of = |schema: &str, name: &str| format!("{} AND {}", is(schema, database), is(name, table));
    let this = of("TABLE_SCHEMA", "TABLE_NAME");
    [
        format!("SELECT ENGINE, TABLE_TYPE FROM information_schema.TABLES WHERE {this}"),
        format!(
            "SELECT COLUMN_NAME, DATA_TYPE, COLUMN_TYPE, CHARACTER_SET_NAME, \
             CHARACTER_OCTET_LENGTH, DATETIME_PRECISION, EXTRA \
             FROM information_schema.COLUMNS WHERE {this} ORDER BY ORDINAL_POSITION"
        ),
        format!(
            "SELECT COLUMN_NAME FROM information_schema.STATISTICS \
             WHERE {this} AND (INDEX_NAME = 'PRIMARY' OR COLUMN_NAME IS NULL) ORDER BY SEQ_IN_INDEX"
        ),
        format!(
            "SELECT TRIGGER_NAME FROM information_schema.TRIGGERS WHERE {} \
             AND ACTION_STATEMENT NOT LIKE '{CLIENT_ONLY_TRIGGER_PREFIX}%'",
            of("EVENT_OBJECT_SCHEMA", "EVENT_OBJECT_TABLE")
        ),
        format!(
            "SELECT CONSTRAINT_NAME, CONSTRAINT_SCHEMA, TABLE_NAME \
             FROM information_schema.REFERENTIAL_CONSTRAINTS WHERE {} \
             AND NOT (DELETE_RULE IN ('RESTRICT', 'NO ACTION') \
             AND UPDATE_RULE IN ('RESTRICT', 'NO ACTION'))",
            of("UNIQUE_CONSTRAINT_SCHEMA", "REFERENCED_TABLE_NAME")
        ),
    ]
}

impl TableDefinition {
    /// Whether it has a generated column or a functional index.
    pub fn has_expressions(&self) -> bool {
        self.has_functional_index || self.columns.iter().any(|it| it.generated != Generated::No)
    }

    /// Builds a definition from the results of [`queries`].
    pub fn from_rows(
        database: &str,
        table: &str,
        answers: [Vec<TextRow>; 5],
    ) -> Result<Self, UndoError> {
        let [tables, columns, keys, triggers, cascades] = answers;
        let full_name = || format!("{database}.{table}");
        let found = tables.first().ok_or_else(|| UndoError::NoDefinition { table: full_name() })?;
        let columns = columns.iter().map(|row| {
            ColumnDefinition::from_row(row).ok_or_else(|| UndoError::UnsupportedType {
                table: full_name(),
                column: at(row, 0).to_owned(),
                kind: at(row, 2).to_owned(),
            })
        });
        let (expressions, keys): (Vec<_>, Vec<_>) =
            keys.into_iter().partition(|row| at(row, 0).is_empty());
        let first = |rows: &[TextRow]| rows.iter().map(|row| at(row, 0).to_owned()).collect();
        Ok(Self {
            database: database.to_owned(),
            table: table.to_owned(),
            columns: columns.collect::<Result<_, _>>()?,
            primary_key: first(&keys),
            has_functional_index: !expressions.is_empty(),
            engine: at(found, 0).to_owned(),
            system_versioned: at(found, 1).eq_ignore_ascii_case("SYSTEM VERSIONED"),
            triggers: first(&triggers),
            cascades: cascades
                .iter()
                .map(|row| format!("{} of {}.{}", at(row, 0), at(row, 1), at(row, 2)))
                .collect(),
        })
    }

    /// Returns `database.table`.
    pub fn full_name(&self) -> String {
        format!("{}.{}", self.database, self.table)
    }

    /// Checks that changes to this table can be undone from the binlog. Call it before letting a
    /// transaction write to the table.
    pub fn check(&self) -> Result<(), UndoError> {
        let table = self.full_name();
        if !self.engine.eq_ignore_ascii_case("InnoDB") {
            return Err(UndoError::Engine { table, engine: self.engine.clone() });
        }
        if self.system_versioned {
            return Err(UndoError::SystemVersioned { table });
        }
        if !self.triggers.is_empty() {
            return Err(UndoError::Triggers { table, triggers: self.triggers.join(", ") });
        }
        if !self.cascades.is_empty() {
            return Err(UndoError::Cascades { table, constraints: self.cascades.join(", ") });
        }
        Ok(())
    }
}

impl ColumnDefinition {
    fn from_row(row: &TextRow) -> Option<Self> {
        let number = |place| at(row, place).parse::<u64>().unwrap_or(0);
        let extra = at(row, 6).to_ascii_uppercase();
        let kind = SqlType::from_text(at(row, 1), at(row, 2), at(row, 3), number(4), number(5))?;
        let generated = if extra.contains("VIRTUAL GENERATED") {
            Generated::Virtual
        } else if extra.contains("STORED GENERATED") || extra.contains("PERSISTENT") {
            Generated::Stored
        } else {
            Generated::No
        };
        let on_update = extra.contains("ON UPDATE");
        Some(Self { name: at(row, 0).to_owned(), kind, generated, on_update })
    }
}

fn at(row: &TextRow, place: usize) -> &str {
    row.get(place).and_then(Option::as_deref).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(values: &[&str]) -> TextRow {
        values.iter().map(|value| Some((*value).to_owned())).collect()
    }

    fn answers() -> [Vec<TextRow>; 5] {
        let columns = vec![
            row(&["id", "int", "int(10) unsigned", "", "", "", "auto_increment"]),
            row(&["v", "int", "int(11)", "", "", "", "VIRTUAL GENERATED"]),
            row(&["t", "timestamp", "timestamp(3)", "", "", "3", "on update current_timestamp(3)"]),
        ];
        let tables = vec![row(&["InnoDB", "BASE TABLE"])];
        [tables, columns, vec![row(&["id"])], Vec::new(), Vec::new()]
    }

    #[test]
    fn puts_rows_together() {
        let table = TableDefinition::from_rows("d", "t", answers()).expect("a definition");
        assert_eq!(table.check(), Ok(()));
        assert_eq!(table.columns[1].generated, Generated::Virtual);
        assert!(table.columns[2].on_update);
        assert_eq!(table.columns[2].kind, SqlType::Timestamp { digits: 3 });
    }

    #[test]
    fn tables_that_cannot_be_undone_are_refused() {
        let refused = |change: fn(&mut [Vec<TextRow>; 5])| {
            let mut answers = answers();
            change(&mut answers);
            let table = TableDefinition::from_rows("d", "t", answers);
            table.and_then(|table| table.check()).expect_err("refused").to_string()
        };
        assert!(refused(|a| a[3].push(row(&["trg"]))).contains("trg"));
        assert!(refused(|a| a[4].push(row(&["fk", "d", "child"]))).contains("fk of d.child"));
        assert!(refused(|a| a[0][0] = row(&["MyISAM", "BASE TABLE"])).contains("MyISAM"));
        assert!(refused(|a| a[0][0] = row(&["InnoDB", "SYSTEM VERSIONED"])).contains("versions"));
        assert!(refused(|a| a[1][0] = row(&["id", "xmltype", "xmltype"])).contains("xmltype"));
    }
}
