//! The `shardline` binary. `cli` parses the command line and calls the HTTP API, `up` runs a whole
//! cluster in one process, `deploy` installs one on other machines, and `demo` loads a small bank.

// Declared first, because the modules below use its macros.
#[macro_use]
mod terminal;

pub mod cli;
mod metric_help;

pub mod demo;
pub mod deploy;
pub mod up;

#[cfg(test)]
mod stored_formats;
mod traces;
