//! Named locks (GET_LOCK() and related functions) all live on the oldest shard's server. A name
//! thus means the same to every session, one statement can use several names, and that server
//! detects deadlocks. A session that has requested a lock keeps its connection to that server.

use crate::{
    access_set::AccessSetForm,
    lexer::TokenKind,
    parse::Pieces,
    plan::{InsertId, Refusal, StatementTraits, Target},
    planner::{Context, functions},
    table_refs,
    template::{FixedTargetForm, PlanForm},
    word::WordFlags,
};
use shardline_model::{catalog::Catalog, id::ShardId};

/// The token index of the first call to a named-lock function.
pub(crate) fn call(pieces: &Pieces<'_>) -> Option<usize> {
    let marked = pieces.has_marked(WordFlags::CALL);
    marked.then(|| functions::calls(pieces, 0..pieces.len(), functions::LOCKS)).flatten()
}

/// The shard that holds the named locks.
pub(crate) fn home(catalog: &Catalog) -> Option<ShardId> {
    catalog.shards.keys().copied().find(|shard| !catalog.is_joining(*shard))
}

/// Plans a statement with a named-lock call; `None` if it reads tables and needs a compute plan.
pub(crate) fn plan(context: &Context<'_>, call: usize) -> Result<Option<PlanForm>, Refusal> {
    let pieces = context.pieces;
    let name = String::from_utf8_lossy(pieces.text(call)).to_uppercase();
    let verb = (0..pieces.len()).find(|&i| !pieces.is(i, TokenKind::LeftParen)).unwrap_or(0);
    if !pieces.is_any_word(verb, &["SELECT", "DO", "WITH", "VALUES"]) {
        return Err(Refusal::not_supported(
            format!("{name}() is not supported in a write: named locks are on one server"),
            "call it in a SELECT, DO or SET statement",
        ));
    }
    if !table_refs::tables(pieces).is_empty()
        || context.called().is_some_and(|called| !called.tables.is_empty())
    {
        return Ok(None);
    }
    let Some(shard) = home(context.catalog) else {
        return Err(Refusal::not_supported(
            format!("{name}() requires a shard, but the cluster has none"),
            "add a shard",
        ));
    };
    let traits = StatementTraits {
        returns_rows: !pieces.is_word(verb, "DO") && !functions::has_into(pieces),
        assigns_variables: functions::leaves_values(pieces),
        locks_names: true,
        ..StatementTraits::default()
    };
    let (target, insert_id) = (Target::Shard(shard), InsertId::None);
    Ok(Some(PlanForm::Fixed(FixedTargetForm {
        target,
        traits,
        insert_id,
        named_id: None,
        access: AccessSetForm::default(),
    })))
}

/// The name of the lock that encodes one bit of the id of the session using `connection`.
fn bit_of(connection: &str, bit: u32) -> String {
    format!("CONCAT('shardline.',{connection},'.{bit}')")
}

/// The expression that publishes a lock connection's session id to all proxies. It takes one extra
/// lock for each set bit of the id, and evaluates to the number of locks taken.
pub fn signature(session: u64) -> String {
    let bits = (0..u32::BITS).filter(|bit| session >> bit & 1 == 1);
    let locks = bits.map(|bit| format!("+GET_LOCK({},0)", bit_of("CONNECTION_ID()", bit)));
    format!("(0{})", locks.collect::<String>())
}

/// The SQL to put before and after the argument of IS_USED_LOCK() to decode that session id.
pub(crate) fn around_holder() -> [String; 2] {
    let holder = "@_shardline_holder";
    let bit = |bit| format!("IF(IS_FREE_LOCK({}),0,{})", bit_of(holder, bit), 1_u64 << bit);
    let bits: Vec<String> = (0..u32::BITS).map(bit).collect();
    [format!("IF(({holder} := IS_USED_LOCK("), format!(")), {}, NULL)", bits.join("|"))]
}
