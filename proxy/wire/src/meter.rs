//! Measures the network traffic of one task, on whichever connections it uses.

use std::sync::{Arc, Mutex, PoisonError};

tokio::task_local! {
    static METER: Meter;
}

/// Traffic so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Bytes sent and received.
    pub bytes: u64,
    /// The times that the task waited for responses. Requests that it sent together count once.
    pub round_trips: u64,
    is_waiting: bool,
}

/// A counter of [`Traffic`]. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Meter(Arc<Mutex<Traffic>>);

impl Meter {
    /// Counts the traffic of `work`.
    pub async fn measure<T>(&self, work: impl Future<Output = T>) -> T {
        METER.scope(self.clone(), work).await
    }

    /// Returns the traffic so far.
    pub fn traffic(&self) -> Traffic {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Spawns a task whose traffic counts as that of the current one.
pub fn spawn<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> tokio::task::JoinHandle<T> {
    match METER.try_with(Meter::clone) {
        Ok(meter) => tokio::spawn(METER.scope(meter, work)),
        Err(_) => tokio::spawn(work),
    }
}

#[inline]
pub(crate) fn sent(bytes: usize) {
    update(|traffic| {
        traffic.bytes += bytes as u64;
        traffic.is_waiting = true;
    });
}

#[inline]
pub(crate) fn received(bytes: usize) {
    update(|traffic| {
        traffic.bytes += bytes as u64;
        traffic.round_trips += u64::from(std::mem::take(&mut traffic.is_waiting));
    });
}

#[inline]
fn update(change: impl FnOnce(&mut Traffic)) {
    // Usually nothing is being measured.
    let _ = METER.try_with(|it| change(&mut it.0.lock().unwrap_or_else(PoisonError::into_inner)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn parallel_requests_are_one_round_trip() {
        let meter = Meter::default();
        let work = async {
            [sent, sent, received, received].into_iter().for_each(|step| step(10));
            spawn(async { [sent, received].into_iter().for_each(|step| step(1)) }).await.unwrap();
        };
        meter.measure(work).await;
        sent(100);
        assert_eq!((meter.traffic().bytes, meter.traffic().round_trips), (42, 2));
    }
}
