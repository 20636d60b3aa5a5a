//! GET_LOCK() and its kin: all named locks of the cluster are on one server, that of the oldest shard, so
//! that a name means the same to everybody, several names may stand in one statement, and that server finds
//! deadlocks among them. A session that has asked for one keeps its connection there.

use crate::{
    lexer::TokenKind,
    parse::Pieces,
    places,
    plan::{InsertId, Refusal, Target, Traits},
    planner::{Context, functions},
    template::{Fixed, Form},
    touch::Touching,
    word::Marks,
};
use shardline_model::{catalog::Catalog, id::ShardId};

/// The first call of such a function.
pub(crate) fn call(pieces: &Pieces<'_>) -> Option<usize> {
    let marked = pieces.has_marked(Marks::CALL);
    marked.then(|| functions::calls(pieces, 0..pieces.len(), functions::LOCKS)).flatten()
}

/// The shard whose server has them.
pub(crate) fn home(catalog: &Catalog) -> Option<ShardId> {
    catalog.shards.keys().copied().find(|shard| !catalog.is_joining(*shard))
}

/// Plans a statement with one. None for a query of tables: their rows are brought to that connection.
pub(crate) fn plan(context: &Context<'_>, call: usize) -> Result<Option<Form>, Refusal> {
    let pieces = context.pieces;
    let name = String::from_utf8_lossy(pieces.text(call)).to_uppercase();
    let verb = (0..pieces.len()).find(|&i| !pieces.is(i, TokenKind::LeftParen)).unwrap_or(0);
    if !pieces.is_any_word(verb, &["SELECT", "DO", "WITH", "VALUES"]) {
        return Err(Refusal::not_supported(
            format!("{name}() stands in a change of rows, and named locks are on one server"),
            "call it in a SELECT, DO or SET",
        ));
    }
    if !places::tables(pieces).is_empty()
        || context.called().is_some_and(|called| !called.tables.is_empty())
    {
        return Ok(None);
    }
    let Some(shard) = home(context.catalog) else {
        return Err(Refusal::not_supported(
            format!("{name}() needs a shard, and there is none"),
            "add a shard",
        ));
    };
    let traits = Traits {
        returns_rows: !pieces.is_word(verb, "DO") && !functions::has_into(pieces),
        assigns_variables: functions::leaves_values(pieces),
        locks_names: true,
        ..Traits::default()
    };
    let (target, insert_id) = (Target::Shard(shard), InsertId::None);
    Ok(Some(Form::Fixed(Fixed {
        target,
        traits,
        insert_id,
        named_id: None,
        touching: Touching::default(),
    })))
}

/// The lock that tells one bit of the number of the session that has a connection.
fn bit_of(connection: &str, bit: u32) -> String {
    format!("CONCAT('shardline.',{connection},'.{bit}')")
}

/// The expression by which a connection with named locks says whose it is, to sessions of any proxy: it takes one more
/// lock for each bit of the session's number, and counts those.
pub fn signature(session: u64) -> String {
    let bits = (0..u32::BITS).filter(|bit| session >> bit & 1 == 1);
    let locks = bits.map(|bit| format!("+GET_LOCK({},0)", bit_of("CONNECTION_ID()", bit)));
    format!("(0{})", locks.collect::<String>())
}

/// What stands before and behind the argument of IS_USED_LOCK(), so that it reads that signature.
pub(crate) fn around_holder() -> [String; 2] {
    let holder = "@_shardline_holder";
    let bit = |bit| format!("IF(IS_FREE_LOCK({}),0,{})", bit_of(holder, bit), 1_u64 << bit);
    let bits: Vec<String> = (0..u32::BITS).map(bit).collect();
    [format!("IF(({holder} := IS_USED_LOCK("), format!(")), {}, NULL)", bits.join("|"))]
}
