//! Shardline's domain model: identifiers, shard keys, sharding functions, placements, and the
//! catalog with its validation. No I/O, clock or randomness: the metadata service, the proxies and
//! the rebalancer all call the same functions.
//!
//! This crate has the only mapping from key to shard: a literal becomes a [`key::KeyPart`], a key
//! hashes to a slot ([`hash::slot_of`]), and a [`placement::Placement`] gives the owner.
//! [`predicate::sql`] expresses the same mapping in SQL.

pub mod access;
pub mod account;
mod apply;
pub mod audit;
pub mod barrier;
pub mod binlog;
pub mod canonical;
pub mod catalog;
pub mod change;
mod collation;
pub mod column_type;
pub mod default_expression;
pub mod definer;
pub mod details;
pub mod differing_replicas;
pub mod er;
pub mod event;
pub mod function;
pub mod generated;
pub mod global_index;
pub mod guard;
pub mod hash;
pub mod id;
pub mod import;
pub mod key;
pub mod lock_scope;
pub mod lookup;
pub mod moves;
pub mod pattern;
pub mod placement;
pub mod predicate;
pub mod privileges;
pub mod record;
pub mod recycle;
pub mod reference_systems;
pub mod renames;
pub mod repair;
pub mod replay;
pub mod reserved_names;
pub mod reshard;
pub mod result_settings;
pub mod retention_clock;
pub mod roles;
pub mod rule;
pub mod sample;
pub mod schema;
pub mod server_collation;
pub mod server_errors;
pub mod session_defaults;
pub mod shadow;
pub mod sql;
pub mod supervision;
pub mod swap;
pub mod table_definition;
pub mod table_lock;
mod temporal;
pub mod time_zone_log;
mod uuid;
mod validate;
pub mod version;
mod weights;
pub mod zone;

pub use collation::fold as general_ci_weight;
