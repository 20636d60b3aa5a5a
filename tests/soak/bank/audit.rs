//! The final audit: compares the shards' contents with the outcomes reported to clients.

use crate::bank::{
    ledger::{BALANCE, Bank, SHARDS, TRIOS},
    recorded_operation::{Fate, Kind, RecordedOperation, Transfer, Unknown},
    teller,
};
use anyhow::{Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::Cluster;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of violations listed.
const LISTED_MAX: usize = 20;

/// Journal rows and their states, by id.
type Journal = BTreeMap<u64, (Transfer, i64)>;

struct Account {
    balance: i64,
    moves: u64,
    rounds: u64,
}

/// Number of operations by outcome, over all clients.
#[derive(Debug, Default)]
pub(crate) struct OutcomeCounts {
    pub(crate) acknowledged: u64,
    pub(crate) refused: u64,
    pub(crate) unknown: u64,
    pub(crate) unknown_done: u64,
    pub(crate) asked: u64,
}

/// Runs the audit. All processes must be up and the cluster idle.
pub(crate) async fn audit(
    cluster: &Cluster,
    bank: &Bank,
    operations: &[RecordedOperation],
) -> Result<OutcomeCounts> {
    let mut audit = Audit::read(cluster).await?;
    audit.money(bank);
    let mut client = cluster.connect(0).await?;
    let mut told = OutcomeCounts::default();
    for operation in operations {
        match &operation.fate {
            Fate::Acknowledged => told.acknowledged += 1,
            Fate::Refused(_) => told.refused += 1,
            Fate::Unknown(_) => told.unknown += 1,
        }
        // No fault makes a valid statement a syntax error.
        if let Fate::Refused(text) = &operation.fate
            && text.contains("(1064)")
        {
            audit.violations.push(text.clone());
        }
        if let Kind::Transfer(transfer) = operation.kind {
            audit.transfer(&mut client, operation, transfer, &mut told).await?;
        }
    }
    audit.strangers(operations);
    audit.counters(bank, operations);
    let count = audit.violations.len();
    audit.violations.truncate(LISTED_MAX);
    ensure!(count == 0, "{count} violations:\n{}", audit.violations.join("\n"));
    Ok(told)
}

struct Audit {
    accounts: BTreeMap<u64, Account>,
    journal: Journal,
    violations: Vec<String>,
}

impl Audit {
    async fn read(cluster: &Cluster) -> Result<Self> {
        let (mut accounts, mut journal) = (BTreeMap::new(), Journal::new());
        for shard in &cluster.shards {
            let mut server: Conn = shard.connect().await?;
            let rows: Vec<(u64, i64, u64, u64)> =
                server.query("SELECT id, balance + saved, moves, rounds FROM bank.account").await?;
            for (id, balance, moves, rounds) in rows {
                let twice = accounts.insert(id, Account { balance, moves, rounds });
                ensure!(twice.is_none(), "account {id} is on two shards");
            }
            let rows: Vec<(u64, u64, u64, i64, i64)> =
                server.query("SELECT id, source, target, amount, state FROM bank.journal").await?;
            for (id, source, target, amount, state) in rows {
                let transfer = Transfer { id, source, target, amount };
                let twice = journal.insert(id, (transfer, state));
                ensure!(twice.is_none(), "row {id} of the journal is on two shards");
            }
        }
        Ok(Audit { accounts, journal, violations: Vec::new() })
    }

    /// Checks that each balance matches the journal and that the total is unchanged.
    fn money(&mut self, bank: &Bank) {
        let mut due: BTreeMap<u64, i64> =
            (0..TRIOS).flat_map(|trio| bank.trio(trio)).map(|id| (id, BALANCE)).collect();
        for (transfer, _) in self.journal.values() {
            *due.entry(transfer.source).or_default() -= transfer.amount;
            *due.entry(transfer.target).or_default() += transfer.amount;
        }
        for (id, due) in &due {
            let found = self.accounts.get(id).map(|account| account.balance);
            if found != Some(*due) {
                self.violations.push(format!("account {id} holds {found:?}, not {due}"));
            }
        }
        let total: i64 = self.accounts.values().map(|account| account.balance).sum();
        let wanted = BALANCE * (TRIOS * SHARDS) as i64;
        if total != wanted {
            self.violations.push(format!("the total is {total}, not {wanted}"));
        }
    }

    async fn transfer(
        &mut self,
        client: &mut Conn,
        operation: &RecordedOperation,
        transfer: Transfer,
        told: &mut OutcomeCounts,
    ) -> Result<()> {
        let found = self.journal.get(&transfer.id).copied();
        if let Some(found) = found
            && found != (transfer, 1)
        {
            self.violations.push(format!("{operation:?} left {found:?}"));
        }
        match (&operation.fate, found.is_some()) {
            (Fate::Acknowledged, true) | (Fate::Refused(_), false) => {}
            (Fate::Acknowledged, false) => self.violations.push(format!("missing: {operation:?}")),
            (Fate::Refused(_), true) => self.violations.push(format!("not refused: {operation:?}")),
            (Fate::Unknown(unknown), there) => {
                told.unknown_done += u64::from(there);
                if let Some(xid) = &unknown.xid {
                    told.asked += 1;
                    let status = teller::status_of(client, xid).await?;
                    self.status(operation, unknown, there, &status);
                }
            }
        }
        Ok(())
    }

    /// Checks SHOW TRANSACTION STATUS against the data and against its earlier answer.
    fn status(&mut self, operation: &RecordedOperation, unknown: &Unknown, there: bool, now: &str) {
        let agrees = match now {
            "committed" | "forgotten" => there,
            "aborted" => !there,
            _ => false,
        };
        let kept = match unknown.status.as_deref() {
            Some("committed" | "forgotten") => there,
            Some("aborted") => !there,
            _ => true,
        };
        if !agrees || !kept {
            self.violations.push(format!("there: {there}, status now {now:?}: {operation:?}"));
        }
    }

    /// Checks that every journal row was written by a recorded operation.
    fn strangers(&mut self, operations: &[RecordedOperation]) {
        let known: BTreeSet<u64> = operations
            .iter()
            .filter_map(|operation| match operation.kind {
                Kind::Transfer(transfer) => Some(transfer.id),
                Kind::Move { .. } | Kind::Round { .. } => None,
            })
            .collect();
        for id in self.journal.keys().filter(|id| !known.contains(id)) {
            self.violations.push(format!("nobody wrote row {id} of the journal"));
        }
    }

    /// Checks operations that have no journal row against the accounts' counters.
    fn counters(&mut self, bank: &Bank, operations: &[RecordedOperation]) {
        let mut moves: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
        let mut rounds: BTreeMap<usize, (u64, u64)> = BTreeMap::new();
        for operation in operations {
            let entry = match operation.kind {
                Kind::Transfer(_) => continue,
                Kind::Move { account } => moves.entry(account).or_default(),
                Kind::Round { trio } => rounds.entry(trio).or_default(),
            };
            match operation.fate {
                Fate::Acknowledged => entry.0 += 1,
                Fate::Refused(_) => {}
                Fate::Unknown(_) => entry.1 += 1,
            }
        }
        for (id, account) in &self.accounts {
            let (done, unknown) = moves.get(id).copied().unwrap_or_default();
            if !(done..=done + unknown).contains(&account.moves) {
                let seen = account.moves;
                let text = format!("account {id} has {seen} moves, {done} and {unknown} unknown");
                self.violations.push(text);
            }
        }
        for trio in 0..TRIOS {
            let seen = bank.trio(trio).map(|id| self.accounts.get(&id).map_or(0, |one| one.rounds));
            let (done, unknown) = rounds.get(&trio).copied().unwrap_or_default();
            let same = seen.iter().all(|one| *one == seen[0]);
            if !same || !(done..=done + unknown).contains(&seen[0]) {
                let text = format!("trio {trio} has {seen:?}, {done} and {unknown} unknown");
                self.violations.push(text);
            }
        }
    }
}
