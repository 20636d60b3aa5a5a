//! SQL-level tests. Most take a database each on a shared cluster: see `shardline_tests::Database`.

mod characters;
mod interface;
mod large;
mod limits;
mod load_data;
mod locks_and_ids;
mod procedures;
mod savepoints;
mod staged_writes;
mod temporary;
