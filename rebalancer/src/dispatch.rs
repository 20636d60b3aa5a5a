//! Reads a flow's binlog, and hands its changes and the copied chunks to the apply workers.
//!
//! Changes are partitioned by key. A chunk goes to one worker as a whole, because several that insert
//! into one key range contend for its pages and split them in the middle. So that a row's chunk and
//! its changes keep their order, the two kinds of work are never in flight together.

use crate::{
    apply_worker::ShardSink,
    batch::RowOp,
    binlog_stream::{Stream, StreamItem},
    error::MoveError,
    fault,
    in_flight::{ApplyWork, ChunkRows, InFlight},
    route::{ChangeRouter, is_wanted},
    weights::WeightFetcher,
};
use shardline_binlog::TableMap;
use shardline_replicate::apply::Applier;
use std::{mem, sync::Arc};

/// After this many bytes of changes, reading waits until the workers have applied them.
const QUEUED_BYTES_MAX: usize = 32 << 20;
/// How many workers write the chunks of one table. InnoDB splits one page of an index at a time, so more
/// writers only spin on its latch.
const WRITERS_PER_TABLE: usize = 2;

/// Runs until the stream or a worker fails.
pub(crate) async fn dispatch(
    stream: Stream,
    router: ChangeRouter,
    weigher: WeightFetcher,
    applier: Applier<ShardSink>,
    run: Arc<InFlight>,
) -> Result<(), MoveError> {
    tokio::select! {
        biased;
        error = applier.failure() => Err(error),
        ended = read(stream, router, weigher, &applier, run) => ended,
    }
}

async fn read(
    mut stream: Stream,
    mut router: ChangeRouter,
    mut weigher: WeightFetcher,
    applier: &Applier<ShardSink>,
    run: Arc<InFlight>,
) -> Result<(), MoveError> {
    let names = router.names();
    let wanted = move |table: &TableMap| is_wanted(&names, table);
    let (mut is_copying, mut turn) = (false, 0);
    // The end of the last whole transaction, from which a restart would read.
    let mut reached = run.applied();
    let mut queued_bytes = 0;
    loop {
        let (transaction, position) = match stream.next(&wanted).await? {
            StreamItem::Transaction(transaction, position) => (transaction, position),
            StreamItem::Position(position) => {
                run.read_up_to(&position);
                reached = position;
                continue;
            }
        };
        let has_more = transaction.has_more;
        if !has_more {
            reached.clone_from(&position);
        }
        fault::point("stream.transaction").await?;
        let weighed = weigher.weigh(&router.collect_unweighed(&transaction)?).await?;
        router.weighed.extend(weighed);
        let routed = router.route(&transaction, &position)?;
        for mark in routed.marks {
            let Some(chunk) = run.chunk_at(mark) else {
                run.begin_mark(&position, mark);
                continue;
            };
            let chunk = chunk.await.map_err(|_| MoveError::Stopped)?;
            if !mem::replace(&mut is_copying, true) {
                applier.wait().await?;
            }
            let number = run.begin_chunk(&position, &chunk);
            let ChunkRows { table, groups: rows, permit, .. } = chunk;
            if !rows.is_empty() {
                turn = (turn + 1) % WRITERS_PER_TABLE;
                let work = ApplyWork::Rows { number, table, rows, permit };
                applier.send(table * WRITERS_PER_TABLE + turn, work).await;
            }
        }
        let used = routed.lanes.iter().filter(|ops| !ops.is_empty()).count();
        if used == 0 {
            run.read_up_to(&reached);
            continue;
        }
        queued_bytes += routed.lanes.iter().flatten().map(RowOp::bytes).sum::<usize>();
        if mem::take(&mut is_copying) || queued_bytes > QUEUED_BYTES_MAX {
            queued_bytes = 0;
            applier.wait().await?;
        }
        let number = run.begin_changes(&reached, used);
        for (worker, ops) in routed.lanes.into_iter().enumerate().filter(|(_, ops)| !ops.is_empty())
        {
            let work = ApplyWork::Changes { number, position: position.clone(), has_more, ops };
            applier.send(worker, work).await;
        }
    }
}
