//! Groups of named tasks. The parent that starts a task also waits for it, so no task is detached.
//! A task's [`Policy`] determines what happens when it exits.

use crate::Shutdown;
use parking_lot::Mutex;
use std::{borrow::Cow, collections::BTreeMap, future::Future, sync::Arc, time::Duration};
use tokio::{runtime::Handle, task::AbortHandle};
use tokio_util::task::TaskTracker;

/// How the exit of a task affects its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// The group shuts down if this task exits or panics.
    Essential,
    /// The group continues when this task (e.g. a session) exits. A panic is only logged.
    Isolated,
}

/// A group of named tasks under one [`Shutdown`] node. Dropping it aborts the remaining tasks.
#[derive(Debug)]
pub struct Tasks {
    group: Arc<Group>,
}

#[derive(Debug)]
struct Group {
    name: &'static str,
    shutdown: Shutdown,
    tracker: TaskTracker,
    running: Mutex<TaskRegistry>,
}

#[derive(Debug, Default)]
struct TaskRegistry {
    next: u64,
    /// The handle is `None` between spawning the task and storing its handle.
    tasks: BTreeMap<u64, (Cow<'static, str>, Option<AbortHandle>)>,
}

impl Tasks {
    /// Creates a group whose shutdown node is a child of `parent`.
    pub fn new(name: &'static str, parent: &Shutdown) -> Self {
        Self {
            group: Arc::new(Group {
                name,
                shutdown: parent.child(),
                tracker: TaskTracker::new(),
                running: Mutex::default(),
            }),
        }
    }

    /// Returns the group's shutdown node. Tasks take a clone or a child of it.
    pub fn shutdown(&self) -> &Shutdown {
        &self.group.shutdown
    }

    /// Starts a task on the current runtime.
    pub fn spawn<F>(&self, name: impl Into<Cow<'static, str>>, policy: Policy, work: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn_on(&Handle::current(), name, policy, work);
    }

    /// Starts an essential task that is restarted after a panic. `start` gets the group's shutdown
    /// node.
    pub fn spawn_restarting<F>(
        &self,
        name: &'static str,
        mut start: impl FnMut(Shutdown) -> F + Send + 'static,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        let stop = self.shutdown().clone();
        let work = crate::run_restarting(name, stop.clone(), move || start(stop.clone()));
        self.spawn(name, Policy::Essential, work);
    }

    /// Starts a task on another runtime.
    pub fn spawn_on<F>(
        &self,
        runtime: &Handle,
        name: impl Into<Cow<'static, str>>,
        policy: Policy,
        work: F,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        let id = self.group.register(name.into());
        let ending = TaskGuard { group: self.group.clone(), id, policy, finished: false };
        // Boxed, because the async block would otherwise reserve space for the future twice.
        let work = Box::pin(work);
        let task = async move {
            work.await;
            ending.finish();
        };
        let task = self.group.tracker.spawn_on(task, runtime);
        // The entry is missing if the task has already finished.
        if let Some(entry) = self.group.running.lock().tasks.get_mut(&id) {
            entry.1 = Some(task.abort_handle());
        }
    }

    /// Returns the number of running tasks.
    pub fn len(&self) -> usize {
        self.group.tracker.len()
    }

    /// Whether every task has ended.
    pub fn is_empty(&self) -> bool {
        self.group.tracker.is_empty()
    }

    /// Signals the tasks to stop and waits for all of them, with no timeout.
    pub async fn stop(&self) {
        self.group.shutdown.trigger();
        self.group.tracker.close();
        self.group.tracker.wait().await;
    }

    /// Signals the tasks to stop and waits up to `limit`. Tasks still running after that are
    /// logged, aborted and awaited. Returns their names.
    pub async fn stop_within(&self, limit: Duration) -> Vec<String> {
        if tokio::time::timeout(limit, self.stop()).await.is_ok() {
            return Vec::new();
        }
        let stragglers = self.group.abort_all();
        let group = self.group.name;
        tracing::warn!(group, ?stragglers, limit_ms = limit.as_millis() as u64, "tasks aborted");
        self.group.tracker.wait().await;
        stragglers
    }
}

impl Drop for Tasks {
    fn drop(&mut self) {
        self.group.shutdown.trigger();
        self.group.abort_all();
    }
}

impl Group {
    fn register(&self, name: Cow<'static, str>) -> u64 {
        let mut running = self.running.lock();
        running.next += 1;
        let id = running.next;
        running.tasks.insert(id, (name, None));
        id
    }

    fn abort_all(&self) -> Vec<String> {
        let running = self.running.lock();
        let named = running.tasks.values().map(|(name, handle)| {
            if let Some(handle) = handle {
                handle.abort();
            }
            name.to_string()
        });
        named.collect()
    }
}

/// Drop guard that runs when a task completes, panics or is aborted.
struct TaskGuard {
    group: Arc<Group>,
    id: u64,
    policy: Policy,
    finished: bool,
}

impl TaskGuard {
    fn finish(mut self) {
        self.finished = true;
    }
}

impl Drop for TaskGuard {
    fn drop(&mut self) {
        let entry = self.group.running.lock().tasks.remove(&self.id);
        let task = entry.map(|(name, _)| name).unwrap_or_default();
        let group = self.group.name;
        let panicked = !self.finished && std::thread::panicking();
        if panicked {
            tracing::error!(group, %task, "task panicked");
            crate::restart::record(format!("{task} of {group}"));
        }
        if self.policy == Policy::Essential && !self.group.shutdown.is_triggered() {
            if !panicked {
                tracing::warn!(group, %task, "essential task ended, stopping its group");
            }
            self.group.shutdown.trigger();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_essential_task_that_panics_stops_the_group_and_an_isolated_one_does_not() {
        let root = Shutdown::new();
        let tasks = Tasks::new("test", &root);
        tasks.spawn("isolated", Policy::Isolated, async { panic!("on purpose") });
        let stop = tasks.shutdown().clone();
        tasks.spawn("waits", Policy::Isolated, async move { stop.triggered().await });
        tokio::task::yield_now().await;
        assert!(!tasks.shutdown().is_triggered());
        tasks.spawn("essential", Policy::Essential, async { panic!("on purpose") });
        tasks.shutdown().triggered().await;
        tasks.stop().await;
        assert!(tasks.is_empty());
        assert!(!root.is_triggered());
    }

    #[tokio::test]
    async fn stragglers_are_named_and_aborted() {
        let tasks = Tasks::new("test", &Shutdown::new());
        tasks.spawn("session 7", Policy::Isolated, std::future::pending());
        let stragglers = tasks.stop_within(Duration::from_millis(5)).await;
        assert_eq!(stragglers, ["session 7"]);
        assert_eq!(tasks.len(), 0);
    }

    #[tokio::test]
    async fn dropping_the_group_ends_its_tasks() {
        let tasks = Tasks::new("test", &Shutdown::new());
        let (sender, receiver) = tokio::sync::oneshot::channel::<()>();
        tasks.spawn("holds", Policy::Essential, async move {
            std::future::pending::<()>().await;
            drop(sender);
        });
        tokio::task::yield_now().await;
        drop(tasks);
        assert!(receiver.await.is_err());
    }
}
