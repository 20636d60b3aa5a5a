//! The systems under comparison, each started as separate processes on one machine: plain servers,
//! a TCP relay, HAProxy, Spider and Shardline.

pub mod bed;
pub mod data;
pub mod foreign;
pub mod haproxy;
pub mod processor;
pub mod program;
pub mod relay;
pub mod servers;
pub mod spider;
pub mod target;
