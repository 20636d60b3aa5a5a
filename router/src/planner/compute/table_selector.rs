//! Pushdown of `PARTITION (..)` and `FOR SYSTEM_TIME ..`, which temporary tables do not support.
//! The shards select the rows, and each such reference gets its own temporary table.

use super::{ComputeForm, FetchedTable};
use crate::{
    bind::TableInstance,
    parse::Pieces,
    plan::{ColumnCodec, FetchColumn, TableName},
    planner::grouped::full_name,
    splice::Edit,
    table_refs,
};
use shardline_model::{catalog::Column, sql::quote_identifier};
use std::ops::Range;

/// The PARTITION or FOR SYSTEM_TIME clause of one table reference.
#[derive(Debug)]
pub(super) struct TableSelector {
    name: Range<usize>,
    is_aliased: bool,
    /// Index of the clause in [`ComputeForm::texts`].
    pub(super) text: usize,
    /// Name of the temporary table, if the original name is already in use.
    pub(super) renamed: Option<TableName>,
}

impl TableSelector {
    pub(super) fn of(pieces: &Pieces<'_>, instance: &TableInstance) -> Option<Self> {
        let (name, is_aliased) = (instance.pieces.clone(), instance.aliased);
        let chooses = !table_refs::table_selector(pieces, name.end).is_empty();
        chooses.then_some(Self { name, is_aliased, text: 0, renamed: None })
    }
}

impl ComputeForm {
    pub(super) fn choose_on_shards(&mut self, pieces: &Pieces<'_>) {
        let ids: Vec<_> = self.tables.iter().map(|fetched| fetched.table.id).collect();
        for (number, fetched) in self.tables.iter_mut().enumerate() {
            fetched.add_periods(pieces);
            let (table, Some(choice)) = (&fetched.table, &mut fetched.choice) else { continue };
            let clause = table_refs::table_selector(pieces, choice.name.end);
            choice.text = self.texts.len();
            self.texts.push(clause.clone());
            self.edits.push(Edit { pieces: clause, text: Vec::new() });
            if ids.iter().filter(|id| **id == table.id).count() > 1 {
                let name = TableName {
                    database: table.database.clone(),
                    table: format!("_shardline_chosen_{number}"),
                };
                let alias =
                    if choice.is_aliased { String::new() } else { quote_identifier(&table.name) };
                let text = format!("{} {alias}", full_name(&name)).into_bytes();
                self.edits.push(Edit { pieces: choice.name.clone(), text });
                choice.renamed = Some(name);
            }
        }
    }
}

impl FetchedTable {
    /// Also fetches the period columns: the table's own two, or MariaDB's invisible ones.
    fn add_periods(&mut self, pieces: &Pieces<'_>) {
        // In the catalog they look like any generated column; servers ignore values for those.
        let may_be = |column: &&Column| column.generated && column.column_type == "timestamp(6)";
        let mut names: Vec<&str> =
            self.table.columns.iter().filter(may_be).map(|one| one.name.as_str()).collect();
        let clause =
            self.choice.as_ref().map(|choice| table_refs::table_selector(pieces, choice.name.end));
        if names.len() < 2 || !pieces.mode.is_mariadb() {
            if !clause.is_some_and(|clause| table_refs::has_system_time(pieces, clause)) {
                return;
            }
            names = vec!["row_start", "row_end"];
        }
        let column =
            |name: &str| FetchColumn { name: name.to_owned(), codec: ColumnCodec::Timestamp };
        self.columns.extend(names.into_iter().map(column));
        (self.has_periods, self.complete) = (true, false);
    }
}
