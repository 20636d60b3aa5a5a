//! Writes into a statement the session's defaults that become part of a definition. The binary log
//! omits them, so a replica would use its own. No I/O.

use shardline_lexer::SqlMode;
use shardline_syntax::{
    cursor::Sql,
    ddl::{AlterSpec, AlterTable, CreateTable, splice},
};

/// Adds `ENGINE` to a `CREATE TABLE`. `None` if it takes no default engine.
pub fn with_engine(sql: &[u8], mode: SqlMode, engine: &str) -> Option<Vec<u8>> {
    let tokens = Sql::new(sql, mode).ok()?;
    let table = CreateTable::read(tokens.cursor())?;
    let end = table.body.as_ref().unwrap_or(&table.name.span).end;
    let mut tail = tokens.cursor().positions().filter(|at| at.token_span().start >= end);
    let has_own = table.option("ENGINE").is_some()
        || (table.is_partitioned && tail.any(|at| at.is_any("ENGINE")));
    (!has_own && table.like.is_none() && !table.is_sequence)
        .then(|| splice(sql, [(end..end, format!(" ENGINE={engine} "))]))
}

/// Gives a `CREATE TABLE`, or an `ALTER TABLE` that names an engine, this one instead. `None` for other statements.
pub fn with_enforced_engine(sql: &[u8], mode: SqlMode, engine: &str) -> Option<Vec<u8>> {
    let tokens = Sql::new(sql, mode).ok()?;
    let options = match CreateTable::read(tokens.cursor()) {
        Some(table) => table.options,
        None => {
            let specs = AlterTable::read(tokens.cursor())?.specs.into_iter();
            specs
                .filter_map(
                    |it| if let AlterSpec::Option(option) = it { Some(option) } else { None },
                )
                .collect()
        }
    };
    let named = options.into_iter().filter(|it| it.name == "ENGINE");
    let replaced = splice(sql, named.map(|it| (it.span, format!("ENGINE={engine} "))));
    Some(with_engine(&replaced, mode, engine).unwrap_or(replaced))
}

/// Gives each `WEEK(date)` its second argument, as MySQL does when it stores an expression.
pub fn with_week_mode(sql: &[u8], mode: SqlMode, week_mode: &str) -> Option<Vec<u8>> {
    let tokens = Sql::new(sql, mode).ok()?;
    let calls = tokens.cursor().positions().filter_map(|mut at| {
        // The word may also name a table, a key, a stored function, or a column with a prefix length.
        let is_name = at
            .is_any("TABLE VIEW EXISTS ON REFERENCES KEY INDEX UNIQUE FULLTEXT SPATIAL")
            || at.text() == b".";
        at.step();
        let arguments = (!is_name && at.eat("WEEK")).then(|| at.group())??;
        let span = arguments.span();
        (arguments.items().len() == 1 && !sql[span.clone()].iter().all(u8::is_ascii_digit))
            .then(|| (span.end..span.end, format!(", {week_mode}")))
    });
    let extractions = tokens.cursor().positions().filter_map(|mut at| {
        let start = at.span().start;
        let mut argument = at.eat("EXTRACT").then(|| at.group())??;
        let span = argument.eat("WEEK FROM").then(|| argument.span())?;
        Some([
            (start..span.start, "WEEK(".to_owned()),
            (span.end..span.end, format!(", {week_mode}")),
        ])
    });
    Some(splice(sql, calls.chain(extractions.flatten())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_table_without_an_engine_gets_one() {
        let edit = |sql: &str| with_engine(sql.as_bytes(), SqlMode::default(), "MyISAM");
        assert_eq!(
            edit("CREATE TABLE t (engine INT)").unwrap(),
            b"CREATE TABLE t (engine INT) ENGINE=MyISAM "
        );
        for sql in [
            "CREATE TABLE t (a INT) ENGINE InnoDB",
            "CREATE TABLE t (a INT) PARTITION BY HASH (a) (PARTITION p ENGINE = InnoDB)",
            "CREATE TABLE t LIKE u",
            "ALTER TABLE t ADD (a INT)",
        ] {
            assert_eq!(edit(sql), None, "{sql}");
        }
    }

    #[test]
    fn only_calls_without_a_mode_get_one() {
        let sql = "CREATE TABLE week (w INT AS (WEEK(IF(a, b, c)#) + WEEK(d, 1)), KEY week (w), KEY (week(3)))";
        let edited = with_week_mode(sql.replace('#', "").as_bytes(), SqlMode::default(), "3");
        assert_eq!(edited.unwrap(), sql.replace('#', ", 3").as_bytes());

        let sql =
            b"ALTER TABLE t ADD w INT AS (extract(week from IF(a, b, c)) + EXTRACT(DAY FROM d))";
        let edited = with_week_mode(sql, SqlMode::default(), "3").unwrap();
        assert_eq!(
            edited,
            b"ALTER TABLE t ADD w INT AS (WEEK(IF(a, b, c), 3) + EXTRACT(DAY FROM d))"
        );
    }
}
