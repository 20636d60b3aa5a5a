//! Per-thread batching of small writes, which are sent together once all ready tasks have run. A
//! write runs the kernel's network stack and often yields the CPU to the peer that it wakes, which
//! evicts session code from the CPU caches. There is no timer: a batch never waits for future work.

use crate::socket::SocketWriter;
use std::{
    cell::RefCell,
    future::poll_fn,
    sync::Arc,
    task::{Poll, Waker},
    time::Duration,
};
use tokio::task::JoinSet;

/// After this many consecutive single-write batches, the load is too low for batching to help.
const SINGLE_WRITE_BATCHES_MAX: u32 = 8;
/// Number of writes that then bypass the outbox before batching is tried again.
const DIRECT_WRITES: u32 = 32;
/// How long a dropped socket's pending bytes wait for a peer that is not reading.
const LINGER: Duration = Duration::from_secs(10);

#[derive(Default)]
struct Outbox {
    /// The sockets with pending bytes, each listed at most once.
    posted: Vec<Arc<SocketWriter>>,
    /// Wakes the [`run`] task. `None` on threads without that task, which write immediately.
    sender: Option<Waker>,
    direct_left: u32,
}

thread_local! {
    static OUTBOX: RefCell<Outbox> = RefCell::default();
}

/// Schedules a socket for the next batch. Returns false if the caller must write immediately.
pub(crate) fn post(outlet: &Arc<SocketWriter>) -> bool {
    OUTBOX.with_borrow_mut(|outbox| {
        let Some(sender) = &outbox.sender else { return false };
        if outbox.direct_left > 0 {
            outbox.direct_left -= 1;
            return false;
        }
        if outbox.posted.is_empty() {
            // Tasks run in the order in which they were woken.
            sender.wake_by_ref();
        }
        outbox.posted.push(outlet.clone());
        true
    })
}

/// Runs the thread's outbox. Spawn it once on a single-threaded runtime, for the thread's lifetime.
pub async fn run() {
    let (mut batch, mut slow, mut lonely) = (Vec::new(), JoinSet::new(), 0);
    poll_fn(|cx| {
        OUTBOX.with_borrow_mut(|outbox| {
            outbox.sender.get_or_insert_with(|| cx.waker().clone());
            std::mem::swap(&mut outbox.posted, &mut batch);
            lonely = if batch.len() == 1 { SINGLE_WRITE_BATCHES_MAX.min(lonely + 1) } else { 0 };
            if lonely == SINGLE_WRITE_BATCHES_MAX {
                outbox.direct_left = DIRECT_WRITES;
            }
        });
        for outlet in batch.drain(..).filter(|outlet| !outlet.deliver()) {
            while slow.try_join_next().is_some() {}
            slow.spawn(deliver_slowly(outlet));
        }
        Poll::Pending
    })
    .await
}

/// Finishes sending to a peer that has not read its earlier data yet.
async fn deliver_slowly(outlet: Arc<SocketWriter>) {
    while !outlet.deliver() {
        match tokio::time::timeout(LINGER, outlet.room()).await {
            Ok(Ok(())) => {}
            Err(_) if Arc::strong_count(&outlet) > 1 => {}
            Ok(Err(_)) | Err(_) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::socket::Socket;
    use std::io::Read;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixStream;
    use tokio::task::yield_now;

    async fn pair() -> (Socket, UnixStream) {
        tokio::spawn(run());
        let (own, peer) = UnixStream::pair().unwrap();
        own.writable().await.unwrap();
        yield_now().await;
        (own.into(), peer)
    }

    #[tokio::test]
    async fn a_small_write_leaves_after_the_turn_even_of_a_dropped_socket() {
        let (mut own, peer) = pair().await;
        let mut peer = peer.into_std().unwrap();
        own.write_all(b"bye").await.unwrap();
        drop(own);
        assert!(peer.read(&mut [0]).is_err(), "it was written at once");
        yield_now().await;
        assert_eq!(std::io::read_to_string(peer).unwrap(), "bye");
    }

    #[tokio::test]
    async fn bytes_keep_their_order_for_a_peer_that_reads_slowly() {
        let (mut own, mut peer) = pair().await;
        let sent: Vec<u8> = (0..500_000_u32).flat_map(u32::to_le_bytes).collect();
        let write = async {
            for piece in sent.chunks(9_000) {
                for part in [&piece[..7], &piece[7..piece.len() - 900], &piece[piece.len() - 900..]]
                {
                    own.write_all(part).await.unwrap();
                }
            }
            drop(own);
        };
        let read = async {
            let (mut all, mut buffer) = (Vec::new(), [0; 700]);
            while let count @ 1.. = peer.read(&mut buffer).await.unwrap() {
                all.extend_from_slice(&buffer[..count]);
                yield_now().await;
            }
            all
        };
        assert!(tokio::join!(write, read).1 == sent);
    }

    #[tokio::test]
    async fn after_bytes_that_were_lost_nothing_is_taken_or_waited_for() {
        let (mut own, peer) = pair().await;
        rustix::net::shutdown(&peer, rustix::net::Shutdown::Read).unwrap();
        own.write_all(b"lost").await.unwrap();
        let read = tokio::time::timeout(LINGER, own.read(&mut [0])).await;
        assert_eq!(read.unwrap().unwrap(), 0);
        assert!(own.write_all(b"more").await.is_err());
    }
}
