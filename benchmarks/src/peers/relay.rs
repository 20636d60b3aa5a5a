//! A minimal TCP relay: the lower bound for the overhead of any proxy. It uses one thread, one
//! epoll instance, and one read and one write per message.
//!
//! Readiness is level-triggered, so a short read needs no second read to detect that the socket is
//! drained. Write interest is registered only while the destination socket is full.

use anyhow::{Context, Result};
use rustix::{
    buffer::spare_capacity,
    event::epoll::{self, CreateFlags, Event, EventData, EventFlags},
    fd::OwnedFd,
};
use std::{
    io::{ErrorKind, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
};

/// Size of the read buffer, in bytes.
const BUFFER_BYTES: usize = 64 * 1024;
/// Maximum number of events per `epoll_wait` call.
const EVENTS_MAX: usize = 512;
/// Maximum number of connections; further ones are closed on accept.
const CONNECTIONS_MAX: usize = 16_384;
/// The epoll token of the listening socket. Connection tokens start at 0.
const LISTENER: u64 = u64::MAX;

/// Options of the TCP relay
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Address to listen on
    #[arg(long)]
    listen: SocketAddr,
    /// Address to forward connections to
    #[arg(long)]
    to: SocketAddr,
}

/// One socket of a pair, with its pending output.
struct Side {
    socket: TcpStream,
    /// Read from the other side, not yet written to this one.
    unwritten: Vec<u8>,
}

struct Pair {
    sides: [Side; 2],
}

struct Relay {
    epoll: OwnedFd,
    to: SocketAddr,
    pairs: Vec<Option<Pair>>,
    free: Vec<usize>,
    buffer: Vec<u8>,
}

/// Whether a pair stays open after an event.
#[derive(PartialEq, Eq)]
enum PairState {
    Goes,
    Ends,
}

/// Relays connections until the process is killed.
///
/// # Errors
/// The listening socket or the epoll instance cannot be created.
pub fn run(args: Args) -> Result<()> {
    let listener = TcpListener::bind(args.listen).context("listening")?;
    listener.set_nonblocking(true).context("making the listener non-blocking")?;
    let epoll = epoll::create(CreateFlags::CLOEXEC).context("creating the epoll instance")?;
    epoll::add(&epoll, &listener, EventData::new_u64(LISTENER), EventFlags::IN)
        .context("registering the listener with epoll")?;
    let buffer = vec![0; BUFFER_BYTES];
    let mut relay = Relay { epoll, to: args.to, pairs: Vec::new(), free: Vec::new(), buffer };
    let mut events: Vec<Event> = Vec::with_capacity(EVENTS_MAX);
    let mut ended = Vec::new();
    loop {
        match epoll::wait(&relay.epoll, spare_capacity(&mut events), None) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error).context("waiting for events"),
        }
        let mut accepts = false;
        for event in events.drain(..) {
            match event.data.u64() {
                LISTENER => accepts = true,
                token => relay.serve(token, event.flags, &mut ended),
            }
        }
        // Reuse an index only after this batch of events, which may still refer to it.
        relay.free.append(&mut ended);
        if accepts {
            relay.accept(&listener);
        }
    }
}

impl Relay {
    fn accept(&mut self, listener: &TcpListener) {
        while let Ok((client, _)) = listener.accept() {
            // A connection that cannot be forwarded is closed.
            if let Err(error) = self.open(client) {
                eprintln!("relay: {error:#}");
            }
        }
    }

    fn open(&mut self, client: TcpStream) -> Result<()> {
        let place = match self.free.pop() {
            Some(place) => place,
            None => {
                anyhow::ensure!(self.pairs.len() < CONNECTIONS_MAX, "too many connections");
                self.pairs.push(None);
                self.pairs.len() - 1
            }
        };
        let server = TcpStream::connect(self.to).context("connecting to the server");
        let pair = server.and_then(|server| self.watch([client, server], place));
        match pair {
            Ok(pair) => self.pairs[place] = Some(pair),
            Err(error) => {
                self.free.push(place);
                return Err(error);
            }
        }
        Ok(())
    }

    fn watch(&self, sockets: [TcpStream; 2], place: usize) -> Result<Pair> {
        for (side, socket) in sockets.iter().enumerate() {
            socket.set_nonblocking(true).context("making a socket non-blocking")?;
            socket.set_nodelay(true).context("setting TCP_NODELAY")?;
            let token = EventData::new_u64((place * 2 + side) as u64);
            epoll::add(&self.epoll, socket, token, EventFlags::IN)
                .context("registering a socket")?;
        }
        Ok(Pair { sides: sockets.map(|socket| Side { socket, unwritten: Vec::new() }) })
    }

    fn serve(&mut self, token: u64, flags: EventFlags, ended: &mut Vec<usize>) {
        let (place, side) = ((token / 2) as usize, (token % 2) as usize);
        let Some(pair) = self.pairs.get_mut(place).and_then(Option::as_mut) else {
            return;
        };
        let mut fate = PairState::Goes;
        if flags.contains(EventFlags::OUT) {
            fate = pair.write_rest(&self.epoll, place, side);
        }
        if fate == PairState::Goes
            && flags.intersects(EventFlags::IN | EventFlags::HUP | EventFlags::ERR)
        {
            fate = pair.move_on(&self.epoll, place, side, &mut self.buffer);
        }
        if fate == PairState::Ends {
            // Closing the sockets also removes them from epoll.
            self.pairs[place] = None;
            ended.push(place);
        }
    }
}

impl Pair {
    /// Reads once from `side` and writes to the other.
    fn move_on(
        &mut self,
        epoll: &OwnedFd,
        place: usize,
        side: usize,
        buffer: &mut [u8],
    ) -> PairState {
        let other = 1 - side;
        if !self.sides[other].unwritten.is_empty() {
            // Read interest is off, so this event is an error or a hang-up.
            return PairState::Ends;
        }
        let length = match self.sides[side].socket.read(buffer) {
            Ok(0) => return PairState::Ends,
            Ok(length) => length,
            Err(error) if would_wait(&error) => return PairState::Goes,
            Err(_) => return PairState::Ends,
        };
        let written = match self.sides[other].socket.write(&buffer[..length]) {
            Ok(written) => written,
            Err(error) if would_wait(&error) => 0,
            Err(_) => return PairState::Ends,
        };
        if written < length {
            self.sides[other].unwritten.extend_from_slice(&buffer[written..length]);
            return self.watch_again(epoll, place);
        }
        PairState::Goes
    }

    /// Writes the pending output of `side`.
    fn write_rest(&mut self, epoll: &OwnedFd, place: usize, side: usize) -> PairState {
        let Side { socket, unwritten } = &mut self.sides[side];
        match socket.write(unwritten) {
            Ok(written) => unwritten.drain(..written),
            Err(error) if would_wait(&error) => return PairState::Goes,
            Err(_) => return PairState::Ends,
        };
        if unwritten.is_empty() { self.watch_again(epoll, place) } else { PairState::Goes }
    }

    /// Polls a side for reads while its peer has no pending output, for writes while it has any.
    fn watch_again(&self, epoll: &OwnedFd, place: usize) -> PairState {
        for side in 0..2 {
            let mut flags = EventFlags::empty();
            flags.set(EventFlags::IN, self.sides[1 - side].unwritten.is_empty());
            flags.set(EventFlags::OUT, !self.sides[side].unwritten.is_empty());
            let token = EventData::new_u64((place * 2 + side) as u64);
            if epoll::modify(epoll, &self.sides[side].socket, token, flags).is_err() {
                return PairState::Ends;
            }
        }
        PairState::Goes
    }
}

fn would_wait(error: &std::io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}
