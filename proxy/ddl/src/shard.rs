//! Reads from the shards what the catalog does not have of a schema.

pub mod built_in_functions;
pub mod collations;
pub mod definition;
pub mod exact_definition;
pub mod table_cache;
pub mod triggers;
