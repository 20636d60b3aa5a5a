//! Compares the triggers, routines and views of two servers. It reads `information_schema`, whereas
//! copies read `SHOW CREATE`.

use shardline_codec::Query;
use shardline_model::sql::quote_string;
use shardline_mysql::connection::text;
use std::collections::BTreeSet;

/// A trigger, routine or view.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Program {
    /// `trigger`, `function`, `procedure` or `view`.
    pub kind: String,
    /// Its name.
    pub name: String,
    /// The table of a trigger; otherwise empty.
    pub table: String,
    /// For a trigger, its timing, its event and its position among those with the same. For a function,
    /// its return type.
    pub header: String,
    /// Its body. Versions print that of a view differently.
    pub body: String,
    /// Its SQL mode; empty for a view.
    pub sql_mode: String,
}

/// The programs of one database.
pub type Programs = BTreeSet<Program>;

/// Reads the programs of a database.
///
/// # Errors
/// A query fails.
pub async fn read<Q: Query>(server: &mut Q, database: &str) -> Result<Programs, Q::Error> {
    let name = quote_string(database);
    let mut programs = Programs::new();
    for (table, schema, columns) in [
        (
            "triggers",
            "trigger_schema",
            "'trigger', trigger_name, event_object_table, \
             CONCAT_WS(' ', action_timing, event_manipulation, action_order), action_statement, sql_mode",
        ),
        (
            "routines",
            "routine_schema",
            "routine_type, routine_name, '', dtd_identifier, routine_definition, sql_mode",
        ),
        ("views", "table_schema", "'view', table_name, '', '', view_definition, ''"),
    ] {
        let sql = format!(
            "SELECT {columns} FROM information_schema.{table} WHERE {schema} = {name} \
             AND (@@lower_case_table_names OR CAST({schema} AS BINARY) = {name})"
        );
        for row in server.query(sql.as_bytes()).await? {
            let [kind, name, table, header, body, sql_mode] =
                [0, 1, 2, 3, 4, 5].map(|at| text(&row, at).unwrap_or_default());
            programs.insert(Program {
                kind: kind.to_lowercase(),
                name,
                table,
                header,
                body,
                sql_mode,
            });
        }
    }
    Ok(programs)
}

/// Returns the triggers of a table, and the routines that those may call.
pub fn fired_by(programs: &Programs, table: &str) -> Programs {
    let mut open = Vec::from_iter(programs.iter().filter(|it| it.table == table));
    let mut unused =
        Vec::from_iter(programs.iter().filter(|it| it.kind != "trigger" && it.kind != "view"));
    let mut fired = Programs::new();
    while let Some(program) = open.pop() {
        let body = program.body.to_lowercase();
        let words = BTreeSet::from_iter(body.split(|it: char| !it.is_alphanumeric() && it != '_'));
        open.extend(unused.extract_if(.., |it| words.contains(&*it.name.to_lowercase())));
        fired.insert(program.clone());
    }
    fired
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_fires_its_triggers_and_the_routines_that_they_name() {
        let programs = [
            ("trigger", "g", "t", "SET NEW.fee = `Fee`(NEW.amount)"),
            ("trigger", "h", "u", "SET NEW.a = other(1)"),
            ("function", "fee", "", "RETURN rate() * x"),
            ("function", "rate", "", "RETURN 1"),
            ("function", "other", "", "RETURN 1"),
            ("view", "amount", "", "select 1"),
        ];
        let programs = Programs::from_iter(programs.map(|(kind, name, table, body)| Program {
            kind: kind.into(),
            name: name.into(),
            table: table.into(),
            header: String::new(),
            body: body.into(),
            sql_mode: String::new(),
        }));
        let names = Vec::from_iter(fired_by(&programs, "t").into_iter().map(|it| it.name));
        assert_eq!(names, ["fee", "rate", "g"]);
    }
}
