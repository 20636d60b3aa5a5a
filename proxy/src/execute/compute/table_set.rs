//! The temporary tables of a compute node connection: those that the statement uses, and the empty
//! ones that earlier statements left for reuse. No I/O.

use shardline_backend::{KeptTable, KeptTables};
use shardline_model::id::Epoch;
use std::mem;

/// Maximum number of tables that a connection keeps.
const KEPT_MAX: usize = 16;

/// One connection's temporary tables, by quoted name.
#[derive(Debug, Default)]
pub(super) struct TableSet {
    /// The epoch of the definitions; `None` if no table may be kept.
    planned: Option<Epoch>,
    idle: Vec<KeptTable>,
    /// Each with its signature, if it can be reused.
    in_use: Vec<(String, Option<String>)>,
    /// A table may exist that is in neither list.
    is_creating: bool,
}

impl TableSet {
    /// Also returns the statement that drops the kept tables, if their definitions may be outdated.
    pub(super) fn new(kept: KeptTables, planned: Option<Epoch>) -> (Self, Option<String>) {
        let (idle, stale) = match planned == Some(kept.planned) {
            true => (kept.tables, Vec::new()),
            false => (Vec::new(), kept.tables),
        };
        let drop = drop_all(stale.into_iter().map(|table| table.name).collect());
        (Self { planned, idle, ..Self::default() }, drop)
    }

    /// Takes an idle table into use, if it has this name and signature.
    pub(super) fn reuse(&mut self, name: &str, signature: Option<&str>) -> bool {
        let fits = |table: &KeptTable| table.name == name && Some(&*table.signature) == signature;
        let Some(at) = self.idle.iter().position(fits) else { return false };
        let KeptTable { name, signature } = self.idle.remove(at);
        self.in_use.push((name, Some(signature)));
        true
    }

    /// Removes an idle table, which the caller must drop. Returns false if there is none.
    pub(super) fn forget(&mut self, name: &str) -> bool {
        let found = self.idle.iter().position(|table| table.name == name);
        found.map(|at| self.idle.remove(at)).is_some()
    }

    /// Marks the start of creating a table in several steps, which [`Self::add`] ends.
    pub(super) fn begin_creating(&mut self) {
        self.is_creating = true;
    }

    pub(super) fn is_creating(&self) -> bool {
        self.is_creating
    }

    /// Records a table that now exists.
    pub(super) fn add(&mut self, name: String, signature: Option<String>) {
        self.in_use.push((name, signature));
        self.is_creating = false;
    }

    pub(super) fn is_in_use(&self, name: &str) -> bool {
        self.in_use.iter().any(|(own, _)| own == name)
    }

    pub(super) fn signature(&self, name: &str) -> Option<&str> {
        self.in_use.iter().find(|(own, _)| own == name)?.1.as_deref()
    }

    /// Ends the statement. Returns the tables to keep, and the statements that empty them and drop
    /// the others. TRUNCATE is used because InnoDB never purges the deleted rows of such tables.
    pub(super) fn finish(&mut self, may_keep: bool) -> (KeptTables, Vec<String>) {
        let Self { planned, idle: mut tables, in_use, .. } = mem::take(self);
        let (was_idle, mut dropped) = (tables.len(), Vec::new());
        for (name, signature) in in_use {
            match signature {
                Some(signature) => tables.push(KeptTable { name, signature }),
                None => dropped.push(name),
            }
        }
        let most = if may_keep && planned.is_some() { KEPT_MAX } else { 0 };
        let evicted = tables.len().saturating_sub(most);
        dropped.extend(tables.drain(..evicted).map(|table| table.name));
        let filled = &tables[was_idle.saturating_sub(evicted)..];
        let emptied = filled.iter().map(|table| format!("TRUNCATE TABLE {}", table.name));
        let cleanup = drop_all(dropped).into_iter().chain(emptied).collect();
        (KeptTables { planned: planned.unwrap_or_default(), tables }, cleanup)
    }
}

fn drop_all(names: Vec<String>) -> Option<String> {
    (!names.is_empty()).then(|| format!("DROP TEMPORARY TABLE {}", names.join(",")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(names: &[&str]) -> KeptTables {
        let table = |name: &&str| KeptTable { name: (*name).into(), signature: "s".into() };
        KeptTables { planned: Epoch(5), tables: names.iter().map(table).collect() }
    }

    #[test]
    fn only_tables_that_were_used_are_emptied() {
        let (mut tables, stale) = TableSet::new(kept(&["a", "b", "c"]), Some(Epoch(5)));
        assert_eq!(stale, None);
        assert!(tables.reuse("a", Some("s")) && !tables.reuse("b", Some("other")));
        assert!(tables.forget("b") && !tables.forget("a"));
        tables.add("b".into(), None);
        let (left, cleanup) = tables.finish(true);
        assert_eq!(left.tables, kept(&["c", "a"]).tables);
        assert_eq!(cleanup, ["DROP TEMPORARY TABLE b", "TRUNCATE TABLE a"]);
    }

    #[test]
    fn outdated_and_surplus_tables_are_dropped() {
        let (mut tables, stale) = TableSet::new(kept(&["a"]), Some(Epoch(6)));
        assert_eq!(stale.as_deref(), Some("DROP TEMPORARY TABLE a"));
        assert!(!tables.reuse("a", Some("s")));
        (0..=KEPT_MAX).for_each(|number| tables.add(format!("t{number}"), Some("s".into())));
        let (left, cleanup) = tables.finish(true);
        assert_eq!((left.tables.len(), cleanup.len()), (KEPT_MAX, KEPT_MAX + 1));
        assert_eq!(cleanup[0], "DROP TEMPORARY TABLE t0");
        let (left, cleanup) = TableSet::new(kept(&["a"]), Some(Epoch(5))).0.finish(false);
        assert_eq!((left.tables.len(), cleanup.len()), (0, 1));
    }
}
