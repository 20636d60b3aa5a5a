//! Finds the changes of the old server's views and stored programs that its binlog does not show, as
//! under `sql_log_bin = 0`. After a cutover, they are compared with checksums of how the import left them.

use crate::{
    error::Result,
    job::{self, Name, ObjectKind},
    link::Link,
    tracker::Tracker,
};
use serde::{Deserialize, Serialize};
use shardline_router::utf8_literal;
use std::collections::{BTreeMap, BTreeSet};
use xxhash_rust::xxh3::xxh3_64;

/// The kind of the records, named by the job's id.
pub(crate) const KIND: &str = "import-definitions";
/// More checksums do not fit in a record.
const CHECKSUMS_MAX: usize = 12_000;

/// The system tables, each with its column for the database, and the kind, name and stored attributes.
const DEFINITIONS: [(&str, &str, &str, &str); 4] = [
    (
        "views",
        "table_schema",
        "'view', table_name",
        "view_definition, check_option, definer, security_type, collation_connection",
    ),
    (
        "routines",
        "routine_schema",
        "LOWER(routine_type), routine_name",
        "routine_definition, created, definer, security_type, sql_mode, dtd_identifier, is_deterministic, sql_data_access, routine_comment",
    ),
    (
        "events",
        "event_schema",
        "'event', event_name",
        "event_definition, definer, sql_mode, status, execute_at, interval_value, interval_field, starts, ends, time_zone, on_completion, event_comment",
    ),
    ("triggers", "trigger_schema", "'trigger', trigger_name", "action_statement"),
];

/// The stored checksums of one import.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefinitionChecksums {
    checksums: BTreeSet<u64>,
}

async fn stored(
    tracker: &Tracker,
) -> Result<Option<(DefinitionChecksums, shardline_model::id::Epoch)>> {
    Ok(job::read(&tracker.importer.fresh_catalog().await?, KIND, &tracker.job.id.to_string()))
}

/// Removes the checksums, which do not hold while the old server serves.
pub(crate) async fn forget(tracker: &Tracker) -> Result<()> {
    if let Some(change) =
        job::forget(&tracker.importer.fresh_catalog().await?, KIND, tracker.job.id)
    {
        tracker.importer.meta.propose(change).await?;
    }
    Ok(())
}

impl Link {
    /// Has the objects that differ from their checksums replaced by the cluster's. Without checksums, it
    /// records them.
    pub(crate) async fn undo_unlogged_definitions(&mut self, tracker: &mut Tracker) -> Result<()> {
        let Some((recorded, _)) = stored(tracker).await? else {
            return self.record_definitions(tracker).await;
        };
        let current = self.definition_checksums(&tracker.job.settings.databases).await?;
        tracker.job.checkpoint.has_stale_list |= !current.keys().eq(&recorded.checksums);
        let changed =
            current.into_iter().filter(|(checksum, _)| !recorded.checksums.contains(checksum));
        self.undo_direct_definitions(&changed.map(|(_, object)| object).collect(), &mut tracker.job)
            .await
    }

    /// Records the old server's objects as they are.
    pub(crate) async fn record_definitions(&mut self, tracker: &mut Tracker) -> Result<()> {
        let current = self.definition_checksums(&tracker.job.settings.databases).await?;
        if current.len() > CHECKSUMS_MAX {
            tracker.job.note(format!(
                "With more than {CHECKSUMS_MAX} views and stored programs, those on the old server are not verified."
            ));
            return forget(tracker).await;
        }
        let current = DefinitionChecksums { checksums: current.into_keys().collect() };
        let (recorded, version) = stored(tracker).await?.unzip();
        if recorded.as_ref() != Some(&current) {
            // The list of objects that are still to be replaced must outlast a crash.
            tracker.save().await?;
            tracker
                .importer
                .meta
                .propose(job::put(KIND, tracker.job.id.to_string(), version, &current))
                .await?;
        }
        Ok(())
    }

    async fn definition_checksums(
        &mut self,
        databases: &[String],
    ) -> Result<BTreeMap<u64, (ObjectKind, Name)>> {
        let mut all = BTreeMap::new();
        for database in databases {
            for (table, schema, identity, attributes) in DEFINITIONS {
                let literal = utf8_literal(database);
                let sql = format!(
                    "SELECT {schema}, {identity}, SHA2(CONCAT_WS(x'00', {}), 256) FROM information_schema.{table} \
                     WHERE {schema} = {literal}",
                    Vec::from_iter(
                        attributes.split(", ").map(|it| format!("CAST({it} AS BINARY)"))
                    )
                    .join(", ")
                );
                for row in self.target.texts::<4>(&sql).await? {
                    let mut text = row.join("\0");
                    let [found_in, kind, name, _] = row;
                    let Some(kind) = ObjectKind::named(&kind).filter(|_| found_in == *database)
                    else {
                        continue;
                    };
                    let name = Name(found_in, name);
                    if kind == ObjectKind::View {
                        text += &self.view_algorithm(&name).await?;
                    }
                    all.insert(xxh3_64(text.as_bytes()), (kind, name));
                }
            }
        }
        Ok(all)
    }

    /// MySQL's `information_schema` lacks it. It is empty for a view that cannot be shown.
    async fn view_algorithm(&mut self, view: &Name) -> Result<String> {
        let shown =
            match self.target.texts::<2>(&format!("SHOW CREATE VIEW {}", view.quoted())).await {
                Err(error) if error.is_rejection() => Vec::new(),
                shown => shown?,
            };
        let algorithm = shown.first().and_then(|[_, create]| create.split(' ').nth(1));
        Ok(algorithm.filter(|it| *it != "ALGORITHM=UNDEFINED").unwrap_or_default().to_owned())
    }
}
