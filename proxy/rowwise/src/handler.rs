//! HANDLER statements. Each READ becomes a SELECT that continues after the key of the last row, so it
//! works on tables of every kind.

mod parse;

use crate::Value;
use data_encoding::HEXUPPER;
use parse::{Movement, Read};
use shardline_error::SqlError;
use shardline_model::{
    catalog::{Catalog, Column, Table},
    sql::{quote_identifier, quote_qualified},
};
use shardline_router::{lexer::SqlMode, plan::TableName};
use std::collections::BTreeMap;

/// Maximum number of open handlers in a session.
const OPEN_MAX: usize = 1_000;

/// A result row in the text protocol.
pub type TextRow = Vec<Option<Vec<u8>>>;

/// The open handlers of a session, by name.
#[derive(Debug, Default)]
pub struct Handlers(BTreeMap<String, Handler>);

#[derive(Debug)]
struct Handler {
    table: TableName,
    /// The columns of each index, by its name in lower case.
    indexes: BTreeMap<String, Vec<String>>,
    /// The index of the last READ; `None` for a table scan.
    index: Option<String>,
    position: Position,
}

#[derive(Debug, Default)]
enum Position {
    #[default]
    Unset,
    BeforeFirst,
    AfterLast,
    /// At this key, of which so many rows were read.
    At(TextRow, u64),
}

/// What the session must do for a statement.
#[derive(Debug)]
pub enum Step {
    /// Send OK.
    Done,
    /// Run these two queries, and give the rows of the second to [`Handlers::open`].
    Open(Opening, [String; 2]),
    /// Run this query, and give its rows to [`Handlers::read`].
    Read(Reading, Vec<u8>),
}

/// A HANDLER .. OPEN in progress.
#[derive(Debug)]
pub struct Opening(String, TableName);

/// A HANDLER .. READ in progress.
#[derive(Debug)]
pub struct Reading {
    read: Read,
    is_forward: bool,
    /// How many key columns follow the table's.
    keys: usize,
}

fn unknown(name: &str) -> SqlError {
    SqlError::of_program(1109, b"42S02", &format!("Unknown table '{name}' in HANDLER"))
}

impl Handlers {
    /// Begins a statement.
    ///
    /// # Errors
    /// It is invalid, or names an unknown handler or index.
    pub fn begin(
        &mut self,
        sql: &[u8],
        (mode, database): (SqlMode, Option<&str>),
        catalog: &Catalog,
    ) -> Result<Step, SqlError> {
        self.0.retain(|_, it| catalog.table(&it.table.database, &it.table.table).is_some());
        match parse::statement(sql, mode, database).map_err(|it| SqlError::refused(&it))? {
            parse::Statement::Open(name, _) if self.0.contains_key(&name) => Err(
                SqlError::of_program(1066, b"42000", &format!("Not unique table/alias: '{name}'")),
            ),
            parse::Statement::Open(..) if self.0.len() >= OPEN_MAX => Err(SqlError::not_supported(
                format!("a session has at most {OPEN_MAX} open handlers"),
                "close some with HANDLER .. CLOSE",
            )),
            parse::Statement::Open(name, table) => {
                let full = quote_qualified(&table.database, &table.table);
                let queries =
                    [format!("SELECT * FROM {full} LIMIT 0"), format!("SHOW INDEX FROM {full}")];
                Ok(Step::Open(Opening(name, table), queries))
            }
            parse::Statement::Close(name) => {
                self.0.remove(&name).map(|_| Step::Done).ok_or_else(|| unknown(&name))
            }
            parse::Statement::Read(read) => {
                let handler = self.0.get_mut(&read.name).ok_or_else(|| unknown(&read.name))?;
                let table = catalog.table(&handler.table.database, &handler.table.table);
                handler.query(table.ok_or_else(|| unknown(&read.name))?, read)
            }
        }
    }

    /// Completes an OPEN, given the result of SHOW INDEX.
    pub fn open(&mut self, Opening(name, table): Opening, rows: Vec<Vec<Option<String>>>) {
        let mut indexes = BTreeMap::<_, Vec<_>>::new();
        for row in rows {
            if let Some([Some(index), _, Some(column)]) = row.get(2..5) {
                indexes.entry(index.to_lowercase()).or_default().push(column.clone());
            }
        }
        self.0.insert(name, Handler { table, indexes, index: None, position: Position::Unset });
    }

    /// Completes a READ. Returns how many columns to remove from the end of the result.
    pub fn read(&mut self, Reading { read, is_forward, keys }: Reading, rows: &[TextRow]) -> usize {
        let Some(handler) = self.0.get_mut(&read.name) else { return keys };
        let is_lookup = matches!(read.movement, Movement::Key("=", _));
        let mut position = std::mem::take(&mut handler.position);
        for row in rows {
            let key = row[row.len().saturating_sub(keys)..].to_vec();
            position = match position {
                Position::At(last, count) if last == key => Position::At(key, count + 1),
                _ => Position::At(key, 1),
            };
        }
        handler.position = match (rows.len() as u64) < read.limit && !is_lookup {
            true if is_forward => Position::AfterLast,
            true => Position::BeforeFirst,
            false => position,
        };
        keys
    }
}

impl Handler {
    fn query(&mut self, table: &Table, read: Read) -> Result<Step, SqlError> {
        let index = read.index.as_ref().map(|name| name.to_lowercase());
        let mut names = match &index {
            None => Vec::new(),
            Some(name) => self.indexes.get(name).cloned().ok_or_else(|| {
                let given = read.index.as_deref().unwrap_or_default();
                let text = format!("Key '{given}' doesn't exist in table '{}'", read.name);
                SqlError::of_program(1176, b"42000", &text)
            })?,
        };
        if matches!(&read.movement, Movement::Key(_, values) if values.len() > names.len()) {
            let text = format!("Too many key parts specified; max {} parts allowed", names.len());
            return Err(SqlError::of_program(1070, b"42000", &text));
        }
        let more = table.primary_key().iter().filter(|name| !names.contains(name));
        names.extend(more.cloned().collect::<Vec<_>>());
        let columns: Vec<&Column> = names.iter().filter_map(|name| table.column(name)).collect();
        let continues = matches!(read.movement, Movement::Next | Movement::Previous);
        if std::mem::replace(&mut self.index, index.clone()) != index || !continues {
            self.position = Position::Unset;
        }
        let is_forward = match &read.movement {
            Movement::First | Movement::Next => true,
            Movement::Last | Movement::Previous => false,
            Movement::Key(operator, _) => !operator.starts_with('<'),
        };
        let mut offset = read.offset;
        let range = match (&read.movement, &self.position) {
            (Movement::Key(operator, values), _) => compare(
                columns.iter().map(|it| quote_identifier(&it.name)).zip(values.clone()),
                operator,
            ),
            (_, Position::At(key, count)) => {
                // Without a primary key, further rows may have the same key.
                let has_ties = is_forward && table.primary_key().is_empty();
                offset += if has_ties { *count } else { 0 };
                let parts = columns
                    .iter()
                    .zip(key)
                    .map(|(it, hex)| (sort_key(it), literal(it, hex.as_deref())));
                compare(
                    parts,
                    if has_ties {
                        ">="
                    } else if is_forward {
                        ">"
                    } else {
                        "<"
                    },
                )
            }
            (_, Position::AfterLast) if is_forward => "FALSE".into(),
            (_, Position::BeforeFirst) if !is_forward => "FALSE".into(),
            _ => "TRUE".into(),
        };
        let keys: String =
            columns.iter().map(|it| format!(", HEX(CAST({} AS BINARY))", sort_key(it))).collect();
        let direction = if is_forward { "" } else { " DESC" };
        let order: Vec<_> =
            columns.iter().map(|it| quote_identifier(&it.name) + direction).collect();
        let order = if order.is_empty() {
            String::new()
        } else {
            format!(" ORDER BY {}", order.join(", "))
        };
        let alias = quote_identifier(&read.name);
        // Only the index returns rows with equal keys in the same order each time.
        let forced = read.index.as_deref().filter(|_| table.primary_key().is_empty());
        let hint = forced
            .map_or(String::new(), |name| format!(" FORCE INDEX ({})", quote_identifier(name)));
        let head = format!(
            "SELECT {alias}.*{keys} FROM {} AS {alias}{hint} WHERE ",
            quote_qualified(&table.database, &table.name)
        );
        let end = format!("){order} LIMIT {offset}, {}", read.limit);
        let sql = [head.as_bytes(), &range, b" AND (", &read.condition, end.as_bytes()].concat();
        Ok(Step::Read(Reading { read, is_forward, keys: columns.len() }, sql))
    }
}

/// Returns an expression that compares as the column sorts.
fn sort_key(column: &Column) -> String {
    let name = quote_identifier(&column.name);
    match column.type_name() {
        "enum" | "set" | "bit" => name + "+0",
        "float" | "double" => name + "*1e0",
        _ => name,
    }
}

/// Returns the literal for a value of [`sort_key`], given its bytes in hexadecimal.
fn literal(column: &Column, hex: Option<&[u8]>) -> Vec<u8> {
    let Some(bytes) = hex.and_then(|hex| HEXUPPER.decode(hex).ok()) else { return "NULL".into() };
    let (kind, text) = (column.type_name(), String::from_utf8_lossy(&bytes).into_owned());
    let numbers = ["enum", "set", "bit", "float", "double", "decimal", "year"];
    let sql = match column.collation.as_ref().and_then(|name| name.split('_').next()) {
        _ if kind.ends_with("int") || numbers.contains(&kind) => text,
        Some(charset) => format!("_{charset} {}", Value::Binary(bytes).sql()),
        None if kind.starts_with("date") || kind.starts_with("time") => Value::Text(text).sql(),
        None => Value::Binary(bytes).sql(),
    };
    sql.into_bytes()
}

/// Compares key parts with values in index order, in which NULL comes first.
fn compare(parts: impl Iterator<Item = (String, Vec<u8>)>, operator: &str) -> Vec<u8> {
    let (mut cases, mut equal) = (Vec::new(), b"TRUE".to_vec());
    for (part, value) in parts {
        let is_null = value.eq_ignore_ascii_case(b"NULL");
        let beyond = match (&operator[..1], is_null) {
            (">", true) => Some(format!("{part} IS NOT NULL").into_bytes()),
            (">", false) => Some([format!("{part} > (").as_bytes(), &value, b")"].concat()),
            ("<", false) => {
                Some([format!("({part} <=> NULL OR {part} < (").as_bytes(), &value, b"))"].concat())
            }
            _ => None,
        };
        cases.extend(beyond.map(|beyond| [&equal[..], b" AND ", &beyond].concat()));
        let sign = if is_null { "<=>" } else { "=" };
        equal.extend([format!(" AND {part} {sign} (").as_bytes(), &value, b")"].concat());
    }
    cases.extend(operator.ends_with('=').then_some(equal));
    if cases.is_empty() {
        "FALSE".into()
    } else {
        [b"(", &cases.join(&b" OR "[..])[..], b")"].concat()
    }
}
