//! The text side of schema changes: reads SHOW CREATE TABLE output, and derives the statements that
//! shards get instead of the client's. No I/O.

pub mod alter;
pub mod definition;
pub mod foreign_keys;
pub mod index_table;
pub mod inherited_collation;
pub mod inverse;
pub mod row_id;
pub mod sharding;
pub mod unique;
