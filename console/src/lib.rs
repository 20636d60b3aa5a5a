//! The `shardline` binary. `cli` parses the command line and calls the HTTP API, `up` runs a whole
//! cluster in one process, `deploy` installs one on other machines, and `demo` loads a small bank.
//! `catalog_copy` keeps the catalog on the shards, and `metadata_recovery` restarts from it.

// Declared first, because the modules below use its macros.
#[macro_use]
mod terminal;

pub mod cli;
mod metric_help;

mod catalog_copy;
pub mod demo;
pub mod deploy;
mod metadata_recovery;
pub mod up;

#[cfg(test)]
mod stored_formats;
mod traces;
