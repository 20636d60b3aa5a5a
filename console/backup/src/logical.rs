//! Logical backups: the rows of all tables as they were at one moment on all shards, in files that are SQL, beside a
//! manifest that says what there must be. They are written and read through a proxy, so that shards may come and go in
//! between. What operators ask for is in `operations/backups.rs`; why it is so in decision 0031.

pub mod content;
pub mod value;

pub mod bucket;
pub mod manifest;
pub mod part;
pub mod progress;
pub mod seal;
pub mod store;

pub(crate) mod crew;
pub mod session;

pub mod moment;
mod slice;

pub mod check;
pub mod configuration;
pub mod take;

mod load;
mod spread;

pub mod compare;
pub mod restore;
pub mod sandbox;
