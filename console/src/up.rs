//! `shardline up`: a whole cluster on this machine in one process, its servers beside it.

pub mod cluster;
pub mod detach;
pub mod nodes;
mod past;
pub mod plan;
pub mod summary;
pub mod tls;
