//! The parts of a table's definition that can keep it, or its own rows, from being loaded again.

use super::{AttributeKind, Column, Element, ElementKind, IndexKind, ShownTable};
use crate::cursor::Sql;
use shardline_lexer::{SqlMode, TokenKind};
use shardline_model::{generated::reads_value, sql::quote_identifier};

const NAME_CHARS_MAX: usize = 64;
const SHORT_NAME: &str = "_shardline_new";

fn is_fulltext(element: &Element) -> bool {
    element.index().is_some_and(|it| it.kind == IndexKind::FullText)
}

/// Whether an expression, as the servers print it, reads `lc_time_names`, `default_week_format` or
/// `block_encryption_mode`.
fn reads_session_variable(expression: &str) -> bool {
    const FUNCTIONS: [&str; 4] = ["dayname(", "monthname(", "aes_encrypt(", "aes_decrypt("];
    const NAME_FORMATS: [&str; 4] = ["%a", "%b", "%M", "%W"];
    let has_default_mode = |(at, call): (usize, &str)| {
        let mut depth = 0;
        let end = expression[at + call.len()..].chars().find(|it| {
            depth += i32::from(*it == '(') - i32::from(*it == ')');
            depth < 0 || (depth == 0 && *it == ',')
        });
        !expression[..at].ends_with(char::is_alphabetic) && end == Some(')')
    };
    FUNCTIONS.iter().any(|it| expression.contains(it))
        || (expression.contains("date_format(")
            && NAME_FORMATS.iter().any(|it| expression.contains(it)))
        || expression.contains("@@default_week_format")
        || expression.match_indices("week(").any(has_default_mode)
}

/// An enforced `CHECK` constraint whose result depends on the session's time zone.
#[derive(Debug)]
pub struct ZoneDependentCheck<'a> {
    /// Its expression.
    pub condition: &'a str,
    /// The columns that it reads.
    pub columns: Vec<String>,
}

/// Virtual columns that nothing else uses. A server adds them without computing them, so their
/// expressions may fail for older rows.
#[derive(Debug)]
pub struct UnusedVirtualColumns {
    /// Their names.
    pub names: Vec<String>,
    /// The statement that drops them.
    pub drop: String,
    /// The statement that puts them back in their places.
    pub add: String,
}

/// A clause of `ALTER TABLE`, after a comma.
pub fn set_default(column: &str, literal: &str) -> String {
    format!(", ALTER COLUMN {} SET DEFAULT {literal}", quote_identifier(column))
}

impl<'a> ShownTable<'a> {
    /// `None` if there are none. `table` is the name for the statements.
    pub fn unused_virtual_columns(&self, table: &str) -> Option<UnusedVirtualColumns> {
        let virtuals = self
            .columns()
            .filter(|it| it.expression().is_some() && !it.has(&AttributeKind::Stored));
        let mut names = Vec::from_iter(virtuals.map(|it| it.name.clone()));
        for _ in 0..names.len() {
            let rest = self.without(|it| it.column().is_some_and(|it| names.contains(&it.name)));
            names.retain(|name| !rest[self.name.span.end..].contains(&quote_identifier(name)));
        }

        let (mut drops, mut adds) = (Vec::new(), Vec::new());
        let mut place = "FIRST".to_owned();
        for column in self.columns() {
            let name = quote_identifier(&column.name);
            if names.contains(&column.name) {
                drops.push(format!("DROP COLUMN {name}"));
                adds.push(format!("ADD COLUMN {} {place}", self.column_line(&column.name)?));
            }
            place = format!("AFTER {name}");
        }
        let kept = self.kept_defaults();
        let [drop, add] =
            [drops, adds].map(|it| format!("ALTER TABLE {table} {}{kept}", it.join(", ")));
        (!names.is_empty() && self.is_plain_innodb()).then_some(UnusedVirtualColumns {
            names,
            drop,
            add,
        })
    }

    /// Any `ALTER TABLE` rounds the defaults of `FLOAT` columns to 6 digits. For an exact definition,
    /// returns the clauses that prevent it, each after a comma.
    pub fn kept_defaults(&self) -> String {
        let clauses = self.float_defaults().filter(|(_, literal)| literal.contains('e'));
        clauses.map(|(column, literal)| set_default(column, literal)).collect()
    }

    /// In an exact definition, follows the name of a nullable column whose default was dropped. MySQL
    /// then rejects an `INSERT` without a value, and no `CREATE TABLE` can say that.
    pub const NO_DEFAULT: &'static str = " /* NO DEFAULT */";

    /// The columns with [`Self::NO_DEFAULT`].
    pub fn columns_without_default(&self) -> impl Iterator<Item = &str> {
        let marked =
            self.columns().filter(|it| self.text[it.name_end..].starts_with(Self::NO_DEFAULT));
        marked.map(|it| it.name.as_str())
    }

    /// The statement that drops the defaults of those columns in `table`, if there are any.
    pub fn drop_defaults(&self, table: &str) -> Option<String> {
        let drop = |name| format!("ALTER COLUMN {} DROP DEFAULT", quote_identifier(name));
        let clauses = Vec::from_iter(self.columns_without_default().map(drop)).join(", ");
        (!clauses.is_empty())
            .then(|| format!("ALTER TABLE {table} {clauses}{}", self.kept_defaults()))
    }

    /// Whether its history partitions fill up by row count. MariaDB puts inserted history into the first,
    /// so a copy has other rows in each.
    pub fn has_limited_history_partitions(&self) -> bool {
        let tail = &self.text[self.body.as_ref().map_or(0, |body| body.end)..];
        tail.lines().any(|it| it.trim_start().starts_with("PARTITION BY SYSTEM_TIME LIMIT "))
    }

    /// The `FLOAT` columns that have a literal as their default, each with that literal.
    pub fn float_defaults(&self) -> impl Iterator<Item = (&str, &str)> {
        let floats = self.columns().filter(|it| it.type_name == "float");
        floats.filter_map(|it| Some((it.name.as_str(), &self.text[it.default_literal()?])))
    }

    /// The names of foreign keys that no statement can give. MariaDB's `RENAME TABLE` derives them.
    pub fn overlong_foreign_keys(&self) -> Vec<String> {
        let keys = self.elements.iter().filter_map(Element::foreign_key);
        keys.map(|it| it.name.clone()).filter(|it| it.chars().count() > NAME_CHARS_MAX).collect()
    }

    /// If there are such keys, returns the definition under a short name, and the statement that renames
    /// it to `table` in the current database.
    pub fn defer_long_name(&self, table: &str) -> (String, Option<String>) {
        if self.overlong_foreign_keys().is_empty() {
            return (self.text.to_owned(), None);
        }
        let mut create = self.with_replaced(|it| {
            let name = &it.foreign_key()?.name;
            let number = name.strip_prefix(table)?.strip_prefix("_ibfk_")?;
            let short = quote_identifier(&format!("{SHORT_NAME}_ibfk_{number}"));
            Some(self.line(it).replacen(&quote_identifier(name), &short, 1))
        });
        create.replace_range(self.name.span.clone(), SHORT_NAME);
        (create, Some(format!("RENAME TABLE {SHORT_NAME} TO {}", quote_identifier(table))))
    }

    /// Returns one of these columns that is virtual, and has other values in other sessions.
    pub fn session_dependent_virtual_column<'n>(&self, names: &[&'n str]) -> Option<&'n str> {
        let is_it = |name: &&str| {
            let mut columns = self.columns().filter(|it| it.name.eq_ignore_ascii_case(name));
            columns.any(|it| self.is_virtual_per_session(it, self.elements.len()))
        };
        names.iter().copied().find(is_it)
    }

    fn is_virtual_per_session(&self, column: &Column, depth: usize) -> bool {
        let span = column.expression().filter(|_| depth > 0 && !column.has(&AttributeKind::Stored));
        let Some(span) = span else { return false };
        let is_timestamp = |it: &Column| it.type_name == "timestamp";
        let seconds = |it: &Column| format!("unix_timestamp({})", quote_identifier(&it.name));
        let timestamps = self.columns().filter(|it| is_timestamp(it));
        let text =
            timestamps.fold(self.text[span].to_owned(), |text, it| text.replace(&seconds(it), "0"));
        let mut read = self.columns().filter(|it| reads_value(&text, &it.name));
        is_timestamp(column)
            || ["from_unixtime(", "unix_timestamp("].iter().any(|it| text.contains(it))
            || reads_session_variable(&text)
            || read.any(|it| is_timestamp(it) || self.is_virtual_per_session(it, depth - 1))
    }

    /// Whether it has a full-text index.
    pub fn has_fulltext_index(&self) -> bool {
        self.elements.iter().any(is_fulltext)
    }

    /// Splits off the full-text indexes of a table that declares `FTS_DOC_ID`, because InnoDB then
    /// accepts only rising ids. Returns the rest, and the statements that add them to `table`.
    pub fn defer_fulltext_indexes(&self, table: &str) -> (String, Vec<String>) {
        if self.columns().all(|it| it.name != "FTS_DOC_ID") {
            return (self.text.to_owned(), Vec::new());
        }
        self.split_fulltext_indexes(table)
    }

    /// Returns the text without full-text indexes, and the statements that add them to `table`.
    pub fn split_fulltext_indexes(&self, table: &str) -> (String, Vec<String>) {
        let add = |line| format!("ALTER TABLE {table} ADD {line}{}", self.kept_defaults());
        (self.without(is_fulltext), self.lines(is_fulltext).into_iter().map(add).collect())
    }

    /// Whether a generated column may subtract unsigned integers. MariaDB stores or indexes such a value only
    /// in a table that is created with `NO_UNSIGNED_SUBTRACTION`.
    pub fn subtracts_unsigned(&self) -> bool {
        let mut expressions = self.columns().filter_map(|it| Some(&self.text[it.expression()?]));
        self.text.contains(" unsigned") && expressions.any(|it| it.contains(" - "))
    }

    /// The name of each CHECK constraint, and whether it is enforced.
    pub fn checks(&self) -> impl Iterator<Item = (&str, bool)> {
        self.elements.iter().filter_map(|it| {
            let ElementKind::Check { name, .. } = &it.kind else { return None };
            Some((name.as_str(), !self.line(it).ends_with(super::mariadb::NOT_ENFORCED)))
        })
    }

    /// The constraints that depend on the time zone. MySQL has no way to skip them.
    pub fn zone_dependent_checks(&self) -> Vec<ZoneDependentCheck<'a>> {
        self.elements.iter().filter_map(|it| self.zone_dependent_check(it)).collect()
    }

    fn zone_dependent_check(&self, element: &Element) -> Option<ZoneDependentCheck<'a>> {
        let ElementKind::Check { start, .. } = element.kind else { return None };
        let text = &self.text[start..element.span.end];
        let tokens = Sql::new(text.as_bytes(), SqlMode::default()).ok()?;
        let mut cursor = tokens.cursor();
        cursor.step();
        let expression = cursor.group()?;
        if self.text[start + expression.span().end..].lines().next()?.contains("NOT ENFORCED") {
            return None;
        }

        let quoted =
            expression.positions().filter(|at| at.kind() == Some(TokenKind::QuotedIdentifier));
        let columns = Vec::from_iter(quoted.filter_map(|mut at| at.name()));
        let is_timestamp = |name: &String| {
            self.columns().any(|it| it.name == *name && it.type_name == "timestamp")
        };
        let only_compares_timestamps = columns.iter().all(is_timestamp)
            && expression.positions().all(|at| {
                at.kind() == Some(TokenKind::QuotedIdentifier)
                    || at.is_any("AND OR NOT IS NULL BETWEEN")
                    || at.text().iter().all(|byte| b"()<=>".contains(byte))
            });
        let reads_zone = columns.iter().any(is_timestamp)
            || expression.positions().any(|at| at.is_any("FROM_UNIXTIME UNIX_TIMESTAMP"));
        (reads_zone && !only_compares_timestamps)
            .then(|| ZoneDependentCheck { condition: &text[expression.span()], columns })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_that_convert_a_timestamp_depend_on_the_zone() {
        let table = ShownTable::parse(
            "CREATE TABLE `t` (\n`a` timestamp,\n`b` timestamp,\n`n` int,\nCHECK ((`a` <= `b`)),\n\
             CHECK (`n` > 0),\nCHECK (hour(`b`) > 1) /*!80016 NOT ENFORCED */,\nCHECK (hour(`a`) > `n`)\n)",
        );
        let [check] = &table.zone_dependent_checks()[..] else { panic!("not exactly one") };
        assert_eq!(check.condition, "hour(`a`) > `n`");
        assert_eq!(check.columns, ["a", "n"]);
    }

    #[test]
    fn finds_virtual_columns_that_depend_on_the_zone() {
        let table = ShownTable::parse(
            "CREATE TABLE `t` (`at` timestamp, `day` date AS (cast(`at` as date)) VIRTUAL, \
             `kept` date AS (cast(`at` as date)) STORED, `year` int AS (year(`day`)) VIRTUAL, \
             `fixed` int AS (year(`kept`)) VIRTUAL, `s` int AS (unix_timestamp(`at`)) VIRTUAL)",
        );
        let all = ["at", "day", "kept", "year", "fixed", "s"].into_iter();
        let found = all.filter_map(|it| table.session_dependent_virtual_column(&[it]));
        assert_eq!(Vec::from_iter(found), ["day", "year"]);
    }

    #[test]
    fn format_1_marks_a_dropped_default() {
        let table = ShownTable::parse(include_str!("no-default-1.sql"));
        assert_eq!(
            table.drop_defaults("t").as_deref(),
            Some("ALTER TABLE t ALTER COLUMN `a` DROP DEFAULT, ALTER COLUMN `b` DROP DEFAULT")
        );
    }
}
