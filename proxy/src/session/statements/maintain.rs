//! ANALYZE, OPTIMIZE, CHECK, REPAIR and CHECKSUM TABLE: run on every shard, with merged results.

use super::table_status::counts;
use crate::execute::{
    Executor, Position,
    settings::ReadConsistency,
    transaction::{commit::is_guarded, write_set::check_of},
};
use shardline_backend::{ConnClass, TextLimits, TextResult};
use shardline_ddl::{
    shard::{
        definition::{asked_shards, codec_of, texts},
        table_cache,
    },
    spec::{full_name, name_of},
    statement::{constant_defaults, repair},
};
use shardline_error::{
    SqlError,
    failure::{BackendFailure, Failure},
};
use shardline_model::{catalog::Catalog, id::ShardId, reshard::RowOwner, sql::quote_identifier};
use shardline_results::answer::{Protocol, Table};
use shardline_router::{
    access_set::AccessSet,
    lexer::{Lexer, SqlMode},
    plan::TableName,
};
use shardline_wire::column::ColumnDefinition;

/// The result columns of all statements except CHECKSUM TABLE.
pub(super) const COLUMNS: [&str; 4] = ["Table", "Op", "Msg_type", "Msg_text"];
/// The result columns of CHECKSUM TABLE.
pub(super) const CHECKSUM_COLUMNS: [&str; 2] = ["Table", "Checksum"];

type Row = Vec<Option<Vec<u8>>>;

/// Runs the statement on all shards. Rows that the first did not return get the shard's name.
pub(super) async fn maintain_tables(
    exec: &mut Executor,
    tables: &[TableName],
    sql: &[u8],
    protocol: Protocol,
    position: Position,
) -> Result<(), Failure> {
    let shards = shards_of(exec, tables)?;
    if is_optimize(sql, exec.mode()) {
        Box::pin(prepare_rebuild(exec, tables)).await?;
    }
    if Lexer::tokenize(sql, exec.mode()).is_ok_and(|tokens| tokens.is_keyword(0, "REPAIR")) {
        let mut repaired = Table::of_text(&COLUMNS);
        for name in tables {
            if !exec.temporary().has(name)
                && Box::pin(repair::repair_collations(exec, name)).await?
            {
                let table = format!("{}.{}", name.database, name.table);
                let row =
                    [&table, "repair", "status", "OK: corrected the collations in the catalog"];
                repaired.rows.push(row.map(|text| Some(text.as_bytes().to_vec())).into());
            }
        }
        if repaired.rows.len() == tables.len() {
            return exec.answer_table(&repaired, protocol, position);
        }
    }
    let mut answers = Vec::new();
    for (shard, name) in shards {
        answers.push((name, exec.query_shard_bytes(shard, sql).await?));
    }
    let table = joined(answers);
    exec.answer_table(&table, protocol, position)
}

/// Whether it is OPTIMIZE TABLE, or ALTER TABLE .. OPTIMIZE PARTITION. The word is reserved.
fn is_optimize(sql: &[u8], mode: SqlMode) -> bool {
    Lexer::tokenize(sql, mode)
        .is_ok_and(|tokens| (0..tokens.len()).any(|at| tokens.is_keyword(at, "OPTIMIZE")))
}

/// A rebuild computes constant defaults again. All servers must get the same values.
async fn prepare_rebuild(exec: &mut Executor, tables: &[TableName]) -> Result<(), Failure> {
    let catalog = Catalog::clone(&exec.catalog());
    for name in tables {
        let table = catalog.table(&name.database, &name.table);
        let Some(table) = table.filter(|_| !exec.temporary().has(name)) else { continue };
        constant_defaults::check_optimize(exec, &catalog, table).await?;
        for (shard, _) in asked_shards(&exec.catalog()) {
            table_cache::reopen(&exec.shared.ddl, shard, table).await?;
        }
    }
    Ok(())
}

/// Runs CHECKSUM TABLE. A table's checksum is the sum of its row checksums on all shards.
pub(super) async fn checksum_tables(
    exec: &mut Executor,
    tables: &[TableName],
    sql: &[u8],
    protocol: Protocol,
    position: Position,
) -> Result<(), Failure> {
    let catalog = exec.catalog();
    let mut sums: Vec<(Row, Option<u64>)> = Vec::new();
    let mut columns = Vec::new();
    let mut rows = AccessSet::default();
    let known = tables.iter().filter_map(|name| catalog.table(&name.database, &name.table));
    known.for_each(|table| rows.add_table(table));
    let waits = is_guarded(&catalog, &rows.databases)
        && exec.settings.read_consistency != ReadConsistency::Local;
    for (shard, name) in shards_of(exec, tables)? {
        if waits
            && exec
                .shared
                .distributed
                .until_decided(&[(shard, check_of(shard, &rows))].into())
                .await
                .is_err()
        {
            return Err(SqlError::read_in_doubt(&name).into());
        }
        let answer = exec.query_shard_bytes(shard, sql).await?;
        columns = answer.columns;
        for (place, row) in answer.rows.into_iter().enumerate() {
            let row: Row = row.into_iter().map(|one| one.map(|one| one.to_vec())).collect();
            let counts = tables.get(place).is_some_and(|name| {
                exec.temporary().has(name) || counts(&catalog, &name.database, &name.table, shard)
            });
            let text = row.get(1).and_then(Option::as_deref);
            let sum = text.and_then(|text| std::str::from_utf8(text).ok()?.parse::<u64>().ok());
            let table =
                tables.get(place).and_then(|name| catalog.table(&name.database, &name.table));
            let sum = match table.filter(|table| {
                counts
                    && catalog.check_table_not_moving(&table.database, &table.name).is_err()
                    && !exec.temporary().has(&name_of(table))
            }) {
                Some(table) if sum.is_some() => {
                    owned_checksum(exec, &catalog, table, shard).await?
                }
                Some(_) | None => sum.filter(|_| counts),
            };
            match sums.get_mut(place) {
                None => sums.push((row, sum)),
                Some((_, before)) => {
                    // Servers sum modulo 2^32.
                    let both = before.zip(sum).map(|(one, other)| (one + other) & 0xffff_ffff);
                    *before = both.or(*before).or(sum);
                }
            }
        }
    }
    let rows = sums.into_iter().map(|(mut row, sum)| {
        if let Some(value) = row.get_mut(1) {
            *value = sum.map(|sum| sum.to_string().into_bytes());
        }
        row
    });
    let table = Table { columns, rows: rows.collect() };
    exec.answer_table(&table, protocol, position)
}

/// Returns the checksum of the rows that a shard owns, while it may have copies of others. A server
/// sums whole tables only, so it gets them in a temporary table.
async fn owned_checksum(
    exec: &Executor,
    catalog: &Catalog,
    table: &shardline_model::catalog::Table,
    shard: ShardId,
) -> Result<Option<u64>, Failure> {
    const COPY: &str = "_shardline.owned_rows";
    let (name, owner) = (full_name(&name_of(table)), RowOwner::of(&table.kind, table, catalog));
    let owned =
        owner.ok_or_else(|| SqlError::no_such_table(&table.database, &table.name))?.sql(shard);
    let stored = table.columns.iter().filter(|column| !column.generated);
    let (columns, values): (Vec<_>, Vec<_>) = stored
        .map(|column| {
            let name = quote_identifier(&column.name);
            (name.clone(), codec_of(column).copy(&name))
        })
        .unzip();
    let (columns, values) = (columns.join(", "), values.join(", "));
    let failed = |error| match BackendFailure::from(error) {
        BackendFailure::Told(error) => error,
        BackendFailure::Lost(reason) => {
            SqlError::shard_unreachable(&exec.shard_name(shard), &reason)
        }
    };
    let mut connection =
        exec.shared.pools.checkout(shard, ConnClass::default()).await.map_err(failed)?;
    // Its settings and its table must not reach another session.
    connection.poison();
    for sql in [
        "SET NAMES utf8mb4, sql_mode = 'ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO', autocommit = 1",
        "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED",
        &format!("CREATE TEMPORARY TABLE {COPY} LIKE {name}"),
        &format!("INSERT INTO {COPY} ({columns}) SELECT {values} FROM {name} WHERE {owned}"),
    ] {
        connection.query_ok(sql.as_bytes()).await.map_err(failed)?;
    }
    let sum = connection
        .query_rows(format!("CHECKSUM TABLE {COPY}").as_bytes(), TextLimits::default())
        .await
        .map_err(failed)?;
    Ok(texts(sum).into_iter().flatten().nth(1).flatten().and_then(|sum| sum.parse().ok()))
}

/// Returns the shards for a statement on `tables`. On all but one, the name of a temporary table would denote a base
/// table, whose privileges were not checked.
fn shards_of(exec: &Executor, tables: &[TableName]) -> Result<Vec<(ShardId, String)>, SqlError> {
    let mut shards = asked_shards(&exec.catalog());
    let mut temporary = tables.iter().filter(|name| exec.temporary().has(name));
    if !tables.is_empty() && temporary.clone().count() == tables.len() {
        shards.retain(|(shard, _)| exec.temporary().is_at(*shard));
    } else if let Some(name) =
        temporary.find(|name| exec.catalog().table(&name.database, &name.table).is_some())
    {
        let what = format!("a temporary table hides '{}'", name.table);
        return Err(SqlError::not_supported(what, "name it in a statement of its own"));
    }
    Ok(shards)
}

fn joined(answers: Vec<(String, TextResult)>) -> Table {
    let mut columns: Vec<ColumnDefinition> = Vec::new();
    let mut rows: Vec<Row> = Vec::new();
    let mut first = 0;
    for (number, (shard, answer)) in answers.into_iter().enumerate() {
        columns = answer.columns;
        for row in answer.rows {
            let mut row: Row = row.into_iter().map(|one| one.map(|one| one.to_vec())).collect();
            if number == 0 {
                rows.push(row);
                first = rows.len();
            } else if !rows[..first].contains(&row) {
                if let Some(Some(text)) = row.last_mut() {
                    text.splice(..0, format!("shard {shard}: ").into_bytes());
                }
                rows.push(row);
            }
        }
    }
    Table { columns, rows }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_only_some_shards_say_has_their_name() {
        let answer = |rows: &[[&str; 4]]| TextResult {
            columns: Table::of_text(&COLUMNS).columns,
            rows: rows
                .iter()
                .map(|row| row.iter().map(|one| Some((*one).to_owned().into())).collect())
                .collect(),
        };
        let fine = ["d.t", "check", "status", "OK"];
        let broken = ["d.t", "check", "error", "Corrupt"];
        let table = joined(vec![
            ("s1".into(), answer(&[fine])),
            ("s2".into(), answer(&[broken])),
            ("s3".into(), answer(&[fine])),
        ]);
        let last = |row: &Row| String::from_utf8(row[3].clone().unwrap()).unwrap();
        let texts: Vec<String> = table.rows.iter().map(last).collect();
        assert_eq!(texts, ["OK", "shard s2: Corrupt"]);
    }
}
