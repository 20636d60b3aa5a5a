//! The replicated state and the function that applies commands to it. It is synchronous and
//! deterministic, with no clock, randomness or I/O, so every node computes the same state.

use crate::{
    command::{Command, CommandResult},
    incarnations::Incarnations,
};
use serde::{Deserialize, Serialize};
use shardline_meta_client::generation::Generation;
use shardline_meta_client::rpc::{
    LeaseInstance, LeaseRefusal, MarkRefusal, PROXY_ID_MAX, ProxyRegistration,
    REGISTRATION_TEXT_BYTES_MAX, RESERVE_COUNT_MAX, Rejection, RejectionKind, RequestId,
    ReserveRefusal,
};
use shardline_model::{
    catalog::Catalog,
    change::{Change, ChangeResult},
    id::{Epoch, Incarnation, ProxyId, TableId},
    schema::{self, SchemaEnd},
};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

/// Number of applied changes retained for deduplication by request id. A request whose base epoch
/// predates them all is refused, because it may already have been applied.
pub(crate) const REMEMBERED_MAX: usize = 4_096;

/// Everything that Raft replicates.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct State {
    /// The catalog; shared with readers, so a change copies it.
    pub(crate) catalog: Arc<Catalog>,
    /// The next sequence value of each table; 1 for tables without an entry.
    pub(crate) sequences: BTreeMap<TableId, u64>,
    /// The lease holder of each proxy id.
    pub(crate) leases: BTreeMap<ProxyId, Lease>,
    /// Proxy incarnations that have not been swept.
    pub(crate) incarnations: Incarnations,
    /// The most recent changes, one per epoch, in epoch order.
    remembered: VecDeque<AppliedRequest>,
}

/// A proxy lease. Its expiry time is tracked only by the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lease {
    pub(crate) incarnation: Incarnation,
    pub(crate) instance: LeaseInstance,
    pub(crate) registration: ProxyRegistration,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename = "Remembered")]
struct AppliedRequest {
    epoch: Epoch,
    request: RequestId,
    applied: ChangeResult,
}

/// A change did not advance the epoch by exactly 1. The state cannot be trusted, so the node must
/// stop.
#[derive(Debug, thiserror::Error)]
#[error(
    "applying a change moved the catalog from epoch {before} to {after} instead of to the next \
     epoch"
)]
pub(crate) struct BrokenEpoch {
    before: Epoch,
    after: Epoch,
}

impl State {
    /// Applies one command that is committed in an entry of `term`.
    pub(crate) fn apply(
        &mut self,
        term: u64,
        command: &Command,
    ) -> Result<CommandResult, BrokenEpoch> {
        Ok(match command {
            Command::Change { request, base, change } => {
                return self.change(*request, *base, change);
            }
            Command::Reserve { table, count, at_least } => self.reserve(*table, *count, *at_least),
            Command::GrantLease { instance, registration } => self.grant(*instance, registration),
            Command::ReleaseLease { proxy, instance } => self.end_lease(*proxy, *instance),
            Command::ExpireLease { proxy, instance, term: decided_in } if *decided_in == term => {
                self.end_lease(*proxy, *instance)
            }
            Command::ExpireLease { .. } => CommandResult::Nothing,
            Command::MarkFenced { incarnation, at_unix_s } => {
                marked(self.incarnations.mark_fenced(*incarnation, *at_unix_s))
            }
            Command::MarkSwept { incarnation } => {
                marked(self.incarnations.mark_swept(*incarnation))
            }
            Command::Plant { catalog, ended } => self.plant(catalog, ended),
        })
    }

    /// Installs another service's catalog. New incarnations are numbered after those in `ended`.
    pub(crate) fn plant(
        &mut self,
        catalog: &Arc<Catalog>,
        ended: &BTreeSet<Incarnation>,
    ) -> CommandResult {
        if self.epoch() == Epoch::default() && self.leases.is_empty() {
            self.catalog = catalog.clone();
            self.incarnations = Incarnations::all_ended(ended, Generation::of(catalog.epoch.0));
        }
        match self.catalog == *catalog {
            true => CommandResult::Planted(catalog.epoch),
            false => CommandResult::Rejected(Rejection {
                kind: RejectionKind::Exists,
                reason: "this metadata service already has a different catalog".to_owned(),
            }),
        }
    }

    pub(crate) fn epoch(&self) -> Epoch {
        self.catalog.epoch
    }

    /// Whether the instance holds the id.
    pub(crate) fn holds(&self, proxy: ProxyId, instance: LeaseInstance) -> bool {
        self.leases.get(&proxy).is_some_and(|lease| lease.instance == instance)
    }

    fn change(
        &mut self,
        request: RequestId,
        base: Epoch,
        change: &Change,
    ) -> Result<CommandResult, BrokenEpoch> {
        let before = self.epoch();
        // A request is always applied after its base epoch, so stop searching there.
        let recent = self.remembered.iter().rev().take_while(|known| known.epoch > base);
        if let Some(known) = recent.into_iter().find(|known| known.request == request) {
            return Ok(CommandResult::Changed {
                epoch: known.epoch,
                applied: known.applied.clone(),
            });
        }
        // Changes are retained for all epochs after this one.
        let forgotten = Epoch(before.0 - self.remembered.len() as u64);
        if base < forgotten {
            return Ok(CommandResult::Forgotten { epoch: before });
        }
        let mut catalog = Catalog::clone(&self.catalog);
        let applied = match catalog.apply(change) {
            Ok(applied) => applied,
            Err(error) => return Ok(CommandResult::Rejected(Rejection::from(&error))),
        };
        let after = catalog.epoch;
        if after.0 != before.0 + 1 {
            return Err(BrokenEpoch { before, after });
        }
        let restarts = self.restarts(change, &catalog);
        self.catalog = Arc::new(catalog);
        self.sequences.extend(restarts);
        if self.remembered.len() == REMEMBERED_MAX {
            self.remembered.pop_front();
        }
        self.remembered.push_back(AppliedRequest {
            epoch: after,
            request,
            applied: applied.clone(),
        });
        let may_drop = |change: &Change| match change {
            Change::DropTable { .. } | Change::DropDatabase { .. } => true,
            Change::EndSchemaChange { end, .. } => *end == SchemaEnd::Done,
            _ => false,
        };
        if may_drop(change) {
            self.drop_orphan_sequences();
        }
        Ok(CommandResult::Changed { epoch: after, applied })
    }

    /// Returns the sequence resets that a change triggers, as (table, next value).
    fn restarts(&self, change: &Change, after: &Catalog) -> Vec<(TableId, u64)> {
        let Change::EndSchemaChange { id, end: SchemaEnd::Done, also, .. } = change else {
            return Vec::new();
        };
        let Some(ended) = self.catalog.schema_changes.get(id) else { return Vec::new() };
        let restarts = ended.restarts().chain(schema::restarts(also));
        let known = |(database, name, next): (&str, &str, u64)| {
            Some((after.table(database, name)?.id, next.max(1)))
        };
        restarts.filter_map(known).collect()
    }

    fn drop_orphan_sequences(&mut self) {
        let databases = self.catalog.databases.values();
        let tables: BTreeSet<TableId> =
            databases.flat_map(|database| database.tables.values().map(|table| table.id)).collect();
        self.sequences.retain(|table, _| tables.contains(table));
    }

    fn reserve(&mut self, table: TableId, count: u64, at_least: Option<u64>) -> CommandResult {
        if table.0 == 0 || table.0 > self.catalog.last_ids.table {
            return CommandResult::ReserveRefused(ReserveRefusal::UnknownTable { table });
        }
        if count > RESERVE_COUNT_MAX {
            return CommandResult::ReserveRefused(ReserveRefusal::TooMany { count });
        }
        let next = self.sequences.get(&table).copied().unwrap_or(1);
        let first = next.max(at_least.unwrap_or(0));
        let Some(end) = first.checked_add(count) else {
            return CommandResult::ReserveRefused(ReserveRefusal::Exhausted { table, next });
        };
        if end > 1 {
            self.sequences.insert(table, end);
        }
        CommandResult::Reserved { first, end }
    }

    fn grant(
        &mut self,
        instance: LeaseInstance,
        registration: &ProxyRegistration,
    ) -> CommandResult {
        let texts = [&registration.address, &registration.version];
        if texts.iter().any(|text| text.len() > REGISTRATION_TEXT_BYTES_MAX) {
            return CommandResult::LeaseRefused(LeaseRefusal::RegistrationTooLong);
        }
        let epoch = self.epoch();
        let held = self.leases.iter().find(|(_, lease)| lease.instance == instance);
        if let Some((&proxy, Lease { incarnation, .. })) = held {
            return CommandResult::LeaseHeld { proxy, incarnation: *incarnation, epoch };
        }
        let free = (1..=PROXY_ID_MAX).map(ProxyId).find(|id| !self.leases.contains_key(id));
        let Some(proxy) = free else {
            return CommandResult::LeaseRefused(LeaseRefusal::Full);
        };
        let Some(incarnation) = self.incarnations.begin(proxy) else {
            return CommandResult::LeaseRefused(LeaseRefusal::TooManyIncarnations);
        };
        let registration = registration.clone();
        self.leases.insert(proxy, Lease { incarnation, instance, registration });
        CommandResult::LeaseHeld { proxy, incarnation, epoch }
    }

    fn end_lease(&mut self, proxy: ProxyId, instance: LeaseInstance) -> CommandResult {
        if self.holds(proxy, instance)
            && let Some(lease) = self.leases.remove(&proxy)
        {
            self.incarnations.end(lease.incarnation);
        }
        CommandResult::LeaseEnded
    }
}

fn marked(result: Result<(), MarkRefusal>) -> CommandResult {
    match result {
        Ok(()) => CommandResult::Marked,
        Err(refusal) => CommandResult::MarkRefused(refusal),
    }
}

#[cfg(test)]
mod tests;
