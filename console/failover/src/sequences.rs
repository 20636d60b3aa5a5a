//! Keeps a failover from repeating the values of MariaDB sequences. Only the session that refills a
//! sequence's cache waits for a replica; the others use the new values at once.

use crate::{Supervisor, claim::Claim, member::MemberError};
use shardline_model::{
    catalog::{Catalog, Shard, TableKind},
    id::ShardId,
    sql::quote_qualified,
    supervision::NoteKind,
};

/// The most values that are skipped, unless the cache is larger.
const SKIPPED_MAX: i128 = 1_000_000;
/// With few values left, only this fraction of them is skipped.
const REMAINING_DIVISOR: i128 = 16;

/// The quoted names of a shard's sequences.
pub(super) fn names(catalog: &Catalog, shard: ShardId) -> Vec<String> {
    let own = catalog.tables().filter(|it| it.kind == TableKind::Single { shard } && !it.is_view());
    let sequences = own.filter(|it| it.column("next_not_cached_value").is_some());
    sequences.map(|it| quote_qualified(&it.database, &it.name)).collect()
}

/// Each connection may have been waiting with one refill.
fn values_to_skip(cache: i128, connections: i128, remaining: i128) -> i128 {
    if cache <= 1 {
        return 0;
    }
    (cache * connections).min(SKIPPED_MAX.max(cache)).min(remaining / REMAINING_DIVISOR)
}

impl Supervisor {
    /// Advances the named sequences on the new primary, whose commits must not wait for a replica yet.
    pub(super) async fn advance_sequences(&self, shard: &Shard, new: &mut Claim, names: &[String]) {
        for name in names {
            if let Err(error) = skip_cached_values(new, name).await {
                let text =
                    format!("sequence {name} may repeat values; advance it with SETVAL: {error}");
                self.note(shard, NoteKind::Refused, &text).await;
            }
        }
    }
}

async fn skip_cached_values(server: &mut Claim, name: &str) -> Result<(), MemberError> {
    let sql = format!(
        "SELECT next_not_cached_value, IF(increment < 0, minimum_value, maximum_value), \
         IF(increment = 0, @@global.auto_increment_increment, increment), cache_size, cycle_count, \
         @@max_connections FROM {name} LIMIT 1"
    );
    let row: Vec<i128> =
        server.texts(&sql).await?.concat().iter().flat_map(|it| it.parse()).collect();
    let [next, last, increment, cache, round, connections] = row[..] else { return Ok(()) };
    let count = values_to_skip(cache, connections, (last + increment - next) / increment);
    if count > 0 {
        server
            .execute(&format!("DO SETVAL({name}, {}, 1, {round})", next + (count - 1) * increment))
            .await?;
    }
    if cache > 1 && count < cache {
        return Err(server.error("it has too few values left to skip a whole cache"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gap_depends_on_the_cache_and_on_the_remaining_values() {
        let many = 1 << 60;
        for (cache, remaining, skipped) in [
            (0, many, 0),
            (20, many, 3_000),
            (50_000, many, SKIPPED_MAX),
            (20, 1_600, 100),
            (20, 30, 1),
            (20, 5, 0),
        ] {
            assert_eq!(values_to_skip(cache, 150, remaining), skipped);
        }
    }
}
