//! `shardline up`: a whole cluster in one local process, with database servers as its children.

pub mod cluster;
pub mod detach;
pub mod nodes;
pub mod plan;
mod restore;
pub mod settings;
pub mod summary;
pub mod tls;
