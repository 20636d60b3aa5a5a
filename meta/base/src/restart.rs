//! Restarts a background task after a panic, and remembers the process's last panic for an alarm.

use crate::{BackoffConfig, Shutdown};
use parking_lot::Mutex;
use std::{
    any::Any,
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind},
    task::Poll,
};

/// Backoff between restarts of a task that keeps panicking.
const PAUSES: BackoffConfig = BackoffConfig { first_ms: 100, longest_ms: 10_000 };

static LAST: Mutex<Option<TaskPanic>> = Mutex::new(None);

/// A panic of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskPanic {
    /// Number of task panics in this process, including this one.
    pub count: u64,
    /// The task's name and the panic's message.
    pub description: String,
}

/// Returns the last panic of a task in this process.
pub fn last_panic() -> Option<TaskPanic> {
    LAST.lock().clone()
}

pub(crate) fn record(description: String) {
    let mut last = LAST.lock();
    let count = last.as_ref().map_or(0, |last| last.count) + 1;
    *last = Some(TaskPanic { count, description });
}

/// Runs the future that `start` returns, and a new one after each panic, until one completes or
/// `stop` is triggered.
pub async fn run_restarting<F>(name: &str, stop: Shutdown, mut start: impl FnMut() -> F)
where
    F: Future<Output = ()>,
{
    let mut pauses = PAUSES.build();
    loop {
        let mut work = Box::pin(start());
        let ended = poll_fn(|context| {
            match catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(context))) {
                Ok(polled) => polled.map(Ok),
                Err(payload) => Poll::Ready(Err(message(payload.as_ref()))),
            }
        });
        let Err(message) = ended.await else { return };
        drop(work);
        tracing::error!(task = name, message, "a background task panicked; restarting it");
        record(format!("{name}: {message}"));
        if stop.or(tokio::time::sleep(pauses.next_delay())).await.is_none() {
            return;
        }
    }
}

fn message(payload: &(dyn Any + Send)) -> String {
    let text = payload.downcast_ref::<&str>().copied();
    text.or_else(|| payload.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("no message")
        .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_task_is_restarted_until_it_completes() {
        let mut starts = 0;
        let start = || {
            starts += 1;
            let is_last = starts == 3;
            async move { assert!(is_last, "on purpose") }
        };
        run_restarting("test", Shutdown::new(), start).await;
        assert_eq!(starts, 3);
        assert!(last_panic().is_some_and(|panic| panic.count >= 2));
    }
}
