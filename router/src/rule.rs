//! Parses the standalone sharding clauses of `cluster.yaml`: `SHARD BY HASH (id)`, or the short
//! forms `hash(id)`, `broadcast` and `single on s1`.

use crate::{
    clause,
    lexer::SqlMode,
    plan::{Refusal, ShardingClause},
};

/// Parses a rule's clause. An unqualified COLOCATE table gets an empty database name, which stands
/// for the database of the table that the rule is applied to.
///
/// # Errors
/// The text is not a valid clause.
pub fn parse(text: &str) -> Result<ShardingClause, Refusal> {
    clause::parse_alone(text.as_bytes(), SqlMode::default(), "")
}
