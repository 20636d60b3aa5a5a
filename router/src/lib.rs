//! Turns SQL text into a digest, a parsed statement and a plan. Synchronous, with no I/O.

mod bind;
pub mod cache;
pub mod called;
pub mod clause;
mod conjunct;
mod cursor;
mod ddl;
pub mod definer;
mod dialect;
pub mod digest;
pub mod expand;
mod explain;
#[cfg(test)]
mod golden;
pub mod lexer;
pub mod load;
pub mod naming;
pub mod numbers;
mod parse;
pub use parse::STACK_BYTES;
mod pieces;
mod places;
pub mod plan;
mod planner;
pub mod procedure;
#[cfg(test)]
mod properties;
mod reached;
pub mod refusal;
pub mod reserved;
pub mod rights;
mod route;
pub mod router;
pub mod rule;
pub mod search;
mod session;
pub use session::trigger;
mod splice;
pub use splice::{literal_text, utf8_literal};
mod statement_digest;
pub mod template;
pub mod touch;
pub mod view;
mod walk;
mod word;
