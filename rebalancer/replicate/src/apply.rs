//! The parallel applier. Each worker writes its queue in order. A feature sends work that may
//! conflict to one worker, or waits in between.

use std::{collections::VecDeque, pin::pin, time::Duration};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
};

/// A connection that writes.
pub trait Sink: Send + 'static {
    /// What it writes.
    type Work: Send + 'static;
    /// Why a write failed.
    type Error: Send + Sync + 'static;

    /// The number of items that may wait for it.
    const QUEUED_MAX: usize = 128;
    /// The number of further items that [`Sink::apply`] is offered.
    const BATCH_MAX: usize = 0;

    /// How long to collect more work before this is written, unless [`Applier::wait`] is called.
    fn batching_delay(&self, _work: &Self::Work) -> Option<Duration> {
        None
    }

    /// Writes `work`, and any items that it takes from the front of `following`.
    fn apply(
        &mut self,
        work: Self::Work,
        following: &mut VecDeque<Self::Work>,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;
}

struct State<E> {
    /// The items that are neither written nor discarded.
    pending: usize,
    is_awaited: bool,
    /// The first error. All work is discarded while it is set.
    error: Option<E>,
    has_panicked: bool,
}

/// One worker for each sink. Dropping it stops them.
pub struct Applier<S: Sink> {
    queues: Vec<mpsc::Sender<S::Work>>,
    state: watch::Sender<State<S::Error>>,
    _workers: JoinSet<()>,
}

impl<S: Sink> Applier<S> {
    /// Starts the workers. There must be at least one sink.
    pub fn new(sinks: Vec<S>) -> Self {
        let state = watch::Sender::new(State {
            pending: 0,
            is_awaited: false,
            error: None,
            has_panicked: false,
        });
        let mut queues = Vec::new();
        let mut workers = JoinSet::new();
        for sink in sinks {
            let (sender, queue) = mpsc::channel(S::QUEUED_MAX);
            queues.push(sender);
            workers.spawn(Worker { sink, queue, state: state.clone() }.run());
        }
        Self { queues, state, _workers: workers }
    }

    /// Queues work, which is written after the earlier work of the same `partition`.
    pub async fn send(&self, partition: usize, work: S::Work) {
        let room = self.queues[partition % self.queues.len()].reserve().await;
        self.state.send_if_modified(|state| {
            state.pending += 1;
            false
        });
        // Without a worker, it stays pending.
        if let Ok(room) = room {
            room.send(work);
        }
    }

    /// Waits until all work is written.
    ///
    /// # Errors
    /// A write failed. The others have ended or were discarded, so that none can overtake a retry.
    pub async fn wait(&self) -> Result<(), S::Error> {
        self.state.send_modify(|state| state.is_awaited = true);
        self.until(|state| state.pending == 0).await;
        let mut error = None;
        self.state.send_modify(|state| (state.is_awaited, error) = (false, state.error.take()));
        error.map_or(Ok(()), Err)
    }

    /// Writes sequences concurrently, each in its order.
    ///
    /// # Errors
    /// As for [`Self::wait`].
    pub async fn apply_all(&self, sequences: Vec<Vec<S::Work>>) -> Result<(), S::Error> {
        for (partition, sequence) in sequences.into_iter().enumerate() {
            for work in sequence {
                self.send(partition, work).await;
            }
        }
        self.wait().await
    }

    /// Whether [`Self::wait`] will fail.
    pub fn has_failed(&self) -> bool {
        self.state.borrow().error.is_some()
    }

    /// Completes as soon as a write fails, while others may still run.
    pub async fn failure(&self) -> S::Error
    where
        S::Error: Clone,
    {
        loop {
            self.until(|state| state.error.is_some()).await;
            if let Some(error) = &self.state.borrow().error {
                return error.clone();
            }
        }
    }

    async fn until(&self, holds: fn(&State<S::Error>) -> bool) {
        let _ = self.state.subscribe().wait_for(|state| state.has_panicked || holds(state)).await;
        assert!(!self.state.borrow().has_panicked, "an apply worker panicked");
    }
}

struct Worker<S: Sink> {
    sink: S,
    queue: mpsc::Receiver<S::Work>,
    state: watch::Sender<State<S::Error>>,
}

impl<S: Sink> Worker<S> {
    async fn run(mut self) {
        let mut batch = VecDeque::new();
        loop {
            if batch.is_empty() {
                batch.extend(self.queue.recv().await);
            }
            self.collect(&mut batch).await;
            let offered = batch.len();
            let Some(work) = batch.pop_front() else { return };

            let has_failed = self.state.borrow().error.is_some();
            let error =
                if has_failed { None } else { self.sink.apply(work, &mut batch).await.err() };
            self.state.send_if_modified(|state| {
                state.pending -= offered - batch.len();
                state.error = state.error.take().or(error);
                state.error.is_some() || (state.is_awaited && state.pending == 0)
            });
        }
    }

    async fn collect(&mut self, batch: &mut VecDeque<S::Work>) {
        if let Some(delay) = batch.front().and_then(|work| self.sink.batching_delay(work)) {
            let mut state = self.state.subscribe();
            let awaited = async { state.wait_for(|state| state.is_awaited).await.is_ok() };
            let mut due = pin!(tokio::time::timeout(delay, awaited));
            while batch.len() <= S::BATCH_MAX {
                tokio::select! {
                    biased;
                    _ = &mut due => break,
                    Some(work) = self.queue.recv() => batch.push_back(work),
                }
            }
        }
        while batch.len() <= S::BATCH_MAX
            && let Ok(work) = self.queue.try_recv()
        {
            batch.push_back(work);
        }
    }
}

impl<S: Sink> Drop for Worker<S> {
    fn drop(&mut self) {
        self.state.send_modify(|state| state.has_panicked |= std::thread::panicking());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;
    use std::sync::Arc;

    /// Records batches of up to two numbers, and rejects 0.
    #[derive(Clone, Default)]
    struct Recorder(Arc<Mutex<Vec<Vec<u8>>>>);

    impl Sink for Recorder {
        type Work = u8;
        type Error = ();
        const BATCH_MAX: usize = 9;

        fn batching_delay(&self, _: &u8) -> Option<Duration> {
            Some(Duration::from_secs(3_600))
        }

        async fn apply(&mut self, work: u8, following: &mut VecDeque<u8>) -> Result<(), ()> {
            assert!(work < u8::MAX);
            (work > 0).then_some(()).ok_or(())?;
            self.0.lock().push([work].into_iter().chain(following.pop_front()).collect());
            Ok(())
        }
    }

    #[tokio::test]
    async fn work_is_batched_until_it_is_awaited() {
        let sinks = vec![Recorder::default(), Recorder::default()];
        let applier = Applier::new(sinks.clone());
        for work in 1..=5 {
            applier.send(work.into(), work).await;
            tokio::task::yield_now().await;
        }
        assert!(sinks[1].0.lock().is_empty());
        assert_eq!(applier.wait().await, Ok(()));
        assert_eq!(*sinks[0].0.lock(), [[2, 4]]);
        assert_eq!(*sinks[1].0.lock(), [vec![1, 3], vec![5]]);
    }

    #[tokio::test]
    async fn an_error_discards_the_work_after_it() {
        let sink = Recorder::default();
        let applier = Applier::new(vec![sink.clone()]);
        assert_eq!(applier.apply_all(vec![vec![1, 2, 0, 3]]).await, Err(()));
        assert_eq!(applier.apply_all(vec![vec![4, 5]]).await, Ok(()));
        assert_eq!(*sink.0.lock(), [[1, 2], [4, 5]]);
    }

    #[tokio::test]
    #[should_panic(expected = "an apply worker panicked")]
    async fn a_panic_reaches_the_caller() {
        let _ = Applier::new(vec![Recorder::default()]).apply_all(vec![vec![u8::MAX]]).await;
    }
}
