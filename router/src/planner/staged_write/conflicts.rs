//! Plans how a staged upsert finds the existing rows that its new rows conflict with.

use super::{WriteTarget, key_columns, owner};
use crate::{
    access_set::insert::reassigns,
    bind::{BoundStatement, TableInstance, column_index, primary_key, same_name},
    lexer::TokenKind,
    parse::Pieces,
    plan::{ConflictProbe, Conflicts, KeyColumn},
    planner::{
        compute::{ComputeForm, columns},
        functions,
        insert::conflicts::ConflictKeys,
    },
    route::Values,
    template::Editor,
};
use shardline_model::{
    catalog::{Catalog, Table},
    sql::{quote_identifier, quote_qualified},
};
use std::{ops::Range, sync::Arc};

/// Template of [`Conflicts`].
#[derive(Debug)]
pub(super) struct ConflictsForm {
    table: Arc<Table>,
    key: Vec<KeyColumn>,
    /// The columns of each unique key, local or global.
    keys: Vec<Vec<String>>,
    known: Option<ConflictKeys>,
    /// The tokens of the column list and the rows, if evaluating them twice is harmless.
    rows: Option<Range<usize>>,
    only_skips: bool,
}

impl ConflictsForm {
    /// Returns `None` if any row of the table may matter.
    pub(super) fn of(
        pieces: &Pieces<'_>,
        catalog: &Catalog,
        facts: &BoundStatement,
        target: &WriteTarget,
    ) -> Option<Self> {
        let table = target.table.clone();
        let local = table.unique_keys.iter().map(|key| key.columns.clone());
        let global = catalog.unique_global_indexes(table.id).filter(|index| !index.is_primary());
        let global = global.map(|index| index.columns.clone());
        let keys: Vec<Vec<String>> = local.chain(global).collect();
        let keyed = keys.iter().flatten().map(|name| column_index(&table, name));
        let keyed: Vec<usize> = keyed.collect::<Option<_>>()?;
        let start = facts.instances.first()?.pieces.end;
        let mut end = start;
        while end < pieces.len()
            && !pieces.are_words(end, &["ON", "DUPLICATE", "KEY"])
            && !pieces.is_word(end, "RETURNING")
        {
            let opens = pieces.is(end, TokenKind::LeftParen);
            end = if opens { pieces.after_parenthesis(end) } else { end + 1 };
        }
        // IGNORE skips an update that would duplicate another row's key, so that row is needed too.
        let ignores = (1..4).any(|index| pieces.is_word(index, "IGNORE"));
        if (ignores && reassigns(&table, pieces, end..pieces.len(), &keyed))
            || keyed.iter().any(|column| table.columns[*column].generated)
            || catalog
                .unique_global_indexes(table.id)
                .any(|index| index.parts.iter().any(|part| part.prefix() > 0))
        {
            return None;
        }
        // The conflicting rows could change which of the target's own rows a LIMIT picks.
        let is_target =
            |one: &TableInstance| one.table.as_ref().is_some_and(|it| it.id == table.id);
        let picks_own = facts.instances[1..].iter().any(is_target)
            && (start..end).any(|at| pieces.is_word(at, "LIMIT"));
        let is_steady = facts.called.is_none()
            && !picks_own
            && functions::calls(pieces, start..end, functions::NONDETERMINISTIC).is_none()
            && functions::calls(pieces, start..end, &["SYSDATE"]).is_none()
            && functions::insert_ids(pieces).all(|at| at > end)
            && !functions::assigns_variables(pieces);
        let known = ConflictKeys::of(pieces, catalog, &table);
        let key = key_columns(&table, &primary_key(&table)?.columns, &columns::all(&table).ok()?);
        let only_skips = ignores && !pieces.is_word(end, "ON");
        Some(Self { table, key, keys, known, rows: is_steady.then_some(start..end), only_skips })
    }

    /// Builds the step for one execution.
    pub(super) fn bind(
        &self,
        compute: &ComputeForm,
        values: &Values<'_>,
        editor: &Editor<'_>,
    ) -> Conflicts {
        let table = self.table.as_ref();
        let known = self.known.as_ref().and_then(|known| known.condition(values));
        let probe =
            known.is_none().then(|| self.probe(values, editor.input.catalog, editor)).flatten();
        let name = quote_qualified(&table.database, &table.name);
        let is_string = |name: &String| {
            let kinds = ["char", "text", "binary", "blob"];
            table
                .column(name)
                .is_some_and(|it| kinds.iter().any(|kind| it.column_type.contains(kind)))
        };
        Conflicts {
            parts: compute.all_rows(values, editor.input),
            known,
            probe,
            only_skips: self.only_skips,
            select_keys: format!("{} FROM {name}", self.reads(&self.key)),
            may_have_prefix: table.unique_keys.iter().flat_map(|key| &key.columns).any(is_string),
        }
    }

    fn reads(&self, key: &[KeyColumn]) -> String {
        key.iter().map(|one| format!(",{}", columns::read(&one.column, ""))).collect()
    }

    fn probe(
        &self,
        values: &Values<'_>,
        catalog: &Catalog,
        editor: &Editor<'_>,
    ) -> Option<ConflictProbe> {
        let (table, all) = (self.table.as_ref(), columns::all(&self.table).ok()?);
        let probe = quote_qualified(&table.database, "_shardline_new_rows");
        let pieces = editor.pieces().ok()?;
        let rows = editor.splicer(&pieces, Vec::new(), true).text(self.rows.clone()?);
        let numbered = table.auto_increment.map(|column| &table.columns[column].name);
        let of_key = |names: &Vec<String>| {
            let has = |name: &&str| names.iter().any(|one| same_name(one, name));
            let owner = match table.key_column_names().iter().all(has) {
                true => owner(table, "", catalog).ok()?,
                false => "0".to_owned(),
            };
            let present = names.iter().map(|name| {
                // The probe table stores 0 for an id that will be generated.
                let is_generated = !values.mode.no_auto_value_on_zero
                    && numbered.is_some_and(|numbered| same_name(numbered, name));
                let test = if is_generated { "<>0" } else { " IS NOT NULL" };
                quote_identifier(name) + test
            });
            let present = present.collect::<Vec<_>>().join(" AND ");
            let key = key_columns(table, names, &all);
            let sql =
                format!("SELECT DISTINCT {owner}{} FROM {probe} WHERE {present}", self.reads(&key));
            Some((key, sql))
        };
        let own = quote_qualified(&table.database, &table.name);
        Some(ConflictProbe {
            keys: self.keys.iter().map(of_key).collect::<Option<_>>()?,
            create: format!("CREATE TEMPORARY TABLE {probe} AS SELECT * FROM {own} LIMIT 0"),
            fill: [format!("INSERT IGNORE INTO {probe} ").as_bytes(), &rows].concat(),
            table: probe,
        })
    }
}
