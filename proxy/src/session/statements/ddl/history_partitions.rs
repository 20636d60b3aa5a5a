//! With `PARTITION BY SYSTEM_TIME .. AUTO`, each shard adds partitions as its own history grows. One shard's dry
//! run then does not show whether the others accept an ALTER TABLE of the partitions, which has no undo.

use super::{dry_run, prepare::first_shard};
use crate::{
    error::{SqlError, failure::Failure},
    execute::Executor,
    session::statements::maintain::asked_shards,
};
use shardline_model::catalog::Catalog;
use shardline_router::{lexer::Lexer, plan::TableName};
use shardline_syntax::ddl::ShownTable;

/// Fails if some shards would accept the statement, and others reject it.
pub(super) async fn check_shards_agree(
    exec: &mut Executor,
    catalog: &Catalog,
    names: (&TableName, &TableName),
    sql: &[u8],
) -> Result<(), Failure> {
    let names_partition = Lexer::tokenize(sql, exec.mode)
        .is_ok_and(|tokens| (0..tokens.len()).any(|at| tokens.is_keyword(at, "PARTITION")));
    if !names_partition {
        return Ok(());
    }
    let text = dry_run::definition_text(exec, first_shard(catalog)?, names.0).await?;
    if !ShownTable::parse(&text).has_automatic_partitions() {
        return Ok(());
    }

    let (mut is_accepted, mut rejection) = (false, None);
    for (shard, name) in asked_shards(exec) {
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
