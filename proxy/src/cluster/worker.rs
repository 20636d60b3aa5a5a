//! The session threads. Each has its own event loop, and a session stays on one thread, so its
//! client socket and backend connections wake the same thread. There is no work stealing, so no
//! statement pays for a cross-thread wake-up.

use shardline_backend::WorkerId;
use shardline_base::Shutdown;
use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
};
use tokio::runtime::{Builder, Handle};

/// Maximum number of threads; more than any machine needs.
pub(crate) const WORKERS_MAX: usize = 1_024;

/// All session threads of a proxy. Dropping this signals them to stop.
#[derive(Debug)]
pub(crate) struct Workers {
    workers: Vec<Worker>,
    stop: Shutdown,
}

#[derive(Debug)]
struct Worker {
    handle: Handle,
    sessions: Arc<AtomicUsize>,
    thread: thread::JoinHandle<()>,
}

/// Counts a session toward a thread's load until dropped.
#[derive(Debug)]
pub(crate) struct WorkerSlot {
    worker: WorkerId,
    sessions: Arc<AtomicUsize>,
}

impl WorkerSlot {
    /// Returns the thread's id.
    pub(crate) fn worker(&self) -> WorkerId {
        self.worker
    }
}

impl Drop for WorkerSlot {
    fn drop(&mut self) {
        self.sessions.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Workers {
    /// Starts `count` threads (at least one, at most [`WORKERS_MAX`]).
    ///
    /// # Errors
    /// The system cannot create a thread or an event queue.
    pub(crate) fn start(count: usize) -> io::Result<Self> {
        let stop = Shutdown::new();
        let mut workers = Vec::new();
        for number in 0..count.clamp(1, WORKERS_MAX) {
            workers.push(Worker::start(number, stop.clone())?);
        }
        Ok(Self { workers, stop })
    }

    /// Assigns a session to the least loaded thread, and returns that thread's runtime.
    pub(crate) fn assign_slot(&self) -> (WorkerSlot, &Handle) {
        let load = |number: &usize| self.workers[*number].sessions.load(Ordering::Relaxed);
        // `start` creates at least one worker.
        let number = (0..self.workers.len()).min_by_key(load).unwrap_or(0);
        let worker = &self.workers[number];
        worker.sessions.fetch_add(1, Ordering::Relaxed);
        let worker_slot =
            WorkerSlot { worker: WorkerId(number as u16), sessions: worker.sessions.clone() };
        (worker_slot, &worker.handle)
    }

    /// Stops the threads, dropping their remaining tasks, and blocks until they exit.
    pub(crate) fn stop(mut self) {
        self.stop.trigger();
        for worker in self.workers.drain(..) {
            if worker.thread.join().is_err() {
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
    fn start(number: usize, stop: Shutdown) -> io::Result<Self> {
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
        Ok(Self { handle, sessions: Arc::default(), thread })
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
