//! Finds the clauses of a query, or of the part of an UPDATE or DELETE that selects its rows. No I/O.

use shardline_model::catalog::{Catalog, Table};
use shardline_programs::tokens::{AGGREGATES, parenthesized, substitute};
use shardline_router::{
    lexer::{Lexer, SqlMode, TokenKind, Tokens},
    naming::select_items,
    write_plan::batching::counts_rows,
    write_statement::Sql,
};
use std::{iter::successors, ops::Range, sync::Arc};

/// The keywords that may follow the table references, in their order.
const CLAUSES: [&str; 5] = ["WHERE", "ORDER", "LIMIT", "FOR", "LOCK"];

/// The keywords with which a query's rows are computed before the first is inserted.
const BUFFERING: [&str; 10] = [
    "UNION",
    "EXCEPT",
    "INTERSECT",
    "DISTINCT",
    "DISTINCTROW",
    "SQL_BUFFER_RESULT",
    "GROUP",
    "HAVING",
    "OVER",
    "FETCH",
];

/// A tokenized query. Ranges are token indexes.
pub(crate) struct Clauses<'q> {
    pub(crate) tokens: Tokens<'q>,
}

impl<'q> Clauses<'q> {
    /// Reads a query, without the parentheses around it.
    pub(crate) fn of(sql: &'q [u8], mode: SqlMode) -> Option<Self> {
        let query = Self { tokens: Lexer::tokenize(sql, mode).ok()? };
        let length = query.tokens.len();
        if query.is(0, TokenKind::LeftParen) && parenthesized(&query.tokens, 0) == length {
            return Self::of(query.text(1..length - 1), mode);
        }
        Some(query)
    }

    pub(crate) fn is(&self, at: usize, kind: TokenKind) -> bool {
        self.tokens.kind(at) == Some(kind)
    }

    /// Returns the offset at which a token starts.
    pub(crate) fn offset(&self, at: usize) -> usize {
        self.tokens.get(at).map_or(self.tokens.sql.len(), |it| it.span.range().start)
    }

    pub(crate) fn text(&self, range: Range<usize>) -> &'q [u8] {
        &self.tokens.sql[self.offset(range.start)..self.offset(range.end.max(range.start))]
    }

    /// Returns the tokens of a range that are outside parentheses.
    pub(crate) fn top_level(&self, range: Range<usize>) -> impl Iterator<Item = usize> {
        let next = |at: &usize| match self.is(*at, TokenKind::LeftParen) {
            true => Some(at + parenthesized(&self.tokens, *at)),
            false => Some(at + 1),
        };
        successors(Some(range.start), next).take_while(move |at| *at < range.end)
    }

    /// Finds one of these keywords outside parentheses.
    pub(crate) fn find(&self, words: &[&str]) -> Option<usize> {
        self.top_level(0..self.tokens.len()).find(|at| {
            self.tokens.is_any_keyword(*at, words) && !self.is(at.wrapping_sub(1), TokenKind::Dot)
        })
    }

    /// Returns one of the [`CLAUSES`] with its keyword, or the empty range where it would be.
    pub(crate) fn clause(&self, word: &str) -> Range<usize> {
        let number = CLAUSES.iter().position(|it| *it == word).unwrap_or_default();
        let first_of = |words: &[&str]| self.find(words).unwrap_or(self.tokens.len());
        first_of(&CLAUSES[number..])..first_of(&CLAUSES[number + 1..])
    }

    /// Returns the table references.
    pub(crate) fn tables(&self) -> Range<usize> {
        let end = self.clause("WHERE").start;
        self.find(&["FROM"]).map_or(end, |from| from + 1)..end
    }

    /// Returns the condition of the WHERE clause.
    pub(crate) fn condition(&self) -> Option<Sql> {
        let filter = Some(self.clause("WHERE")).filter(|it| !it.is_empty())?;
        Some([self.text(filter.start + 1..filter.end), b"\n"].concat())
    }

    pub(crate) fn is_aggregate(&self, at: usize) -> bool {
        AGGREGATES.split_whitespace().any(|it| self.tokens.is_keyword(at, it))
            && self.is(at + 1, TokenKind::LeftParen)
    }

    /// Whether a keyword shows that all rows are computed before the first is returned.
    pub(crate) fn is_buffered(&self) -> bool {
        self.find(&BUFFERING).is_some()
    }

    /// Whether each result row comes from one row of one table, whatever the other rows are.
    pub(crate) fn is_plain_scan(&self) -> bool {
        self.tokens.is_keyword(0, "SELECT")
            && !self.is_join()
            && !self.is_buffered()
            && !counts_rows(self.tokens.sql, self.tokens.mode)
            && !(0..self.tokens.len())
                .any(|at| self.is_aggregate(at) || self.tokens.is_keyword(at, "OVER"))
    }

    pub(crate) fn is_join(&self) -> bool {
        self.is(self.tables().start, TokenKind::LeftParen)
            || self.top_level(self.tables()).any(|at| {
                self.is(at, TokenKind::Comma)
                    || self.tokens.is_any_keyword(at, &["JOIN", "STRAIGHT_JOIN"])
            })
    }

    /// Returns the first table, and the name that qualifies its columns.
    pub(crate) fn first_table<'c>(
        &self,
        database: Option<&str>,
        catalog: &'c Catalog,
    ) -> Option<(&'c Arc<Table>, &'q [u8])> {
        let Range { start, end } = self.tables();
        let last = start + if self.is(start + 1, TokenKind::Dot) { 2 } else { 0 };
        let qualifier = self.tokens.identifier(start).filter(|_| last > start);
        let table =
            catalog.table(qualifier.as_deref().or(database)?, &self.tokens.identifier(last)?)?;

        let others = [
            "JOIN",
            "INNER",
            "CROSS",
            "LEFT",
            "RIGHT",
            "NATURAL",
            "STRAIGHT_JOIN",
            "USE",
            "FORCE",
            "IGNORE",
            "PARTITION",
        ];
        let alias = last + 1 + usize::from(self.tokens.is_keyword(last + 1, "AS"));
        let has_alias = alias < end
            && self.tokens.identifier(alias).is_some()
            && !self.tokens.is_any_keyword(alias, &others);
        let name = if has_alias { alias..alias + 1 } else { start..last + 1 };
        (!self.tokens.is_keyword(last + 1, "PARTITION"))
            .then(|| (table, self.text(name).trim_ascii()))
    }

    /// Whether ORDER BY is absent, or names only the first columns of a table's primary key.
    pub(crate) fn follows_key_order(&self, table: Option<&Table>) -> bool {
        let order = self.clause("ORDER");
        let is_name = |at: &usize| {
            !matches!(self.tokens.kind(*at), Some(TokenKind::Comma | TokenKind::Dot))
                && !self.is(at + 1, TokenKind::Dot)
                && !self.tokens.is_any_keyword(*at, &["ASC", "DESC"])
        };
        let mut key = table.into_iter().flat_map(Table::primary_key);
        order.skip(2).filter(is_name).all(|at| {
            self.tokens
                .identifier(at)
                .zip(key.next())
                .is_some_and(|it| it.0.eq_ignore_ascii_case(it.1))
        })
    }

    /// Returns the offset and the row count of LIMIT; `None` if it has another form.
    pub(crate) fn limit(&self) -> Option<(u64, u64)> {
        let limit = self.clause("LIMIT");
        let number =
            |at: usize| str::from_utf8(self.tokens.text(limit.start + at)).ok()?.parse().ok();
        match limit.len() {
            0 => Some((0, u64::MAX)),
            2 => Some((0, number(1)?)),
            4 if self.is(limit.start + 2, TokenKind::Comma) => Some((number(1)?, number(3)?)),
            4 => Some((number(3)?, number(1)?)),
            _ => None,
        }
    }

    /// Returns the operands of the WHERE clause's outermost AND.
    pub(crate) fn conjuncts(&self) -> Vec<Range<usize>> {
        let Range { start, end } = self.clause("WHERE");
        let (mut all, mut first) = (Vec::new(), start + 1);
        let (mut open_cases, mut open_betweens) = (0_usize, 0_usize);
        for at in self.top_level(start + 1..end) {
            let is = |words: &[&str]| self.tokens.is_any_keyword(at, words);
            open_cases =
                (open_cases + usize::from(is(&["CASE"]))).saturating_sub(is(&["END"]).into());
            if open_cases > 0 {
                continue;
            }
            if is(&["OR", "XOR"])
                || self.is(at, TokenKind::PipePipe)
                || self.is(at, TokenKind::Assign)
            {
                (all, first) = (Vec::new(), start + 1);
                break;
            }
            open_betweens += usize::from(is(&["BETWEEN"]));
            if is(&["AND"]) && open_betweens > 0 {
                open_betweens -= 1;
            } else if is(&["AND"]) {
                all.push(std::mem::replace(&mut first, at + 1)..at);
            }
        }
        all.extend((first < end).then_some(first..end));
        all
    }

    /// Moves the HAVING condition of a query without groups to WHERE. A server checks both for each row.
    pub(crate) fn having_as_where(&self) -> Option<Sql> {
        let (having, select) = (self.find(&["HAVING"])?, self.find(&["SELECT"])?);
        let (tokens, filter, end) =
            (&self.tokens, self.clause("WHERE"), self.clause("ORDER").start);
        if self.find(&["GROUP"]).is_some()
            || (select..filter.start.min(having)).chain(having..end).any(|at| self.is_aggregate(at))
        {
            return None;
        }

        let head = self.text(select..tokens.len());
        let items = select_items(head, tokens.mode)?;
        let condition = substitute(self.text(having + 1..end), tokens.mode, |tokens, at| {
            let name = tokens.identifier(at)?;
            let is_alone = tokens.text(at.wrapping_sub(1)) != b"."
                && !matches!(tokens.text(at + 1), b"." | b"(");
            let item = items.iter().find(|it| {
                is_alone && it.1.as_ref().is_some_and(|it| it.eq_ignore_ascii_case(&name))
            })?;
            Some((1, Some([b"(", &head[item.0.clone()], b")"].concat())))
        });
        let own = if filter.start < having { self.text(filter.start + 1..having) } else { b"TRUE" };
        let (before, after) =
            (self.text(0..filter.start.min(having)), self.text(end..tokens.len()));
        Some([before, b" WHERE (", own, b"\n) AND (", &condition, b"\n) ", after].concat())
    }

    /// Whether a subquery, or with `anywhere` a table reference too, may read a table.
    pub(crate) fn reads(&self, table: &Table, anywhere: bool) -> bool {
        let mut subquery = 0..0;
        (0..self.tokens.len()).any(|at| {
            if at >= subquery.end
                && self.is(at, TokenKind::LeftParen)
                && self.tokens.is_keyword(at + 1, "SELECT")
            {
                subquery = at..at + parenthesized(&self.tokens, at);
            }
            let is_reference = subquery.contains(&at) || (anywhere && self.tables().contains(&at));
            is_reference && self.may_name(at, table)
        })
    }

    /// Whether a token may name a table, and not a column with the same name.
    fn may_name(&self, at: usize, table: &Table) -> bool {
        let is = |at: usize, name: &str| self.tokens.identifier(at).is_some_and(|it| it == name);
        let is_qualified = self.is(at.wrapping_sub(1), TokenKind::Dot);
        if !is(at, &table.name)
            || self.is(at + 1, TokenKind::Dot)
            || (is_qualified && !is(at.wrapping_sub(2), &table.database))
        {
            return false;
        }
        let start = if is_qualified { at - 2 } else { at };
        (0..start).rfind(|it| !self.is(*it, TokenKind::LeftParen)).is_some_and(|before| {
            self.is(before, TokenKind::Comma)
                || self
                    .tokens
                    .is_any_keyword(before, &["FROM", "JOIN", "STRAIGHT_JOIN", "OJ", "TABLE"])
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conjuncts_split_only_at_the_outermost_and() {
        for (condition, expected) in [
            ("a AND (b AND c) AND d BETWEEN 1 AND 2", &["a", "(b AND c)", "d BETWEEN 1 AND 2"][..]),
            (
                "CASE WHEN a AND b OR c THEN 1 END AND d",
                &["CASE WHEN a AND b OR c THEN 1 END", "d"],
            ),
            ("a AND b OR c", &["a AND b OR c"]),
        ] {
            let sql = format!("(SELECT 1 FROM t WHERE {condition} ORDER BY a LIMIT 3, 2)");
            let query = Clauses::of(sql.as_bytes(), SqlMode::default()).unwrap();
            let text = |it| str::from_utf8(query.text(it)).unwrap().trim();
            assert_eq!(Vec::from_iter(query.conjuncts().into_iter().map(text)), expected);
            assert_eq!(query.limit(), Some((3, 2)));
        }
    }
}
