//! The session threads. Each has its own event loop, so a session's client socket and backend
//! connections wake the same thread. There is no work stealing, so no statement pays for a
//! cross-thread wake-up; a busy session moves only between transactions, to balance the threads.

use crate::balance::{Balance, REPORT_COMMANDS};
use parking_lot::Mutex;
use shardline_backend::WorkerId;
use shardline_base::Shutdown;
use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::Instant,
};
use tokio::runtime::{Builder, Handle};

/// Maximum number of threads; more than any machine needs.
pub const WORKERS_MAX: usize = 1_024;

/// All session threads of a proxy. Dropping this signals them to stop.
#[derive(Debug)]
pub struct Workers {
    loads: Arc<Loads>,
    threads: Vec<thread::JoinHandle<()>>,
    stop: Shutdown,
}

/// The threads' runtimes and loads.
#[derive(Debug)]
struct Loads {
    workers: Vec<Worker>,
    balance: Mutex<Balance>,
}

#[derive(Debug)]
struct Worker {
    handle: Handle,
    sessions: AtomicUsize,
}

/// Counts a session toward a thread's load until dropped.
#[derive(Debug)]
pub struct WorkerSlot {
    number: usize,
    loads: Arc<Loads>,
    /// The commands since the last report, and when that was.
    commands: u32,
    reported: Instant,
}

impl WorkerSlot {
    /// Returns the thread's id.
    #[inline]
    pub fn worker(&self) -> WorkerId {
        WorkerId(self.number as u16)
    }

    /// Counts a command, and returns whether [`Self::rebalance`] is due.
    #[inline]
    pub fn count_command(&mut self) -> bool {
        self.commands = self.commands.saturating_add(1);
        self.commands >= REPORT_COMMANDS
    }

    /// Reports the session's load. Returns a runtime if the slot has moved to that thread.
    pub fn rebalance(&mut self, now: Instant) -> Option<Handle> {
        let took = now.duration_since(std::mem::replace(&mut self.reported, now));
        let commands = std::mem::take(&mut self.commands);
        let next = self.loads.balance.lock().report(now, self.number, commands, took);
        let (workers, last) = (&self.loads.workers, std::mem::replace(&mut self.number, next));
        (next != last).then(|| {
            workers[last].sessions.fetch_sub(1, Ordering::Relaxed);
            workers[next].sessions.fetch_add(1, Ordering::Relaxed);
            workers[next].handle.clone()
        })
    }
}

impl Drop for WorkerSlot {
    fn drop(&mut self) {
        self.loads.workers[self.number].sessions.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Workers {
    /// Starts `count` threads (at least one, at most [`WORKERS_MAX`]).
    ///
    /// # Errors
    /// The system cannot create a thread or an event queue.
    pub fn start(count: usize) -> io::Result<Self> {
        let stop = Shutdown::new();
        let started = (0..count.clamp(1, WORKERS_MAX)).map(|it| Worker::start(it, stop.clone()));
        let (workers, threads): (Vec<_>, _) = started.collect::<io::Result<_>>()?;
        let balance = Mutex::new(Balance::new(workers.len(), Instant::now()));
        Ok(Self { loads: Arc::new(Loads { workers, balance }), threads, stop })
    }

    /// Assigns a session to the least loaded thread, and returns that thread's runtime.
    pub fn assign_slot(&self) -> (WorkerSlot, &Handle) {
        let workers = &self.loads.workers;
        let load = |number: &usize| workers[*number].sessions.load(Ordering::Relaxed);
        // `start` creates at least one worker.
        let number = (0..workers.len()).min_by_key(load).unwrap_or(0);
        workers[number].sessions.fetch_add(1, Ordering::Relaxed);
        let slot =
            WorkerSlot { number, loads: self.loads.clone(), commands: 0, reported: Instant::now() };
        (slot, &workers[number].handle)
    }

    /// Stops the threads, dropping their remaining tasks, and blocks until they exit.
    pub fn stop(mut self) {
        self.stop.trigger();
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                tracing::error!("a proxy thread panicked");
            }
        }
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        self.stop.trigger();
    }
}

impl Worker {
    fn start(number: usize, stop: Shutdown) -> io::Result<(Self, thread::JoinHandle<()>)> {
        let runtime = Builder::new_current_thread()
            // Large statements are planned on the blocking threads.
            .thread_stack_size(shardline_router::STACK_BYTES)
            .enable_io()
            .enable_time()
            .build()?;
        // The outbox task ends with the runtime, after all sessions.
        runtime.spawn(shardline_wire::outbox::run());
        let handle = runtime.handle().clone();
        let thread = thread::Builder::new()
            .name(format!("proxy {number}"))
            .stack_size(shardline_router::STACK_BYTES)
            .spawn(move || runtime.block_on(stop.triggered()))?;
        Ok((Self { handle, sessions: AtomicUsize::new(0) }, thread))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_are_spread_and_their_places_come_back() {
        let workers = Workers::start(2).unwrap();
        let number = |worker_slot: &WorkerSlot| worker_slot.worker().0;
        let (first, _) = workers.assign_slot();
        let (second, _) = workers.assign_slot();
        assert_ne!(number(&first), number(&second));
        let third = workers.assign_slot().0;
        let freed = number(&third);
        drop(third);
        drop(if number(&first) == freed { second } else { first });
        assert_ne!(number(&workers.assign_slot().0), freed);
        workers.stop();
    }

    #[test]
    fn a_task_runs_on_the_thread_of_its_seat() {
        let workers = Workers::start(2).unwrap();
        let (worker_slot, handle) = workers.assign_slot();
        let (sender, receiver) = std::sync::mpsc::channel();
        handle.spawn(async move { sender.send(thread::current().name().map(str::to_owned)) });
        let name = receiver.recv_timeout(std::time::Duration::from_secs(5)).unwrap();
        assert_eq!(name, Some(format!("proxy {}", worker_slot.worker().0)));
        workers.stop();
    }
}
