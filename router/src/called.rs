//! What a statement reaches by calls, beside the tables that it names: the tables of stored functions, sequences, and
//! named locks. Where not every shard has those, one server runs it. See `docs/decisions/0053-calls.md`.

use crate::{
    bind::find_table,
    expand,
    lexer::{SqlMode, TokenKind},
    parse::Pieces,
    places,
    plan::{Refusal, TableName},
    planner::{compute::columns::Needed, functions, named_lock, sequence, session_call},
};
use shardline_model::{
    catalog::{Catalog, Table, TableKind},
    function::Uses,
    id::ShardId,
};
use std::{collections::BTreeSet, sync::Arc};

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
}

impl Called {
    /// None where it reaches nothing.
    pub(crate) fn of(
        pieces: &Pieces<'_>,
        catalog: &Catalog,
        database: Option<&str>,
    ) -> Option<Box<Self>> {
        if !catalog.has_functions() && !functions::are_any(pieces) {
            return None;
        }
        let sequences = sequence::calls(pieces).filter(sequence::Call::changes);
        let called = Self {
            sequences: sequences
                .filter_map(|call| call.sequence(pieces, catalog, database))
                .collect(),
            locks_names: named_lock::call(pieces).is_some(),
            ..reached(calls(pieces, database), catalog)
        };
        let is_any =
            called.needs_one_server() || !called.uses.tables.is_empty() || called.uses.is_volatile;
        is_any.then(|| Box::new(called))
    }

    /// Adds what is used, and what that uses.
    fn follow(&mut self, mut used: Uses, catalog: &Catalog) {
        let (calls, tables) = (std::mem::take(&mut used.calls), std::mem::take(&mut used.tables));
        self.uses.extend(used);
        for call in calls {
            if self.uses.calls.insert(call.clone())
                && let Some(inner) = catalog.function(&call.0, &call.1)
            {
                self.follow(inner, catalog);
            }
        }
        for (database, name) in tables {
            let is_new = self.uses.tables.insert((database.clone(), name.clone()));
            let Some(table) = find_table(catalog, &database, &name).filter(|_| is_new) else {
                continue;
            };
            let Some(select) = table.view.as_deref().map(expand::select) else {
                self.tables.push(table);
                continue;
            };
            // Otherwise `home` refuses it.
            if let Ok(pieces) = Pieces::of(select.as_bytes(), SqlMode::default()) {
                self.follow(uses(&pieces, &database), catalog);
            }
            self.views.push((TableName { database, table: name }, select));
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
            expand::refuse_hidden(&Pieces::of(select.as_bytes(), SqlMode::default())?, catalog)?;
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
                "use them in statements of their own",
            ));
        }
        Ok(homes.first().copied())
    }
}

/// Every name in front of a parenthesis, behind its database.
fn calls(pieces: &Pieces<'_>, database: Option<&str>) -> BTreeSet<(String, String)> {
    let opens = (1..pieces.len()).filter(|at| pieces.is(*at, TokenKind::LeftParen));
    let names = opens.filter_map(|end| {
        let length = if end >= 3 && pieces.is(end - 2, TokenKind::Dot) { 3 } else { 1 };
        places::named(pieces, &(end - length..end), database)
    });
    names.collect()
}

/// What these functions use, and all that they call; and the views among that, each behind those that it needs.
fn reached(calls: BTreeSet<(String, String)>, catalog: &Catalog) -> Called {
    let mut all = Called::default();
    all.follow(Uses { calls, ..Uses::default() }, catalog);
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
        calls: calls(pieces, Some(database)),
        columns: names,
        all_columns: all,
        is_volatile: functions::volatile(pieces).is_some(),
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
