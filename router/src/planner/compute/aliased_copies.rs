//! Self-join rewrite for MySQL, which can open a temporary table only once per statement. Each
//! repeated reference gets a copy of the table, or a copy of the CTE over copies of its tables.

use super::{ComputeForm, FetchLock, FetchedTable, table_selector::TableSelector};
use crate::{
    bind::BoundStatement,
    parse::{Pieces, piece_of},
    plan::{AliasedCopies, Refusal, ShardSql, TableName},
    planner::{functions, grouped::full_name},
    splice::Edit,
    template::Editor,
    walk::Walk,
};
use shardline_model::sql::quote_identifier;
use sqlparser::ast::{Query, Statement, TableFactor, Visitor};
use std::{
    collections::BTreeSet,
    ops::{ControlFlow, Range},
};

/// Maximum CTE copies per statement. Referencing a CTE twice doubles the CTEs that it reads.
const QUERIES_MAX: usize = 64;

/// Positions of a statement's table and CTE references.
#[derive(Debug, Default)]
pub(super) struct TableReferences {
    references: Vec<Reference>,
    /// Token range of each CTE, from its name to its closing parenthesis.
    queries: Vec<Range<usize>>,
}

#[derive(Debug)]
struct Reference {
    to: ReferenceTarget,
    pieces: Range<usize>,
    /// The name that qualifies its columns; `None` if the reference has an alias.
    name: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ReferenceTarget {
    /// Index into the form's tables.
    Table(usize),
    /// Index into [`TableReferences::queries`].
    Query(usize),
}

impl TableReferences {
    pub(super) fn of(
        pieces: &Pieces<'_>,
        statement: &Statement,
        facts: &BoundStatement,
        tables: &[FetchedTable],
    ) -> Self {
        let mut finder = CteFinder { pieces, names: Vec::new(), found: Self::default() };
        // If a copy could differ or a name is ambiguous, let the server report its limitation.
        let copies_queries = !pieces.mode.is_mariadb()
            && functions::calls(pieces, 0..pieces.len(), functions::NONDETERMINISTIC).is_none()
            && !functions::assigns_variables(pieces)
            && facts.instances.iter().all(|instance| !instance.is_hidden)
            && statement.walk(&mut finder).is_continue();
        let mut names = if copies_queries { finder.found } else { Self::default() };
        let named = facts
            .instances
            .iter()
            .filter(|one| !one.is_hidden && TableSelector::of(pieces, one).is_none());
        names.references.extend(named.filter_map(|instance| {
            let id = instance.table.as_ref()?.id;
            Some(Reference {
                to: ReferenceTarget::Table(
                    tables
                        .iter()
                        .position(|fetched| fetched.table.id == id && fetched.choice.is_none())?,
                ),
                pieces: instance.pieces.clone(),
                name: (!instance.aliased).then(|| instance.name.clone()),
            })
        }));
        names
    }

    /// Gives the matching references the original table instead of a copy.
    pub(super) fn put_first(&mut self, is_first: impl Fn(&Range<usize>) -> bool) {
        self.references.sort_by_key(|reference| !is_first(&reference.pieces));
    }

    /// Whether `reference` is a recursive CTE's reference to itself.
    fn is_recursion(&self, reference: &Reference) -> bool {
        matches!(reference.to, ReferenceTarget::Query(query) if self.queries[query].contains(&reference.pieces.start))
    }
}

/// Finds CTEs and their references. Stops at a nested CTE or a duplicate name.
struct CteFinder<'a> {
    pieces: &'a Pieces<'a>,
    names: Vec<String>,
    found: TableReferences,
}

impl Visitor for CteFinder<'_> {
    type Break = ();

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        for name in query.with.iter().flat_map(|with| &with.cte_tables).map(|one| &one.alias.name) {
            let Some(start) = piece_of(&name.span) else { return ControlFlow::Break(()) };
            let word = (start..self.pieces.len()).find(|at| self.pieces.is_word(*at, "AS"));
            let is_plain = !self.names.contains(&name.value)
                && !self.found.queries.iter().any(|around| around.contains(&start));
            let Some(word) = word.filter(|_| is_plain) else { return ControlFlow::Break(()) };
            self.names.push(name.value.clone());
            self.found.queries.push(start..self.pieces.after_parenthesis(word + 1));
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<()> {
        if let TableFactor::Table { name, alias, .. } = factor
            && let [name] = name.0.as_slice()
            && let Some(name) = name.as_ident()
            && let Some(query) = self.names.iter().position(|known| *known == name.value)
            && let Some(at) = piece_of(&name.span)
        {
            let name = alias.is_none().then(|| name.value.clone());
            self.found.references.push(Reference {
                to: ReferenceTarget::Query(query),
                pieces: at..at + 1,
                name,
            });
        }
        ControlFlow::Continue(())
    }
}

impl ComputeForm {
    /// Rewrites repeated references to use copies; `None` if there are none.
    pub(super) fn alias_copies(
        &self,
        editor: &Editor<'_>,
    ) -> Result<Option<AliasedCopies>, Refusal> {
        let mut copier = Copier {
            form: self,
            editor,
            edits: self.edits.clone(),
            copies: Vec::new(),
            queries: 0,
        };
        // A stored function reads the table under its original name.
        let is_taken = |table: &usize| {
            self.tables[*table].is_called && self.tables[*table].lock != Some(FetchLock::Update)
        };
        let mut seen: BTreeSet<_> =
            (0..self.tables.len()).filter(is_taken).map(ReferenceTarget::Table).collect();
        for reference in &self.names.references {
            if !self.names.is_recursion(reference) && !seen.insert(reference.to) {
                let copy = copier.copy(reference.to)?;
                copier.edits.push(reference.renamed(copy));
            }
        }
        let Copier { edits, copies, .. } = copier;
        if copies.is_empty() {
            return Ok(None);
        }
        match editor.single(edits, self.replaces_parameter)? {
            ShardSql::Edited { sql, .. } => Ok(Some(AliasedCopies { sql, copies })),
            ShardSql::Unchanged => Ok(None),
        }
    }
}

impl Reference {
    fn renamed(&self, mut text: String) -> Edit {
        if let Some(name) = &self.name {
            text += &format!(" AS {}", quote_identifier(name));
        }
        Edit { pieces: self.pieces.clone(), text: text.into_bytes() }
    }
}

struct Copier<'a> {
    form: &'a ComputeForm,
    editor: &'a Editor<'a>,
    edits: Vec<Edit>,
    copies: Vec<(usize, TableName)>,
    /// Number of CTE copies so far.
    queries: usize,
}

impl Copier<'_> {
    fn copy(&mut self, of: ReferenceTarget) -> Result<String, Refusal> {
        match of {
            ReferenceTarget::Query(query) => {
                self.copy_query(self.form.names.queries[query].clone())
            }
            ReferenceTarget::Table(table) => {
                let database = self.form.tables[table].table.database.clone();
                let copy = TableName {
                    database,
                    table: format!("_shardline_again_{}", self.copies.len()),
                };
                let name = full_name(&copy);
                self.copies.push((table, copy));
                Ok(name)
            }
        }
    }

    /// Inserts a copy of a CTE right after the original, where the same names are in scope.
    fn copy_query(&mut self, query: Range<usize>) -> Result<String, Refusal> {
        self.queries += 1;
        if self.queries > QUERIES_MAX {
            return Err(Refusal::not_supported(
                format!(
                    "CTEs are referenced more than {QUERIES_MAX} times, and MySQL needs a copy \
                     of their tables for each reference"
                ),
                "store the results of the first CTEs in a table",
            ));
        }
        let (name, names) = (format!("`_shardline_with_{}`", self.queries), &self.form.names);
        let mut edits = self.form.edits.clone();
        for reference in names.references.iter().filter(|one| query.contains(&one.pieces.start)) {
            let copy =
                if names.is_recursion(reference) { name.clone() } else { self.copy(reference.to)? };
            edits.push(reference.renamed(copy));
        }
        // Inline parameter values, so that the statement's parameter count is unchanged.
        let pieces = self.editor.pieces()?;
        let text = self.editor.splicer(&pieces, edits, true).text(query.start + 1..query.end);
        let text = [b", ", name.as_bytes(), b" ", &text].concat();
        self.edits.push(Edit { pieces: query.end..query.end, text });
        Ok(name)
    }
}
