//! Redirects a CREATE or ALTER statement to another table.

use crate::spec::full_name;
use shardline_lexer::SqlMode;
use shardline_model::sql::quote_identifier;
use shardline_router::plan::TableName;
use shardline_syntax::ddl::{Span, Statement, splice};

/// A database that does not exist. Unqualified parent tables of a copy are placed in it, so that
/// none of Shardline's own tables is taken for one.
pub const NO_SCHEMA: &str = "_shardline_parents";

/// Returns the value of the table option `AUTO_INCREMENT`.
pub fn asked_counter(sql: &[u8], mode: SqlMode) -> Option<u64> {
    Statement::parse(sql, mode)?.option("AUTO_INCREMENT")?.value.parse().ok()
}

/// Rewrites the statement to target `copy`, and qualifies its unqualified parent tables with
/// [`NO_SCHEMA`]. `renamed`, or else `copy`, replaces the new name of a RENAME clause.
pub fn retarget(
    sql: &[u8],
    mode: SqlMode,
    copy: &TableName,
    renamed: Option<&TableName>,
) -> Option<Vec<u8>> {
    let statement = Statement::parse(sql, mode)?;
    let mut edits = rename(&statement, sql, mode, copy);
    if let Statement::Alter(alter) = &statement {
        edits.extend(
            alter.new_names().map(|it| (it.span.clone(), full_name(renamed.unwrap_or(copy)))),
        );
    }
    let parents = statement.elements().into_iter().filter_map(|it| Some(&it.reference()?.parent));
    for parent in parents.filter(|parent| parent.database.is_none()) {
        edits.push((parent.span.start..parent.span.start, format!(" {NO_SCHEMA}.")));
    }
    Some(splice(sql, edits))
}

/// Rewrites the CREATE TABLE of `table` to create `copy`, with foreign keys to the real parents.
pub fn with_real_parents(
    sql: &[u8],
    mode: SqlMode,
    table: &TableName,
    copy: &TableName,
) -> Option<Vec<u8>> {
    let statement = Statement::parse(sql, mode)?;
    let mut edits = rename(&statement, sql, mode, copy);
    for parent in statement.elements().into_iter().filter_map(|it| Some(&it.reference()?.parent)) {
        let database = parent.database.as_ref().unwrap_or(&table.database).clone();
        let real = TableName { database, table: parent.table.clone() };
        edits.push((parent.span.clone(), full_name(if real == *table { copy } else { &real })));
    }
    Some(splice(sql, edits))
}

/// Returns the edits that put `copy` in place of the statement's table.
fn rename(
    statement: &Statement,
    sql: &[u8],
    mode: SqlMode,
    copy: &TableName,
) -> Vec<(Span, String)> {
    // After a quoted qualifier, a server takes a name such as `2fa` for a number.
    let is_plain = copy.table.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_');
    let qualifier =
        format!(" {}.", if is_plain { copy.table.clone() } else { quote_identifier(&copy.table) });
    let qualifiers = statement.own_qualifiers(sql, mode).into_iter();
    let mut edits = Vec::from_iter(qualifiers.map(|span| (span, qualifier.clone())));
    edits.push((statement.name().span.clone(), full_name(copy)));
    edits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_number_is_an_option_of_the_table() {
        let asked = |sql: &str| asked_counter(sql.as_bytes(), SqlMode::default());
        assert_eq!(
            asked("CREATE TABLE t (a INT AUTO_INCREMENT PRIMARY KEY) AUTO_INCREMENT=7"),
            Some(7)
        );
        assert_eq!(asked("ALTER TABLE t ADD b INT, auto_increment 1"), Some(1));
        assert_eq!(asked("ALTER TABLE t ADD b INT AUTO_INCREMENT, ADD c INT DEFAULT 5"), None);
    }

    #[test]
    fn the_name_is_replaced_wherever_it_stands() {
        let copy = TableName { database: "d".into(), table: "c".into() };
        let moved = TableName { database: "d".into(), table: "m".into() };
        let check = |sql: &str, renamed| {
            let text = retarget(sql.as_bytes(), SqlMode::default(), &copy, renamed);
            text.map(|text| String::from_utf8(text).unwrap())
        };
        let expected = |text: &str| Some(text.to_owned());
        let alter = "ALTER TABLE t ADD a int";
        assert_eq!(check(alter, None), expected("ALTER TABLE `d`.`c` ADD a int"));
        assert_eq!(
            check("alter online table if exists `x`.`t` drop b", None),
            expected("alter online table if exists `d`.`c` drop b")
        );
        assert_eq!(
            check("CREATE UNIQUE INDEX i ON x . t (a)", None),
            expected("CREATE UNIQUE INDEX i ON `d`.`c` (a)")
        );
        assert_eq!(check("DROP INDEX i ON t", None), expected("DROP INDEX i ON `d`.`c`"));
        assert_eq!(
            check("CREATE TABLE t (INDEX (a), a int)", None),
            expected("CREATE TABLE `d`.`c` (INDEX (a), a int)")
        );
        assert_eq!(
            check("ALTER TABLE t RENAME COLUMN a TO b, RENAME AS x.u", Some(&moved)),
            expected("ALTER TABLE `d`.`c` RENAME COLUMN a TO b, RENAME AS `d`.`m`")
        );
        assert_eq!(check("ALTER TABLE", None), None);
        assert_eq!(
            check(
                "ALTER TABLE x.t ADD b INT AS (t.a + x.t.a + y.t.a), ADD CHECK (`t`.a > u.a)",
                None
            ),
            expected(
                "ALTER TABLE `d`.`c` ADD b INT AS ( c.a +  c.a + y.t.a), ADD CHECK ( c.a > u.a)"
            )
        );
        assert_eq!(
            check("CREATE INDEX i ON t.t ((t.a + 1))", None),
            expected("CREATE INDEX i ON `d`.`c` (( c.a + 1))")
        );
        let others = "(a INT DEFAULT NEXTVAL(t.s) REFERENCES t.p (a), b INT DEFAULT (NEXT VALUE FOR t.s + t.f()))";
        assert_eq!(
            check(&format!("CREATE TABLE t {others}"), None),
            expected(&format!("CREATE TABLE `d`.`c` {others}"))
        );
    }
}
