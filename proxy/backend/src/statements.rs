//! A bounded LRU cache of one backend connection's prepared statements. No I/O.

use crate::state::SessionState;
use shardline_wire::column::ColumnDefinition;
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

/// Limit on prepared statements across a proxy's connections to one server: 25% of the default
/// `max_prepared_stmt_count`. Each connection may keep one statement beyond it.
const ALL_MAX: usize = 4_096;

/// The number of prepared statements across all connections to one server.
#[derive(Debug, Default)]
pub(crate) struct SharedStatementCount(AtomicUsize);

/// A statement that is prepared on a connection.
#[derive(Clone, Debug)]
pub struct BackendStatement {
    /// The statement id on that connection.
    pub id: u32,
    /// The parameter definitions.
    pub parameters: Box<[ColumnDefinition]>,
    /// The result columns; empty if the statement returns no rows.
    pub columns: Box<[ColumnDefinition]>,
    /// The warning count from preparing the statement.
    pub warnings: u16,
}

impl BackendStatement {
    /// Creates a statement that the proxy answers itself.
    pub fn local(columns: Box<[ColumnDefinition]>) -> Self {
        BackendStatement { id: 0, parameters: Box::default(), columns, warnings: 0 }
    }
}

#[derive(Debug)]
struct BackendStatementEntry {
    statement: Arc<BackendStatement>,
    /// The connection's state at prepare time: the same SQL text has another meaning under another
    /// database, sql_mode or character set.
    prepared_under: SessionState,
    used_at: u64,
}

/// Prepared statements, keyed by SQL text.
#[derive(Debug)]
pub(crate) struct BackendStatementCache {
    by_text: HashMap<Box<[u8]>, Vec<BackendStatementEntry>, foldhash::fast::RandomState>,
    count: usize,
    count_max: usize,
    clock: u64,
    together: Arc<SharedStatementCount>,
}

impl Drop for BackendStatementCache {
    fn drop(&mut self) {
        self.together.0.fetch_sub(self.count, Ordering::Relaxed);
    }
}

impl BackendStatementCache {
    pub(crate) fn new(count_max: usize) -> Self {
        let (by_text, together) = (HashMap::default(), Arc::default());
        BackendStatementCache { by_text, count: 0, count_max: count_max.max(1), clock: 0, together }
    }

    /// Sets the counter that is shared with other connections. The cache must be empty.
    pub(crate) fn count_together(&mut self, together: Arc<SharedStatementCount>) {
        debug_assert_eq!(self.count, 0, "they were counted elsewhere");
        self.together = together;
    }

    /// Finds the statement for `text` that was prepared under a state equivalent to `applied`.
    pub(crate) fn find(
        &mut self,
        text: &[u8],
        applied: &SessionState,
    ) -> Option<&Arc<BackendStatement>> {
        self.clock += 1;
        let entries = self.by_text.get_mut(text)?;
        let entry = entries.iter_mut().find(|entry| entry.prepared_under.prepares_like(applied))?;
        entry.used_at = self.clock;
        Some(&entry.statement)
    }

    /// Evicts a statement if the cache is full. Returns the id to close.
    pub(crate) fn make_room(&mut self) -> Option<u32> {
        let is_free = self.together.0.load(Ordering::Relaxed) < ALL_MAX;
        if self.count == 0 || (self.count < self.count_max && is_free) {
            return None;
        }
        self.close_oldest()
    }

    /// Evicts the least recently used statement, if any. Returns the id to close.
    pub(crate) fn close_oldest(&mut self) -> Option<u32> {
        // The cache is bounded and preparing costs a round trip, so a scan is cheap.
        let oldest = self
            .by_text
            .values()
            .flatten()
            .min_by_key(|entry| entry.used_at)
            .map(|entry| entry.statement.id)?;
        self.remove(oldest);
        Some(oldest)
    }

    pub(crate) fn insert(
        &mut self,
        text: &[u8],
        applied: &SessionState,
        statement: Arc<BackendStatement>,
    ) {
        self.clock += 1;
        self.count += 1;
        self.together.0.fetch_add(1, Ordering::Relaxed);
        let entry = BackendStatementEntry {
            statement,
            prepared_under: applied.clone(),
            used_at: self.clock,
        };
        self.by_text.entry(text.into()).or_default().push(entry);
    }

    /// Removes a statement that the server no longer has or is about to close.
    pub(crate) fn remove(&mut self, id: u32) {
        self.by_text.retain(|_, entries| {
            entries.retain(|entry| entry.statement.id != id);
            !entries.is_empty()
        });
        let before = self.count;
        self.count = self.by_text.values().map(Vec::len).sum();
        self.together.0.fetch_sub(before - self.count, Ordering::Relaxed);
    }

    pub(crate) fn len(&self) -> usize {
        self.count
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::Names;

    fn statement(id: u32) -> Arc<BackendStatement> {
        Arc::new(BackendStatement {
            id,
            parameters: Box::default(),
            columns: Box::default(),
            warnings: 0,
        })
    }

    #[test]
    fn the_least_recently_used_one_makes_room() {
        let state = SessionState::new(Names::utf8mb4(), Some("bank"));
        let mut statements = BackendStatementCache::new(2);
        statements.insert(b"a", &state, statement(1));
        statements.insert(b"b", &state, statement(2));
        assert_eq!(statements.find(b"a", &state).map(|found| found.id), Some(1));
        assert_eq!(statements.make_room(), Some(2));
        assert_eq!(statements.make_room(), None);
        statements.insert(b"c", &state, statement(3));
        assert!(statements.find(b"b", &state).is_none());
        assert_eq!(statements.find(b"a", &state).map(|found| found.id), Some(1));
        assert_eq!(statements.len(), 2);
    }

    #[test]
    fn all_connections_have_a_limit_together() {
        let state = SessionState::new(Names::utf8mb4(), None);
        let together = Arc::new(SharedStatementCount::default());
        let mut first = BackendStatementCache::new(ALL_MAX * 2);
        first.count_together(together.clone());
        for id in 0..ALL_MAX as u32 {
            assert_eq!(first.make_room(), None);
            first.insert(&id.to_le_bytes(), &state, statement(id));
        }
        let mut second = BackendStatementCache::new(8);
        second.count_together(together.clone());
        assert_eq!(second.make_room(), None, "one is always possible");
        second.insert(b"a", &state, statement(1));
        assert_eq!((second.make_room(), first.make_room()), (Some(1), Some(0)));
        drop(first);
        assert_eq!(together.0.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn another_database_is_another_statement() {
        let bank = SessionState::new(Names::utf8mb4(), Some("bank"));
        let shop = SessionState::new(Names::utf8mb4(), Some("shop"));
        let mut statements = BackendStatementCache::new(8);
        statements.insert(b"select * from t", &bank, statement(1));
        assert!(statements.find(b"select * from t", &shop).is_none());
        statements.insert(b"select * from t", &shop, statement(2));
        assert_eq!(statements.find(b"select * from t", &bank).map(|found| found.id), Some(1));
        assert_eq!(statements.find(b"select * from t", &shop).map(|found| found.id), Some(2));
        statements.remove(1);
        assert!(statements.find(b"select * from t", &bank).is_none());
        assert_eq!(statements.len(), 1);
    }
}
