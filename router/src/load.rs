//! LOAD DATA LOCAL INFILE: which shard a line of the client's file belongs to. The lines go there as they
//! are, so that the servers read them as they always do; only ids of the cluster's sequence are written into them.

mod lines;

pub use lines::{Format, Line, Lines, Value};

use crate::{
    lexer::SqlMode,
    plan::Refusal,
    planner::insert::bind::{no_owner, store},
};
use data_encoding::HEXLOWER;
use shardline_model::{
    catalog::{ColocationGroup, Table},
    id::{ShardId, TableId},
    key::{Key, KeyPart, KeyType, Literal},
};
use std::{borrow::Cow, ops::Range, sync::Arc};

/// What the lines of a file become.
#[derive(Clone, Debug, PartialEq)]
pub struct Load {
    /// The file, as the client named it.
    pub file: Vec<u8>,
    /// How it is written.
    pub format: Format,
    /// Lines that are left out at its start.
    pub skipped: u64,
    /// Fields are read into user variables.
    pub assigns_variables: bool,
    /// How lines become rows of an INSERT, where the shards cannot take them as they are.
    pub rows: Option<LoadRows>,
    /// Where the rows of a sharded table belong.
    pub(crate) home: Option<Home>,
    /// The AUTO_INCREMENT column, when the cluster's sequence fills it.
    pub(crate) ids: Option<Ids>,
}

/// How lines become rows of an INSERT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadRows {
    /// It up to the first row.
    pub(crate) head: String,
    /// The columns that are filled.
    pub(crate) columns: usize,
    /// The character set of the file; None when that is the database's concern.
    pub charset: Option<String>,
}

impl LoadRows {
    /// Whether rows that are there already give way.
    pub fn replaces(&self) -> bool {
        self.head.starts_with("REPLACE")
    }

    /// Appends a line to a statement, which may be empty. False: the line has fewer fields than there are columns, and the
    /// rest have their defaults.
    pub fn write(&self, line: &Line<'_>, charset: &str, sql: &mut Vec<u8>) -> bool {
        sql.extend_from_slice(if sql.is_empty() { self.head.as_bytes() } else { b"," });
        let mut whole = true;
        for column in 0..self.columns {
            sql.push(if column > 0 { b',' } else { b'(' });
            match line.value(column) {
                None => {
                    whole = false;
                    sql.extend_from_slice(b"DEFAULT");
                }
                Some(Value::Null) => sql.extend_from_slice(b"NULL"),
                Some(Value::Text(text)) => {
                    sql.extend_from_slice(format!("_{charset} x'").as_bytes());
                    sql.extend(HEXLOWER.encode(text.as_ref()).into_bytes());
                    sql.push(b'\'');
                }
            }
        }
        sql.push(b')');
        whole
    }
}

/// Where the rows of a sharded table belong.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Home {
    pub(crate) table: Arc<Table>,
    pub(crate) group: Arc<ColocationGroup>,
    pub(crate) key: Vec<KeyColumn>,
    /// The types of those columns.
    pub(crate) types: Vec<KeyType>,
    /// Whether the file is in UTF-8; None when that is the database's concern.
    pub(crate) is_utf8: Option<bool>,
}

/// A column of the shard key.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct KeyColumn {
    pub(crate) name: String,
    pub(crate) source: KeySource,
}

/// Where its values come from.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum KeySource {
    Field(usize),
    /// The column is not among those that are loaded.
    Default(KeyPart),
    /// The cluster's sequence, or the file.
    Id,
}

/// An AUTO_INCREMENT column that the cluster's sequence fills.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Ids {
    pub(crate) table: TableId,
    pub(crate) column: String,
    /// None when it is not among those that are loaded.
    pub(crate) field: Option<usize>,
    /// Only the sequence may fill it.
    pub(crate) only_generated: bool,
    pub(crate) mode: SqlMode,
}

/// Where a line goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placed {
    /// None: wherever the table is.
    pub shard: Option<ShardId>,
    /// Its id.
    pub id: LineId,
}

/// What the AUTO_INCREMENT column of a line gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineId {
    /// Nothing that concerns the cluster.
    None,
    /// This number, which is written into the line.
    Generated(u64),
    /// What the line says: the sequence must go on after it.
    Explicit(u64),
}

/// Why a line is not placed.
#[derive(Clone, Debug, PartialEq)]
pub enum Unplaced {
    /// It needs a number of this table's sequence.
    NeedsId(TableId),
    /// It cannot be loaded.
    Refused(Refusal),
}

/// Whether a server reads every UTF-8 character of a file in this character set as what it is. It cuts texts
/// at characters of four bytes in utf8mb3, and takes bytes as they are in binary.
pub fn is_utf8(charset: &str) -> bool {
    charset.eq_ignore_ascii_case("utf8mb4")
}

impl Load {
    /// Whether the character set of the database matters: it was not named, and the shard key has text.
    pub fn asks_for_charset(&self) -> bool {
        self.home.as_ref().is_some_and(|home| {
            let is_text = |column: &KeyType| matches!(column, KeyType::Text { .. });
            home.is_utf8.is_none() && home.types.iter().any(is_text)
        })
    }

    /// The table's sequence; None when the cluster gives its rows no ids.
    pub fn sequence(&self) -> Option<TableId> {
        self.ids.as_ref().map(|ids| ids.table)
    }

    /// Where a line goes; `ids` are numbers of the table's sequence, of which it may take the first. `is_utf8` is
    /// whether the file is in UTF-8 where the statement does not say so.
    ///
    /// # Errors
    /// [`Unplaced`].
    pub fn place(
        &self,
        line: &Line<'_>,
        ids: &mut Range<u64>,
        is_utf8: bool,
    ) -> Result<Placed, Unplaced> {
        let id = match &self.ids {
            Some(column) => column.id(line, ids)?,
            None => LineId::None,
        };
        let shard = match &self.home {
            Some(home) => Some(home.owner(line, id, is_utf8).map_err(Unplaced::Refused)?),
            None => None,
        };
        if let LineId::Generated(_) = id {
            ids.start += 1;
        }
        Ok(Placed { shard, id })
    }

    /// Appends a line as its shard is to read it.
    pub fn write(&self, line: &Line<'_>, placed: Placed, text: &mut Vec<u8>) {
        match (placed.id, self.ids.as_ref().and_then(|ids| ids.field)) {
            (LineId::Generated(id), Some(field)) => line.copy_with(field, id, text),
            (LineId::Generated(id), None) => line.copy_behind(id, text),
            (LineId::None | LineId::Explicit(_), _) => line.copy(text),
        }
    }
}

impl Ids {
    fn id(&self, line: &Line<'_>, ids: &Range<u64>) -> Result<LineId, Unplaced> {
        let refuse = |reason: String, hint: &str| {
            Err(Unplaced::Refused(Refusal::not_supported(reason, hint)))
        };
        let column = &self.column;
        let explicit = match self.field.map(|field| line.value(field)) {
            None | Some(Some(Value::Null)) => None,
            Some(None) => {
                return refuse(
                    format!(
                        "line {} has no value for AUTO_INCREMENT column '{column}'",
                        line.number
                    ),
                    "name only columns that every line has",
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
                                line.number
                            ),
                            "write a number, or \\N for a new one",
                        );
                    }
                }
            }
        };
        match explicit {
            Some(_) if self.only_generated => refuse(
                format!(
                    "line {} has an explicit value for '{column}', whose uniqueness over the shards only the \
                     cluster's sequence keeps",
                    line.number
                ),
                "leave the column out, or SET shardline_allow_explicit_ids = 1 and vouch for unique values",
            ),
            Some(number) => Ok(LineId::Explicit(number)),
            None if ids.is_empty() => Err(Unplaced::NeedsId(self.table)),
            None => Ok(LineId::Generated(ids.start)),
        }
    }
}

impl Home {
    fn owner(&self, line: &Line<'_>, id: LineId, is_utf8: bool) -> Result<ShardId, Refusal> {
        let is_utf8 = self.is_utf8.unwrap_or(is_utf8);
        let mut key = Key::new();
        for (column, key_type) in self.key.iter().zip(&self.types) {
            key.push(column.part(key_type, line, id, is_utf8)?);
        }
        let owner = self.group.placement.owner(&key, &self.types);
        owner.ok_or_else(|| no_owner(&self.table.name, &format!("line {}", line.number)))
    }
}

impl KeyColumn {
    fn part(
        &self,
        key_type: &KeyType,
        line: &Line<'_>,
        id: LineId,
        is_utf8: bool,
    ) -> Result<KeyPart, Refusal> {
        let field = match (&self.source, id) {
            (KeySource::Default(part), _) => return Ok(part.clone()),
            (KeySource::Id, LineId::Generated(id) | LineId::Explicit(id)) => {
                return store(key_type, &Literal::Integer(id.into()), &self.name);
            }
            (KeySource::Id, LineId::None) => return Err(self.uncertain(line, "it has no value")),
            (KeySource::Field(field), _) => *field,
        };
        let text = match line.value(field) {
            None => return Err(self.uncertain(line, "it has no value")),
            Some(Value::Null) => return store(key_type, &Literal::Null, &self.name),
            Some(Value::Text(text)) => text,
        };
        let literal = match key_type {
            KeyType::Binary { .. } => Literal::Bytes(text),
            _ if !is_utf8 && !text.is_ascii() => {
                return Err(self.uncertain(line, "the file is not in UTF-8"));
            }
            _ => match std::str::from_utf8(&text) {
                Ok(text) => Literal::Text(Cow::Borrowed(text)),
                Err(_) => return Err(self.uncertain(line, "it is not valid UTF-8")),
            },
        };
        store(key_type, &literal, &self.name).map_err(|refusal| Refusal {
            reason: format!("line {}: {}", line.number, refusal.reason),
            ..refusal
        })
    }

    fn uncertain(&self, line: &Line<'_>, why: &str) -> Refusal {
        Refusal::not_supported(
            format!(
                "the shard of line {} is not certain: of column '{}', {why}",
                line.number, self.name
            ),
            "mend the line; a file in another character set is converted to UTF-8 first, and CHARACTER SET utf8mb4 \
             says that it is",
        )
    }
}
