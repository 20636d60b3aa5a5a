//! Soak tests: whole clusters under load while servers, processes and links fail.

mod bank;
mod deploy;
mod failover;
mod import;
mod isolation;
mod redistribution;
mod upgrade;
