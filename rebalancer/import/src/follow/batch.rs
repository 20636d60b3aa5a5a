//! Reduces the row changes of many transactions to a few statements. No I/O.
//!
//! With foreign keys unchecked, only the last state of each row matters. A change that cascades must
//! run in its place, because the binlog does not have the rows that it changes.

use crate::{
    copy::{STATEMENT_BYTES, append},
    job::Name,
    row_text::RowText,
    shape::{Key, Shape, UNLOGGED},
};
use std::{collections::BTreeMap, sync::Arc};

/// A row change as literals.
pub(super) struct RowChange {
    pub(super) shape: Arc<Shape>,
    pub(super) before: Option<RowText>,
    pub(super) after: Option<RowText>,
    /// Whether the origin applied the referential actions, and did not log them.
    pub(super) cascades: bool,
}

impl RowChange {
    /// Whether the binlog omits a value that tells in which time zone the row was written.
    pub(super) fn lacks_generated_values(&self) -> bool {
        let mut generated = self.shape.written..self.shape.columns.len();
        self.after.as_ref().is_some_and(|row| generated.any(|at| row.value(at) == UNLOGGED))
    }
}

/// One thing to do on the target.
#[derive(Debug)]
pub(super) enum Step {
    Delete(Arc<Shape>, Vec<Key>),
    /// Writes a list of rows that may exist.
    Replace(Arc<Shape>, Vec<u8>),
    /// Writes a list of rows that are new, unless the copy has them already.
    Insert(Arc<Shape>, Vec<u8>),
    CascadingDelete(Arc<Shape>, Vec<Key>),
    CascadingUpdate(Vec<u8>),
}

/// What happens to the row with one identity.
#[derive(Default)]
struct Outcome {
    deletes: bool,
    is_new: bool,
    row: Option<RowText>,
}

/// The changes of consecutive transactions.
#[derive(Default)]
pub(super) struct Batch {
    steps: Vec<Step>,
    open: BTreeMap<Name, (Arc<Shape>, BTreeMap<Key, Outcome>)>,
    pub(super) rows: usize,
    pub(super) bytes: usize,
}

impl Batch {
    pub(super) fn add(&mut self, RowChange { shape, before, after, cascades }: RowChange) {
        self.rows += 1;
        self.bytes += after.as_ref().map_or(0, |row| row.text().len());
        let old = before.as_ref().map(|row| row.values(&shape.identity));
        match (&before, &after, &old) {
            (_, None, Some(old)) if cascades && shape.deletes_cascade => {
                self.close();
                match self.steps.last_mut() {
                    Some(Step::CascadingDelete(last, keys)) if last.name == shape.name => {
                        keys.push(old.clone());
                    }
                    _ => self.steps.push(Step::CascadingDelete(shape, vec![old.clone()])),
                }
                return;
            }
            (Some(before), Some(after), Some(old))
                if cascades
                    && shape.cascading.iter().any(|at| before.value(*at) != after.value(*at)) =>
            {
                self.close();
                self.steps.push(Step::CascadingUpdate(shape.update(old, after)));
                // The update has changed only some columns, so the row may be under a third identity.
                let moved = shape.identity.iter().map(|at| {
                    if shape.cascading.contains(at) { after } else { before }.value(*at).to_vec()
                });
                self.rows_of(&shape).entry(moved.collect()).or_default().deletes = true;
            }
            _ => {}
        }
        let new = after.as_ref().map(|row| row.values(&shape.identity));
        let rows = self.rows_of(&shape);
        if let Some(old) = old.filter(|old| new.as_ref() != Some(old) || shape.reinserts) {
            rows.insert(old, Outcome { deletes: true, ..Outcome::default() });
        }
        if let Some(new) = new {
            let is_new = before.is_none();
            rows.entry(new).or_insert(Outcome { is_new, ..Outcome::default() }).row = after;
        }
    }

    fn rows_of(&mut self, shape: &Arc<Shape>) -> &mut BTreeMap<Key, Outcome> {
        if !self.open.contains_key(&shape.name) {
            self.open.insert(shape.name.clone(), (shape.clone(), BTreeMap::new()));
        }
        &mut self.open.get_mut(&shape.name).expect("it was just inserted").1
    }

    /// Turns the open changes into steps. Deletes come first, as they free unique values.
    fn close(&mut self) {
        for (shape, rows) in std::mem::take(&mut self.open).into_values() {
            let deleted = rows.iter().filter(|(_, it)| it.deletes).map(|(key, _)| key.clone());
            let deleted: Vec<Key> = deleted.collect();
            if !deleted.is_empty() {
                self.steps.push(Step::Delete(shape.clone(), deleted));
            }
            for (is_new, step) in [(false, Step::Replace as fn(_, _) -> _), (true, Step::Insert)] {
                let mut list = Vec::new();
                for row in rows
                    .values()
                    .filter(|it| (it.is_new || it.deletes) == is_new)
                    .flat_map(|it| &it.row)
                {
                    append(&mut list, row.text());
                    if list.len() >= STATEMENT_BYTES {
                        self.steps.push(step(shape.clone(), std::mem::take(&mut list)));
                    }
                }
                self.steps.extend((!list.is_empty()).then(|| step(shape.clone(), list)));
            }
        }
    }

    pub(super) fn steps(mut self) -> Vec<Step> {
        self.close();
        self.steps
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shape::tests::shape;

    /// Each change is the rows before and after it, with digits as values.
    fn steps(shape: Shape, changes: &[(&str, &str)]) -> Vec<String> {
        let (shape, mut batch) = (Arc::new(shape), Batch::default());
        let row = |digits: &str| {
            let mut row = RowText::default();
            digits.bytes().for_each(|digit| row.push(|out| out.push(digit)));
            (!digits.is_empty()).then_some(row)
        };
        for (before, after) in changes {
            let shape = shape.clone();
            batch.add(RowChange { shape, before: row(before), after: row(after), cascades: true });
        }
        let show = |step: Step| match step {
            Step::Delete(_, keys) => ("delete", keys.concat().join(&b',')),
            Step::CascadingDelete(_, keys) => ("cascade", keys.concat().join(&b',')),
            Step::Replace(_, rows) => ("replace", rows),
            Step::Insert(_, rows) => ("insert", rows),
            Step::CascadingUpdate(sql) => ("cascade", sql),
        };
        let steps = batch.steps().into_iter().map(show);
        steps.map(|(verb, text)| format!("{verb} {}", String::from_utf8(text).unwrap())).collect()
    }

    #[test]
    fn only_the_last_state_of_a_row_is_written() {
        let changes = [("", "100"), ("100", "101"), ("200", "300"), ("400", ""), ("", "401")];
        assert_eq!(
            steps(shape(&["a"]).unwrap(), &changes),
            ["delete 2,4", "replace (3,0,0)", "insert (1,0,1),(4,0,1)"]
        );
    }

    #[test]
    fn a_cascade_keeps_its_place() {
        let mut parent = shape(&["a"]).unwrap();
        parent.deletes_cascade = true;
        assert_eq!(
            steps(parent, &[("", "100"), ("100", ""), ("200", ""), ("", "101")]),
            ["insert (1,0,0)", "cascade 1,2", "insert (1,0,1)"]
        );
    }
}
