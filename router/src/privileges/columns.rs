//! Finds the columns that a statement may use, for tables that have column grants. It reads tokens
//! and errs on the side of too many: an unqualified name counts for every table that has it.

use super::PrivilegeRequirement;
use crate::{
    lexer::TokenKind, parse::Pieces, plan::TableName, planner::insert::syntax, table_refs,
    view::SessionView,
};
use shardline_model::{
    catalog::{Catalog, Table},
    privileges::Privileges,
};
use std::ops::Range;

const VERBS: &[&str] = &["SELECT", "WITH", "INSERT", "REPLACE", "UPDATE", "DELETE", "EXPLAIN"];
/// Words that end the assignments of an UPDATE or INSERT.
const AFTER_ASSIGNMENTS: &[&str] = &["WHERE", "ORDER", "LIMIT", "RETURNING", "ON"];

/// Replaces the table requirements that column grants could satisfy.
pub(super) fn refine(
    mut needs: Vec<PrivilegeRequirement>,
    sql: &[u8],
    view: &SessionView<'_>,
    catalog: &Catalog,
) -> Vec<PrivilegeRequirement> {
    for need in &mut needs {
        let PrivilegeRequirement::Table { name, privileges } = need else { continue };
        let mut accounts = catalog.users.values();
        if accounts.any(|it| it.rights.has_column_grants(&name.database, &name.table))
            && let Some(table) = catalog.table(&name.database, &name.table)
            && let Ok(pieces) = Pieces::of(sql, view.sql_mode)
            && let Some(mut columns) =
                used_columns(&pieces, table, &References::of(&pieces, name, view.database, catalog))
        {
            columns.retain(|(_, privilege)| privileges.contains(*privilege));
            let (name, privileges) = (name.clone(), *privileges);
            *need = PrivilegeRequirement::Columns { name, privileges, columns };
        }
    }
    needs
}

/// Returns each use of a column of `table`; `None` if the statement is of another kind.
fn used_columns(
    pieces: &Pieces<'_>,
    table: &Table,
    references: &References,
) -> Option<Vec<(String, Privileges)>> {
    let verb = (0..pieces.len()).find(|at| !pieces.is(*at, TokenKind::LeftParen))?;
    let explains_write = pieces.is_word(verb, "EXPLAIN") && !pieces.is_word(verb + 1, "SELECT");
    let is_write_after_with = pieces.is_word(verb, "WITH")
        && (1..pieces.len()).any(|at| pieces.is_any_word(at, &["UPDATE", "DELETE"]));
    if !pieces.is_any_word(verb, VERBS) || explains_write || is_write_after_with {
        return None;
    }
    let mut used = Vec::new();
    let all = |privilege| {
        table.columns.iter().filter(|it| !it.invisible).map(move |it| (it.name.clone(), privilege))
    };
    let inserted = inserted_list(pieces, references);
    let is_insert = pieces.is_any_word(0, &["INSERT", "REPLACE"]);
    let assignments = assignment_targets(pieces);
    let assigns_rows = assignments.iter().any(|(_, privilege)| *privilege == Privileges::INSERT);
    if is_insert && inserted.is_empty() && !assigns_rows {
        used.extend(all(Privileges::INSERT));
    }
    for at in (0..pieces.len()).filter(|at| !references.is_name(*at)) {
        let is_qualified = at >= 2 && pieces.is(at - 1, TokenKind::Dot);
        if is_qualified && pieces.identifier(at - 2).is_some_and(|it| references.is_other(&it)) {
            continue;
        }
        if reads_all_columns(pieces, at) {
            used.extend(all(Privileges::SELECT));
        }
        let is_alias = at > 0 && pieces.is_word(at - 1, "AS");
        let Some(word) = pieces.identifier(at).filter(|_| !is_alias) else { continue };
        let assigned = assignments.iter().find(|(target, _)| *target == at);
        let privilege = match assigned {
            Some((_, privilege)) => *privilege,
            None if inserted.contains(&at) => Privileges::INSERT,
            None => Privileges::SELECT,
        };
        let named = table.columns.iter().filter(|it| may_name(&word, &it.name));
        used.extend(named.map(|it| (it.name.clone(), privilege)));
    }
    // MariaDB checks the inserted columns for every privilege that the statement needs.
    let adds = |at| pieces.are_words(at, &["KEY", "UPDATE"]) || pieces.is_word(at, "RETURNING");
    if (0..pieces.len()).any(adds) {
        for (name, _) in used.clone().into_iter().filter(|(_, it)| *it == Privileges::INSERT) {
            used.extend([(name.clone(), Privileges::UPDATE), (name, Privileges::SELECT)]);
        }
    }
    used.dedup();
    Some(used)
}

/// Whether a server may take `word` for `column`. Its case folding is not known beyond ASCII.
fn may_name(word: &str, column: &str) -> bool {
    let is_same = |(a, b): (char, char)| match (a.is_ascii(), b.is_ascii()) {
        (true, true) => a.eq_ignore_ascii_case(&b),
        _ => a == b || [a, b].iter().all(|c| c.is_lowercase() || c.is_uppercase()),
    };
    word.chars().count() == column.chars().count() && word.chars().zip(column.chars()).all(is_same)
}

/// Whether the piece is `*` in a select list, or joins or selects columns without naming them.
fn reads_all_columns(pieces: &Pieces<'_>, at: usize) -> bool {
    if !pieces.is(at, TokenKind::Star) {
        let is_row_id = pieces.identifier(at).is_some_and(|it| it.eq_ignore_ascii_case("_rowid"));
        return is_row_id || pieces.is_any_word(at, &["NATURAL", "TABLE"]);
    }
    let is_counted = at > 0 && pieces.is(at - 1, TokenKind::LeftParen);
    // A multiplication is followed by an operand.
    let ends_item = at + 1 == pieces.len()
        || pieces.is(at.wrapping_sub(1), TokenKind::Dot)
        || pieces.is_any_word(at + 1, &["FROM", "INTO"])
        || [TokenKind::Comma, TokenKind::Semicolon, TokenKind::RightParen]
            .iter()
            .any(|kind| pieces.is(at + 1, *kind));
    ends_item && !is_counted
}

/// Returns the pieces of an INSERT's column list.
fn inserted_list(pieces: &Pieces<'_>, references: &References) -> Range<usize> {
    let is_insert = pieces.is_any_word(0, &["INSERT", "REPLACE"]) && syntax::head(pieces).is_some();
    let open = references.names.first().filter(|_| is_insert);
    let open = open.map(|name| table_refs::table_selector(pieces, name.end).end);
    let is_list = |open: &usize| {
        pieces.is(*open, TokenKind::LeftParen)
            && !pieces.is(open + 1, TokenKind::LeftParen)
            && !pieces.is_any_word(open + 1, &["SELECT", "WITH", "TABLE", "VALUES"])
    };
    open.filter(is_list).map_or(0..0, |open| open + 1..pieces.after_parenthesis(open) - 1)
}

/// Returns the piece of each assigned column, with the privilege that the assignment needs.
fn assignment_targets(pieces: &Pieces<'_>) -> Vec<(usize, Privileges)> {
    let (mut targets, mut clause, mut awaits_target, mut at) = (Vec::new(), None, false, 0);
    let is_update = pieces.is_word(0, "UPDATE");
    let is_insert = pieces.is_any_word(0, &["INSERT", "REPLACE"]);
    while (is_update || is_insert) && at < pieces.len() {
        if pieces.is(at, TokenKind::LeftParen) {
            at = pieces.after_parenthesis(at).max(at + 1);
            continue;
        }
        let is_word = at == 0 || !pieces.is(at - 1, TokenKind::Dot);
        if is_word && pieces.is_word(at, "SET") && targets.is_empty() {
            clause = Some(if is_update { Privileges::UPDATE } else { Privileges::INSERT });
            awaits_target = true;
        } else if is_word && pieces.are_words(at, &["KEY", "UPDATE"]) {
            (clause, awaits_target) = (Some(Privileges::UPDATE), true);
        } else if is_word && pieces.is_any_word(at, AFTER_ASSIGNMENTS) {
            clause = None;
        } else if pieces.is(at, TokenKind::Comma) {
            awaits_target = true;
        } else if awaits_target
            && (pieces.is(at, TokenKind::Equal) || pieces.is(at, TokenKind::Assign))
        {
            targets.extend(clause.map(|privilege| (at - 1, privilege)));
            awaits_target = false;
        }
        at += 1;
    }
    targets
}

/// The table references of a statement, as seen from one table.
struct References {
    /// The pieces of each table name.
    names: Vec<Range<usize>>,
    /// The names and aliases by which the statement refers to this table.
    own: Vec<String>,
    /// Those of its other tables.
    others: Vec<String>,
}

impl References {
    fn of(
        pieces: &Pieces<'_>,
        table: &TableName,
        database: Option<&str>,
        catalog: &Catalog,
    ) -> Self {
        let mut names = table_refs::program_tables(pieces);
        names.sort_by_key(|name| name.start);
        names.retain(|name| {
            let named = table_refs::named(pieces, name, database);
            named.is_some_and(|(database, name)| catalog.table(&database, &name).is_some())
        });
        let (mut own, mut others) = (Vec::new(), Vec::new());
        for name in &names {
            let Some((database, named)) = table_refs::named(pieces, name, database) else {
                continue;
            };
            let alias = table_refs::alias(pieces, table_refs::table_selector(pieces, name.end).end);
            let alias = alias.and_then(|at| pieces.identifier(at)).map(String::from);
            let is_own = (&database, &named) == (&table.database, &table.table);
            let list = if is_own { &mut own } else { &mut others };
            list.push(alias.unwrap_or(named).to_lowercase());
        }
        // Any word after the table's name may be its alias, even one that looks like a keyword.
        for at in (0..pieces.len())
            .filter(|at| pieces.identifier(*at).is_some_and(|it| it == table.table))
        {
            let end = table_refs::table_selector(pieces, at + 1).end;
            let alias = end + usize::from(pieces.is_word(end, "AS"));
            own.extend(pieces.identifier(alias).map(|it| it.to_lowercase()));
        }
        Self { names, own, others }
    }

    fn is_name(&self, piece: usize) -> bool {
        self.names.iter().any(|name| name.contains(&piece))
    }

    fn is_other(&self, qualifier: &str) -> bool {
        let qualifier = qualifier.to_lowercase();
        self.others.contains(&qualifier) && !self.own.contains(&qualifier)
    }
}
