//! Turns SQL text into a digest, a parsed statement and a plan. Synchronous, with no I/O.

mod bind;
pub mod cache;
pub mod call_dependencies;
pub mod clause;
pub mod coercible;
pub mod compute;
mod conjunct;
pub mod cursor;
mod ddl;
pub mod definer;
pub use shardline_lexer::digest;
use shardline_syntax::{dialect, walk};
pub mod expand;
mod explain;
pub mod function_names;
#[cfg(test)]
mod golden;
pub use shardline_lexer as lexer;
pub mod hint;
pub mod load;
pub mod mode_change;
pub mod named_tables;
pub mod naming;
pub mod normalize;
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
pub mod row_owner;
pub mod rule;
mod sampled_keys;
pub mod search;
mod session;
mod table_refs;
pub use bind::is_system_schema;
pub use ddl::unsupported_defaults;
pub use planner::sequence::last_value_variable;
pub use session::{
    body_assignments::assigned_system_variables, routine::function_dependencies, trigger,
};
pub mod shared_locks;
pub mod side_effects;
mod splice;
pub mod stored_text;
pub use splice::{literal_text, utf8_literal};
pub mod access_set;
use shardline_lexer::statement_digest;
pub mod template;
pub mod variable_hints;
pub mod view;
mod word;
pub mod write_plan;
pub mod write_statement;
