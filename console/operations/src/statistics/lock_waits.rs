//! Who blocks whom: the shards' row lock waits in terms of client sessions, and the resolution of
//! stuck transactions.

use super::{Statistics, live::SessionRow};
use crate::view::Listing;
use futures_util::future::join_all;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::error::OperationError;
use shardline_model::id::ShardId;
use shardline_router::plan::ResolveChoice;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

/// Maximum number of waits listed.
const WAITS_MAX: usize = 2_000;

/// One side of a lock wait.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LockParty {
    /// The connection's id on the shard's server.
    pub thread: u32,
    /// The client session; null for a job or a connection that bypasses the proxies.
    pub session: Option<SessionRow>,
}

/// A wait for a row lock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LockWaitView {
    /// The shard that has the row.
    pub shard: String,
    /// Who waits.
    pub waiter: LockParty,
    /// Who holds the lock, or waits for it ahead of the waiter.
    pub blocker: LockParty,
    /// Whether the blocker waits for nobody, so that ending it ends the chain.
    pub is_head: bool,
    /// Number of sessions that wait for the blocker on any shard, directly or indirectly.
    pub blocked: u64,
}

/// How to resolve a stuck branch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Resolution {
    /// Keep the rows as they are.
    #[default]
    Keep,
    /// Restore the rows to their state before the transaction.
    Restore,
    /// Restore only the rows that were not changed again.
    Merge,
}

/// A request to resolve a stuck transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ResolveRequest {
    /// What happens to the rows. Required.
    pub choice: Option<Resolution>,
    /// Resolve only the branch on this shard.
    pub shard: Option<String>,
}

/// A node of the wait-for graph: a session, or any other connection.
type Party = Result<u32, (ShardId, u32)>;

/// Counts the parties that wait for `blocker`, directly or indirectly.
fn count_blocked(blocker: Party, waiters: &BTreeMap<Party, Vec<Party>>) -> u64 {
    let (mut seen, mut next) = (BTreeSet::from([blocker]), vec![blocker]);
    while let Some(party) = next.pop() {
        next.extend(waiters.get(&party).into_iter().flatten().filter(|it| seen.insert(**it)));
    }
    seen.len() as u64 - 1
}

impl Statistics {
    /// Lists the row lock waits of all shards, the heads of the longest chains first.
    ///
    /// # Errors
    /// The metadata service is unreachable.
    pub async fn lock_waits(&self, texts: bool) -> Result<Listing<LockWaitView>, OperationError> {
        let (proxy, shards) = (self.inside()?, self.control.catalog().shard_ids());
        let answers = join_all(shards.iter().map(|shard| proxy.blocked_threads(*shard))).await;
        let (threads, sessions) = tokio::join!(
            self.of_all(proxy.backend_threads(), "threads", 0),
            self.session_rows(texts)
        );
        let (threads, sessions, catalog) = (threads?, sessions?, self.control.catalog());
        let owners: BTreeMap<_, _> =
            threads.value.iter().map(|(id, shard, thread)| ((*shard, *thread), *id)).collect();
        let party = |shard, thread| owners.get(&(shard, thread)).copied().ok_or((shard, thread));
        let (mut waits, mut missing) = (Vec::new(), threads.missing);
        for (shard, answer) in shards.into_iter().zip(answers) {
            match answer {
                Ok(found) => waits
                    .extend(found.into_iter().map(|(waiter, blocker)| (shard, waiter, blocker))),
                Err(error) => missing.push(format!(
                    "the lock waits of shard {} are missing: {error}",
                    catalog.shard_name(shard)
                )),
            }
        }
        waits.sort_unstable();
        waits.dedup();
        let mut waiters: BTreeMap<Party, Vec<Party>> = BTreeMap::new();
        for (shard, waiter, blocker) in &waits {
            waiters.entry(party(*shard, *blocker)).or_default().push(party(*shard, *waiter));
        }
        let waiting = BTreeSet::from_iter(waiters.values().flatten().copied());
        let blocked =
            BTreeMap::from_iter(waiters.keys().map(|it| (*it, count_blocked(*it, &waiters))));
        let by_id = BTreeMap::from_iter(sessions.items.iter().map(|it| (it.id, it)));
        let view = |(shard, waiter, blocker)| {
            let side = |thread| LockParty {
                thread,
                session: party(shard, thread).ok().and_then(|id| by_id.get(&id).copied().cloned()),
            };
            LockWaitView {
                shard: catalog.shard_name(shard),
                waiter: side(waiter),
                blocker: side(blocker),
                is_head: !waiting.contains(&party(shard, blocker)),
                blocked: blocked.get(&party(shard, blocker)).copied().unwrap_or(0),
            }
        };
        let mut items: Vec<_> = waits.into_iter().map(view).collect();
        items.sort_by_key(|it| Reverse((it.is_head, it.blocked)));
        items.truncate(WAITS_MAX);
        Ok(Listing { missing, ..Listing::of("LockWaitList", items) })
    }

    /// Resolves a transaction's stuck branches, and returns a row for each.
    ///
    /// # Errors
    /// It has no stuck branch, or a shard fails.
    pub async fn resolve_transaction(
        &self,
        xid: &str,
        request: &ResolveRequest,
    ) -> Result<Vec<super::live::TransactionRow>, OperationError> {
        let choice = match request.choice {
            Some(Resolution::Keep) => ResolveChoice::Keep,
            Some(Resolution::Restore) => ResolveChoice::Restore,
            Some(Resolution::Merge) => ResolveChoice::Merge,
            None => return Err(OperationError::usage("choice must be keep, restore or merge")),
        };
        let done = self.inside()?.resolve_transaction(xid, choice, request.shard.as_deref()).await;
        let table = done
            .map_err(|error| OperationError::precondition("not_resolved", error.message_text()))?;
        Ok(table
            .rows
            .into_iter()
            .map(|row| table.columns.iter().cloned().zip(row).collect())
            .collect())
    }
}
