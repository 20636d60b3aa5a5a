//! Keeps the collations that a table and its columns inherit, when it is created elsewhere. No I/O.

use shardline_lexer::SqlMode;
use shardline_syntax::{
    cursor::Sql,
    ddl::{AttributeKind, ShownTable, Statement, splice},
};

/// Returns the statement with a COLLATE option, so that a dry run in another database gives the same
/// columns. None if it inherits nothing.
pub fn with_collation(sql: &[u8], mode: SqlMode, collation: &str) -> Option<Vec<u8>> {
    let Statement::Create(table) = Statement::parse(sql, mode)? else { return None };
    let has_own = table.option("CHARSET").or(table.option("COLLATE")).is_some();
    if has_own || table.like.is_some() || table.is_sequence {
        return None;
    }
    let end = table.body.unwrap_or(table.name.span).end;
    Some(splice(sql, [(end..end, format!(" COLLATE {collation} "))]))
}

/// Spells out `CHARACTER SET DEFAULT` as the character set of the database's `collation`. MariaDB does
/// not take that collation itself. None if the statement lacks the clause.
pub fn with_database_charset(sql: &[u8], mode: SqlMode, collation: &str) -> Option<Vec<u8>> {
    let tokens = Sql::new(sql, mode).ok()?;
    let charset = collation.split('_').next().unwrap_or(collation);
    let edits = Vec::from_iter(tokens.cursor().positions().filter_map(|mut at| {
        if !(at.eat("CHARACTER SET") || at.eat("CHAR SET") || at.eat("CHARSET")) {
            return None;
        }
        if at.text() == b"=" {
            at.step();
        }
        let span = at.token_span();
        at.eat("DEFAULT").then_some((span, charset))
    }));
    (!edits.is_empty()).then(|| splice(sql, edits))
}

/// MySQL prints the table's collation on each column that inherits it. A copy would take that as
/// explicit, and print differently from the original.
pub fn without_inherited_collations(create: &str) -> String {
    let shown = ShownTable::parse(create);
    shown.with_replaced(|element| {
        let inherited = AttributeKind::Collate(shown.option("COLLATE")?.value.clone());
        let clause = &element.column()?.attributes.first().filter(|it| it.kind == inherited)?.span;
        Some(
            [
                create[element.span.start..clause.start].trim_end(),
                &create[clause.end..element.span.end],
            ]
            .concat(),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_character_set_is_that_of_the_database() {
        for (clauses, expected) in [
            ("CONVERT TO CHARACTER SET DEFAULT", Some("CONVERT TO CHARACTER SET x")),
            ("DEFAULT CHARSET = DEFAULT COLLATE x_ci", Some("DEFAULT CHARSET = x COLLATE x_ci")),
            ("ALTER charset SET DEFAULT 1, ADD a CHAR(1) CHARSET y DEFAULT ''", None),
        ] {
            let sql = format!("ALTER TABLE t {clauses}");
            let found = with_database_charset(sql.as_bytes(), SqlMode::default(), "x_bin");
            assert_eq!(found, expected.map(|it| format!("ALTER TABLE t {it}").into_bytes()));
        }
    }

    #[test]
    fn only_a_table_without_its_own_default_inherits() {
        for (sql, expected) in [
            (
                "CREATE TABLE d.t (a CHAR(1) CHARSET x) ENGINE=x",
                Some("CREATE TABLE d.t (a CHAR(1) CHARSET x) COLLATE c  ENGINE=x"),
            ),
            ("CREATE TABLE d.t", Some("CREATE TABLE d.t COLLATE c ")),
            ("CREATE TABLE d.t (a INT) /*!40101 DEFAULT CHARSET=latin1 */", None),
            ("CREATE TABLE d.t (a INT) CHARACTER SET latin1", None),
            ("CREATE TABLE d.t (LIKE u)", None),
            ("CREATE TABLE d.t LIKE u", None),
            ("CREATE SEQUENCE d.t", None),
        ] {
            let found = with_collation(sql.as_bytes(), SqlMode::default(), "c");
            assert_eq!(found.as_deref(), expected.map(str::as_bytes), "{sql}");
        }
    }
}
