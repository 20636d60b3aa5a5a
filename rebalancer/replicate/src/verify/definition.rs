//! Compares the definition of a table on two servers, which may be of different versions or
//! families, and then print expressions and the names of constraints differently. No I/O.

use super::expression::differing_expression;
use shardline_codec::definition::{ColumnSchema, TableSchema};
use shardline_syntax::ddl::{AttributeKind, Column, Element, ElementKind, ShownTable};
use std::{collections::BTreeSet, ops::Range};

/// Describes the first part of the definition in which two servers' tables differ. See
/// [`differing_expression`] for `have_same_version`.
pub fn differing_element(
    source: &TableSchema,
    target: &TableSchema,
    have_same_version: bool,
) -> Option<String> {
    differing_column(source, target)
        .or_else(|| differing_collation(source, target, |one, other| one == other))
        .or_else(|| differing_members(source, target))
        .or_else(|| differing_literals(source, target, inexactly_printed_default))
        .or_else(|| differing_dropped_default(&source.create, &target.create))
        .map(|name| format!("column '{name}'"))
        .or_else(|| differing_expression(&source.create, &target.create, have_same_version))
        .or_else(|| missing_constraint(&source.create, &target.create))
        .or_else(|| missing_constraint(&target.create, &source.create))
        .or_else(|| differing_storage(&source.create, &target.create))
        .or_else(|| {
            differing_line(&source.create, &target.create, |line| {
                let is_partition = line.contains("PARTITION ") && line.contains(" VALUES ");
                have_same_version || is_partition || line.starts_with("VECTOR KEY ")
            })
        })
}

/// Quotes a line of an index, a partition or the table's options that `counts`, and that only one has.
fn differing_line(one: &str, other: &str, counts: impl Fn(&str) -> bool) -> Option<String> {
    let [one, other] = [one, other].map(|create| {
        let is_compared_elsewhere =
            |it: &Element| it.column().is_some() || it.is_check() || it.is_foreign_key();
        ShownTable::parse(&ShownTable::parse(create).without(is_compared_elsewhere))
            .comparable_lines()
    });
    let line = one.symmetric_difference(&other).find(|line| counts(line))?;
    Some(format!("\"{}\"", line.trim_start_matches(['(', ')', ' '])))
}

/// Describes how two `CREATE TABLE` statements differ in their engine, partitioning or periods.
pub fn differing_storage(one: &str, other: &str) -> Option<String> {
    let [one, other] = [one, other].map(ShownTable::parse);
    let engines = [&one, &other].map(|it| it.option("ENGINE").map(|it| &it.value));
    let periods = [&one, &other].map(|it| it.lines(|it| it.kind == ElementKind::ApplicationPeriod));
    let differences = [
        (engines[0] != engines[1], "the storage engine"),
        (one.is_partitioned != other.is_partitioned, "the partitioning"),
        (one.is_versioned() != other.is_versioned(), "system versioning"),
        (periods[0] != periods[1], "the application-time period"),
    ];
    differences.into_iter().find(|it| it.0).map(|it| it.1.to_owned())
}

/// Describes an index of `wanted` that `found` lacks. Statements name indexes, in hints and in ALTER TABLE.
pub fn missing_index(wanted: &str, found: &str) -> Option<String> {
    let [wanted, found] = [wanted, found].map(|it| ShownTable::parse(it).keys());
    let mut wanted = wanted.into_iter();
    wanted
        .find(|key| found.iter().all(|it| (&it.name, &it.parts) != (&key.name, &key.parts)))
        .map(|key| format!("index '{}'", key.name))
}

/// Returns a nullable column that has no default in only one of two exact definitions.
pub fn differing_dropped_default(one: &str, other: &str) -> Option<String> {
    let [one, other] = [one, other].map(ShownTable::parse);
    let [one, other] = [&one, &other].map(|it| BTreeSet::from_iter(it.columns_without_default()));
    one.symmetric_difference(&other).next().map(|it| (*it).to_owned())
}

/// Returns the first column whose collations `are_alike` does not accept.
pub fn differing_collation(
    source: &TableSchema,
    target: &TableSchema,
    are_alike: impl Fn(&str, &str) -> bool,
) -> Option<String> {
    let collation = |column: &ColumnSchema| {
        let name = column.declared_type.strip_suffix('`')?.rsplit_once(" COLLATE `")?.1;
        Some(name.replace("utf8_", "utf8mb3_"))
    };
    let differ = |(one, other): &(&ColumnSchema, &ColumnSchema)| {
        collation(one).zip(collation(other)).is_some_and(|(one, other)| !are_alike(&one, &other))
    };
    source.columns.iter().zip(&target.columns).find(differ).map(|(one, _)| one.name.clone())
}

/// Whether two `CREATE TABLE` statements give new columns the same character set and collation. Some
/// servers omit the default collation of a character set.
pub fn has_same_default_collation(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(ShownTable::parse);
    let value = |table: &ShownTable<'_>, name: &str| {
        table.option(name).map(|it| it.value.replace("utf8mb3", "utf8"))
    };
    ["CHARSET", "COLLATE"].iter().all(|name| {
        value(&one, name).zip(value(&other, name)).is_none_or(|(one, other)| one == other)
    })
}

/// Returns the first `ENUM` or `SET` column in which a number denotes different members.
pub fn differing_members(source: &TableSchema, target: &TableSchema) -> Option<String> {
    differing_literals(source, target, |column| column.members().to_vec())
}

fn inexactly_printed_default(column: &Column) -> Vec<Range<usize>> {
    let is_inexact = column.type_name == "float" || column.type_name.ends_with("binary");
    Vec::from_iter(column.default_literal().filter(|_| is_inexact))
}

/// Returns the first column whose `literals` differ. Versions disagree on which need hexadecimal
/// digits, so only those in the same notation are compared.
fn differing_literals(
    source: &TableSchema,
    target: &TableSchema,
    literals: fn(&Column) -> Vec<Range<usize>>,
) -> Option<String> {
    let (wanted, found) = (ShownTable::parse(&source.create), ShownTable::parse(&target.create));
    let notation = |text: &str| (text.starts_with('\''), text.starts_with("0x"));
    let differ = |(one, other): (Range<usize>, Range<usize>)| {
        let (one, other) = (&wanted.text[one], &found.text[other]);
        notation(one) == notation(other) && one != other
    };
    let mut pairs = wanted.columns().zip(found.columns());
    let pair =
        pairs.find(|(one, other)| literals(one).into_iter().zip(literals(other)).any(differ));
    pair.map(|(column, _)| column.name.clone())
}

/// Describes a unique or foreign key of the `CREATE TABLE` `wanted` that `found` lacks.
pub fn missing_constraint(wanted: &str, found: &str) -> Option<String> {
    let (wanted, found) = (ShownTable::parse(wanted), ShownTable::parse(found));
    let found = constraints(&found);
    let mut wanted = constraints(&wanted).into_iter();
    wanted
        .find(|(_, rule)| found.iter().all(|it| it.1 != *rule))
        .map(|(name, _)| format!("key '{name}'"))
}

/// Whether two `CREATE TABLE` statements of `database` have the same foreign keys, to the same parents.
pub fn has_same_foreign_keys(database: &str, one: &str, other: &str) -> bool {
    let [one_parents, other_parents] = [one, other].map(|it| {
        let keys = ShownTable::parse(it).foreign_keys(database).into_iter();
        let parents =
            keys.map(|it| (it.columns, it.parent_database, it.parent_table, it.parent_columns));
        std::collections::BTreeSet::from_iter(parents.map(|it| format!("{it:?}").to_lowercase()))
    });
    let [one, other] =
        [one, other].map(|it| ShownTable::parse(it).without(|it| !it.is_foreign_key()));
    one_parents == other_parents
        && missing_constraint(&one, &other).or_else(|| missing_constraint(&other, &one)).is_none()
}

/// The name of each unique and foreign key, and what it enforces.
fn constraints(table: &ShownTable<'_>) -> Vec<(String, String)> {
    let unique = table.keys().into_iter().filter(|key| key.is_unique);
    let unique = unique.map(|key| (key.name, format!("{:?}", key.parts)));
    // The parent is omitted: a server rewrites its name when it is renamed.
    let foreign = table.foreign_keys("").into_iter();
    let foreign =
        foreign.map(|key| (key.name, format!("{:?}", (key.columns, key.on_delete, key.on_update))));
    unique.chain(foreign).map(|(name, rule)| (name, rule.to_lowercase())).collect()
}

/// Returns the first column whose name, type, character set, nullability, default or attributes differ.
pub fn differing_column(source: &TableSchema, target: &TableSchema) -> Option<String> {
    differing_type(source, target).or_else(|| {
        let (wanted, found) =
            (ShownTable::parse(&source.create), ShownTable::parse(&target.create));
        let differs = |one: &&Column| {
            found.columns().find(|it| it.name == one.name).is_some_and(|other| {
                let defaults = default(&wanted, one).zip(default(&found, other));
                defaults.is_some_and(|(one, other)| one != other)
                    || one.members().len() != other.members().len()
                    || [AttributeKind::OnUpdate, AttributeKind::AutoIncrement]
                        .iter()
                        .any(|it| one.has(it) != other.has(it))
                    || [" INVISIBLE", " WITHOUT SYSTEM VERSIONING"]
                        .iter()
                        .any(|it| has_clause(&wanted, one, it) != has_clause(&found, other, it))
            })
        };
        wanted.columns().find(differs).map(|column| column.name.clone())
    })
}

fn has_clause(table: &ShownTable<'_>, column: &Column, clause: &str) -> bool {
    table.column_line(&column.name).is_some_and(|it| it.contains(clause))
}

/// A column's default without its quoting; `None` unless all servers print it alike.
fn default(table: &ShownTable<'_>, column: &Column) -> Option<String> {
    let types = ["int", "char", "decimal", "enum", "set", "date", "time", "timestamp", "year"];
    let is_plain = types.iter().any(|it| column.type_name.ends_with(it));
    let text = column.default_literal().map_or("NULL", |span| &table.text[span]);
    let is_hexadecimal = text.starts_with(['x', 'X']) || text.starts_with("0x");
    (is_plain && !is_hexadecimal && !column.has_default_expression())
        .then(|| text.replace(['\'', '\\'], ""))
}

/// Returns the first column whose name, type, character set or nullability differ.
pub fn differing_type(source: &TableSchema, target: &TableSchema) -> Option<String> {
    (0..source.columns.len().max(target.columns.len())).find_map(|at| {
        let [wanted, found] = [source, target].map(|table| table.columns.get(at));
        let is_same = wanted.zip(found).is_some_and(|(wanted, found)| is_same(wanted, found));
        wanted.or(found).filter(|_| !is_same).map(|column| column.name.clone())
    })
}

fn is_same(one: &ColumnSchema, other: &ColumnSchema) -> bool {
    // JSON is a type in MySQL, and text in MariaDB.
    let is_json = [one, other].iter().all(|it| ["json", "longtext"].contains(&&*it.data_type));
    let is_same_type = if one.data_type == other.data_type {
        charset(one) == charset(other) && sizes(one) == sizes(other)
    } else {
        is_json || [one, other].iter().all(|it| it.data_type.ends_with("collection"))
    };
    is_same_type
        && (&one.name, one.is_nullable, one.generated)
            == (&other.name, other.is_nullable, other.generated)
}

/// The length or precision, and whether the type is unsigned. Versions print display widths and
/// members differently; the row hashes cover the members that are in use.
fn sizes(column: &ColumnSchema) -> (Option<&str>, bool) {
    let is_listed = ["enum", "set"].contains(&&*column.data_type);
    let has_width = column.data_type.ends_with("int") || column.data_type == "year";
    let sizes = column.declared_type.split(['(', ')']).nth(1).filter(|_| !is_listed && !has_width);
    (sizes, !is_listed && column.declared_type.contains(" unsigned"))
}

fn charset(column: &ColumnSchema) -> Option<&str> {
    let shardline_codec::ColumnCodec::String(name) = &column.codec else { return None };
    Some(if name == "utf8" { "utf8mb3" } else { name })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_and_constraints_are_compared_across_families() {
        let table = |body: &str| TableSchema {
            database: "d".into(),
            name: "t".into(),
            create: format!("CREATE TABLE t ({body})"),
            columns: Vec::new(),
        };
        for (one, other, expected) in [
            (
                "a int(11) DEFAULT -1, UNIQUE KEY u (a)",
                "a int DEFAULT '-1', UNIQUE KEY v (A), KEY (a)",
                None,
            ),
            ("a int DEFAULT 1", "a int DEFAULT NULL", Some("column 'a'")),
            ("a enum('x')", "a enum('x','y')", Some("column 'a'")),
            ("a enum('x','y')", "a enum('y','x')", Some("column 'a'")),
            ("a set(x'f09f9880')", "a set(x'f09f9881')", Some("column 'a'")),
            ("a set(x'f09f9880')", "a set('😀')", None),
            ("a binary(1) DEFAULT x'ff'", "a binary(1) DEFAULT x'fe'", Some("column 'a'")),
            ("a float DEFAULT 0.1234567", "a float DEFAULT 0.1234568", Some("column 'a'")),
            ("a date DEFAULT '2020-01-01'", "a date DEFAULT '2020-01-02'", Some("column 'a'")),
            (
                "a datetime DEFAULT now()",
                "a datetime DEFAULT NULL",
                Some("the definition of column 'a'"),
            ),
            ("a char(36) DEFAULT uuid()", "a char(36)", Some("the definition of column 'a'")),
            (
                "a datetime DEFAULT current_timestamp()",
                "a datetime DEFAULT CURRENT_TIMESTAMP",
                None,
            ),
            ("a int AUTO_INCREMENT", "a int", Some("column 'a'")),
            ("a int WITHOUT SYSTEM VERSIONING", "a int", Some("column 'a'")),
            ("a int INVISIBLE", "a int", Some("column 'a'")),
            ("a int INVISIBLE", "a int /*!80023 INVISIBLE */", None),
            ("a int", "a int, UNIQUE KEY u (a)", Some("key 'u'")),
            (
                "CONSTRAINT f FOREIGN KEY (a) REFERENCES p (a) ON DELETE CASCADE",
                "FOREIGN KEY (a) REFERENCES p (a)",
                Some("key 'f'"),
            ),
        ] {
            assert_eq!(
                differing_element(&table(one), &table(other), false).as_deref(),
                expected,
                "{one}"
            );
        }
    }
}
