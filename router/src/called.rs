//! What a statement reaches by calls, beside the tables that it names: the tables of stored functions, sequences, and
//! named locks. Where not every shard has those, one server runs it. See `docs/decisions/0053-calls.md`.

use crate::{
    bind::find_table,
    expand::{self, hidden},
    lexer::{SqlMode, TokenKind},
    parse::Pieces,
    places,
    plan::{Refusal, TableName},
    planner::{compute::columns::Needed, functions, named_lock, sequence, session_call},
};
use shardline_model::{
    catalog::{Catalog, Table, TableKind},
    function::Uses,
    id::{ShardId, TableId},
};
use std::{collections::BTreeSet, mem::take, sync::Arc};

/// That of one statement; nothing for nearly all.
#[derive(Debug, Default)]
pub(crate) struct Called {
    /// What its functions use, and those that these call.
    pub(crate) uses: Uses,
    /// The tables of that which are there.
    pub(crate) tables: Vec<Arc<Table>>,
    /// Its views with their SELECTs.
    pub(crate) views: Vec<(TableName, String)>,
    /// The sequences that it takes numbers from.
    pub(crate) sequences: Vec<Arc<Table>>,
    pub(crate) locks_names: bool,
    /// The views that the statement names itself are among [`Self::views`].
    pub(crate) has_own_views: bool,
    reaches_hidden: bool,
    seen: BTreeSet<TableId>,
}

/// A database, and a name in it.
type Name = (String, String);

/// What is still to be followed.
enum Step<'c> {
    /// Names, and where their tables are looked for.
    Uses(Uses, &'c Catalog),
    Call(Name),
    Table(Arc<Table>),
    /// One whose tables and views are followed.
    View(TableName, String),
}

impl Called {
    /// None where it reaches nothing.
    pub(crate) fn of(
        pieces: &Pieces<'_>,
        catalog: &Catalog,
        database: Option<&str>,
    ) -> Option<Box<Self>> {
        let minds_views = (catalog.under.is_some() || !pieces.mode.utf8)
            && (pieces.is(0, TokenKind::LeftParen)
                || pieces.is_any_word(0, &["SELECT", "WITH", "TABLE", "VALUES"]));
        if !catalog.has_functions() && !functions::are_any(pieces) && !minds_views {
            return None;
        }
        let sequences = sequence::calls(pieces).filter(sequence::Call::changes);
        let mut called = Self {
            sequences: sequences
                .filter_map(|call| call.sequence(pieces, catalog, database))
                .collect(),
            locks_names: named_lock::call(pieces).is_some(),
            ..reached(calls(pieces, database), catalog)
        };
        if minds_views {
            called.add_views(pieces, catalog, database);
        }
        let is_any = called.has_own_views
            || called.needs_one_server()
            || !called.uses.tables.is_empty()
            || called.uses.is_volatile;
        is_any.then(|| Box::new(called))
    }

    /// Adds the views of a query, where one of them cannot be written out in it: a temporary table hides what it reads, or
    /// the session's character set cannot say its names.
    fn add_views(&mut self, pieces: &Pieces<'_>, catalog: &Catalog, database: Option<&str>) {
        let names = places::tables(pieces);
        let names = names.iter().filter_map(|name| places::named(pieces, name, database));
        let is_view =
            |name: &Name| find_table(catalog, &name.0, &name.1).is_some_and(|one| one.is_view());
        let views = Uses { tables: names.filter(is_view).collect(), ..Uses::default() };
        let alone = reached(views.clone(), catalog);
        let is_foreign = !pieces.mode.utf8 && alone.views.iter().any(|view| !view.1.is_ascii());
        if alone.reaches_hidden || is_foreign {
            // Who may read a view needs no right on its tables.
            let of_functions = self.uses.tables.clone();
            self.follow(views, catalog);
            (self.uses.tables, self.has_own_views) = (of_functions, true);
        }
    }

    /// Adds what is used, and what that uses.
    fn follow(&mut self, used: Uses, catalog: &Catalog) {
        let mut open = vec![Step::Uses(used, catalog)];
        while let Some(step) = open.pop() {
            match step {
                Step::Uses(mut used, within) => {
                    open.extend(take(&mut used.calls).into_iter().map(Step::Call));
                    let tables = used.tables.iter();
                    let tables = tables.filter_map(|name| find_table(within, &name.0, &name.1));
                    open.extend(tables.map(Step::Table));
                    self.uses.extend(used);
                }
                Step::Call(name) if self.uses.calls.insert(name.clone()) => {
                    let inner = catalog.function(&name.0, &name.1);
                    open.extend(inner.map(|inner| Step::Uses(inner, catalog)));
                }
                Step::Table(table) if self.seen.insert(table.id) => {
                    self.enter(table, catalog, &mut open)
                }
                Step::View(name, select) => self.views.push((name, select)),
                Step::Call(_) | Step::Table(_) => {}
            }
        }
    }

    fn enter<'c>(&mut self, table: Arc<Table>, catalog: &'c Catalog, open: &mut Vec<Step<'c>>) {
        let other = hidden::other_name(&table, catalog);
        self.reaches_hidden |= other.is_some();
        let Some(select) = table.view.as_deref().map(expand::select) else {
            return self.tables.push(table);
        };
        let own = || TableName { database: table.database.clone(), table: table.name.clone() };
        let name = other.unwrap_or_else(own);
        match Pieces::of(select.as_bytes(), SqlMode::default()) {
            Ok(pieces) => open.extend([
                Step::View(name, hidden::with_other_names(&pieces, catalog)),
                Step::Uses(
                    uses(&pieces, &table.database),
                    catalog.under.as_deref().unwrap_or(catalog),
                ),
            ]),
            // `home` refuses it.
            Err(_) => open.push(Step::View(name, select.clone())),
        }
    }

    /// Whether a shard that ran it for its own rows would lack something.
    pub(crate) fn needs_one_server(&self) -> bool {
        self.locks_names
            || !self.sequences.is_empty()
            || self.tables.iter().any(|table| !matches!(table.kind, TableKind::Broadcast))
    }

    /// Refuses that several shards run it, where that is so.
    pub(crate) fn on_several(called: Option<&Self>) -> Result<(), Refusal> {
        match called.is_some_and(Self::needs_one_server) {
            true => Err(Refusal::not_supported(
                "a function of the statement needs tables, a sequence or locks that not every shard has",
                "call it in a SELECT, and write its value into the statement",
            )),
            false => Ok(()),
        }
    }

    /// The only shard whose server can run it, if there is one.
    ///
    /// # Errors
    /// None can.
    pub(crate) fn home(&self, catalog: &Catalog) -> Result<Option<ShardId>, Refusal> {
        for (_, select) in &self.views {
            Pieces::of(select.as_bytes(), SqlMode::default())?;
        }
        let homes = self.sequences.iter().filter_map(|sequence| match sequence.kind {
            TableKind::Single { shard } => Some(shard),
            TableKind::Sharded(_) | TableKind::Broadcast => None,
        });
        let homes: BTreeSet<_> =
            homes.chain(named_lock::home(catalog).filter(|_| self.locks_names)).collect();
        if homes.len() > 1 {
            return Err(Refusal::not_supported(
                "the statement's sequences and named locks are on different shards",
                "make the sequences anew: new ones are on the shard of the locks",
            ));
        }
        Ok(homes.first().copied())
    }
}

/// Every name in front of a parenthesis, behind its database.
fn calls(pieces: &Pieces<'_>, database: Option<&str>) -> Uses {
    let opens = (1..pieces.len()).filter(|at| pieces.is(*at, TokenKind::LeftParen));
    let names = opens.filter_map(|end| {
        let length = if end >= 3 && pieces.is(end - 2, TokenKind::Dot) { 3 } else { 1 };
        places::named(pieces, &(end - length..end), database)
    });
    Uses { calls: names.collect(), ..Uses::default() }
}

/// All that is reached from there; and the views among that, each behind those that it needs.
fn reached(used: Uses, catalog: &Catalog) -> Called {
    let mut all = Called::default();
    all.follow(used, catalog);
    all
}

/// What the definition of a function of this database uses by itself.
pub(crate) fn uses(pieces: &Pieces<'_>, database: &str) -> Uses {
    let tables = places::tables(pieces);
    let tables: BTreeSet<_> =
        tables.iter().filter_map(|name| places::named(pieces, name, Some(database))).collect();
    let Needed { all, names } =
        if tables.is_empty() { Needed::default() } else { Needed::of(pieces) };
    Uses {
        tables,
        calls: calls(pieces, Some(database)).calls,
        columns: names,
        all_columns: all,
        is_volatile: functions::volatile(pieces).is_some(),
        definer: None,
    }
}

/// Whether a text may call a stored function that reads tables.
pub fn reads_tables(sql: &[u8], mode: SqlMode, database: Option<&str>, catalog: &Catalog) -> bool {
    catalog.has_functions()
        && Pieces::of(sql, mode)
            .is_ok_and(|pieces| !reached(calls(&pieces, database), catalog).uses.tables.is_empty())
}

/// Whether a text may call a stored function that says something else on each server.
pub fn is_volatile(sql: &[u8], mode: SqlMode, database: Option<&str>, catalog: &Catalog) -> bool {
    Pieces::of(sql, mode)
        .is_ok_and(|pieces| reached(calls(&pieces, database), catalog).uses.is_volatile)
}

/// Whether any server that has the session's variables gives an expression its value, and changes nothing by it.
pub fn is_plain_value(
    sql: &[u8],
    mode: SqlMode,
    database: Option<&str>,
    catalog: &Catalog,
) -> bool {
    Pieces::of(sql, mode).is_ok_and(|pieces| {
        places::tables(&pieces).is_empty()
            && session_call::all(&pieces, catalog, database).is_empty()
            && Called::of(&pieces, catalog, database).is_none()
            && !functions::assigns_variables(&pieces)
            && !functions::sets_insert_id(&pieces)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_drivers_set_needs_no_plan() {
        let is_plain = |sql: &str| {
            is_plain_value(sql.as_bytes(), SqlMode::default(), None, &Catalog::default())
        };
        for sql in
            ["CONCAT(@@sql_mode, ',X')", "' from '", "DEFAULT", "(SELECT TRIM(',' FROM @old))"]
        {
            assert!(is_plain(sql), "{sql}");
        }
        for sql in ["(SELECT MAX(a) FROM t)", "ROW_COUNT()", "GET_LOCK('a', 0)", "@a := 1"] {
            assert!(!is_plain(sql), "{sql}");
        }
    }
}
