//! A separate worker pool for CPU-heavy work, so that it does not delay heartbeats or clients.

use shardline_admin::error::OperationError;
use std::future::Future;
use tokio::runtime::{Builder, Runtime};

pub(super) const WORKERS_MAX: usize = 32;

/// Error code of a worker that stopped because another worker failed.
const GIVEN_UP: &str = "given_up";

/// The error that a worker returns when another worker has failed.
pub(super) fn given_up() -> OperationError {
    OperationError::failed(GIVEN_UP, "aborted because another worker failed")
}

/// A worker pool. Its threads shut down on drop.
pub(crate) struct WorkerPool {
    runtime: Option<Runtime>,
}

impl WorkerPool {
    /// Starts `workers` threads, capped at the number of CPUs.
    pub(crate) fn start(name: &str, workers: usize) -> Result<Self, OperationError> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let built = Builder::new_multi_thread()
            .worker_threads(workers.clamp(1, cores))
            .thread_name(name)
            .enable_all()
            .build();
        let failed = |error| {
            OperationError::failed("threads", format!("cannot start worker threads: {error}"))
        };
        Ok(Self { runtime: Some(built.map_err(failed)?) })
    }

    /// Runs `work` to completion on the pool.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, OperationError>> + Send + 'static,
    ) -> Result<T, OperationError> {
        let Some(runtime) = &self.runtime else {
            return Err(OperationError::failed("threads", "the worker pool has shut down"));
        };
        let broken =
            |error| OperationError::failed("broken", format!("worker task failed: {error}"));
        runtime.spawn(work).await.map_err(broken)?
    }

    /// Runs all `works` to completion. Reports the original failure, not the aborts it caused.
    pub(crate) async fn all<T: Send + 'static>(
        &self,
        works: impl IntoIterator<
            Item = impl Future<Output = Result<T, OperationError>> + Send + 'static,
        >,
    ) -> Result<Vec<T>, OperationError> {
        let running: Vec<_> = works.into_iter().map(|work| self.run(work)).collect();
        let mut ended = futures_util::future::join_all(running).await;
        ended.sort_by_key(|one| one.as_ref().is_err_and(|error| error.code == GIVEN_UP));
        ended.into_iter().collect()
    }
}

impl Drop for WorkerPool {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
