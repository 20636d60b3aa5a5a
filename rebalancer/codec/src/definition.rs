//! Reads a table's exact definition. `SHOW CREATE TABLE` prints defaults and `ENUM` members in
//! utf8mb3, and rounds `FLOAT`, so those that may have changed are read from the column itself.

mod constant_defaults;
mod database_calls;
mod defaults;
mod shown;

pub use constant_defaults::stored_default_clauses;
pub use defaults::keeping_defaults;

use crate::{
    ColumnCodec, Endpoint, Query, ReadError, SESSION,
    query::{Row, bytes, text},
};
use constant_defaults::changed_defaults;
use data_encoding::HEXLOWER;
use database_calls::with_database_calls;
use defaults::{evaluate, have_defaults, unrounded_default};
use shardline_binlog::{Family, literal, undo::Generated};
use shardline_model::{
    session_defaults::is_proxy,
    sql::{quote_identifier, quote_qualified},
};
use shardline_mysql::connection::{self, Connection};
use shardline_syntax::ddl::{Column, ShownTable};
use shardline_value::{is_ascii, is_utf8};
use shown::PrintedTable;
use std::ops::Range;

const ENTER: &str = "SET @shardline_mode = @@sql_mode, @shardline_zone = @@time_zone, \
     @shardline_results = @@character_set_results, @shardline_quote = @@sql_quote_show_create, \
     sql_mode = '', time_zone = '+00:00', character_set_results = binary, sql_quote_show_create = 1";
const LEAVE: &str = "SET sql_mode = @shardline_mode, time_zone = @shardline_zone, \
     character_set_results = @shardline_results, sql_quote_show_create = @shardline_quote";

/// The parts of a column's definition as a CREATE TABLE in UTC needs them to store the same.
#[derive(Clone, Debug, Default)]
pub struct ExactColumn {
    /// What follows `DEFAULT`, unless that is NULL.
    pub default: Option<String>,
    /// The literals of an `ENUM` or `SET`.
    pub members: Vec<String>,
}

/// A base table or a sequence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableSchema {
    /// The database name.
    pub database: String,
    /// The table name.
    pub name: String,
    /// `CREATE TABLE` with an unqualified name, for a session with the [`crate::SESSION`] settings.
    pub create: String,
    /// The declared columns, in order.
    pub columns: Vec<ColumnSchema>,
}

/// A declared column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColumnSchema {
    /// The column name.
    pub name: String,
    /// The type's name in lower case, without its length.
    pub data_type: String,
    /// The exact type as a column definition has it, with its collation.
    pub declared_type: String,
    /// Whether it accepts NULL.
    pub is_nullable: bool,
    /// How to copy its values.
    pub codec: ColumnCodec,
    /// Whether an expression computes it. `ROW START` and `ROW END` are not expressions.
    pub generated: Generated,
    /// That expression, in parentheses; otherwise empty.
    pub expression: String,
    /// Whether its default is computed for each row.
    pub has_default_expression: bool,
    /// Whether it is the `ROW START` or `ROW END` of a system-versioned table.
    pub is_period: bool,
    /// Whether the default or the generation expression of another column reads it.
    pub is_read: bool,
}

impl TableSchema {
    /// The quoted name, with its database.
    pub fn qualified(&self) -> String {
        quote_qualified(&self.database, &self.name)
    }

    /// All columns but the virtual ones.
    pub fn stored_columns(&self) -> impl Iterator<Item = &ColumnSchema> {
        self.columns.iter().filter(|column| column.generated != Generated::Virtual)
    }

    /// The statement without what writes change, such as the table's next AUTO_INCREMENT value.
    pub fn comparable_definition(&self) -> String {
        ShownTable::parse(&self.create).comparable()
    }

    /// See [`ShownTable::comparable_lines`].
    pub fn comparable_lines(&self) -> std::collections::BTreeSet<String> {
        ShownTable::parse(&self.create).comparable_lines()
    }

    /// See [`ShownTable::kept_defaults`].
    pub fn kept_defaults(&self) -> String {
        ShownTable::parse(&self.create).kept_defaults()
    }
}

/// Reads a table's definition, and leaves the session's settings as they were. Members that may be
/// inexact need the CREATE TEMPORARY TABLES privilege.
///
/// # Errors
/// A statement fails, a column has an unknown type, or the table is altered meanwhile.
pub async fn read_table<Q: Query>(
    server: &mut Q,
    database: &str,
    name: &str,
) -> Result<TableSchema, ReadError<Q::Error>> {
    server.query(ENTER.as_bytes()).await?;
    let table = quote_qualified(database, name);
    let read = Reader { server: &mut *server, database, name, table }.read().await;
    let left = server.query(LEAVE.as_bytes()).await;
    let schema = read?;
    left?;
    Ok(schema)
}

/// Reads a table's definition with exact expressions and constraints. Unlike [`read_table`], it leaves
/// defaults and members as the server prints them.
///
/// # Errors
/// A statement fails, or its output cannot be parsed.
pub async fn read_expressions<Q: Query>(
    server: &mut Q,
    database: &str,
    name: &str,
) -> Result<String, ReadError<Q::Error>> {
    server.query(ENTER.as_bytes()).await?;
    let table = quote_qualified(database, name);
    let mut reader = Reader { server: &mut *server, database, name, table };
    let read = reader.show().await.and_then(|shown| reader.text(&shown));
    let left = server.query(LEAVE.as_bytes()).await;
    let definition = read?;
    left?;
    Ok(definition)
}

struct Reader<'a, Q> {
    server: &'a mut Q,
    database: &'a str,
    name: &'a str,
    /// The quoted and qualified name.
    table: String,
}

impl<Q: Query> Reader<'_, Q> {
    async fn show(&mut self) -> Result<PrintedTable, ReadError<Q::Error>> {
        let rows = self.query(format!("SHOW CREATE TABLE {}", self.table)).await?;
        let sql = rows.first().map(|row| bytes(row, 1).to_vec()).unwrap_or_default();
        let shown = PrintedTable::parse(sql).map_err(|error| self.inexact(error))?;
        with_database_calls(self.server, (self.database, self.name), shown).await
    }

    fn text(&self, shown: &PrintedTable) -> Result<String, ReadError<Q::Error>> {
        shown.text(0..shown.sql.len()).ok_or_else(|| self.inexact("not UTF-8"))
    }

    async fn read(mut self) -> Result<TableSchema, ReadError<Q::Error>> {
        let mut shown = self.show().await?;
        let described = self.query(format!("SHOW FULL COLUMNS FROM {}", self.table)).await?;
        let names = shown.columns.iter().map(|column| column.name.as_bytes());
        if !names.eq(described.iter().map(|row| bytes(row, 0))) {
            return Err(self.inexact("its columns changed meanwhile, or lack privileges"));
        }

        let mut columns = Vec::new();
        for (parts, row) in shown.columns.clone().iter().zip(&described) {
            let mut column = self.describe(&shown, parts, row)?;
            self.correct(&mut shown, parts, &column, &text(row, 2)).await?;
            if let Some((first, last)) = parts.members().first().zip(parts.members().last()) {
                let members = shown.text(first.start..last.end).unwrap_or_default();
                column.declared_type = format!("{}({members})", column.data_type);
            }
            if !bytes(row, 2).is_empty() {
                column.declared_type += &format!(" COLLATE {}", quote_identifier(&text(row, 2)));
            }
            columns.push(column);
        }
        let changed = changed_defaults(self.server, (self.database, self.name), &shown).await?;
        shown.edits.extend(changed.into_iter().map(|it| (it.span, it.exact)));
        self.add_reference_systems(&mut shown).await?;
        self.mark_dropped_defaults(&mut shown, &columns).await?;
        let create = self.text(&shown)?;
        let (database, name) = (self.database.to_owned(), self.name.to_owned());
        Ok(TableSchema { database, name, create, columns })
    }

    /// Adds [`ShownTable::NO_DEFAULT`]. MySQL prints no `DEFAULT NULL` for such a column, nor for any TEXT or BLOB.
    async fn mark_dropped_defaults(
        &mut self,
        shown: &mut PrintedTable,
        columns: &[ColumnSchema],
    ) -> Result<(), Q::Error> {
        let is_suspect = |(parts, column): &(&Column, &ColumnSchema)| {
            column.is_nullable && column.generated == Generated::No && !parts.has_default()
        };
        let suspects = shown.columns.iter().zip(columns).filter(is_suspect);
        let suspects = Vec::from_iter(suspects.map(|it| it.0));
        if suspects.is_empty() || have_defaults(self.server, &self.table, &suspects).await? {
            return Ok(());
        }
        for column in suspects {
            if !have_defaults(self.server, &self.table, &[column]).await? {
                let end = column.name_end;
                shown.edits.push((end..end, ShownTable::NO_DEFAULT.to_owned()));
            }
        }
        Ok(())
    }

    /// MariaDB does not print the `REF_SYSTEM_ID` of a spatial column.
    async fn add_reference_systems(&mut self, shown: &mut PrintedTable) -> Result<(), Q::Error> {
        let is_spatial = |it: &Column| {
            ["geom", "point", "linestring", "polygon"]
                .iter()
                .any(|part| it.type_name.contains(part))
        };
        if !shown.columns.iter().any(is_spatial)
            || !text(&self.query("SELECT VERSION()".to_owned()).await?.concat(), 0)
                .contains("MariaDB")
        {
            return Ok(());
        }
        let [database, name] =
            [self.database, self.name].map(|it| literal::text("utf8mb4", it.as_bytes()));
        let query = format!(
            "SELECT g_geometry_column, srid FROM information_schema.geometry_columns \
             WHERE f_table_schema = {database} AND f_table_name = {name} AND srid <> 0"
        );
        for row in self.query(query).await? {
            let column = shown.columns.iter().find(|it| it.name.as_bytes() == bytes(&row, 0));
            let end = column.map(|it| it.name_end + 1 + it.type_name.len());
            let attribute = format!(" /*M! REF_SYSTEM_ID={} */", text(&row, 1));
            shown.edits.extend(end.map(|end| (end..end, attribute)));
        }
        Ok(())
    }

    /// `row` is from `SHOW FULL COLUMNS`.
    fn describe(
        &self,
        shown: &PrintedTable,
        parts: &Column,
        row: &Row,
    ) -> Result<ColumnSchema, ReadError<Q::Error>> {
        let name = parts.name.clone();
        let data_type: String =
            text(row, 1).chars().take_while(char::is_ascii_alphanumeric).collect();
        let codec = ColumnCodec::of_type(&data_type, &text(row, 2))
            .ok_or_else(|| self.inexact(format!("column {name} has unknown type {data_type}")))?;
        let expression = parts.expression().and_then(|range| shown.text(range));
        let is_stored = text(row, 6).contains("STORED GENERATED");
        let generated = match expression {
            None => Generated::No,
            Some(_) if is_stored => Generated::Stored,
            Some(_) => Generated::Virtual,
        };
        let is_period = is_stored && expression.is_none();
        let expression = expression.unwrap_or_default();
        let is_read = shown.is_read(&name);
        Ok(ColumnSchema {
            name,
            data_type,
            declared_type: text(row, 1),
            is_nullable: bytes(row, 3) == b"YES",
            codec,
            generated,
            expression,
            has_default_expression: parts.has_default_expression(),
            is_period,
            is_read,
        })
    }

    /// Replaces the members and the default of a column where they may be inexact.
    async fn correct(
        &mut self,
        shown: &mut PrintedTable,
        parts: &Column,
        column: &ColumnSchema,
        collation: &str,
    ) -> Result<(), ReadError<Q::Error>> {
        let charset = collation.split('_').next().unwrap_or_default();
        let is_suspect = |range: &Range<usize>| may_be_inexact(&shown.sql[range.clone()], charset);
        if parts.members().iter().any(is_suspect) {
            let members = self.members(shown, column, parts.members().len()).await?;
            let members = members.iter().map(|member| string_literal(member, charset));
            shown.edits.extend(parts.members().iter().cloned().zip(members));
        }

        let Some(range) = parts.default_literal() else { return Ok(()) };
        let default = format!("DEFAULT({})", quote_identifier(&column.name));
        let exact = match column.data_type.as_str() {
            "float" => {
                let printed = String::from_utf8_lossy(&shown.sql[range.clone()]);
                let exact = unrounded_default(self.server, &self.table, &column.name, &printed);
                let Some(exact) = exact.await? else { return Ok(()) };
                exact
            }
            "char" | "varchar" | "binary" | "varbinary" | "enum" | "set" if is_suspect(&range) => {
                let constant = format!("CONVERT({default} USING binary)");
                let value = evaluate(self.server, &self.table, &constant).await?;
                string_literal(&value, charset)
            }
            // The defaults of TEXT and BLOB columns are stored as the expression that is shown.
            _ => return Ok(()),
        };
        shown.edits.push((range.clone(), exact));
        Ok(())
    }

    /// Reads the bytes of each member, by storing its number in a temporary copy of the column.
    async fn members(
        &mut self,
        shown: &PrintedTable,
        column: &ColumnSchema,
        count: usize,
    ) -> Result<Vec<Vec<u8>>, ReadError<Q::Error>> {
        // A proxy reads the definition of a temporary table, which may be its client's probe.
        let probe = ["_shardline_members", "_shardline_inner_members"]
            [usize::from(self.name == "_shardline_members")];
        let probe = quote_qualified(self.database, probe);
        let name = quote_identifier(&column.name);
        let copied =
            shown.columns.iter().filter(|it| it.name == column.name || shown.is_read(&it.name));
        let copied: Vec<_> = copied.map(|it| quote_identifier(&it.name)).collect();
        let number = |at: usize| if column.data_type == "set" { 1 << at } else { at as u64 + 1 };
        let values: Vec<_> = (0..count).map(|at| format!("({at}, {})", number(at))).collect();

        self.query(format!("DROP TEMPORARY TABLE IF EXISTS {probe}")).await?;
        self.query(create_probe(&probe, &copied.join(", "), &self.table)).await?;
        self.query(format!(
            "INSERT INTO {probe} ({PROBE_KEY}, {name}) VALUES {}",
            values.join(",")
        ))
        .await?;
        let rows = self
            .query(format!("SELECT {name} FROM {probe} ORDER BY {PROBE_KEY} LIMIT {count}"))
            .await?;
        self.query(format!("DROP TEMPORARY TABLE {probe}")).await?;
        Ok(rows.iter().map(|row| bytes(row, 0).to_vec()).collect())
    }

    async fn query(&mut self, sql: String) -> Result<Vec<Row>, Q::Error> {
        self.server.query(sql.as_bytes()).await
    }

    fn inexact(&self, reason: impl ToString) -> ReadError<Q::Error> {
        ReadError::Inexact { table: self.table.clone(), reason: reason.to_string() }
    }
}

/// Opens another session, in `database`. `None` unless the server is MariaDB itself.
async fn direct_connection(
    endpoint: &Endpoint,
    database: &str,
) -> Result<Option<Connection>, connection::Error> {
    let mut connection = Connection::open(endpoint).await?;
    if connection.family() != Family::Mariadb || is_proxy(connection.version()) {
        return Ok(None);
    }
    let database = quote_identifier(database);
    connection.one(&format!("{SESSION}, character_set_results = binary; USE {database}")).await?;
    Ok(Some(connection))
}

/// The primary key of a table from [`create_probe`].
pub(crate) const PROBE_KEY: &str = "_shardline_row";

/// Creates an empty temporary table with the types of `columns`. The derived table strips their
/// constraints. MySQL keeps default expressions, so the columns that those read must be included.
pub(crate) fn create_probe(probe: &str, columns: &str, table: &str) -> String {
    format!(
        "CREATE TEMPORARY TABLE {probe} ({PROBE_KEY} INT DEFAULT 0 PRIMARY KEY) \
         SELECT * FROM (SELECT {columns} FROM {table} LIMIT 0) AS types"
    )
}

/// Whether the conversion of a string to utf8mb3 may have changed it.
fn may_be_inexact(shown: &[u8], charset: &str) -> bool {
    let survives = if is_utf8(charset) {
        str::from_utf8(shown).is_ok()
    } else {
        // Other character sets may have two codes for an ASCII character, as `ujis` has for `~`.
        charset == "latin1" || (shown.is_ascii() && matches!(charset, "" | "ascii" | "binary"))
    };
    !survives || shown.contains(&b'?') || !shown.starts_with(b"'")
}

/// A member or default. The server takes a hexadecimal one as bytes in the column's character set.
fn string_literal(value: &[u8], charset: &str) -> String {
    let is_plain = |text: &str| {
        is_ascii(charset, value) && text.bytes().all(|it| it.is_ascii_alphanumeric() || it == b' ')
    };
    match str::from_utf8(value) {
        Ok(text)
            if (is_utf8(charset) || is_plain(text))
                && !text.contains(|it: char| it == '\\' || it < ' ') =>
        {
            format!("'{}'", text.replace('\'', "''"))
        }
        _ => format!("x'{}'", HEXLOWER.encode(value)),
    }
}
