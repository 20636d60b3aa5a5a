//! `shardline_self_check_ratio`: a share of the reads that several shards answer is answered once more, by one server from
//! the shards' rows, in the same snapshots. Both must say the same.

use super::{
    Session,
    client::ClientLost,
    failure::Failure,
    statement::{Statement, single_run},
    transaction::{Chain, Verb},
};
use crate::{error::SqlError, summed::Summed};
use metrics::{Counter, counter};
use shardline_meta_client::difference::Difference;
use shardline_model::{catalog::Catalog, id::ShardId};
use shardline_router::{
    plan::{Compute, Plan, Scatter},
    template::{BindInput, Template},
};
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

/// The whole: a share of one is written as so many.
const WHOLE: u64 = 1_000_000;

/// A share of reads, in millionths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Share(u64);

impl Share {
    /// That of a number from 0 to 1.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let text = text.trim().trim_matches(['\'', '"']);
        if text.eq_ignore_ascii_case("default") {
            return Some(Self::default());
        }
        let share: f64 = text.parse().ok()?;
        (0.0..=1.0).contains(&share).then(|| Share((share * WHOLE as f64).round() as u64))
    }
}

impl std::fmt::Display for Share {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.0 as f64 / WHOLE as f64)
    }
}

/// What a proxy's checks have found.
pub(crate) struct SelfChecks {
    /// The share of sessions that have set none.
    share: AtomicU64,
    /// Grows by the share with each read; each whole is a read to be checked.
    due: AtomicU64,
    /// Reads that were checked, and those whose answers differed, for SHOW STATUS.
    pub(crate) checked: AtomicU64,
    pub(crate) different: AtomicU64,
    counted: [Counter; 3],
}

impl Default for SelfChecks {
    fn default() -> Self {
        let outcome = |outcome: &'static str| counter!("shardline_proxy_self_checks_total", "outcome" => outcome);
        Self {
            share: AtomicU64::new(0),
            due: AtomicU64::new(0),
            checked: AtomicU64::new(0),
            different: AtomicU64::new(0),
            counted: [outcome("same"), outcome("different"), outcome("given_up")],
        }
    }
}

impl SelfChecks {
    pub(crate) fn share(&self) -> Share {
        Share(self.share.load(Ordering::Relaxed))
    }

    pub(crate) fn set_share(&self, share: Share) {
        self.share.store(share.0, Ordering::Relaxed);
    }

    /// Whether the next read is one of those to be checked.
    fn is_due(&self, share: Share) -> bool {
        share.0 > 0 && {
            let before = self.due.fetch_add(share.0, Ordering::Relaxed);
            (before + share.0) / WHOLE > before / WHOLE
        }
    }

    fn found(&self, same: bool) {
        self.checked.fetch_add(1, Ordering::Relaxed);
        self.different.fetch_add(u64::from(!same), Ordering::Relaxed);
        self.counted[usize::from(!same)].increment(1);
    }
}

/// Another way to answer a read.
#[derive(Debug)]
pub(crate) struct Check {
    pub(crate) compute: Compute,
    /// The statement without its values.
    pub(crate) text: Arc<str>,
}

impl Session {
    /// Another way to answer a read of several shards, when it is one of those that are answered twice.
    pub(super) fn check(
        &self,
        template: &Template,
        input: &BindInput<'_>,
        plan: &Plan,
    ) -> Option<Box<Check>> {
        let Plan::Scatter(scatter) = plan else { return None };
        let checks = &self.shared.self_checks;
        let share = self.settings.self_check.unwrap_or_else(|| checks.share());
        if self.transaction.is_transactional() || !checks.is_due(share) {
            return None;
        }
        let compute = template.again(input, scatter)?;
        Some(Box::new(Check { compute, text: template.digest().text.clone() }))
    }

    /// Answers a read, and then sees whether the other way would have given the same.
    pub(super) async fn read_twice(
        &mut self,
        scatter: &Scatter,
        check: &Check,
        statement: &Statement<'_>,
        catalog: Arc<Catalog>,
    ) -> Result<(), Failure> {
        let shards: Vec<ShardId> = catalog.shards.keys().copied().collect();
        self.in_use = Some(catalog);
        self.transaction.begin_read();
        self.summed = Some(Box::new(Summed::new(&scatter.merge)));
        let run = self.run_scatter(scatter, statement).await;
        let summed = self.summed.take();
        let mut lost: Option<ClientLost> = None;
        if let (Ok(()), Some(summed), true) = (&run, summed, self.transaction.is_transactional()) {
            // The client does not wait for it.
            lost = self.client.flush(&self.registration.kill).await.err();
            let first = shards.first().copied().ok_or_else(SqlError::no_shards)?;
            let run = single_run(&check.compute.statement, first, statement);
            match self.sum_again(&check.compute, run, shards, &summed).await {
                Ok(again) => self.judge(&summed, &again, &check.text).await,
                Err(Failure::Client(client)) => lost = Some(client),
                Err(failure) => {
                    self.shared.self_checks.counted[2].increment(1);
                    tracing::debug!(?failure, "a read was not checked");
                }
            }
        }
        // Whatever went wrong may have ended it already.
        if self.transaction.is_transactional() {
            let finish = self.transaction.finish(Verb::Rollback, Chain::No);
            // The answer is told by now.
            let _ = self.finish(finish).await;
        }
        self.in_use = None;
        match lost {
            Some(lost) => Err(lost.into()),
            None => run,
        }
    }

    async fn judge(&self, one: &Summed, other: &Summed, statement: &str) {
        let same = one.agrees(other);
        self.shared.self_checks.found(same);
        if !same {
            let (merged, computed) = (one.told(), other.told());
            tracing::error!(
                statement,
                merged,
                computed,
                "TWO WAYS TO ANSWER A READ DIFFER; please report it with this line"
            );
            let (merged, computed) = (one.digest(), other.digest());
            let evidence = format!("merged = {merged}, computed = {computed}: {statement}");
            Difference::report(&self.shared.meta, evidence).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_are_numbers_up_to_one() {
        assert_eq!(Share::parse("0.01"), Some(Share(10_000)));
        assert_eq!(Share::parse("'1'"), Some(Share(WHOLE)));
        assert_eq!(Share::parse("DEFAULT"), Some(Share(0)));
        assert_eq!(Share(10_000).to_string(), "0.01");
        for text in ["1.1", "-0.1", "often", "NaN", ""] {
            assert_eq!(Share::parse(text), None, "{text}");
        }
    }

    #[test]
    fn of_a_hundredth_one_in_a_hundred_is_due() {
        let checks = SelfChecks::default();
        let due = (0..1_000).filter(|_| checks.is_due(Share(10_000))).count();
        assert_eq!(due, 10);
        assert!(checks.is_due(Share(WHOLE)) && !checks.is_due(Share(0)));
    }
}
