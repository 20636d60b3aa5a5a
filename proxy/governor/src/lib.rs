//! Enforces statement rules, time limits and account limits. [`Governor`] compiles the catalog's
//! policies once per change, and each session's [`Governed`] applies them to its statements.
//! Counts are per proxy.

mod rule;
mod session;

pub use rule::{RuleHits, StatementFacts};
pub use session::Governed;

use parking_lot::Mutex;
use rule::CompiledRule;
use shardline_error::SqlError;
use shardline_model::{catalog::Catalog, id::Epoch};
use shardline_policy::{
    POLICIES, Policy, RULES, SlowSqlPolicy, SqlAuditPolicy, StatementRule, StatementTimePolicy,
};
use shardline_registry::Registry;
use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

/// Number of slots in which statements that match no rule are remembered.
const UNMATCHED_SLOTS: usize = 8_192;

/// The rules and policies of one catalog version.
#[derive(Debug, Default)]
pub struct Policies {
    /// The number of records that they were compiled from, and the latest version among them.
    source: (usize, Epoch),
    rules: Vec<Arc<CompiledRule>>,
    /// Hashes of account, digest and schema version that match no rule. Empty without rules.
    unmatched: Box<[AtomicU64]>,
    /// The limits of [`Policies::time`] for all statements and for queries, with their errors.
    time_limits: [Option<TimeLimit>; 2],
    /// The slow statement policy.
    pub slow: SlowSqlPolicy,
    /// The global time limits.
    pub time: StatementTimePolicy,
    /// The SQL audit policy.
    pub audit: Arc<SqlAuditPolicy>,
}

/// A time limit in milliseconds, and the error of a statement that exceeds it.
type TimeLimit = (u64, Arc<SqlError>);

fn time_limit(name: &str, ms: u64, is_mariadb: bool) -> Option<TimeLimit> {
    (ms > 0).then(|| (ms, Arc::new(SqlError::statement_timeout(name, ms, is_mariadb))))
}

impl Policies {
    #[inline]
    fn slot(&self, key: u64) -> Option<&AtomicU64> {
        self.unmatched.get(key as usize % UNMATCHED_SLOTS)
    }

    #[inline]
    fn is_unmatched(&self, key: u64) -> bool {
        self.slot(key).is_none_or(|slot| slot.load(Ordering::Relaxed) == key)
    }
}

/// A proxy's compiled policies.
#[derive(Debug)]
pub struct Governor {
    /// The policies, and the newest catalog that has them.
    current: Mutex<(Epoch, Arc<Policies>)>,
    registry: Arc<Registry>,
    is_mariadb: AtomicBool,
}

impl Governor {
    /// Creates the governor for the sessions of `registry`. Time limits fail with MariaDB's error
    /// number if `is_mariadb`, and otherwise with MySQL's.
    pub fn new(registry: Arc<Registry>, is_mariadb: bool) -> Self {
        Self { current: Mutex::default(), registry, is_mariadb: is_mariadb.into() }
    }

    /// Changes the error numbers, before the shards have run any statement.
    pub fn set_family(&self, is_mariadb: bool) {
        if self.is_mariadb.swap(is_mariadb, Ordering::Relaxed) != is_mariadb {
            *self.current.lock() = Default::default();
        }
    }

    fn is_mariadb(&self) -> bool {
        self.is_mariadb.load(Ordering::Relaxed)
    }

    /// Returns the policies of `catalog` or of a later one. A rule that is new also applies to the
    /// statements that are running.
    pub fn policies(&self, catalog: &Catalog) -> Arc<Policies> {
        let mut current = self.current.lock();
        if catalog.epoch > current.0 {
            let records = || {
                [RULES, POLICIES].into_iter().filter_map(|kind| catalog.records.get(kind)).flatten()
            };
            let newest = records().map(|(_, record)| record.version).max().unwrap_or_default();
            let source = (records().count(), newest);
            if source != current.1.source {
                current.1 = Arc::new(self.compile(catalog, source, &current.1));
            }
            current.0 = catalog.epoch;
        }
        current.1.clone()
    }

    fn compile(&self, catalog: &Catalog, source: (usize, Epoch), old: &Policies) -> Policies {
        let compile = |(name, rule, version): (&str, StatementRule, Epoch)| {
            let known = old.rules.iter().find(|known| known.version == version).cloned();
            known.unwrap_or_else(|| {
                let rule = CompiledRule::new(name, rule, version, self.is_mariadb());
                rule.apply_to_running(&self.registry);
                Arc::new(rule)
            })
        };
        let rules: Vec<_> = StatementRule::all(catalog).map(compile).collect();
        let slots = if rules.is_empty() { 0 } else { UNMATCHED_SLOTS };
        let time = StatementTimePolicy::of(catalog);
        Policies {
            source,
            rules,
            unmatched: (0..slots).map(|_| AtomicU64::new(0)).collect(),
            time_limits: [
                time_limit("max_statement_time", time.statement_ms, self.is_mariadb()),
                time_limit("max_execution_time", time.select_ms, self.is_mariadb()),
            ],
            slow: SlowSqlPolicy::of(catalog),
            time,
            audit: Arc::new(SqlAuditPolicy::of(catalog)),
        }
    }

    /// Returns what each rule has done on this proxy since it was last changed.
    pub fn hits(&self, catalog: &Catalog) -> Vec<RuleHits> {
        self.policies(catalog).rules.iter().map(|rule| rule.hits()).collect()
    }
}
