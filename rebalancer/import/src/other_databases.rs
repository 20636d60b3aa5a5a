//! Finds the foreign keys, views, stored programs and defaults that tie imported databases to ones that a
//! cutover or rollback leaves behind. Then nothing enforces such a key, and such a program fails or writes
//! to the wrong copy.

use crate::{
    check::{
        Report,
        Severity::{Obstacle, Warning},
    },
    dialect::tokens,
    error::{ImportError, Result},
    job::{Name, ObjectKind, Settings},
    server::Server,
};
use shardline_binlog::{Family, literal};
use shardline_codec::object::DefinitionEntry;
use shardline_model::{catalog::Catalog, import::Side, sql::quote_string};
use shardline_router::lexer::{Lexer, TokenKind, Tokens, literal::unquote};
use std::collections::BTreeSet;

const SYSTEM: [&str; 4] = ["information_schema", "mysql", "performance_schema", "sys"];

/// What ties the databases to others.
#[derive(Debug, Default)]
pub(crate) struct Ties {
    /// Each as an object, and the database that it uses.
    pub(crate) found: BTreeSet<(String, String)>,
    /// The same for imported objects that use the source's own copy of a database that the cluster serves.
    pub(crate) outdated: BTreeSet<(String, String)>,
    /// The cluster's tables with a foreign key to an imported database that the source serves.
    pub(crate) children: BTreeSet<String>,
    /// Whether the source has other databases, whose foreign keys the account may not see.
    pub(crate) may_be_incomplete: bool,
}

/// Reads them from the side that serves the databases.
pub(crate) async fn read(
    source: &mut Server,
    databases: &[String],
    catalog: &Catalog,
) -> Result<Ties> {
    let is_imported = |name: &str| databases.iter().any(|it| it == name);
    // Other imports may have taken a database to the same side.
    let serving = source.side;
    let side_of = |name: &str| match catalog.import_routes().find(|it| it.0.has(name)) {
        Some((route, _)) => route.serving,
        None if catalog.databases.contains_key(name) => Side::Cluster,
        None => Side::Source,
    };
    let is_other = |name: &str| {
        !is_imported(name) && side_of(name) == serving && !SYSTEM.contains(&&*name.to_lowercase())
    };
    let (mut others, (keys, has_all_keys)) = match serving {
        Side::Source => (source_databases(source).await?, foreign_keys(source).await?),
        Side::Cluster => {
            (catalog.databases.keys().cloned().collect(), (cluster_keys(catalog), true))
        }
    };
    let is_moved = |name: &&String| {
        !is_imported(name) && serving == Side::Source && side_of(name) == Side::Cluster
    };
    let moved = BTreeSet::from_iter(others.iter().filter(is_moved).cloned());
    others.retain(|it| is_other(it) && !it.starts_with("_shardline"));

    let mut ties =
        Ties { may_be_incomplete: !has_all_keys && !others.is_empty(), ..Ties::default() };
    for [database, table, parent] in keys {
        let label = format!("a foreign key of {database}.{table}");
        if is_imported(&database) && moved.contains(&parent) {
            ties.outdated.insert((label, parent));
        } else if (is_imported(&database) && is_other(&parent))
            || (is_other(&database) && is_imported(&parent))
        {
            ties.found.insert((label, parent));
        }
    }

    for [database, table, parent] in cluster_keys(catalog) {
        if is_moved(&&database) && is_imported(&parent) {
            ties.children.insert(format!("{database}.{table}"));
        }
    }

    let known = BTreeSet::from_iter(others.iter().chain(databases).chain(&moved).cloned());
    for database in known.difference(&moved) {
        let is_apart =
            |used: &String| if is_imported(database) { is_other(used) } else { is_imported(used) };
        for Definition { label, text, sql_mode } in definitions(source, database).await? {
            let used = tokens(text.as_bytes(), &sql_mode).map(|it| used_databases(&it, &known));
            for used in used.into_iter().flatten() {
                if is_apart(&used) {
                    ties.found.insert((label.clone(), used));
                } else if is_imported(database) && moved.contains(&used) {
                    ties.outdated.insert((label.clone(), used));
                }
            }
        }
    }
    Ok(ties)
}

impl Ties {
    /// Adds them to the report of a check.
    pub(crate) fn report(self, passes_through: bool, report: &mut Report) {
        for (object, database) in self.found {
            let message =
                format!("The cutover would stop, because {object} uses the database {database}.");
            report.add(Warning, "table", message, "Import both databases together.");
        }
        for (object, database) in self.outdated {
            let message = format!(
                "Until the cutover, {object} would use the source's database {database} instead of the cluster's."
            );
            let remedy =
                "Drop that database on the source, or stop the application and use --follow-only.";
            report.add(if passes_through { Obstacle } else { Warning }, "table", message, remedy);
        }
        for child in self.children {
            let message = format!(
                "Until the cutover, nothing would enforce the foreign key of {child} to an imported table."
            );
            report.add(
                if passes_through { Obstacle } else { Warning },
                "table",
                message,
                "Drop it, and add it again after the cutover.",
            );
        }
        if self.may_be_incomplete {
            let message = "The account cannot see whether the source's other databases have foreign keys to these.";
            report.add(Warning, "privileges", message, "GRANT PROCESS ON *.* to the account.");
        }
    }
}

/// Includes some that `SHOW DATABASES` hides from the account.
async fn source_databases(source: &mut Server) -> Result<BTreeSet<String>> {
    let mut all = BTreeSet::new();
    for list in ["SHOW DATABASES", "SELECT DISTINCT database_name FROM mysql.innodb_table_stats"] {
        all.extend(
            if_permitted(source.texts(list).await)?.into_iter().flatten().map(|[name]| name),
        );
    }
    Ok(all)
}

/// Like [`foreign_keys`], for the cluster.
fn cluster_keys(catalog: &Catalog) -> Vec<[String; 3]> {
    let keys =
        catalog.tables().flat_map(|table| table.foreign_keys().iter().map(move |key| (table, key)));
    keys.map(|(table, key)| [&table.database, &table.name, &key.parent_database].map(String::clone))
        .collect()
}

/// SQL that a server stores.
struct Definition {
    label: String,
    text: String,
    sql_mode: String,
}

/// Reads those definitions in a database that can name another, and that the account may see.
async fn definitions(source: &mut Server, database: &str) -> Result<Vec<Definition>> {
    use ObjectKind::{Event, Function, Procedure, Trigger, View};
    let mut all = Vec::new();
    for kind in [Trigger, Function, Procedure, Event, View] {
        for (name, _) in if_permitted(source.objects(database, kind).await)?.into_iter().flatten() {
            let Some(object) = if_permitted(source.object(kind, &name).await)? else { continue };
            let (label, sql_mode) =
                (format!("{} {name}", kind.word()), object.sql_mode().to_owned());
            all.push(Definition {
                label,
                text: in_utf8(source, object.definition).await?,
                sql_mode,
            });
        }
    }

    let name = quote_string(database);
    let merges = format!(
        "SELECT table_name FROM information_schema.tables WHERE table_schema = {name} AND engine = 'MRG_MyISAM'"
    );
    for [table] in if_permitted(source.texts(&merges).await)?.into_iter().flatten() {
        let table = Name(database.to_owned(), table);
        let text = if_permitted(source.create_table(&table).await)?.flatten().unwrap_or_default();
        all.push(Definition { label: format!("table {table}"), text, sql_mode: String::new() });
    }
    let packages = format!(
        "SELECT routine_name, routine_definition, sql_mode FROM information_schema.routines \
         WHERE routine_schema = {name} AND routine_type = 'PACKAGE BODY'"
    );
    // Only a sequence can be in a default.
    let defaults = format!(
        "SELECT table_name, column_default, '' FROM information_schema.columns WHERE table_schema = {name} \
         AND column_default LIKE '%val(`%' AND column_default NOT LIKE '''%'"
    );
    for (noun, sql) in [("package", packages), ("a default of", defaults)] {
        for [object, text, sql_mode] in
            if_permitted(source.texts(&sql).await)?.into_iter().flatten()
        {
            all.push(Definition { label: format!("{noun} {database}.{object}"), text, sql_mode });
        }
    }
    Ok(all)
}

async fn in_utf8(source: &mut Server, object: DefinitionEntry) -> Result<String> {
    let charset = object.settings.as_ref().map_or("", |it| &it.character_set);
    if object.create.is_ascii() || charset.is_empty() || charset.starts_with("utf8") {
        return Ok(object.create);
    }
    let sql =
        format!("SELECT CONVERT({} USING utf8mb4)", literal::text(charset, &object.statement()));
    Ok(if_permitted(source.value(&sql).await)?.unwrap_or(object.create))
}

fn if_permitted<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.is_rejection() => Ok(None),
        result => result.map(Some),
    }
}

/// Lists the database, table and parent database of the foreign keys between databases, and says whether
/// these are all. InnoDB shows all to an account with PROCESS, but encodes odd names.
async fn foreign_keys(source: &mut Server) -> Result<(Vec<[String; 3]>, bool)> {
    let visible = "SELECT DISTINCT table_schema, table_name, referenced_table_schema \
                   FROM information_schema.key_column_usage WHERE referenced_table_schema <> table_schema";
    let mut keys = source.texts(visible).await?;
    let table =
        if source.family() == Family::Mariadb { "innodb_sys_foreign" } else { "innodb_foreign" };
    let all = format!(
        "SELECT SUBSTRING_INDEX(for_name, '/', 1) AS child, SUBSTRING_INDEX(for_name, '/', -1), \
         SUBSTRING_INDEX(ref_name, '/', 1) AS parent FROM information_schema.{table} \
         HAVING child <> parent AND CONCAT(child, parent) NOT LIKE '%@%'"
    );
    let all = if_permitted(source.texts(&all).await)?;
    let has_all = all.is_some();
    keys.extend(all.into_iter().flatten());
    Ok((keys, has_all))
}

/// Returns the databases that qualify names in a program. Most qualifiers could be tables or aliases, so they
/// count only if they are `known` to be databases.
fn used_databases(tokens: &Tokens<'_>, known: &BTreeSet<String>) -> Vec<String> {
    let name_at =
        |at: usize| String::from_utf8_lossy(tokens.text(at)).trim_matches(['`', '"']).to_owned();
    let unqualified = (0..tokens.len()).filter(|at| tokens.kind(at + 1) != Some(TokenKind::Dot));
    let unqualified = BTreeSet::from_iter(unqualified.map(name_at));
    let may_be_alias =
        |name: &str| unqualified.contains(name) || ["new", "old"].contains(&&*name.to_lowercase());
    let qualifier = |at: usize| {
        (tokens.kind(at + 1) == Some(TokenKind::Dot)).then_some(())?;
        let name = name_at(at);
        let is_certain = tokens.is_any_keyword(at - 1, &["JOIN", "CALL"])
            || (tokens.is_any_keyword(at - 1, &["FOR"])
                && tokens.is_any_keyword(at - 2, &["VALUE"]))
            || (tokens.is_any_keyword(at - 2, &["NEXTVAL", "LASTVAL", "SETVAL"])
                && tokens.text(at - 1) == b"(")
            || (tokens.is_any_keyword(at - 1, &["INTO"])
                && tokens.is_any_keyword(at - 2, &["INSERT", "REPLACE", "IGNORE"]));
        let is_likely = !may_be_alias(&name)
            || (tokens.is_any_keyword(at - 1, &["FROM"]) && !is_function_argument(tokens, at))
            || tokens.is_any_keyword(at - 1, &["UPDATE", "INSERT", "REPLACE", "TABLE", "TRUNCATE"])
            || tokens.kind(at + 3) == Some(TokenKind::LeftParen);
        (is_certain || (is_likely && known.contains(&name))).then_some(name)
    };
    let mut used = Vec::from_iter((2..tokens.len()).filter_map(qualifier));
    if (0..tokens.len()).any(|at| tokens.is_any_keyword(at, &["PREPARE", "IMMEDIATE", "CALL"])) {
        for at in (0..tokens.len()).filter(|at| tokens.kind(*at) == Some(TokenKind::String)) {
            let text = [b"DO ", &*unquote(tokens.text(at), tokens.mode)].concat();
            let inner =
                used_databases(&Lexer::leading_tokens(&text, tokens.mode, usize::MAX), known);
            used.extend(inner.into_iter().filter(|it| known.contains(it)));
        }
    }
    used
}

/// Whether a token is directly inside a call that has its own `FROM`.
fn is_function_argument(tokens: &Tokens<'_>, at: usize) -> bool {
    let mut depth = 0;
    let open = (1..at).rev().find(|at| {
        match tokens.kind(*at) {
            Some(TokenKind::RightParen) => depth += 1,
            Some(TokenKind::LeftParen) => depth -= 1,
            _ => {}
        }
        depth < 0
    });
    let functions = ["EXTRACT", "TRIM", "SUBSTRING", "SUBSTR", "MID"];
    open.is_some_and(|open| functions.iter().any(|it| tokens.is_keyword(open - 1, it)))
}

/// Fails if there is a tie.
pub(crate) async fn refuse(
    source: &mut Server,
    settings: &Settings,
    catalog: &Catalog,
) -> Result<()> {
    let mut ties = read(source, &settings.databases, catalog).await?;
    if let Some((object, database)) = ties.outdated.pop_first().filter(|_| !settings.follows_only) {
        return Err(ImportError::Blocked(format!(
            "{object} has used the source's database {database} instead of the cluster's; copy the rows that \
             it has written there, then pass --force"
        )));
    }
    match ties.found.pop_first() {
        None => Ok(()),
        Some((object, database)) if source.side == Side::Cluster => {
            Err(ImportError::Blocked(format!(
                "{object} uses the database {database}, and only one of them would return to the old server; \
             drop that object, or pass --force"
            )))
        }
        Some((object, database)) => Err(ImportError::Blocked(format!(
            "{object} uses the database {database}, and only one of them is imported; import both \
             together, drop that object, or pass --force"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn databases_are_told_from_aliases() {
        let sql = "BEGIN INSERT INTO `a`.log SELECT EXTRACT(DAY FROM NEW.at), TRIM(CHAR(9) FROM b.n), c.f(1) FROM t AS b; \
                   UPDATE d.t SET n = 1; CALL e.p(); RENAME TABLE t TO d.u; DO NEXTVAL(f.s), NEXT VALUE FOR g.s; \
                   PREPARE s FROM 'UPDATE b.t SET n = 1'; END";
        let known = ["b", "c", "d"].map(str::to_owned).into();
        assert_eq!(
            used_databases(&tokens(sql.as_bytes(), "").unwrap(), &known),
            ["a", "c", "d", "e", "d", "f", "g", "b"]
        );
    }
}
