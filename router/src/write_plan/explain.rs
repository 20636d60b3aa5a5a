//! The text form of a write's steps, printed by EXPLAIN SHARDING and the golden tests.

use super::{Action, ParentCheck, Step, TableChange, TriggerStep, WritePlan, batching::Ordering};
use shardline_model::{
    catalog::Table,
    details::{ReferentialAction, RowEvent},
};
use std::fmt::{self, Display, Formatter};

impl Display for WritePlan {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match &self.ordering {
            None => write!(f, "steps, in batches:")?,
            Some(ordering) => write!(f, "steps, in row order because {ordering}:")?,
        }
        self.changes.iter().try_for_each(|change| change.explain(f, 1))?;

        for (is_written, verb) in [(true, "write"), (false, "read")] {
            let tables = self.tables.values().filter(|it| it.is_written == is_written);
            let mut names = Vec::from_iter(tables.map(|it| name(&it.table)));
            names.sort();
            if !names.is_empty() {
                line(f, 1, format_args!("the steps may {verb}: {}", names.join(", ")))?;
            }
        }
        Ok(())
    }
}

impl Display for Ordering {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::SeveralChanges => "a row may cause several changes",
            Self::Returning => "it has RETURNING",
            Self::NoPrimaryKey => "the table has no primary key",
            Self::SideEffects => "an expression has side effects",
            Self::StoredFunction => "an expression calls a stored function",
            Self::EarlierRows => "an expression reads what earlier rows change",
            Self::GeneratedValues => "generated columns depend on the session",
            Self::AssignedKey => "it may change a unique key or the shard key",
            Self::Actions => "referential actions may affect other rows",
            Self::Trigger(name) => return write!(f, "trigger {name} may observe the order"),
        })
    }
}

impl TableChange {
    fn explain(&self, f: &mut Formatter<'_>, depth: usize) -> fmt::Result {
        let verb = match self.event {
            RowEvent::Insert => "insert into",
            RowEvent::Update => "update",
            RowEvent::Delete => "delete from",
        };
        let repeated = if self.steps.is_empty() { ", as above" } else { "" };
        line(f, depth, format_args!("{verb} {}{repeated}", name(&self.table)))?;

        let depth = depth + 1;
        self.steps.iter().try_for_each(|step| match step {
            Step::LockRows => line(f, depth, format_args!("lock rows")),
            Step::Evaluate => line(f, depth, format_args!("evaluate")),
            Step::FireTrigger(trigger) => trigger.explain(f, depth, &self.table),
            Step::Apply => line(f, depth, format_args!("apply")),
            Step::MaintainIndexes(names) => {
                line(f, depth, format_args!("maintain global indexes: {}", names.join(", ")))
            }
            Step::Cascade(actions) => actions.iter().try_for_each(|it| it.explain(f, depth)),
            Step::CheckParents(checks) => checks.iter().try_for_each(|it| it.explain(f, depth)),
        })
    }
}

impl TriggerStep {
    fn explain(&self, f: &mut Formatter<'_>, depth: usize, table: &Table) -> fmt::Result {
        let place = if self.needs_proxy { " (needs the proxy)" } else { "" };
        line(
            f,
            depth,
            format_args!("fire trigger {}{place}", table.triggers()[self.position].name),
        )?;
        let mut names = Vec::from_iter(self.tables.iter().map(|it| name(it)));
        names.sort();
        names.dedup();
        match (self.reach == super::Reach::Appends, self.writes) {
            _ if names.is_empty() => Ok(()),
            (true, _) => write!(f, ": appends to {}", names.join(", ")),
            (false, true) => write!(f, ": may write {}", names.join(", ")),
            (false, false) => write!(f, ": reads {}", names.join(", ")),
        }
    }
}

impl Action {
    fn explain(&self, f: &mut Formatter<'_>, depth: usize) -> fmt::Result {
        let action = match self.action {
            ReferentialAction::Restrict => "check children",
            ReferentialAction::Cascade => "cascade",
            ReferentialAction::SetNull => "set null",
        };
        let (child, reach) = (name(&self.child), reach(self.is_cross_shard));
        line(f, depth, format_args!("{action} by {} in {child}{reach}", self.key.name))?;
        self.change.iter().try_for_each(|change| change.explain(f, depth + 1))
    }
}

impl ParentCheck {
    fn explain(&self, f: &mut Formatter<'_>, depth: usize) -> fmt::Result {
        let (key, reach) = (&self.key, reach(self.is_cross_shard));
        line(
            f,
            depth,
            format_args!(
                "check parents by {} in {}.{}{reach}",
                key.name, key.parent_database, key.parent_table
            ),
        )
    }
}

fn line(f: &mut Formatter<'_>, depth: usize, text: fmt::Arguments<'_>) -> fmt::Result {
    write!(f, "\n{}{text}", "  ".repeat(depth))
}

fn name(table: &Table) -> String {
    format!("{}.{}", table.database, table.name)
}

fn reach(is_cross_shard: bool) -> &'static str {
    if is_cross_shard { " (cross-shard)" } else { "" }
}
