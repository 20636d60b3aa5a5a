//! Tests that every operation that copies data copies it exactly, with a database that is hard to
//! copy. `SHARDLINE_SEED` selects another one.

pub(crate) mod hostile;

mod ambiguous_keys;
mod assignments;
mod backup;
mod built_in_names;
mod constant_defaults;
mod damaged_programs;
mod defaults;
mod engines;
mod expressions;
mod generated_keys;
mod hidden_effects;
mod import;
mod imported_ddl;
mod json_types;
mod kept_values;
mod large_transaction;
mod new_shard;
mod odd_keys;
mod operand_types;
mod other_servers;
mod reference_systems;
mod replica_zones;
mod replicas;
mod restored_programs;
mod resumed_restore;
mod server_settings;
mod single_table_ids;
mod single_tables;
mod statements;
mod stopwords;
mod typed_values;
mod unowned_rows;
mod unprinted_attributes;
mod unprinted_definitions;
mod vector_indexes;
mod virtual_indexes;
mod wide_keys;
