//! The pure domain of Shardline: identifiers, shard keys and sharding functions,
//! placements, the catalog and its validation. No I/O, no clock, no randomness: the
//! metadata service, the proxies and the rebalancer all call the same functions.
//!
//! The function from a key to its shard exists once, here: a literal becomes a
//! [`key::KeyPart`] ([`canonical`]), a key becomes a slot ([`hash`]), and a
//! [`placement::Placement`] says the owner; [`predicate`] says the same in SQL.

pub mod access;
mod apply;
pub mod audit;
pub mod barrier;
pub mod canonical;
pub mod catalog;
pub mod change;
mod collation;
pub mod column_type;
pub mod declared;
pub mod definer;
pub mod function;
pub mod global_index;
pub mod guard;
pub mod hash;
pub mod id;
pub mod key;
pub mod lookup;
pub mod moves;
pub mod pattern;
pub mod placement;
pub mod predicate;
pub mod record;
pub mod reshard;
pub mod rights;
pub mod roles;
pub mod rule;
pub mod sample;
pub mod schema;
pub mod server_collation;
pub mod sql;
pub mod supervision;
pub mod table_lock;
mod temporal;
mod uuid;
mod validate;
pub mod version;
mod weights;
pub mod zone;
