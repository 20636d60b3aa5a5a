//! Finds and locks a statement's rows before it runs: the first rows of a sharded table, or those
//! with given values of a unique key.

use super::{Executor, compute::scratch::unreadable, outgoing::Outgoing, scatter::Sources};
use shardline_backend::state::SqlLiteral;
use shardline_error::failure::Failure;
use shardline_results::answer::Protocol;
use shardline_router::{
    compute::row_choice::{self, Counts, TaggedRow},
    plan::{ChosenRows, LocatedRows, RowChoice, RowLocator, Scatter, ShardStatement},
};
use shardline_wire::row::TextRow;
use std::{collections::BTreeSet, mem};

/// How many candidates beyond the wanted rows are read at first, in case others hold some.
const SPARE_ROWS: u64 = 32;
/// Maximum number of attempts to lock candidates by key. After that, each shard skips the locked
/// rows by itself, and may lock as many as the statement wants.
const ATTEMPTS_MAX: u32 = 64;

impl Executor {
    /// Locks the rows that a unique key identifies. `None` if one is missing: every shard must
    /// then lock the gap where it would be.
    pub(super) async fn locate(
        &mut self,
        locator: Option<&RowLocator>,
        parts: &[ShardStatement],
    ) -> Result<Option<LocatedRows>, Failure> {
        // Other locks end with the statement.
        match locator.filter(|_| parts.len() > 1 && self.transaction.is_of_client()) {
            Some(locator) => Box::pin(self.lock_by_unique_key(locator, parts)).await,
            None => Ok(None),
        }
    }

    async fn lock_by_unique_key(
        &mut self,
        locator: &RowLocator,
        parts: &[ShardStatement],
    ) -> Result<Option<LocatedRows>, Failure> {
        self.step(|_| format!("find and lock the rows by key {}", locator.key));
        let all = parts.iter().map(|part| locator.part(part.shard, locator.count as u64 + 1, ""));
        let found = self.peek(&Scatter::step(all.collect())).await?;
        if found.len() != locator.count {
            return Ok(None);
        }
        let counts = row_choice::counts(&found);
        let locking = counts.iter().map(|(shard, rows)| locator.part(*shard, *rows, &locator.lock));
        let locked = self.tagged_rows(&Scatter::step(locking.collect()), true).await?;
        Ok((locked.len() == locator.count).then(|| row_choice::located(locator, &locked)))
    }

    /// Returns a locking read's parts for exactly the rows that it needs, which are then locked.
    /// `None` if the parts are as good as they are.
    pub(super) async fn narrow_read(
        &mut self,
        choice: &RowChoice,
        parts: &[ShardStatement],
    ) -> Result<Option<Vec<ShardStatement>>, Failure> {
        let chosen = match choice.by_key {
            // The locks end with the statement.
            _ if !self.transaction.is_transactional() => None,
            Some(_) => self.lock_unlocked_rows(choice).await?,
            None if choice.count == 1 => None,
            None => Some(ChosenRows::Counts(self.lock_first_rows(choice).await?)),
        };
        Ok(chosen.map(|chosen| choice.narrow(parts, &chosen)))
    }

    /// Locks the first rows, waiting for other transactions, and returns how many each shard has.
    pub(super) async fn lock_first_rows(&mut self, choice: &RowChoice) -> Result<Counts, Failure> {
        self.step(|_| format!("find and lock the first {} rows", choice.count));
        let mut suggested = None;
        if choice.count > 1 {
            suggested = Some(row_choice::counts(&self.peek_first(choice, choice.count).await?));
        }
        loop {
            let limit = |shard| row_choice::lock_limit(choice, suggested.as_ref(), shard);
            let locking = row_choice::candidates(choice, limit, &choice.lock);
            let locked = self.tagged_rows(&locking, true).await?;
            let chosen = row_choice::counts(&row_choice::first(choice, locked, choice.count));
            // The result is always certain without a suggestion.
            if row_choice::is_certain(choice, suggested.take().as_ref(), &chosen) {
                return Ok(chosen);
            }
        }
    }

    /// Locks the first rows that nobody else has locked; `None` if too many are.
    async fn lock_unlocked_rows(
        &mut self,
        choice: &RowChoice,
    ) -> Result<Option<ChosenRows>, Failure> {
        self.step(|_| format!("find and lock the first {} unlocked rows", choice.count));
        let wanted = usize::try_from(choice.count).unwrap_or(usize::MAX);
        let (mut held, mut tried) = (Vec::new(), BTreeSet::new());
        let (mut window, mut is_all) = (choice.count + SPARE_ROWS, false);
        let mut pending: Vec<TaggedRow> = Vec::new();
        for _ in 0..ATTEMPTS_MAX {
            if held.len() >= wanted || (pending.is_empty() && is_all) {
                return Ok(row_choice::conditions(&choice.key, &held).map(ChosenRows::Keys));
            }
            if pending.is_empty() {
                pending = self.peek_first(choice, window).await?;
                is_all = (pending.len() as u64) < window;
                pending.retain(|row| tried.insert(row.clone()));
                window = window.saturating_mul(4);
                continue;
            }
            let next: Vec<_> = pending.drain(..pending.len().min(wanted - held.len())).collect();
            let Some(locking) = row_choice::lock_by_key(choice, &next) else { break };
            held.extend(self.tagged_rows(&locking, false).await?);
        }
        Ok(None)
    }

    async fn peek_first(
        &mut self,
        choice: &RowChoice,
        count: u64,
    ) -> Result<Vec<TaggedRow>, Failure> {
        let rows = self.peek(&row_choice::candidates(choice, |_| count, "")).await?;
        Ok(row_choice::first(choice, rows, count))
    }

    /// Reads the latest version of rows without locking them or opening the transaction's snapshot:
    /// on other connections, under READ UNCOMMITTED, which shows the transaction's own changes too.
    /// The result is only a hint for a locking read.
    pub(crate) async fn peek(&mut self, scatter: &Scatter) -> Result<Vec<TaggedRow>, Failure> {
        let mut state = self.state_without_transaction();
        let name = if self.mode().is_mariadb() { "tx_isolation" } else { "transaction_isolation" };
        state.set_variable(name, SqlLiteral::from_trusted("'READ-UNCOMMITTED'"))?;
        let mut outside = super::transaction::branches::Branches::default();
        for part in &scatter.parts {
            outside.put(self.connection_outside_transaction(part.shard).await?);
        }
        let own = (
            mem::replace(self.state_mut(), state),
            mem::replace(self.connections.branches_mut(), outside),
            mem::take(&mut self.transaction),
            mem::take(self.connections.multi_shard_mut()),
        );
        let rows = self.tagged_rows(scatter, false).await;
        (
            *self.state_mut(),
            *self.connections.branches_mut(),
            self.transaction,
            *self.connections.multi_shard_mut(),
        ) = own;
        rows
    }

    /// Runs a query whose first column is a shard tag, and returns its merged rows.
    async fn tagged_rows(
        &mut self,
        scatter: &Scatter,
        waits: bool,
    ) -> Result<Vec<TaggedRow>, Failure> {
        let mut sources = self.send_parts(&scatter.parts, Outgoing::Query, waits).await?;
        // The query locks its rows, or runs outside the transaction.
        sources.opens_no_snapshot = true;
        let rows = self.read_tagged(scatter, &mut sources).await;
        // The statement itself will repeat any warning raised by its condition.
        sources.forget_warnings();
        let closed = self.close_sources(sources, rows.is_ok()).await;
        rows.and_then(|rows| closed.map(|()| rows))
    }

    async fn read_tagged(
        &mut self,
        scatter: &Scatter,
        sources: &mut Sources,
    ) -> Result<Vec<TaggedRow>, Failure> {
        let mut merger = self.open_merger(scatter, Protocol::Text, sources).await?;
        let mut rows = Vec::new();
        while let Some(row) = self.next_merged(&mut merger, sources).await? {
            let values = TextRow::new(&row).map(|value| value.ok().flatten());
            rows.push(TaggedRow::of(values).ok_or_else(unreadable)?);
        }
        Ok(rows)
    }
}
