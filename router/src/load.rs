//! Routes the lines of a LOAD DATA LOCAL INFILE to shards. Lines are forwarded unchanged, so the
//! servers parse them as usual; only ids from the cluster's sequence are inserted.

mod rows;

pub use crate::lexer::lines::{Format, Line, LineSplitter, Value};
pub use rows::LoadRows;
pub(crate) use rows::LoadedColumn;

use crate::{lexer::SqlMode, plan::Refusal, planner::insert::bind::no_owner};
use data_encoding::HEXLOWER;
use shardline_model::{
    catalog::{ColocationGroup, Table},
    id::{ShardId, TableId},
    key::{Key, KeyPart, KeyType, KeyUse, Literal},
    predicate,
    sql::quote_identifier,
};
use std::{borrow::Cow, ops::Range, sync::Arc};

/// How the lines of one LOAD DATA file are routed and rewritten.
#[derive(Clone, Debug, PartialEq)]
pub struct Load {
    /// The file name as the client gave it.
    pub file: Vec<u8>,
    /// The FIELDS and LINES format.
    pub format: Format,
    /// Number of leading lines to skip (IGNORE n LINES).
    pub skipped: u64,
    /// Fields are read into user variables.
    pub assigns_variables: bool,
    /// How to load the lines with INSERT statements instead, if the statement allows that.
    pub rows: Option<LoadRows>,
    /// Whether that is the only way, whatever foreign keys and triggers the table has.
    pub needs_rows: bool,
    /// Routing information; None unless the table is sharded.
    pub(crate) home: Option<LoadRouting>,
    /// The AUTO_INCREMENT column, when the cluster's sequence fills it.
    pub(crate) ids: Option<LoadIdColumn>,
}

/// Routing information for a sharded table.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct LoadRouting {
    pub(crate) table: Arc<Table>,
    pub(crate) group: Arc<ColocationGroup>,
    pub(crate) key: Vec<KeyColumn>,
    /// The types of the shard key columns.
    pub(crate) types: Vec<KeyType>,
    /// The file's character set; None means the database default.
    pub(crate) charset: Option<String>,
}

/// A column of the shard key.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct KeyColumn {
    pub(crate) name: String,
    pub(crate) source: KeySource,
}

/// The source of a shard key column's values.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum KeySource {
    Field(usize),
    /// The column is not loaded and takes this default.
    Default(KeyPart),
    /// The AUTO_INCREMENT id, generated or from the file.
    Id,
}

/// An AUTO_INCREMENT column that the cluster's sequence fills.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct LoadIdColumn {
    pub(crate) table: TableId,
    pub(crate) column: String,
    /// The column's field index; None if the column is not loaded.
    pub(crate) field: Option<usize>,
    /// Explicit values are refused.
    pub(crate) only_generated: bool,
    pub(crate) mode: SqlMode,
}

/// The routing result for one line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoutedLine {
    /// The destination.
    pub owner: LineOwner,
    /// The line's AUTO_INCREMENT value.
    pub id: LineId,
}

/// Which shard gets a line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LineOwner {
    /// Every shard that has the table.
    All,
    /// This shard.
    Shard(ShardId),
    /// A server must convert the shard key first. Holds its values as a comma-separated SQL list.
    AskServer(String),
}

/// Statements that let a server compute the shard of each line, using a temporary table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnerQueries {
    /// Creates the table.
    pub create: String,
    /// Prefix for one `(number, key values)` per line. Converts values as LOAD DATA LOCAL does.
    pub insert: String,
    /// Returns each line's shard number in the order of the lines, or -1 if it has no shard.
    pub select: String,
    /// Drops the table.
    pub drop: String,
    /// The name of the table that is loaded.
    pub table: String,
}

/// The AUTO_INCREMENT value of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineId {
    /// The cluster's sequence is not involved.
    None,
    /// A generated id, which is written into the line.
    Generated(u64),
    /// An id from the file; the sequence must advance past it.
    Explicit(u64),
}

/// Why a line could not be routed.
#[derive(Clone, Debug, PartialEq)]
pub enum LineRouteError {
    /// The line needs an id from this table's sequence.
    NeedsId(TableId),
    /// The line cannot be loaded.
    Refused(Refusal),
}

/// Whether a server reads all UTF-8 text unchanged in this character set. utf8mb3 truncates at
/// 4-byte characters, and binary does not decode at all.
fn is_utf8(charset: &str) -> bool {
    charset.eq_ignore_ascii_case("utf8mb4")
}

impl Load {
    /// Whether the database's character set is needed: the table is sharded and none is given.
    pub fn asks_for_charset(&self) -> bool {
        self.home.as_ref().is_some_and(|home| home.charset.is_none())
    }

    /// Returns the statements for lines that are [`LineOwner::AskServer`].
    pub fn owner_queries(&self) -> Option<OwnerQueries> {
        let LoadRouting { table, group, types, .. } = self.home.as_ref()?;
        let names: Vec<String> = (1..=types.len()).map(|number| format!("k{number}")).collect();
        let mut columns = String::new();
        for (name, column) in names.iter().zip(table.key_column_names()) {
            let column = table.column(column)?;
            let collation = column.collation.as_deref().map(quote_identifier);
            let collation = collation.map(|name| format!(" COLLATE {name}")).unwrap_or_default();
            let null = if column.nullable { "NULL" } else { "NOT NULL" };
            columns.push_str(&format!(", {name} {}{collation} {null}", column.column_type));
        }
        let keys = format!("{}.`_shardline_load_keys`", quote_identifier(&table.database));
        let owner = predicate::owner_sql(&group.placement, types, &names);
        Some(OwnerQueries {
            create: format!("CREATE TEMPORARY TABLE {keys} (line BIGINT PRIMARY KEY{columns})"),
            insert: format!("INSERT IGNORE INTO {keys} VALUES "),
            select: format!("SELECT {owner} FROM {keys} ORDER BY line LIMIT {}", u64::MAX),
            drop: format!("DROP TEMPORARY TABLE {keys}"),
            table: table.name.clone(),
        })
    }

    /// Returns the table's sequence; None if the cluster generates no ids for it.
    pub fn sequence(&self) -> Option<TableId> {
        self.ids.as_ref().map(|ids| ids.table)
    }

    /// Routes a line, taking the first of `ids` if it needs one. `charset` is the file's character
    /// set if the statement names none.
    ///
    /// # Errors
    /// [`LineRouteError`].
    pub fn place(
        &self,
        line: &Line<'_>,
        ids: &mut Range<u64>,
        charset: &str,
    ) -> Result<RoutedLine, LineRouteError> {
        let id = match &self.ids {
            Some(column) => column.id(line, ids)?,
            None => LineId::None,
        };
        let owner = match &self.home {
            Some(home) => home.owner(line, id, charset).map_err(LineRouteError::Refused)?,
            None => LineOwner::All,
        };
        if let LineId::Generated(_) = id {
            ids.start += 1;
        }
        Ok(RoutedLine { owner, id })
    }

    /// Appends the line as it is sent to its shard, with any generated id.
    pub fn write(&self, line: &Line<'_>, id: LineId, text: &mut Vec<u8>) {
        match (id, self.ids.as_ref().and_then(|ids| ids.field)) {
            (LineId::Generated(id), Some(field)) => line.copy_with(field, id, text),
            (LineId::Generated(id), None) => line.copy_behind(id, text),
            (LineId::None | LineId::Explicit(_), _) => line.copy(text),
        }
    }
}

impl LoadIdColumn {
    fn id(&self, line: &Line<'_>, ids: &Range<u64>) -> Result<LineId, LineRouteError> {
        let refuse = |reason: String, hint: &str| {
            Err(LineRouteError::Refused(Refusal::not_supported(reason, hint)))
        };
        let column = &self.column;
        let explicit = match self.field.map(|field| line.value(field)) {
            None | Some(Some(Value::Null)) => None,
            Some(None) => {
                return refuse(
                    format!(
                        "line {} has no value for AUTO_INCREMENT column '{column}'",
                        line.number_in_file
                    ),
                    "list only columns that every line has",
                );
            }
            Some(Some(Value::Text(text))) => {
                let number =
                    std::str::from_utf8(&text).ok().and_then(|text| text.parse::<u64>().ok());
                match number {
                    Some(0) if !self.mode.no_auto_value_on_zero => None,
                    Some(number) => Some(number),
                    None if text.is_empty() && !self.mode.no_auto_value_on_zero => None,
                    None => {
                        return refuse(
                            format!(
                                "the value of AUTO_INCREMENT column '{column}' in line {} is not a plain number",
                                line.number_in_file
                            ),
                            "use an unsigned integer, or \\N to generate an id",
                        );
                    }
                }
            }
        };
        match explicit {
            Some(_) if self.only_generated => refuse(
                format!(
                    "line {} has an explicit value for '{column}'; only generated ids are \
                     guaranteed unique across shards",
                    line.number_in_file
                ),
                "omit the column, or SET shardline_allow_explicit_ids = 1 if the values are unique",
            ),
            Some(number) => Ok(LineId::Explicit(number)),
            None if ids.is_empty() => Err(LineRouteError::NeedsId(self.table)),
            None => Ok(LineId::Generated(ids.start)),
        }
    }
}

impl LoadRouting {
    fn owner(&self, line: &Line<'_>, id: LineId, charset: &str) -> Result<LineOwner, Refusal> {
        let charset = self.charset.as_deref().unwrap_or(charset);
        let columns = || self.key.iter().zip(&self.types);
        let key = columns().map(|(column, key_type)| column.part(key_type, line, id, charset));
        if let Some(key) = key.collect::<Option<Key>>() {
            let owner = self.group.placement.owner(&key, &self.types).map(LineOwner::Shard);
            return owner.ok_or_else(|| {
                no_owner(&self.table.name, &format!("line {}", line.number_in_file))
            });
        }
        let values = columns().map(|(column, key_type)| column.sql(key_type, line, id, charset));
        Ok(LineOwner::AskServer(values.collect::<Result<Vec<_>, _>>()?.join(",")))
    }
}

impl KeyColumn {
    /// Returns None if the server would change the value, or if its weights are not cached.
    fn part(
        &self,
        key_type: &KeyType,
        line: &Line<'_>,
        id: LineId,
        charset: &str,
    ) -> Option<KeyPart> {
        let store = |literal| key_type.canonical(&literal, KeyUse::Store).ok();
        let text = match (&self.source, id) {
            (KeySource::Default(part), _) => return Some(part.clone()),
            (KeySource::Id, LineId::Generated(id) | LineId::Explicit(id)) => {
                return store(Literal::Integer(id.into()));
            }
            (KeySource::Id, LineId::None) => return None,
            (KeySource::Field(field), _) => match line.value(*field)? {
                Value::Null => return None,
                Value::Text(text) => text,
            },
        };
        match key_type {
            KeyType::Binary { .. } => store(Literal::Bytes(Cow::Borrowed(&text))),
            _ if !is_utf8(charset) && !text.is_ascii() => None,
            _ => store(Literal::Text(Cow::Borrowed(std::str::from_utf8(&text).ok()?))),
        }
    }

    fn sql(
        &self,
        key_type: &KeyType,
        line: &Line<'_>,
        id: LineId,
        charset: &str,
    ) -> Result<String, Refusal> {
        let value = match (&self.source, id) {
            (KeySource::Default(part), _) => return Ok(predicate::literal_sql(part, key_type)),
            (KeySource::Id, LineId::Generated(id) | LineId::Explicit(id)) => {
                return Ok(id.to_string());
            }
            (KeySource::Id, LineId::None) => None,
            (KeySource::Field(field), _) => line.value(*field),
        };
        let is_invalid = |text: &[u8]| {
            key_type.is_string()
                && charset.starts_with("utf8")
                && std::str::from_utf8(text).is_err()
        };
        let problem = match value {
            Some(Value::Null) => return Ok("NULL".to_owned()),
            Some(Value::Text(text)) if !is_invalid(&text) => {
                let charset =
                    if matches!(key_type, KeyType::Binary { .. }) { "binary" } else { charset };
                return Ok(format!("_{charset} x'{}'", HEXLOWER.encode(&text)));
            }
            Some(Value::Text(_)) => "is not valid UTF-8",
            None => "has no value",
        };
        Err(Refusal::not_supported(
            format!(
                "cannot determine the shard of line {}: shard key column '{}' {problem}",
                line.number_in_file, self.name
            ),
            "correct the line, or specify the file's encoding with CHARACTER SET",
        ))
    }
}
