//! A statement with its parameters, and the command sent for it to a single shard.

use super::{
    Position,
    outgoing::{Outgoing, Parameters},
    relay::ColumnOverrides,
    single::SingleRun,
    statement_context::StatementContext,
};
use shardline_model::{id::ShardId, key::Literal};
use shardline_results::answer::Protocol;
use shardline_router::plan::{ShardSql, Single};

/// A statement with its parameters.
#[derive(Clone, Copy)]
pub(crate) struct Statement<'a> {
    pub(crate) sql: &'a [u8],
    pub(crate) protocol: Protocol,
    /// The parameters of an execution.
    pub(crate) parameters: Parameters<'a>,
    /// The parameters as literals; `None` in the text protocol.
    pub(crate) literals: Option<&'a [Literal<'a>]>,
    pub(crate) position: Position,
    pub(crate) context: StatementContext,
}

impl<'a> Statement<'a> {
    pub(crate) fn text(sql: &'a [u8], position: Position) -> Self {
        Statement {
            sql,
            protocol: Protocol::Text,
            parameters: Parameters::default(),
            literals: None,
            position,
            context: StatementContext::default(),
        }
    }

    /// Returns this statement with `sql`, which has the parameters inlined, as its text.
    pub(crate) fn written_as<'b>(&self, sql: &'b [u8]) -> Statement<'b> {
        Statement {
            protocol: self.protocol,
            context: self.context,
            ..Statement::text(sql, self.position)
        }
    }
}

/// Builds the execution request for a single-shard plan.
pub(crate) fn single_run<'a>(
    single: &'a Single,
    shard: ShardId,
    statement: &Statement<'a>,
) -> SingleRun<'a> {
    SingleRun {
        shard,
        outgoing: outgoing(single, statement),
        traits: single.traits,
        insert_id: single.insert_id,
        position: statement.position,
        held: false,
        shown: &ColumnOverrides::Own,
    }
}

/// Builds the command to send for a single-shard plan.
pub(crate) fn outgoing<'a>(single: &'a Single, statement: &Statement<'a>) -> Outgoing<'a> {
    let parameters = statement.parameters;
    let returns_rows = single.traits.returns_rows;
    match (&single.sql, statement.protocol) {
        (ShardSql::Unchanged, Protocol::Text) => Outgoing::Query(statement.sql),
        (ShardSql::Unchanged, Protocol::Binary) => {
            Outgoing::Execute { sql: statement.sql, parameters }
        }
        (ShardSql::Edited { sql, keeps_parameters: true }, Protocol::Binary) => {
            Outgoing::Execute { sql, parameters }
        }
        (ShardSql::Edited { sql, .. }, protocol) => Outgoing::literal(sql, protocol, returns_rows),
    }
}
