//! The copy engine. A feature supplies its connections, and the statements that read and write one
//! range of rows. See `docs/internals/copies.md`. Modules are listed in reading order.

pub mod key;

pub mod checkpoint;
pub mod chunk;
pub mod throttle;

pub mod apply;
pub mod change_set;
pub mod copy;
pub mod logged;
pub mod verify;
