//! Aborts connections from outside. Once a server is no longer the primary, no session may wait for
//! its response or trust one.

use parking_lot::Mutex;
use shardline_wire::{socket::SocketRef, stream::Stream};
use std::{
    collections::HashMap,
    io,
    net::{Shutdown, TcpStream},
    os::{fd::AsFd, unix::net::UnixStream},
    sync::{Arc, Weak},
};

/// A duplicate handle to a connection's socket.
#[derive(Debug)]
enum SocketHandle {
    Tcp(TcpStream),
    Unix(UnixStream),
}

/// The open connections of one shard.
#[derive(Debug, Default)]
pub(crate) struct SocketRegistry {
    open: Mutex<OpenSockets>,
}

#[derive(Debug, Default)]
struct OpenSockets {
    last: u64,
    handles: HashMap<u64, SocketHandle>,
}

/// Keeps a connection registered for as long as it is open.
#[derive(Debug)]
pub(crate) struct SocketRegistration {
    cuts: Weak<SocketRegistry>,
    number: u64,
}

impl SocketRegistry {
    /// Registers the connection on `stream`, so that it can be aborted.
    pub(crate) fn register(self: &Arc<Self>, stream: &Stream) -> io::Result<SocketRegistration> {
        let handle = match stream.socket().kind() {
            SocketRef::Tcp(stream) => {
                SocketHandle::Tcp(stream.as_fd().try_clone_to_owned()?.into())
            }
            SocketRef::Unix(stream) => {
                SocketHandle::Unix(stream.as_fd().try_clone_to_owned()?.into())
            }
        };
        let mut open = self.open.lock();
        open.last += 1;
        let number = open.last;
        open.handles.insert(number, handle);
        Ok(SocketRegistration { cuts: Arc::downgrade(self), number })
    }

    /// Shuts down all connections, failing their pending reads. Returns their number.
    pub(crate) fn cut_all(&self) -> usize {
        let open = self.open.lock();
        for handle in open.handles.values() {
            // An error means that the socket is already closed.
            let _ = match handle {
                SocketHandle::Tcp(stream) => stream.shutdown(Shutdown::Both),
                SocketHandle::Unix(stream) => stream.shutdown(Shutdown::Both),
            };
        }
        open.handles.len()
    }
}

impl Drop for SocketRegistration {
    fn drop(&mut self) {
        if let Some(cuts) = self.cuts.upgrade() {
            cuts.open.lock().handles.remove(&self.number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncReadExt;

    #[tokio::test]
    async fn who_waits_for_an_answer_learns_that_there_is_none() {
        let (near, _far) = tokio::net::UnixStream::pair().expect("a pair");
        let cuts = Arc::new(SocketRegistry::default());
        let mut stream = Stream::from(near);
        let cuttable = cuts.register(&stream).expect("registered");
        let waiting = tokio::spawn(async move { stream.read_u8().await });
        tokio::task::yield_now().await;
        assert_eq!(cuts.cut_all(), 1);
        let ended = waiting.await.expect("no panic");
        assert_eq!(ended.expect_err("no byte").kind(), io::ErrorKind::UnexpectedEof);
        drop(cuttable);
        assert_eq!(cuts.cut_all(), 0);
    }
}
