//! The history of slow statements. Each proxy stores its own without their literal values, which
//! stay in its memory. A search merges both.

use super::{
    Statistics,
    history_table::{self, literal},
    live::{SlowView, StatementVisibility, slow_view},
};
use crate::view::Listing;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::{error::OperationError, time::format_utc};
use shardline_base::Shutdown;
use shardline_model::id::ShardId;
use shardline_policy::{Policy, SlowSqlPolicy};
use shardline_proxy::server::handle::ProxyHandle;
use shardline_stats::{Phase, SlowStatement};
use std::{cmp::Reverse, sync::Arc, time::Duration};

/// Interval between writes, and so the history that a crash loses.
const PAUSE: Duration = Duration::from_secs(5);
/// The oldest entries are deleted after this many writes.
const WRITES_PER_TRIM: u32 = 6;
const TRIM_ROWS_MAX: usize = 20_000;
const TABLE: &str = "CREATE TABLE IF NOT EXISTS _shardline.slow_history (\
    unix_ms BIGINT UNSIGNED NOT NULL, session INT UNSIGNED NOT NULL, number BIGINT UNSIGNED NOT NULL, \
    digest BIGINT UNSIGNED NOT NULL, took_ms BIGINT UNSIGNED NOT NULL, user BLOB NOT NULL, db BLOB NOT NULL, \
    shards BLOB NOT NULL, search BLOB NOT NULL, entry MEDIUMBLOB NOT NULL, \
    PRIMARY KEY (unix_ms, session, number)) ENGINE=InnoDB";

/// Selects the slow statements that match all given conditions.
#[derive(Clone, Debug, Default)]
pub struct SlowFilter {
    /// The earliest end, in Unix seconds.
    pub since_unix_s: Option<u64>,
    /// The latest end, in Unix seconds.
    pub until_unix_s: Option<u64>,
    /// The minimum latency, in milliseconds.
    pub min_ms: Option<u64>,
    /// Text in the statement, in any case.
    pub search: Option<String>,
    /// The user name.
    pub user: Option<String>,
    /// The default database.
    pub database: Option<String>,
    /// The name of a shard that the statement ran on.
    pub shard: Option<String>,
    /// The digest.
    pub digest: Option<u64>,
    /// Maximum number of statements.
    pub limit: usize,
}

/// A file to download.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CsvFile {
    /// Suggested file name.
    pub name: String,
    /// The contents.
    pub csv: String,
    /// Data that is missing from the file, and why.
    pub missing: Vec<String>,
}

impl SlowFilter {
    fn range_ms(&self) -> std::ops::RangeInclusive<u64> {
        let ms = |unix_s: u64| unix_s.saturating_mul(1_000);
        self.since_unix_s.map_or(0, ms)
            ..=self.until_unix_s.map_or(u64::MAX, |it| ms(it).saturating_add(999))
    }

    fn matches(&self, slow: &SlowStatement, shard: Option<ShardId>) -> bool {
        self.range_ms().contains(&slow.unix_ms)
            && slow.took.as_millis() >= self.min_ms.unwrap_or(0).into()
            && self
                .search
                .as_ref()
                .is_none_or(|it| slow.text.to_lowercase().contains(&it.to_lowercase()))
            && self.user.as_ref().is_none_or(|it| *it == slow.user)
            && self.database.as_deref().is_none_or(|it| Some(it) == slow.database.as_deref())
            && shard.is_none_or(|shard| slow.shards.iter().any(|it| it.shard == shard))
            && self.digest.is_none_or(|it| it == slow.digest)
    }

    /// The query for the stored statements that [`Self::matches`] accepts.
    fn query(&self, shard: Option<ShardId>) -> String {
        let (from, to) = self.range_ms().into_inner();
        let conditions = [
            Some(format!("unix_ms BETWEEN {from} AND {to}")),
            self.min_ms.map(|ms| format!("took_ms >= {ms}")),
            self.search
                .as_ref()
                .map(|it| format!("LOCATE({}, search)", literal(&it.to_lowercase()))),
            self.user.as_ref().map(|it| format!("user = {}", literal(it))),
            self.database.as_ref().map(|it| format!("db = {}", literal(it))),
            shard.map(|it| format!("FIND_IN_SET('{}', shards)", it.0)),
            self.digest.map(|it| format!("digest = {it}")),
        ];
        let conditions = Vec::from_iter(conditions.into_iter().flatten()).join(" AND ");
        format!(
            "SELECT entry FROM _shardline.slow_history WHERE {conditions} ORDER BY unix_ms DESC LIMIT {}",
            self.limit
        )
    }
}

fn row(slow: &SlowStatement) -> String {
    let entry =
        serde_json::to_string(&SlowStatement { sample: None, ..slow.clone() }).unwrap_or_default();
    let shards = Vec::from_iter(slow.shards.iter().map(|it| it.shard.0.to_string())).join(",");
    let database = slow.database.as_deref().unwrap_or_default();
    let texts =
        [&slow.user, database, &shards, &slow.text.to_lowercase(), &entry].map(literal).join(", ");
    let SlowStatement { unix_ms, session, number, digest, took, .. } = slow;
    format!("({unix_ms}, {session}, {number}, {digest}, {}, {texts})", took.as_millis())
}

impl Statistics {
    /// Stores this proxy's slow statements until `stop`, and once more then.
    pub async fn keep_slow_history(self: Arc<Self>, stop: Shutdown) {
        let Some(proxy) = self.inside.get() else { return };
        let (mut stored, mut writes, mut is_running) = (0, 0, true);
        while is_running {
            is_running = stop.or(tokio::time::sleep(PAUSE)).await.is_some();
            let new = proxy.statistics().slow_since(stored);
            let Some(last) = new.last() else { continue };
            let rows = Vec::from_iter(new.iter().map(|it| row(it))).join(", ");
            let insert = format!("INSERT IGNORE INTO _shardline.slow_history VALUES {rows}");
            let shards = self.control.catalog().shard_ids();
            let writing = history_table::write(proxy, shards, TABLE, &insert);
            let limit = if is_running { PAUSE * 4 } else { Duration::from_millis(500) };
            if let Ok(Some(shard)) = tokio::time::timeout(limit, writing).await {
                if is_running && writes % WRITES_PER_TRIM == 0 {
                    self.trim_slow_history(proxy, shard).await;
                }
                (stored, writes) = (last.number, writes + 1);
            }
        }
    }

    async fn trim_slow_history(&self, proxy: &ProxyHandle, shard: ShardId) {
        let kept = SlowSqlPolicy::of(&self.control.catalog()).history_max;
        let sql = format!(
            "DELETE FROM _shardline.slow_history WHERE unix_ms <= (SELECT unix_ms FROM (SELECT unix_ms FROM \
             _shardline.slow_history ORDER BY unix_ms DESC LIMIT 1 OFFSET {kept}) AS oldest) \
             ORDER BY unix_ms LIMIT {TRIM_ROWS_MAX}"
        );
        if let Err(error) = proxy.query_shard(shard, &sql).await {
            tracing::debug!(%shard, %error, "cannot trim the history of slow statements");
        }
    }

    /// Lists the slow statements of all proxies, past and present, newest first.
    ///
    /// # Errors
    /// The shard does not exist, or the metadata service is unreachable.
    pub async fn find_slow(
        &self,
        filter: &SlowFilter,
        sight: StatementVisibility,
    ) -> Result<Listing<SlowView>, OperationError> {
        if filter.search.is_some() && sight < StatementVisibility::Texts {
            let message = "searching statements requires the statements scope";
            return Err(OperationError::new(
                shardline_admin::error::Problem::Forbidden,
                "forbidden",
                message,
            ));
        }
        let named =
            |name: &String| crate::view::named(&self.control.catalog(), name).map(|it| it.id);
        let shard = filter.shard.as_ref().map(named).transpose()?;
        let query = filter.query(shard);
        let stored = history_table::read::<SlowStatement>(
            self.inside()?,
            self.control.catalog().into(),
            &query,
        );
        let (recent, stored) =
            tokio::join!(self.all_slow(filter.since_unix_s.unwrap_or(0)), stored);
        let mut all = recent?;
        all.value.retain(|slow| filter.matches(slow, shard));
        all.value.extend(stored.value);
        all.missing.extend(stored.missing);
        // The sort is stable, so the entry with the values is the one that stays.
        all.value.sort_by_key(|it| Reverse((it.unix_ms, it.number, it.session)));
        all.value.dedup_by_key(|it| (it.unix_ms, it.number, it.session));
        let catalog = self.control.catalog();
        let items = all.value.iter().take(filter.limit).map(|it| slow_view(&catalog, it, sight));
        Ok(Listing { missing: all.missing, ..Listing::of("SlowList", items.collect()) })
    }
}

/// Quotes a cell. A spreadsheet would run one that begins like a formula, so it gets an apostrophe.
fn text_cell(text: &str) -> String {
    let is_formula =
        text.trim_start().starts_with(['=', '+', '-', '@']) || text.starts_with(['\t', '\r']);
    format!("\"{}{}\"", if is_formula { "'" } else { "" }, text.replace('"', "\"\""))
}

impl CsvFile {
    /// Formats slow statements as UTF-8 CSV, with a byte order mark for spreadsheets.
    pub fn of_slow(all: Listing<SlowView>) -> Self {
        let phases = Phase::NAMES.map(|name| format!("{name}_ms")).join(",");
        let mut csv = format!(
            "\u{feff}time,ms,{phases},rows,error,user,host,database,shards,digest,statement\r\n"
        );
        for slow in &all.items {
            let shards = Vec::from_iter(slow.shards.iter().map(|it| it.shard.as_str())).join(" ");
            let statement = slow.sample.as_deref().or(slow.text.as_deref()).unwrap_or_default();
            // The prefix keeps a digest of digits from becoming a number.
            let (database, digest) =
                (slow.database.as_deref().unwrap_or_default(), format!("#{}", slow.digest));
            let texts = [&slow.user, &slow.host, database, &shards, &digest, statement]
                .map(text_cell)
                .join(",");
            let timings = slow.timings.all().map(|ms| ms.to_string()).join(",");
            let error = slow.error.map(|it| it.to_string()).unwrap_or_default();
            csv.push_str(&format!(
                "{},{},{timings},{},{error},{texts}\r\n",
                format_utc(slow.unix_s),
                slow.ms,
                slow.rows
            ));
        }
        Self { name: "slow-statements.csv".to_owned(), csv, missing: all.missing }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_stay_text() {
        for (text, cell) in
            [("=1+1", "\"'=1+1\""), (" @a", "\"' @a\""), ("a,\"b\"\n", "\"a,\"\"b\"\"\n\"")]
        {
            assert_eq!(text_cell(text), cell);
        }
    }
}
