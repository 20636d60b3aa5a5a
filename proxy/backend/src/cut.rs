//! Connections that can be broken off from outside: when a server is no primary any more, nobody is
//! to wait for its answer, or to take one for true.

use parking_lot::Mutex;
use shardline_wire::{socket::Kind, stream::Stream};
use std::{
    collections::HashMap,
    io,
    net::{Shutdown, TcpStream},
    os::{fd::AsFd, unix::net::UnixStream},
    sync::{Arc, Weak},
};

/// A second handle on a connection's socket.
#[derive(Debug)]
enum Handle {
    Tcp(TcpStream),
    Unix(UnixStream),
}

/// The connections of one shard that are open.
#[derive(Debug, Default)]
pub(crate) struct Cuts {
    open: Mutex<Open>,
}

#[derive(Debug, Default)]
struct Open {
    last: u64,
    handles: HashMap<u64, Handle>,
}

/// Belongs to a connection for as long as it is open.
#[derive(Debug)]
pub(crate) struct Cuttable {
    cuts: Weak<Cuts>,
    number: u64,
}

impl Cuts {
    /// From now on the connection over this stream can be cut.
    pub(crate) fn register(self: &Arc<Self>, stream: &Stream) -> io::Result<Cuttable> {
        let handle = match stream.socket().kind() {
            Kind::Tcp(stream) => Handle::Tcp(stream.as_fd().try_clone_to_owned()?.into()),
            Kind::Unix(stream) => Handle::Unix(stream.as_fd().try_clone_to_owned()?.into()),
        };
        let mut open = self.open.lock();
        open.last += 1;
        let number = open.last;
        open.handles.insert(number, handle);
        Ok(Cuttable { cuts: Arc::downgrade(self), number })
    }

    /// Ends all connections: whoever waits for an answer finds that there will be none.
    pub(crate) fn cut_all(&self) -> usize {
        let open = self.open.lock();
        for handle in open.handles.values() {
            // One that is closed already is as good.
            let _ = match handle {
                Handle::Tcp(stream) => stream.shutdown(Shutdown::Both),
                Handle::Unix(stream) => stream.shutdown(Shutdown::Both),
            };
        }
        open.handles.len()
    }
}

impl Drop for Cuttable {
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
        let cuts = Arc::new(Cuts::default());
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
