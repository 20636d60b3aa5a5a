//! Checks that a table's foreign keys and triggers can be created again, before an exchange drops them.
//! A server keeps some that it would reject as new ones.

use super::{dry_run, prepare::first_shard};
use crate::{
    Cluster, DdlExecutor,
    job::ShardDefinitions,
    recycle::StoredTable,
    spec::{full_name, name_of},
};
use shardline_backend::state::Names;
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{
    catalog::{Catalog, Table},
    er,
    sql::quote_identifier,
    swap::dry_run::{references, rejected_key},
};
use shardline_syntax::{ddl::ShownTable, trigger::missing_columns};
use std::collections::BTreeSet;

/// The errors for too many columns and too large a row.
const NO_ROOM: [u16; 3] = [er::CANT_CREATE_TABLE, er::TOO_MANY_FIELDS, er::TOO_BIG_ROWSIZE];

/// Describes a foreign key from or to the table that no longer fits its parent.
pub(super) async fn broken_key(
    cluster: &Cluster,
    catalog: &Catalog,
    table: &Table,
) -> Result<Option<String>, SqlError> {
    let (shard, references) = (first_shard(catalog)?, references(catalog, table));
    if references.is_empty() {
        return Ok(None);
    }
    let rejected = async {
        rejected_key(ShardDefinitions::open(cluster, shard).await?, table, &references).await
    };
    rejected
        .await
        .map_err(|it| SqlError::shard_unreachable(&catalog.shard_name(shard), &it.to_string()))
}

/// Describes a trigger's missing column, if the table has no room for its stand-in.
pub(super) async fn unfit_stand_in<E: DdlExecutor>(
    exec: &mut E,
    table: &Table,
    stored: &StoredTable,
) -> Result<Option<String>, Failure> {
    let shown = ShownTable::parse(&stored.definition);
    let missing = BTreeSet::from_iter(
        stored
            .attachments
            .triggers
            .iter()
            .flat_map(|it| missing_columns(&it.create, &it.sql_mode, &shown)),
    );
    let Some(first) = missing.first() else { return Ok(None) };
    let (shard, copy) = (first_shard(&exec.catalog())?, dry_run::copy(exec, "new"));
    let added =
        Vec::from_iter(missing.iter().map(|it| format!("ADD {} TINYINT", quote_identifier(it))));
    let create = format!("CREATE TABLE {} LIKE {}", full_name(&copy), full_name(&name_of(table)));
    let alter = format!("ALTER TABLE {} {}", full_name(&copy), added.join(", "));
    let probe = async |exec: &mut E| {
        exec.state_mut().set_names(Names::utf8mb4());
        dry_run::run_ddl(exec, shard, create.as_bytes()).await?;
        dry_run::run_ddl(exec, shard, alter.as_bytes()).await
    };
    match dry_run::in_own_schema(exec, "TABLE", shard, &[&copy], probe).await {
        Err(Failure::Sql(error)) if NO_ROOM.contains(&error.number) => {
            Ok(Some(format!("a trigger names the missing column '{first}'")))
        }
        done => done.map(|()| None),
    }
}
