//! A statement with its values, and what of it one shard is sent.

use super::{
    Position,
    answer::Protocol,
    outgoing::{Outgoing, Parameters},
    relay::ShownAs,
    single::SingleRun,
};
use shardline_model::{id::ShardId, key::Literal};
use shardline_router::plan::{ShardSql, Single};

/// A statement with its values.
#[derive(Clone, Copy)]
pub(crate) struct Statement<'a> {
    pub(crate) sql: &'a [u8],
    pub(crate) protocol: Protocol,
    /// The parameters of an execution.
    pub(crate) parameters: Parameters<'a>,
    /// The same as literals.
    pub(crate) literals: Option<&'a [Literal<'a>]>,
    pub(crate) position: Position,
}

impl<'a> Statement<'a> {
    pub(crate) fn text(sql: &'a [u8], position: Position) -> Self {
        Statement {
            sql,
            protocol: Protocol::Text,
            parameters: Parameters::default(),
            literals: None,
            position,
        }
    }

    /// The same by a text that has its values in it.
    pub(crate) fn written_as<'b>(&self, sql: &'b [u8]) -> Statement<'b> {
        Statement { protocol: self.protocol, ..Statement::text(sql, self.position) }
    }
}

/// A plan on one shard as it is run there.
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
        shown: &ShownAs::Own,
    }
}

/// What is sent for a plan on one shard.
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
