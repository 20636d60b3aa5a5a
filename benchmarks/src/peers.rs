//! The systems under comparison, each started as separate processes on one machine: plain servers,
//! a TCP relay, HAProxy, Spider and Shardline.

pub mod binary;
pub mod data;
pub mod external;
pub mod fixture;
pub mod haproxy;
pub mod relay;
pub mod servers;
pub(crate) mod slowdisk;
pub mod spider;
pub mod target;
pub mod usage;
