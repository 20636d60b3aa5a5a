//! Command line, HTTP API and supervisor; builds the shardline binary.
//!
//! `cli` reads the command line and calls the rest. `config` reads `cluster.yaml`;
//! `local` runs servers on this machine; `supervisor` watches over replica groups; `up` composes a whole cluster in one process;
//! `deploy` puts one on other machines; `demo` fills it with a small bank; `backup` writes and reads backups, `archive` keeps logs so
//! that any moment can be brought back. `operations` is what operators do
//! with a cluster, which `api` serves and `cli` calls; `inspection` says what is not as it should be, `alarms`
//! what somebody must know of now; `web` is
//! what browsers get; `traces` takes statements to a collector of them.

// First, since its macros are used by all that follow.
#[macro_use]
mod terminal;

pub mod cli;

pub mod demo;
pub mod deploy;
pub mod up;

#[cfg(test)]
mod stored_formats;
mod traces;
