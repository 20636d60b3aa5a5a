//! Routing hints: a comment such as `/* shardline: shard=s2 */` or `/* shardline: replica */`.

use crate::plan::{
    AffectedRows, InsertId, Plan, Refusal, SessionStatement, ShardSql, Single, StatementTraits,
    Target,
};
use shardline_model::{catalog::Catalog, id::ShardId};

/// Where one statement runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoutingHint {
    /// The statement sees only the rows of this shard.
    pub shard: Option<ShardId>,
    /// A query reads from replicas, as with `shardline_read_from = 'replica'`.
    pub replica: bool,
}

impl RoutingHint {
    /// Parses the options of a hint.
    pub(crate) fn parse(options: &[u8], catalog: &Catalog) -> Result<Self, Refusal> {
        let (text, mut hint) = (String::from_utf8_lossy(options), Self::default());
        for option in text.split([' ', ',', '\t', '\r', '\n']).filter(|word| !word.is_empty()) {
            match option.split_once('=') {
                None if option == "replica" => hint.replica = true,
                Some(("shard", name)) => {
                    let shard = catalog.shard_named(name).filter(|it| !catalog.is_joining(it.id));
                    let unknown = || {
                        let reason = format!("the hint names the unknown shard '{name}'");
                        Refusal::not_supported(reason, "SHOW SHARDS lists the shards")
                    };
                    hint.shard = Some(shard.ok_or_else(unknown)?.id);
                }
                _ => {
                    let reason = format!("unknown hint '{option}'");
                    return Err(Refusal::syntax(reason, "use shard=NAME, replica, or both"));
                }
            }
        }
        Ok(hint)
    }
}

/// The refusal of a statement that cannot be confined to one shard.
pub fn not_confinable() -> Refusal {
    Refusal::not_supported(
        "the shard hint does not apply to this statement: it needs other shards, or runs elsewhere",
        "use it on SELECT, UPDATE and DELETE that the shards run by themselves; EXPLAIN SHARDING \
         shows the plan",
    )
}

/// Confines a plan to one shard. Returns whether it now reads that server's own state.
///
/// # Errors
/// The plan needs other shards to be correct, or does not include this one.
pub fn confine(plan: &mut Plan, shard: ShardId) -> Result<bool, Refusal> {
    let is_confined = match plan {
        Plan::Single(Single { target: target @ Target::Any, traits, .. }) if !traits.writes => {
            *target = Target::Shard(shard);
            return Ok(true);
        }
        Plan::Session(SessionStatement::ShowStatus { .. }) => {
            *plan = Plan::Single(Single {
                target: Target::Shard(shard),
                sql: ShardSql::Unchanged,
                traits: StatementTraits { returns_rows: true, ..StatementTraits::default() },
                insert_id: InsertId::None,
            });
            return Ok(true);
        }
        Plan::Single(single) => single.target == Target::Shard(shard),
        Plan::Scatter(scatter) => {
            scatter.parts.retain(|part| part.shard == shard);
            (scatter.choice, scatter.locator) = (None, None);
            !scatter.parts.is_empty()
        }
        Plan::Write(write) => {
            write.parts.retain(|part| part.shard == shard);
            (write.choice, write.locator) = (None, None);
            let changes_own_rows = write.locks_rows && write.affected == AffectedRows::Sum;
            changes_own_rows
                && write.rows.is_empty()
                && write.alone().is_some()
                && !write.parts.is_empty()
        }
        Plan::Compute(_)
        | Plan::StagedWrite(_)
        | Plan::Steps(_)
        | Plan::Ddl(_)
        | Plan::Session(_)
        | Plan::Rewrite(..)
        | Plan::Refuse(_) => false,
    };
    if is_confined { Ok(false) } else { Err(not_confinable()) }
}
