//! sysbench statements and a session that routes them, shared by the microbenchmarks, the
//! instruction budgets and the allocation test.

use crate::sysbench_catalog;
use anyhow::{Context, bail};
use shardline_model::{catalog::Catalog, key::Literal};
use shardline_router::{
    lexer::SqlMode,
    plan::Plan,
    router::{Router, RouterConfig, Scratch},
    template::{BindInput, SessionValues, Template},
    view::SessionView,
};
use std::sync::Arc;

/// The point select of `oltp_point_select`.
pub const POINT: &str = "SELECT c FROM sbtest1 WHERE id=50123";
/// The point select as a prepared statement.
pub const POINT_PREPARED: &str = "SELECT c FROM sbtest1 WHERE id=?";
/// The four range statements of `oltp_read_only` and `oltp_read_write`.
pub const RANGES: [&str; 4] = [
    "SELECT c FROM sbtest1 WHERE id BETWEEN 50123 AND 50222",
    "SELECT SUM(k) FROM sbtest1 WHERE id BETWEEN 50123 AND 50222",
    "SELECT c FROM sbtest1 WHERE id BETWEEN 50123 AND 50222 ORDER BY c",
    "SELECT DISTINCT c FROM sbtest1 WHERE id BETWEEN 50123 AND 50222 ORDER BY c",
];
/// The index update of `oltp_read_write`.
pub const UPDATE_INDEX: &str = "UPDATE sbtest1 SET k=k+1 WHERE id=50123";
/// The non-index update of `oltp_read_write`.
pub const UPDATE: &str = "UPDATE sbtest1 SET c='83868641912-28773972837' WHERE id=50123";
/// The delete of `oltp_read_write`.
pub const DELETE: &str = "DELETE FROM sbtest1 WHERE id=50123";
/// The insert of `oltp_read_write`: one row with an explicit key.
pub const INSERT: &str = "INSERT INTO sbtest1 (id, k, c, pad) VALUES (50123, 4711, \
    '83868641912-28773972837-60736120486-75162659906', '67847967377-48000963322')";
/// A single-shard join.
pub const JOIN: &str = "SELECT a.id, b.k, COUNT(*) FROM sbtest1 a JOIN sbtest2 b ON a.id = b.id \
    WHERE a.id = 50123 AND b.k > 7 GROUP BY a.id, b.k ORDER BY b.k LIMIT 10";

/// Number of tables in the catalog.
pub const TABLES: u32 = 100;
/// Plan cache capacity of the session that always misses.
const PLANS_OF_MISSES: usize = 16;
/// Number of server versions cycled through to force misses; a plan is valid for only one.
const VERSIONS: u32 = 100_000;

/// One client's routing state over a catalog of three shards.
#[derive(Debug)]
pub struct Session {
    catalog: Arc<Catalog>,
    router: Router,
    scratch: Scratch,
    values: SessionValues,
    /// Number of server versions to cycle through; `version` is the current index.
    versions: u32,
    version: u32,
}

impl Session {
    /// Creates a session whose plans stay in the cache.
    ///
    /// # Errors
    /// The catalog cannot be built.
    pub fn new() -> anyhow::Result<Self> {
        Self::with(RouterConfig::default(), 1)
    }

    /// Creates a session that always misses the plan cache: the cache is small, and each statement
    /// uses a different server version, on which plans depend.
    ///
    /// # Errors
    /// The catalog cannot be built.
    pub fn always_missing() -> anyhow::Result<Self> {
        let plan_bytes_max = PLANS_OF_MISSES << 12;
        Self::with(RouterConfig { plans_max: PLANS_OF_MISSES, plan_bytes_max }, VERSIONS)
    }

    fn with(config: RouterConfig, versions: u32) -> anyhow::Result<Self> {
        Ok(Self {
            catalog: sysbench_catalog(3, TABLES)?,
            router: Router::new(config),
            scratch: Scratch::new(),
            values: SessionValues::default(),
            versions,
            version: 0,
        })
    }

    /// Computes the digest and returns a cached or newly planned template.
    ///
    /// # Errors
    /// The router rejects the statement.
    pub fn prepare(&mut self, sql: &str) -> anyhow::Result<Arc<Template>> {
        self.version = (self.version + 1) % self.versions;
        let plain = SqlMode::default();
        let sql_mode = SqlMode { server_version: plain.server_version + self.version, ..plain };
        let view = SessionView { database: Some("sbtest"), sql_mode, allow_explicit_ids: false };
        match self.router.prepare(sql.as_bytes(), &view, &self.catalog, &mut self.scratch) {
            Ok(template) => Ok(template),
            Err(refusal) => bail!("{sql}: {}", refusal.reason),
        }
    }

    /// Does all routing work for one execution: digest, template and plan.
    ///
    /// # Errors
    /// The router rejects the statement.
    pub fn route(&mut self, sql: &str, params: Option<&[Literal<'_>]>) -> anyhow::Result<Plan> {
        let template = self.prepare(sql)?;
        let input = BindInput {
            sql: sql.as_bytes(),
            literals: self.scratch.literals(),
            params,
            session: &self.values,
            catalog: &self.catalog,
            ids: None,
        };
        template.bind(&input).with_context(|| format!("binding {sql}"))
    }

    /// Routes the prepared point select with `id` as its parameter.
    ///
    /// # Errors
    /// The router rejects the statement.
    pub fn route_prepared(&mut self, id: i128) -> anyhow::Result<Plan> {
        self.route(POINT_PREPARED, Some(&[Literal::Integer(id)]))
    }
}

/// Returns a copy of `sql` for each table in the catalog, with `sbtest1` replaced.
pub fn for_all_tables(sql: &str) -> Vec<String> {
    (1..=TABLES).map(|number| sql.replace("sbtest1", &format!("sbtest{number}"))).collect()
}
