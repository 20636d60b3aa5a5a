//! With `PARTITION BY SYSTEM_TIME .. AUTO`, each shard adds partitions as its own history grows. One shard's dry
//! run then does not show whether the others accept an ALTER TABLE of the partitions, which has no undo.
//! With `LIMIT`, the server's row estimates choose a version's partition, and a dump does not keep it.

use super::{dry_run, prepare::first_shard, replay_safety::try_forbid_replay};
use crate::DdlExecutor;
use shardline_error::{SqlError, failure::Failure};
use shardline_model::catalog::Catalog;
use shardline_router::{lexer::Lexer, plan::TableName};
use shardline_syntax::ddl::ShownTable;

/// Fails if some shards would accept the statement, and others reject it, or if replicas would lose other rows.
pub(super) async fn check_shards_agree(
    exec: &mut impl DdlExecutor,
    catalog: &Catalog,
    names: (&TableName, &TableName),
    sql: &[u8],
) -> Result<(), Failure> {
    let Ok(tokens) = Lexer::tokenize(sql, exec.mode()) else { return Ok(()) };
    let mentions =
        Vec::from_iter((1..tokens.len()).filter(|at| tokens.is_keyword(*at, "PARTITION")));
    if mentions.is_empty() {
        return Ok(());
    }
    let takes_rows = mentions
        .iter()
        .any(|at| tokens.is_any_keyword(at - 1, &["CONVERT", "DROP", "EXCHANGE", "TRUNCATE"]));
    let text = dry_run::definition_text(exec, first_shard(catalog)?, names.0).await?;
    let shown = ShownTable::parse(&text);
    if takes_rows
        && shown.has_limited_history_partitions()
        && !try_forbid_replay(exec.cluster()).await
    {
        let reason = format!(
            "replicas and a recovery may have other row versions in each LIMIT partition of '{}'",
            names.0.table
        );
        let hint = "remove old row versions with DELETE HISTORY, or partition by INTERVAL";
        return Err(SqlError::not_supported(reason, hint).into());
    }
    if !shown.has_automatic_partitions() {
        return Ok(());
    }

    let (mut is_accepted, mut rejection) = (false, None);
    for (shard, name) in crate::shard::definition::asked_shards(&exec.catalog()) {
        match dry_run::dry_run_alter(exec, catalog, shard, names, sql).await {
            Ok(_) => is_accepted = true,
            Err(Failure::Sql(error)) if error.is_from_server() => rejection = Some((name, error)),
            Err(failure) => return Err(failure),
        }
    }
    let Some((shard, error)) = rejection.filter(|_| is_accepted) else { return Ok(()) };
    let reason = format!(
        "the shards have different history partitions of '{}', and {shard} rejects the statement: {}",
        names.0.table,
        error.message_text()
    );
    Err(SqlError::not_supported(reason, "remove old row versions with DELETE HISTORY").into())
}
