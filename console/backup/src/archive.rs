//! Continuous archives: copies of all shards' logs, a dump of each shard now and then, and a line for each second
//! that says how far every log was. From them a cluster is made as it was at any of these seconds, as if all its
//! machines had lost power together then; what proxies do after a crash does the rest. Why it is so: decision 0041.

pub mod place;
pub mod record;

pub mod route;

pub mod tools;

mod log_file;

mod clone;
pub mod dump;
pub mod follow;
mod points;

pub mod copies;
pub mod keeper;

mod accounts;
mod files;
mod trail;
mod whole;

pub mod bring;
