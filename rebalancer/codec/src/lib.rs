//! Exact SQL for copies. What a server prints is not always what it stores: it rounds `FLOAT`,
//! converts character sets, and replaces bytes in `SHOW CREATE TABLE`.

pub mod built_in_functions;
pub mod default_collations;
pub mod definition;
pub mod generated;
pub mod object;
pub mod other_family;
mod query;
pub mod rounding;
pub mod stopwords;
pub mod virtual_index;

pub use query::{Endpoint, Query, ReadError, Row};
pub use shardline_binlog::{
    literal::{json_opaque, json_timestamp},
    undo::{Generated, UtcOffset},
};
pub use shardline_value::{
    ColumnCodec, SESSION, is_ascii, is_utf8, push_hex, push_json, push_quoted, set_equals,
};

/// Selects the names of the databases with MySQL's `READ ONLY` option. Other servers return no row.
pub const READ_ONLY_DATABASES: &str = "SELECT '' FROM DUAL WHERE 0 /*!80022 UNION ALL SELECT schema_name \
     FROM information_schema.schemata_extensions WHERE options LIKE '%READ ONLY=1%' */";
