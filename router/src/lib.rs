//! Turns SQL text into a digest, a parsed statement and a plan. Synchronous, with no I/O.

mod bind;
pub mod cache;
pub mod call_dependencies;
pub mod clause;
mod conjunct;
pub mod cursor;
mod ddl;
pub mod definer;
use shardline_syntax::{dialect, walk};
pub mod digest;
pub mod expand;
mod explain;
#[cfg(test)]
mod golden;
pub use shardline_lexer as lexer;
pub mod load;
pub mod naming;
mod parse;
pub mod sequence_values;
pub use parse::STACK_BYTES;
mod pieces;
pub mod plan;
mod planner;
pub use planner::compute::function_reads::{FunctionDefinition, narrow_function_reads};
#[cfg(test)]
mod client_statements;
pub mod privileges;
pub mod procedure;
pub mod refusal;
pub mod reserved;
mod route;
pub mod router;
pub mod rule;
mod sampled_keys;
pub mod search;
mod session;
mod table_refs;
pub use session::trigger;
pub mod side_effects;
mod splice;
pub use splice::{literal_text, utf8_literal};
pub mod access_set;
mod statement_digest;
pub mod template;
pub mod view;
mod word;
pub mod write_statement;
