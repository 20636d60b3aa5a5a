//! Proves that a trigger uses only those rows of a colocated table that have its own row's shard key.
//! It knows a few plain statement forms, and rejects any other.

use crate::{
    call_dependencies,
    cursor::Cursor,
    lexer::{Lexer, SqlMode, TokenKind},
};
use shardline_model::{
    catalog::{Catalog, Table},
    details::{RowEvent, Trigger},
};

/// The keywords after which a condition may not be a conjunction of its parts.
const NOT_CONJUNCTIONS: [&str; 5] = ["OR", "XOR", "BETWEEN", "CASE", "UNION"];
/// The keywords that may follow a conjunct.
const AFTER_CONJUNCT: [&str; 6] = ["AND", "ORDER", "LIMIT", "INTO", "FOR", "LOCK"];

/// Whether every use of `other` by a trigger of `table` has the shard key of the trigger's row.
pub(super) fn holds(
    (table, trigger, mode): (&Table, &Trigger, SqlMode),
    other: &Table,
    catalog: &Catalog,
) -> bool {
    let Some((own, theirs)) = table.sharding().zip(other.sharding()) else { return false };
    // A server's BEFORE INSERT trigger would see the id that the proxy generated.
    let sees_id = trigger.is_before && trigger.event == RowEvent::Insert;
    let is_alike = own.key_columns.iter().zip(&theirs.key_columns).all(|(at, to)| {
        let (from, to) = (&table.columns[*at], &other.columns[*to]);
        let is_open =
            from.generated || to.generated || (sees_id && table.auto_increment == Some(*at));
        (&from.column_type, &from.collation) == (&to.column_type, &to.collation)
            && (to.nullable || !from.nullable)
            && !is_open
    });
    let body = trigger.body.as_bytes();
    let is_plain = own.group == theirs.group
        && table.database == other.database
        && table.id != other.id
        && !catalog.is_moving(table)
        && !call_dependencies::reads_tables(body, mode, Some(&table.database), catalog);
    let keys = Vec::from_iter(other.key_column_names().into_iter().zip(table.key_column_names()));
    is_alike && is_plain && uses_are_keyed(body, mode, other, &keys)
}

/// `keys` pairs each shard key column of `other` with that of the trigger's table.
fn uses_are_keyed(body: &[u8], mode: SqlMode, other: &Table, keys: &[(&str, &str)]) -> bool {
    let Ok(tokens) = Lexer::tokenize(body, mode) else { return false };
    (0..tokens.len()).all(|index| {
        let statement = Statement { rest: Cursor { tokens: &tokens, index: index + 1 }, keys };
        let follows = |word: &str| tokens.is_keyword(index.wrapping_sub(1), word);
        if tokens.is_keyword(index, "DECLARE") {
            // A variable would hide the column.
            !statement.names_key(statement.rest.index..statement.end())
        } else if tokens.identifier(index).is_none_or(|name| name != other.name) {
            true
        } else if follows("INTO") {
            // Only the cluster can generate ids.
            other.auto_increment.is_none() && statement.inserts_key(other)
        } else if follows("UPDATE") {
            statement.rest.is("SET") && statement.selects_key()
        } else {
            follows("FROM") && statement.rest.is("WHERE") && statement.selects_key()
        }
    })
}

/// A statement, from the token after its table's name.
struct Statement<'s> {
    rest: Cursor<'s, 's>,
    keys: &'s [(&'s str, &'s str)],
}

impl Statement<'_> {
    /// Returns the tokens outside parentheses up to the end of the statement or subquery, and that end.
    fn outer(&self) -> (Vec<usize>, usize) {
        let (mut cursor, mut outer) = (self.rest, Vec::new());
        while !matches!(cursor.kind(), None | Some(TokenKind::Semicolon | TokenKind::RightParen)) {
            if !cursor.skip_parentheses() {
                outer.push(cursor.index);
                cursor.index += 1;
            }
        }
        (outer, cursor.index)
    }

    fn end(&self) -> usize {
        self.outer().1
    }

    fn is_name(&self, at: usize, name: &str) -> bool {
        self.rest.tokens.identifier(at).is_some_and(|it| it.eq_ignore_ascii_case(name))
    }

    /// Whether one of these tokens is a key column, other than one of NEW or OLD.
    fn names_key(&self, mut tokens: std::ops::Range<usize>) -> bool {
        tokens.any(|at| {
            self.keys.iter().any(|(key, _)| {
                self.is_name(at, key) && !self.is_row_value(at.wrapping_sub(2), key)
            })
        })
    }

    /// Whether `NEW.column` or `OLD.column` starts at a token.
    fn is_row_value(&self, at: usize, column: &str) -> bool {
        (self.is_name(at, "NEW") || self.is_name(at, "OLD"))
            && self.rest.tokens.kind(at + 1) == Some(TokenKind::Dot)
            && self.is_name(at + 2, column)
    }

    /// `[(columns)] VALUES (row) [ON DUPLICATE KEY UPDATE ..]`.
    fn inserts_key(&self, table: &Table) -> bool {
        let mut cursor = self.rest;
        let listed = items(&mut cursor);
        let values =
            if cursor.accept_any(&["VALUES", "VALUE"]) { items(&mut cursor) } else { Vec::new() };
        let is_given = |(key, own): &(&str, &str)| {
            let place = match listed.is_empty() {
                true => {
                    table.columns.iter().filter(|it| !it.invisible).position(|it| it.name == *key)
                }
                false => listed.iter().position(|it| self.is_name(it.start, key)),
            };
            place
                .and_then(|at| values.get(at))
                .is_some_and(|it| it.len() == 3 && self.is_row_value(it.start, own))
        };
        let end = self.end();
        (cursor.index == end || cursor.are("ON DUPLICATE KEY"))
            && !self.names_key(cursor.index..end)
            && self.keys.iter().all(is_given)
    }

    /// `[SET ..] WHERE key = NEW.key [AND ..]`.
    fn selects_key(&self) -> bool {
        let (tokens, (outer, end)) = (self.rest.tokens, self.outer());
        let Some(place) = outer.iter().position(|at| tokens.is_any_keyword(*at, &["WHERE"])) else {
            return false;
        };
        let condition = &outer[place..];
        let is_equal = |(key, own): &(&str, &str)| {
            condition.iter().any(|at| {
                tokens.is_any_keyword(*at, &["WHERE", "AND"])
                    && self.is_name(at + 1, key)
                    && tokens.kind(at + 2) == Some(TokenKind::Equal)
                    && self.is_row_value(at + 3, own)
                    && (at + 6 == end || tokens.is_any_keyword(at + 6, &AFTER_CONJUNCT))
            })
        };
        !self.names_key(self.rest.index..outer[place])
            && !condition.iter().any(|at| {
                tokens.is_any_keyword(*at, &NOT_CONJUNCTIONS) || tokens.text(*at) == b"||"
            })
            && self.keys.iter().all(is_equal)
    }
}

/// Consumes a parenthesized list, if one is next, and returns the tokens of its items.
fn items(cursor: &mut Cursor<'_, '_>) -> Vec<std::ops::Range<usize>> {
    let (mut inner, mut items) = (*cursor, Vec::new());
    if cursor.skip_parentheses() {
        while inner.index + 1 < cursor.index {
            inner.index += 1;
            let first = inner.index;
            inner.skip_to_comma_before(cursor.index - 1);
            items.push(first..inner.index);
        }
    }
    items
}
