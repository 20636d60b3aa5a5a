//! Deletes the moving rows from one server in small chunks: from the source after a move finishes,
//! or from the target after it is cancelled. Its transactions are tagged as the move's own, so that
//! no change stream replicates them. Each commits only while the other server serves: once that has
//! failed, these rows may be the last copy. So they may if it cannot read its own.

use crate::{
    error::{MoveError, Side},
    fault,
    flow::{endpoint, read_tables},
    lock_retry::LockRetry,
    session::{Session, WRITING},
    spec::MoveSpec,
    state::{self, FlowStateSql},
    surviving_copy,
    table::Table,
};
use shardline_replicate::{chunk::Chunker, key::KeyRange};
use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// Rows scanned per transaction.
const ROWS: u64 = 2_000;
/// Pause after each transaction, as a fraction of its duration, to leave time for clients.
const PAUSE_SHARE: f64 = 0.25;
const PAUSE_MAX: Duration = Duration::from_millis(200);
const WHAT: &str = "purging moved rows";

/// Deletes the rows and adds their number to `gone`. Safe to rerun at any time.
pub(crate) async fn purge(
    spec: &MoveSpec,
    names: &FlowStateSql,
    side: Side,
    gone: &AtomicU64,
) -> Result<(), MoveError> {
    let mut session = Session::open(side, endpoint(spec, side), WRITING).await?;
    let mut owner = Session::open(side.other(), endpoint(spec, side.other()), WRITING).await?;
    state::create_tables(&mut session).await?;
    session.one(WHAT, &names.begin_purge()).await?;
    LockRetry::begin(&mut session).await?;
    for table in read_tables(&mut session, side, spec).await? {
        let (mut chunker, mut is_owner_read) = (Chunker::new(&table.rows, Vec::new()), false);
        while let Some(range) = chunker.next(&mut session, ROWS).await? {
            if !is_owner_read {
                let first = format!("{} LIMIT 1", table.rows.select("1", &range));
                if session.one(WHAT, &first).await?.rows.is_empty() {
                    owner.require_writable().await?;
                    continue;
                }
                let (database, name) = (&table.definition.database, &table.definition.table);
                surviving_copy::read(&mut owner, database, name, &table.rows, u64::MAX).await?;
                is_owner_read = true;
            }
            let begun = std::time::Instant::now();
            let rows = purge_chunk(&mut session, &mut owner, names, &table, &range).await?;
            gone.fetch_add(rows, Ordering::Relaxed);
            fault::point("purge.piece").await?;
            if rows > 0 {
                tokio::time::sleep(begun.elapsed().mul_f64(PAUSE_SHARE).min(PAUSE_MAX)).await;
            }
        }
    }
    Ok(())
}

async fn purge_chunk(
    session: &mut Session,
    owner: &mut Session,
    names: &FlowStateSql,
    table: &Table,
    range: &KeyRange,
) -> Result<u64, MoveError> {
    let delete = table.delete_sql(&table.rows.key.within(range));
    let mut statements = vec!["BEGIN".to_owned(), names.step_purge(), delete];
    if session.can_log_time_zone && table.definition.has_expressions() {
        statements.insert(2, shardline_model::time_zone_log::CALL.to_owned());
    }
    let packet = statements.join("; ");
    let mut turn = LockRetry::default();
    loop {
        match transaction(session, owner, names, &packet).await {
            Ok(gone) => {
                turn.done(session).await?;
                return Ok(gone);
            }
            Err(error) => turn.again(session, error).await?,
        }
    }
}

async fn transaction(
    session: &mut Session,
    owner: &mut Session,
    names: &FlowStateSql,
    packet: &str,
) -> Result<u64, MoveError> {
    let answers = session.run(WHAT, packet.as_bytes()).await?;
    if answers.get(1).is_none_or(|answer| answer.affected != 1) {
        return Err(MoveError::NotOwner { id: names.id.clone() });
    }
    owner.require_writable().await?;
    session.one(WHAT, "COMMIT").await?;
    Ok(answers.last().map_or(0, |answer| answer.affected))
}
