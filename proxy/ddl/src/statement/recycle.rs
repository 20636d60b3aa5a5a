//! The recycle bin's side of DROP TABLE and TRUNCATE, and the restore of a table from it.

use super::{admin, online::has_rows, prepare::first_shard, reattachment, rebuild_zone::Rebuild};
use crate::{
    Cluster, DdlExecutor,
    job::{ShardDefinitions, row_probe::owners, unlogged_settings::stopword_settings},
    recycle::{self, StoredTable},
    shard::exact_definition,
    spec::{self, SchemaChangeSpec, full_name, name_of},
};
use shardline_backend::state::{Names, SessionState};
use shardline_codec::generated::set_time_zone;
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{
    catalog::{Catalog, Table},
    change::Change,
    er,
    id::ShardId,
    schema::ApplyDetection,
    server_errors::is_transient,
    swap::{Attachments, INTERNAL_DATABASE, SwapStep},
};
use shardline_router::{plan::TableName, utf8_literal};
use shardline_syntax::ddl::ShownTable;
use shardline_txn_driver::control::ControlError;
use std::sync::Arc;

fn unreachable(catalog: &Catalog, shard: ShardId, error: &ControlError) -> SqlError {
    SqlError::shard_unreachable(&catalog.shard_name(shard), &error.to_string())
}

/// MySQL rebuilds a table to attach its CHECK constraints. If that depends on the session, this returns the
/// conditions that do.
fn checks_of_rebuild(
    table: &Table,
    definition: &str,
    attachments: &Attachments,
) -> Option<Vec<String>> {
    let lines = attachments.own.iter().filter(|it| it.drop.starts_with("DROP CHECK"));
    let lines = Vec::from_iter(lines.map(|it| it.line.as_str()));
    let whole = ShownTable::parse(definition).with_added(&lines);
    let checks = Vec::from_iter(
        ShownTable::parse(&whole).zone_dependent_checks().iter().map(|it| it.condition.to_owned()),
    );
    let computes = table.depends_on_session() || table.generated_columns().next().is_some();
    (!lines.is_empty() && (computes || !checks.is_empty())).then_some(checks)
}

/// Makes a DROP TABLE or TRUNCATE keep the rows, if the table has any.
pub(super) async fn keep_rows(
    exec: &mut impl DdlExecutor,
    (catalog, table): (&Catalog, &Arc<Table>),
    wanted: &mut SchemaChangeSpec,
) -> Result<(), Failure> {
    let is_parent = catalog.children_of(table).iter().any(|(child, _)| child.id != table.id);
    // The servers reject the statement for a parent table.
    if !recycle::is_available(catalog)
        || shardline_model::reserved_names::is_index_table(&table.name)
        || (is_parent && exec.state().checks_foreign_keys())
    {
        return Ok(());
    }
    // A table that is damaged, or missing on a shard, must still be dropped.
    match has_rows(exec.cluster(), table, wanted).await {
        Ok(true) => {}
        Err(error) if !error.is_from_server() || is_transient(error.number) => {
            return Err(error.into());
        }
        Ok(false) | Err(_) => return Ok(()),
    }
    let shard = first_shard(catalog)?;
    let read = async {
        let mut source = ShardDefinitions::open(exec.cluster(), shard).await?;
        let definition = source.definition(table).await?;
        Ok(StoredTable {
            definition,
            attachments: Attachments::read(&mut source, catalog, table).await?,
            is_corrected: false,
        })
    };
    let mut stored = match read.await {
        Err(ControlError::Refused(error)) if !is_transient(error.code) => return Ok(()),
        read => read.map_err(|error| unreachable(catalog, shard, &error))?,
    };
    if !wanted.changes.iter().any(|it| matches!(it, Change::DropTable { .. })) {
        let key = Box::pin(reattachment::broken_key(exec.cluster(), catalog, table)).await?;
        if let Some(reason) =
            key.or(Box::pin(reattachment::unfit_stand_in(exec, table, &stored)).await?)
        {
            exec.push_note(
                er::UNKNOWN_ERROR,
                format!("The rows bypass the recycle bin, because {reason}"),
            );
            return Ok(());
        }
    }
    if ShownTable::parse(&stored.definition).is_plain_innodb() {
        let (name, shown) = (name_of(table), stored.definition.clone());
        let exact = exact_definition::correct_on_shard(exec.cluster(), shard, &name, shown).await?;
        stored.is_corrected = exact != stored.definition;
        stored.definition = exact;
        let checks = checks_of_rebuild(table, &stored.definition, &stored.attachments);
        recycle::keep_rows(wanted, (catalog, table), stored, shardline_base::unix_s());
        if let Some(swap) = &mut wanted.swap {
            // TRUNCATE TABLE gives the empty table the stopwords of its session.
            let settings = stopword_settings(exec.state()).into_iter();
            swap.forward.splice(0..0, settings.map(|it| SwapStep::new(format!("SET {it}"))));
        }
        // MySQL locks a key's parent to drop or add the key.
        if !exec.mode().is_mariadb() {
            let parents = table.foreign_keys().iter().filter_map(|key| catalog.parent_of(key));
            wanted.tables.extend(parents.filter(|it| !catalog.is_moving(it)).map(|it| it.id));
        }
        // An undo would compute the generated values again, so the statement is retried until it succeeds.
        if checks.is_some() {
            wanted.back = None;
        }
    }
    Ok(())
}

/// Restores an entry of the recycle bin as the table `name`, and rebuilds its global indexes.
pub async fn undrop(cluster: &Arc<Cluster>, id: u64, name: &str) -> Result<(), SqlError> {
    let catalog = Catalog::clone(&cluster.meta.catalog());
    let gone = || SqlError::invalid_sharding(format!("the recycle bin has no entry {id}"));
    let entry = catalog.recycled(id).ok_or_else(gone)?;
    let mut wanted = recycle::restore(&catalog, entry, name)?;
    let exists = format!(
        "SELECT 1 FROM information_schema.tables WHERE table_schema = {} AND table_name = {}",
        utf8_literal(&entry.table.database),
        utf8_literal(name)
    );
    for shard in catalog.shards.keys() {
        let found = cluster.distributed.control.query(*shard, &exists).await;
        if !found.map_err(|error| unreachable(&catalog, *shard, &error))?.rows.is_empty() {
            return Err(SqlError::table_exists(name));
        }
    }
    let checks = checks_of_rebuild(&entry.table, &entry.definition, &entry.attachments);
    if let Some((checks, swap)) =
        checks.filter(|_| name == entry.table.name).zip(wanted.swap.as_mut())
    {
        let table =
            TableName { database: INTERNAL_DATABASE.to_owned(), table: entry.stored_as.clone() };
        let mut shards = owners(&catalog, &entry.table);
        shards.retain(|it| entry.shards.contains(it));
        let rebuild = Rebuild { table, shards, checks, preferred: None, copies_rows: true };
        let zone = rebuild.find_zone(cluster).await?.ok_or_else(|| {
            SqlError::not_supported(
                "adding the table's CHECK constraints would fail or change its generated columns, which depend on \
                 the settings of the sessions that wrote its rows",
                "restore it under another name, without its constraints",
            )
        })?;
        swap.forward.insert(0, SwapStep::new(set_time_zone(&zone)));
    }
    let state = SessionState::new(Names::utf8mb4(), None);
    let mut created = Vec::new();
    let restored = async {
        for (index, create) in std::mem::take(&mut wanted.first) {
            admin::make(cluster, &state, create, |_| false).await?;
            created.push(index);
        }
        admin::make(cluster, &state, wanted, |_| false).await
    };
    let restored = restored.await;
    for index in created.into_iter().filter(|_| restored.is_err()) {
        let sql = format!("DROP TABLE IF EXISTS {}", full_name(&index));
        let mut drop = spec::of_table(&index, None, sql.as_bytes());
        drop.told = ApplyDetection::Again(Vec::new());
        drop.changes.push(Change::DropTable { database: index.database, name: index.table });
        // A driver that is still completing the restore needs the table.
        if cluster.meta.catalog().recycled(id).is_some()
            && cluster.meta.catalog().schema_changes.is_empty()
        {
            admin::make(cluster, &state, drop, |_| false).await?;
        }
    }
    restored
}
