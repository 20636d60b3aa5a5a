//! Exact SQL for copies. What a server prints is not always what it stores: it rounds `FLOAT`,
//! converts character sets, and replaces bytes in `SHOW CREATE TABLE`.

pub mod definition;
pub mod generated;
mod json;
pub mod object;
mod query;
mod value;
pub mod virtual_index;

pub use json::push_json;
pub use query::{Query, ReadError, Row};
pub use shardline_binlog::{
    literal::{json_opaque, json_timestamp},
    undo::Generated,
};
pub use value::{ColumnCodec, is_ascii, push_hex, push_quoted};

/// The settings of a session that selects values for a [`ColumnCodec`], or writes its literals.
/// Strict mode is off, because stored values may be invalid under today's SQL mode.
pub const SESSION: &str = "SET NAMES utf8mb4, time_zone = '+00:00', \
     sql_mode = 'ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO,NO_ENGINE_SUBSTITUTION'";
