//! A server writes each row before it evaluates the next, unless its plan buffers the rows. So the functions
//! and variables of a statement see what its earlier rows have changed.
//!
//! The query that reads the rows leaves such expressions out, and each row evaluates them in its turn.

use crate::{
    Host, Run, change::restarted_function, clauses::Clauses, source_columns::SourceColumns,
};
use shardline_model::sql::quote_identifier;
use shardline_programs::tokens::{parenthesized, substitute};
use shardline_router::{
    lexer::{Lexer, TokenKind},
    naming::select_items,
    write_plan::{ChangedState, batching::counts_rows, positions},
    write_statement::{Change, Insert, Sql},
};
use std::ops::Range;

/// The part of a WHERE clause that each row evaluates in its turn, and the LIMIT that follows it.
#[derive(Default)]
pub(crate) struct RowFilter {
    pub(crate) condition: Option<Sql>,
    offset: u64,
    /// How many rows may still pass, if the query does not count them.
    remaining: Option<u64>,
}

impl RowFilter {
    pub(crate) fn new(condition: Sql, (offset, count): (u64, u64)) -> Self {
        Self { condition: Some(condition), offset, remaining: Some(count) }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.remaining == Some(0)
    }
}

/// The source of an INSERT .. SELECT.
#[derive(Default)]
pub(crate) struct StreamedQuery {
    /// The query, with NULL for each of `items`.
    pub(crate) query: Sql,
    /// The columns whose values each row evaluates in its turn.
    pub(crate) items: Vec<(usize, Sql)>,
    pub(crate) filter: RowFilter,
}

/// When a conjunct is evaluated.
#[derive(PartialEq)]
enum Timing {
    InQuery,
    InTurn,
    /// It may select a range of an index, for which a server evaluates it first.
    Both,
}

impl<H: Host> Run<'_, H> {
    /// Returns `None` if all rows may be computed first.
    pub(crate) async fn streamed_query(
        &mut self,
        insert: &Insert,
        query: &[u8],
        source: &SourceColumns<'_>,
    ) -> Result<Option<StreamedQuery>, H::Failure> {
        let Some(state) = &self.plan.changed_state else { return Ok(None) };
        let mode = self.settings.mode;
        let has_counter = counts_rows(query, mode);
        let filtered = Clauses::of(query, mode).and_then(|it| it.having_as_where());
        let query = Clauses::of(filtered.as_deref().unwrap_or(query), mode);
        let query = query.filter(|it| !it.is_buffered() && !it.reads(&insert.table, true));
        let Some((query, select)) = query.and_then(|it| it.find(&["SELECT"]).map(|at| (it, at)))
        else {
            return Ok(None);
        };

        let first = query.first_table(self.plan.database.as_deref(), self.catalog);
        let (condition, mut filter) = match query.follows_key_order(first.map(|it| &**it.0)) {
            true => self.defer_conjuncts(state, &query, source).await?,
            false => (query.text(query.clause("WHERE")).to_vec(), RowFilter::default()),
        };
        let Some((mut sql, mut items)) = self.defer_items(insert, state, &query, select, &filter)
        else {
            return Ok(None);
        };

        let mut order = query.text(query.clause("ORDER")).to_vec();
        if let Some((table, name)) =
            first.filter(|it| order.is_empty() && !it.0.primary_key().is_empty())
        {
            let column = |it: &String| [name, b".", quote_identifier(it).as_bytes()].concat();
            let key = Vec::from_iter(table.primary_key().iter().map(column));
            order = [b"ORDER BY ", &key.join(&b',')[..]].concat();
        }
        let limit = query.clause("LIMIT");
        let rest = if filter.condition.is_some() { limit.end } else { limit.start };
        for clause in [&condition, &order, query.text(rest..query.tokens.len())] {
            sql.extend([b" ", clause].concat());
        }
        for deferred in items.iter_mut().map(|it| &mut it.1).chain(&mut filter.condition) {
            *deferred = self.with_numeric_arguments(state, deferred).await?;
        }
        if has_counter
            && (filter.condition.is_some() || items.iter().any(|it| counts_rows(&it.1, mode)))
        {
            return Err(restarted_function().into());
        }
        let is_needed = !items.is_empty() || filter.condition.is_some();
        Ok(is_needed.then_some(StreamedQuery { query: sql, items, filter }))
    }

    /// Puts a plus sign before each column that is passed to a numeric parameter, so that the value of an
    /// `ENUM` is bound as its number.
    async fn with_numeric_arguments(
        &mut self,
        state: &ChangedState,
        sql: &[u8],
    ) -> Result<Sql, H::Failure> {
        let Ok(tokens) = Lexer::tokenize(sql, self.settings.mode) else { return Ok(sql.to_vec()) };
        let call = Clauses { tokens };
        let (tokens, mut signed) = (&call.tokens, Vec::new());
        for at in 0..tokens.len() {
            let Some(function) = state.function(tokens, at, self.catalog) else { continue };
            let inside = call.top_level(at + 2..at + parenthesized(tokens, at + 1));
            let starts = Vec::from_iter(
                inside.filter(|it| *it == at + 2 || call.is(it - 1, TokenKind::Comma)),
            );
            let parameters = self.host.signature(&function).await?.are_numeric;
            signed.extend(starts.into_iter().zip(parameters).filter(|it| it.1).map(|it| it.0));
        }
        Ok(substitute(tokens.sql, tokens.mode, |tokens, at| {
            let is_name = signed.contains(&at)
                && tokens.identifier(at).is_some()
                && !tokens.is_keyword(at, "NOT");
            is_name.then(|| (1, Some([b"+", tokens.text(at)].concat())))
        }))
    }

    /// Returns a query up to its WHERE clause, and the items that were taken out of it. Once the order of
    /// evaluation matters, it does for every variable and stored function.
    fn defer_items(
        &self,
        insert: &Insert,
        state: &ChangedState,
        query: &Clauses<'_>,
        select: usize,
        filter: &RowFilter,
    ) -> Option<(Sql, Vec<(usize, Sql)>)> {
        let (tokens, head) = (&query.tokens, query.offset(select));
        let all = select_items(&tokens.sql[head..], tokens.mode)?;
        let is_star = |it: &(Range<usize>, _)| tokens.sql[head + it.0.end - 1] == b'*';
        let (mut sql, mut copied, mut items) = (Sql::new(), 0, Vec::new());
        for (number, (place, alias)) in all.iter().enumerate() {
            let place = head + place.start..head + place.end;
            let own =
                Vec::from_iter((0..tokens.len()).filter(|at| place.contains(&query.offset(*at))));
            let range = *own.first()?..own.last()? + 1;
            let is_shared = |at: usize| {
                query.is(at, TokenKind::UserVariable)
                    || state.function(tokens, at, self.catalog).is_some()
            };
            let subquery = range.clone().find(|at| tokens.is_keyword(*at, "SELECT"));
            let is_window = range.clone().any(|at| tokens.is_keyword(at, "OVER"));
            if is_window
                || (range.start..subquery.unwrap_or(range.end)).any(|at| query.is_aggregate(at))
            {
                return None;
            }
            // An expression might fail for a row that the filter rejects.
            let is_name =
                |at: usize| tokens.identifier(at).is_some() || query.is(at, TokenKind::Dot);
            let may_fail = filter.condition.is_some()
                && subquery.is_none()
                && tokens.sql[place.end - 1] != b'*'
                && range.len() > 1
                && !range.clone().all(is_name);
            if !may_fail && !range.clone().any(is_shared) {
                continue;
            }

            // A sort needs its values first, and only the query itself has its common table expressions.
            let sorts_by = |at: usize| {
                tokens.text(at) == (number + 1).to_string().as_bytes()
                    || tokens
                        .identifier(at)
                        .zip(alias.as_ref())
                        .is_some_and(|it| it.0.eq_ignore_ascii_case(it.1))
            };
            if query.clause("ORDER").any(sorts_by) || (select > 0 && subquery.is_some()) {
                return None;
            }
            let position = match all[..number].iter().any(is_star) {
                false => number,
                true if all[number..].iter().any(is_star) => return None,
                true => (insert.columns.len() + number).checked_sub(all.len())?,
            };
            items.push((*insert.columns.get(position)?, tokens.sql[place.clone()].to_vec()));
            sql.extend([&tokens.sql[copied..place.start], b" NULL "].concat());
            copied = place.end;
        }
        sql.extend(&tokens.sql[copied..query.offset(query.clause("WHERE").start)]);
        Some((sql, items))
    }

    /// Returns an UPDATE or DELETE whose locking query evaluates nothing that its rows change, with the rest
    /// of its condition. `None` if all rows may be chosen and evaluated first.
    pub(crate) async fn streamed_change(
        &mut self,
        change: &Change,
    ) -> Result<Option<(Change, RowFilter)>, H::Failure> {
        let (Some(state), [target]) = (&self.plan.changed_state, &change.targets[..]) else {
            return Ok(None);
        };
        let values = target.assignments.iter().map(|it| [b"(", &it.1[..], b")"].concat());
        let values = Vec::from_iter(values).join(&b',');
        let sql =
            [b"SELECT ", &values[..], b" FROM ", &change.selection, b" ", &change.order_and_limit]
                .concat();
        let query = Clauses::of(&sql, self.settings.mode);
        let Some(query) = query.filter(|it| !it.is_join() && !it.reads(&target.table, false))
        else {
            return Ok(None);
        };

        // A statement that sorts, or changes the key that it scans, finds all its rows first.
        let key = positions(&target.table, target.table.primary_key());
        let finds_first = match &target.assignments[..] {
            [] if query.clause("LIMIT").is_empty() => change.is_ordered(),
            [] => !query.follows_key_order(Some(&target.table)),
            assigned => change.is_ordered() || assigned.iter().any(|it| key.contains(&it.0)),
        };
        let mut streamed = Change { reads_others: false, ..change.clone() };
        if finds_first {
            return Ok(Some((streamed, RowFilter::default())));
        }
        let source = SourceColumns::of(&sql, self.catalog, self.settings.mode);
        let (condition, filter) = self.defer_conjuncts(state, &query, &source).await?;
        if filter.condition.is_some() {
            streamed.selection = [query.text(query.tables()), b" ", &condition].concat();
            streamed.order_and_limit = query.text(query.clause("ORDER")).to_vec();
        }
        Ok(Some((streamed, filter)))
    }

    /// Splits a query's condition into the WHERE clause that stays, and a filter.
    async fn defer_conjuncts(
        &mut self,
        state: &ChangedState,
        query: &Clauses<'_>,
        source: &SourceColumns<'_>,
    ) -> Result<(Sql, RowFilter), H::Failure> {
        let (mut kept, mut deferred) = (Vec::new(), Vec::new());
        for conjunct in query.conjuncts() {
            let timing = self.timing(state, query, conjunct.clone(), source).await?;
            let text = [b"(", query.text(conjunct), b")"].concat();
            kept.extend((timing != Timing::InTurn).then(|| text.clone()));
            deferred.extend((timing != Timing::InQuery).then_some(text));
        }
        let Some(limit) = query.limit().filter(|_| !deferred.is_empty()) else {
            return Ok((query.text(query.clause("WHERE")).to_vec(), RowFilter::default()));
        };

        let (word, and) = (if kept.is_empty() { &b""[..] } else { b"WHERE " }, &b" AND "[..]);
        Ok(([word, &kept.join(and)].concat(), RowFilter::new(deferred.join(and), limit)))
    }

    /// A server evaluates the constant parts of a condition once: a deterministic function of constants, and
    /// on MySQL a user variable.
    async fn timing(
        &mut self,
        state: &ChangedState,
        query: &Clauses<'_>,
        conjunct: Range<usize>,
        source: &SourceColumns<'_>,
    ) -> Result<Timing, H::Failure> {
        let tokens = &query.tokens;
        let changes =
            |at| query.is(at, TokenKind::Assign) || state.is_affected_subquery(tokens, at);
        if conjunct.clone().any(changes) {
            return Ok(Timing::InTurn);
        }
        for at in conjunct.clone() {
            let Some(function) = state.affected_function(tokens, at, self.catalog) else {
                continue;
            };
            let arguments = query.text(at + 1..at + 1 + parenthesized(tokens, at + 1));
            if source.are_read(arguments) || !self.host.signature(&function).await?.is_deterministic
            {
                return Ok(Timing::InTurn);
            }
        }

        // MariaDB also computes an operator on constants once, as in `-@v` or `@v + 1`.
        let is_operator = |at: usize| matches!(tokens.text(at), b"+" | b"-" | b"*" | b"/");
        let is_number =
            |at: usize| query.is(at, TokenKind::Integer) || query.is(at, TokenKind::Decimal);
        let is_folded = |at: usize| {
            let is_negated = tokens.text(at - 1) == b"-"
                && tokens.identifier(at - 2).is_none()
                && !query.is(at - 2, TokenKind::RightParen);
            is_negated || (is_operator(at + 1) && is_number(at + 2) && !is_operator(at - 1))
        };
        let variables =
            conjunct.clone().filter(|at| state.may_change_variable(tokens, *at) && !is_folded(*at));
        let variables = Vec::from_iter(variables);
        if variables.is_empty()
            || !tokens.mode.is_mariadb()
            || !source.are_read(query.text(conjunct.clone()))
        {
            return Ok(Timing::InQuery);
        }
        let is_computed = conjunct.clone().any(is_operator);
        let is_certain = variables.iter().any(|at| state.has_variable(tokens, *at));
        Ok(if is_computed && is_certain { Timing::InTurn } else { Timing::Both })
    }

    /// Whether the next row is written. `condition` is the filter's for that row, and `from` selects the row.
    pub(crate) async fn passes(
        &mut self,
        filter: &mut RowFilter,
        condition: Option<Sql>,
        from: &str,
        is_strict: bool,
    ) -> Result<bool, H::Failure> {
        let Some(condition) = condition else { return Ok(true) };
        if filter.is_done() {
            return Ok(false);
        }
        let sql = [b"SELECT (", &condition[..], b") IS TRUE", from.as_bytes()].concat();
        let found = self.host.query_exactly(&sql).await?.concat().pop();
        let holds = found.and_then(|it| it.into_literal().integer()) == Some(1);
        if is_strict && !self.ignores {
            self.host.check_strict_mode().await?;
        }

        if holds && filter.offset > 0 {
            filter.offset -= 1;
            return Ok(false);
        }
        filter.remaining = filter.remaining.map(|it| it - u64::from(holds));
        Ok(holds)
    }
}
