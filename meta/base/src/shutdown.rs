//! Hierarchical shutdown signal: process -> listener -> session -> statement. Triggering a node
//! stops its descendants but not its ancestors.

use std::future::Future;
use tokio_util::sync::CancellationToken;

/// A node of the shutdown tree. Clones share the node; [`Shutdown::child`] creates a new one.
#[derive(Clone, Debug, Default)]
pub struct Shutdown {
    token: CancellationToken,
}

impl Shutdown {
    /// Creates the root of a new tree.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a child that is triggered with this node, and can also be triggered alone.
    pub fn child(&self) -> Self {
        Self { token: self.token.child_token() }
    }

    /// Signals this node and all its descendants to stop. Idempotent.
    pub fn trigger(&self) {
        self.token.cancel();
    }

    /// Whether this node has been triggered.
    pub fn is_triggered(&self) -> bool {
        self.token.is_cancelled()
    }

    /// Waits until this node is triggered. Cancel-safe.
    pub async fn triggered(&self) {
        self.token.cancelled().await;
    }

    /// Runs `work` to completion, or returns `None` if this node is triggered first. In that case
    /// `work` is dropped, so it must be cancel-safe.
    pub async fn or<F: Future>(&self, work: F) -> Option<F::Output> {
        self.token.run_until_cancelled(work).await
    }

    /// Returns the underlying token, for code that uses tokio-util directly.
    pub fn token(&self) -> &CancellationToken {
        &self.token
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_child_stops_with_its_parent_and_not_the_other_way() {
        let root = Shutdown::new();
        let (left, right) = (root.child(), root.child());
        left.trigger();
        assert!(left.is_triggered());
        assert!(!root.is_triggered());
        assert!(!right.is_triggered());
        root.trigger();
        right.triggered().await;
        assert_eq!(right.or(std::future::pending::<()>()).await, None);
    }
}
