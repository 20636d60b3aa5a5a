//! Threads of their own for work that keeps processors busy, so that heartbeats and clients do not wait for it.

use shardline_admin::error::OperationError;
use std::future::Future;
use tokio::runtime::{Builder, Runtime};

/// The most workers of one piece of work.
pub(super) const WORKERS_MAX: usize = 32;

/// The code of an error that says that another worker has one.
const GIVEN_UP: &str = "given_up";

/// What a worker ends with when another one has failed.
pub(super) fn given_up() -> OperationError {
    OperationError::failed(GIVEN_UP, "another worker has failed")
}

/// The threads. They end with the value.
pub(crate) struct Crew {
    runtime: Option<Runtime>,
}

impl Crew {
    /// Starts them: no more than there are processors.
    pub(crate) fn start(name: &str, workers: usize) -> Result<Self, OperationError> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let built = Builder::new_multi_thread()
            .worker_threads(workers.clamp(1, cores))
            .thread_name(name)
            .enable_all()
            .build();
        let failed = |error| OperationError::failed("threads", format!("no threads: {error}"));
        Ok(Self { runtime: Some(built.map_err(failed)?) })
    }

    /// Runs something on them to its end.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, OperationError>> + Send + 'static,
    ) -> Result<T, OperationError> {
        let Some(runtime) = &self.runtime else {
            return Err(OperationError::failed("threads", "the threads have ended"));
        };
        let broken = |error| OperationError::failed("broken", format!("a worker ended: {error}"));
        runtime.spawn(work).await.map_err(broken)?
    }

    /// Runs several, each to its end. A failure counts more than that others have given up for it.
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

impl Drop for Crew {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
