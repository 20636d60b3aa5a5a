//! Asks a server for the shards of lines whose keys need conversion, such as `2025/03/04`.

use crate::execute::Executor;
use shardline_backend::TextLimits;
use shardline_error::{
    SqlError,
    failure::{BackendFailure, Failure},
};
use shardline_model::{catalog::Catalog, id::ShardId};
use shardline_router::load::{LineOwner, Load, OwnerQueries};

/// Maximum lines per INSERT.
const ROWS_MAX: usize = 500;

/// Returns the shard of each line.
pub(super) async fn line_owners(
    exec: &mut Executor,
    load: &Load,
    lines: &[&LineOwner],
    catalog: &Catalog,
) -> Result<Vec<ShardId>, Failure> {
    let Some(queries) = load.owner_queries().filter(|_| !lines.is_empty()) else {
        return Ok(Vec::new());
    };
    let rows = lines.iter().enumerate().filter_map(|(number, line)| match line {
        LineOwner::AskServer(values) => Some(format!("({number},{values})")),
        LineOwner::All | LineOwner::Shard(_) => None,
    });
    let rows: Vec<String> = rows.collect();
    let mut asked = ask_owners(exec, &queries, &rows, catalog).await?.into_iter();
    let owner = |line: &&LineOwner| match line {
        LineOwner::Shard(shard) => Some(*shard),
        LineOwner::All | LineOwner::AskServer(_) => asked.next().flatten(),
    };
    let owners = lines.iter().map(owner).collect::<Option<_>>();
    owners.ok_or_else(|| SqlError::no_owner(&queries.table).into())
}

async fn ask_owners(
    exec: &mut Executor,
    queries: &OwnerQueries,
    rows: &[String],
    catalog: &Catalog,
) -> Result<Vec<Option<ShardId>>, Failure> {
    let shard = exec.any_shards(catalog).first().copied().ok_or_else(SqlError::no_shards)?;
    let mut connection = exec.connection_outside_transaction(shard).await?;
    let mut state = exec.state_without_transaction();
    state.set_names(shardline_backend::state::Names::utf8mb4());
    let asked = async {
        connection.apply(&state).await?;
        connection.query_ok(queries.create.as_bytes()).await?;
        for rows in rows.chunks(ROWS_MAX) {
            connection.query_ok(format!("{}{}", queries.insert, rows.join(",")).as_bytes()).await?;
        }
        let limits = TextLimits { rows_max: rows.len(), bytes_max: usize::MAX };
        let owners = connection.query_rows(queries.select.as_bytes(), limits).await?;
        connection.query_ok(queries.drop.as_bytes()).await?;
        Ok::<_, BackendFailure>(owners.rows)
    };
    let owners = asked.await.map_err(|failure| {
        // Closing the connection drops the temporary table.
        connection.poison();
        match failure {
            BackendFailure::Told(error) => error,
            BackendFailure::Lost(why) => SqlError::shard_unreachable(&exec.shard_name(shard), &why),
        }
    })?;
    let owner = |row: &Vec<Option<bytes::Bytes>>| {
        std::str::from_utf8(row.first()?.as_deref()?).ok()?.parse().ok().map(ShardId)
    };
    Ok(owners.iter().map(owner).collect())
}
