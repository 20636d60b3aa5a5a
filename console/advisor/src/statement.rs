//! Finds which tables a statement uses, which columns it compares with values, and which it joins.
//! This is an estimate from tokens: it also reads digests, which are not valid SQL and may be cut
//! short. `EXPLAIN SHARDING` gives the real plan.

use crate::table_name::TableName;
use shardline_lexer::TokenKind;
use shardline_syntax::cursor::Cursor;

/// Maximum nesting of parentheses that is examined.
const DEPTH_MAX: usize = 32;
/// Maximum number of tables, of comparisons and of joins that are recorded for one statement.
const ITEMS_MAX: usize = 128;
/// Keywords that end a table reference or a condition.
const CLAUSE_WORDS: &str = "WHERE ON USING JOIN INNER CROSS LEFT RIGHT NATURAL STRAIGHT_JOIN SET \
     GROUP HAVING ORDER LIMIT UNION EXCEPT INTERSECT FOR LOCK INTO WINDOW RETURNING SELECT VALUES \
     VALUE FROM";
/// Keywords between a verb and its table.
const MODIFIERS: &str = "LOW_PRIORITY HIGH_PRIORITY DELAYED IGNORE INTO";

/// A column as a statement writes it: its table or alias, if any, and its name.
pub(crate) type ColumnName = (Option<String>, String);

/// What one statement accesses.
#[derive(Clone, Debug, Default)]
pub(crate) struct Access {
    pub(crate) verb: Verb,
    /// The table references in order. A write changes the first.
    pub(crate) tables: Vec<TableReference>,
    /// Columns that must equal a value, or one of a list.
    pub(crate) bound: Vec<ColumnName>,
    /// Pairs of columns that must be equal.
    pub(crate) joins: Vec<(ColumnName, ColumnName)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Verb {
    #[default]
    Read,
    Insert,
    /// `UPDATE` or `DELETE`.
    Change,
}

#[derive(Clone, Debug)]
pub(crate) struct TableReference {
    pub(crate) name: TableName,
    /// The alias, or else the table's name.
    pub(crate) alias: String,
}

impl Access {
    /// Examines a statement whose unqualified tables are in `database`.
    pub(crate) fn of(mut cursor: Cursor<'_>, database: &str) -> Self {
        let mut reader = Reader { access: Self::default(), database };
        if cursor.eat_any("INSERT REPLACE") {
            reader.access.verb = Verb::Insert;
            while cursor.eat_any(MODIFIERS) {}
            reader.table(&mut cursor, 0);
        } else if cursor.eat("UPDATE") {
            reader.access.verb = Verb::Change;
            while cursor.eat_any(MODIFIERS) {}
            reader.table_list(&mut cursor, 0);
        } else if cursor.eat("DELETE") {
            reader.access.verb = Verb::Change;
        }
        reader.clauses(cursor, 0);
        let mut access = reader.access;
        access.tables.truncate(ITEMS_MAX);
        access.bound.truncate(ITEMS_MAX);
        access.joins.truncate(ITEMS_MAX);
        access
    }
}

struct Reader<'a> {
    access: Access,
    database: &'a str,
}

impl Reader<'_> {
    fn clauses(&mut self, mut cursor: Cursor<'_>, depth: usize) {
        while !cursor.is_empty() && depth <= DEPTH_MAX {
            if cursor.eat("ON DUPLICATE") {
                return;
            } else if cursor.eat_any("FROM JOIN STRAIGHT_JOIN") {
                self.table_list(&mut cursor, depth);
            } else if cursor.eat_any("WHERE ON") {
                let condition = cursor.until(ends_condition);
                self.condition(condition, depth);
                self.clauses(condition, depth + 1);
                if cursor.eat_kind(TokenKind::Comma) {
                    self.table_list(&mut cursor, depth);
                }
            } else if cursor.eat("USING") {
                self.using(&mut cursor);
            } else if let Some(content) = cursor.group() {
                self.clauses(content, depth + 1);
            } else {
                cursor.skip();
            }
        }
    }

    fn table_list(&mut self, cursor: &mut Cursor<'_>, depth: usize) {
        self.table(cursor, depth);
        while cursor.eat_kind(TokenKind::Comma) {
            self.table(cursor, depth);
        }
    }

    fn table(&mut self, cursor: &mut Cursor<'_>, depth: usize) {
        let mut name = None;
        if let Some(mut content) = cursor.group() {
            if depth < DEPTH_MAX && !content.is_any("SELECT WITH VALUES") {
                self.table_list(&mut content, depth + 1);
            }
            self.clauses(content, depth + 1);
        } else {
            name = cursor.qualified_name();
        }
        if cursor.eat("PARTITION") {
            cursor.skip();
        }
        cursor.eat("AS");
        let has_alias = !cursor.is_any(CLAUSE_WORDS) && !cursor.is_any("USE FORCE IGNORE");
        let alias = if has_alias { cursor.name() } else { None };
        while cursor.eat_any("USE FORCE IGNORE") {
            cursor.until(|at| at.kind() == Some(TokenKind::LeftParen));
            cursor.skip();
        }
        if let Some((database, table)) = name {
            let alias = alias.unwrap_or_else(|| table.clone());
            let database = database.unwrap_or_else(|| self.database.to_owned());
            self.access.tables.push(TableReference { name: TableName { database, table }, alias });
        }
    }

    /// Reads `USING (columns)`, which joins the last table to an earlier one.
    fn using(&mut self, cursor: &mut Cursor<'_>) {
        let (Some(columns), Some(last)) = (cursor.group(), self.access.tables.last()) else {
            return;
        };
        for name in columns.items().into_iter().filter_map(|mut item| item.name()) {
            self.access.joins.push(((None, name.clone()), (Some(last.alias.clone()), name)));
        }
    }

    /// Records the equalities that must hold for a condition to be true.
    fn condition(&mut self, cursor: Cursor<'_>, depth: usize) {
        let is_or = |at: &Cursor<'_>| at.is_any("OR XOR") || at.kind() == Some(TokenKind::PipePipe);
        if depth > DEPTH_MAX || cursor.split(is_or).len() > 1 {
            return;
        }
        for mut term in cursor.split(|at| at.is_any("AND")) {
            let mut rest = term;
            if let Some(content) = rest.group().filter(|_| rest.is_empty()) {
                self.condition(content, depth + 1);
                continue;
            }
            let left = term.until(|at| {
                at.is_any("IN")
                    || matches!(at.kind(), Some(TokenKind::Equal | TokenKind::NullSafeEqual))
            });
            term.skip();
            match (column(left), column(term)) {
                (Some(left), Some(right)) => self.access.joins.push((left, right)),
                (Some(name), None) if is_value(term) => self.access.bound.push(name),
                (None, Some(name)) if is_value(left) => self.access.bound.push(name),
                (Some(_) | None, _) => {}
            }
        }
    }
}

fn ends_condition(at: &Cursor<'_>) -> bool {
    let mut next = *at;
    next.skip();
    let is_function = at.is_any("LEFT RIGHT") && next.kind() == Some(TokenKind::LeftParen);
    (at.is_any(CLAUSE_WORDS) && !is_function) || at.kind() == Some(TokenKind::Comma)
}

/// Returns the column that the range consists of.
fn column(mut cursor: Cursor<'_>) -> Option<ColumnName> {
    if cursor.kind() == Some(TokenKind::String) || cursor.is_any("NULL TRUE FALSE") {
        return None;
    }
    cursor.qualified_name().filter(|_| cursor.is_empty())
}

/// Whether the range has only values, placeholders and punctuation.
fn is_value(cursor: Cursor<'_>) -> bool {
    let is_name = |at: Cursor<'_>| {
        matches!(at.kind(), Some(TokenKind::Word | TokenKind::QuotedIdentifier))
            && !at.is_any("BINARY DATE TIMESTAMP UNHEX UUID_TO_BIN")
    };
    !cursor.is_empty() && !cursor.positions().any(is_name)
}

/// Returns the names that stand where a table can, in the body of a stored program.
pub(crate) fn possible_tables(body: Cursor<'_>, database: &str) -> Vec<TableName> {
    let mut names = Vec::new();
    for mut at in body.positions() {
        if !at.eat_any("FROM JOIN UPDATE INSERT REPLACE") {
            continue;
        }
        while at.eat_any(MODIFIERS) {}
        while let Some((qualifier, table)) = at.qualified_name().filter(|_| names.len() < ITEMS_MAX)
        {
            let database = qualifier.unwrap_or_else(|| database.to_owned());
            let name = TableName { database, table };
            if !names.contains(&name) {
                names.push(name);
            }
            at.eat("AS");
            if !at.is_any(CLAUSE_WORDS) {
                at.name();
            }
            if !at.eat_kind(TokenKind::Comma) {
                break;
            }
        }
    }
    names
}
