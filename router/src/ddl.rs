//! Recognizes DDL from tokens: the tables, the sharding clause, and the SQL to send without it.
//! Column definitions are left to the servers; the catalog reads them from `information_schema`.

mod alter;
mod create_select;
pub(crate) mod temporary;
mod view;

use crate::{
    clause,
    cursor::Cursor,
    lexer::{Lexer, Span, SqlMode, TokenKind, Tokens},
    plan::{Ddl, DdlKind, Plan, Refusal, ShardingClause, TableName},
};
use shardline_model::{catalog::Catalog, er};
use shardline_syntax::ddl::{AttributeKind, ShownTable};
use std::ops::Range;

/// Maximum number of tables in one statement.
const TABLES_MAX: usize = 1_000;
/// Databases that belong to the servers or to the cluster itself.
const SYSTEM_DATABASES: &[&str] =
    &["_shardline", "information_schema", "mysql", "performance_schema", "sys"];

/// Parses a statement that starts with CREATE, ALTER, DROP, TRUNCATE or RENAME.
pub(crate) fn recognise(
    tokens: &Tokens<'_>,
    database: Option<&str>,
    catalog: &Catalog,
) -> Result<Plan, Refusal> {
    if let Some(filled) = create_select::recognise(tokens, database)? {
        check_databases(&filled.kind)?;
        if let DdlKind::CreateTableAs { query, .. } = &filled.kind {
            refuse_calls(tokens, query.start)?;
        }
        return Ok(Plan::Ddl(filled));
    }
    refuse_calls(tokens, tokens.sql.len())?;
    let mut cursor = Cursor::new(tokens);
    let mut cuts = Vec::new();
    let kind = kind(&mut cursor, database, catalog, &mut cuts)?;
    check_databases(&kind)?;
    Ok(Plan::Ddl(Ddl { kind, sql: without(tokens.sql, &cuts) }))
}

/// Refuses, before byte `end`, sequence calls in a definition and session functions in a column
/// default. They would use the local server's sequence or the proxy's backend session.
fn refuse_calls(tokens: &Tokens<'_>, end: usize) -> Result<(), Refusal> {
    let takes = |at: usize| {
        (tokens.is_keyword(at, "NEXTVAL") && tokens.kind(at + 1) == Some(TokenKind::LeftParen))
            || (tokens.is_keyword(at, "NEXT") && tokens.is_keyword(at + 1, "VALUE"))
    };
    let definition = tokens.iter().take_while(|token| token.span.range().start < end).count();
    let is_default = |at: usize| {
        tokens.is_keyword(at, "DEFAULT") && !(0..at).any(|at| tokens.is_keyword(at, "VIEW"))
    };
    let of_session = |at: usize| {
        let is_call = tokens.kind(at + 1) == Some(TokenKind::LeftParen)
            && tokens.kind(at + 2) == Some(TokenKind::RightParen);
        tokens.is_keyword(at, "CURRENT_USER")
            || (is_call && crate::planner::functions::is_of_session(tokens.text(at)))
    };
    if (0..definition).skip_while(|at| !is_default(*at)).any(of_session) {
        return Err(Refusal::not_supported(
            "a column default cannot use the current user or connection: shards see only the \
             proxy's session",
            "call the function, such as USER(), in the INSERT instead",
        ));
    }
    if !(0..definition).any(takes) {
        return Ok(());
    }
    Err(Refusal::not_supported(
        "a table or view definition cannot use a sequence, whose values are on one shard only",
        "use AUTO_INCREMENT, or SELECT NEXTVAL() and pass the value to the INSERT",
    ))
}

/// The defaults that a proxy would refuse, with their columns. A server may have had them earlier.
pub fn unsupported_defaults(table: &ShownTable<'_>) -> Vec<(String, Range<usize>)> {
    let is_refused = |span: &Range<usize>| {
        Lexer::tokenize(table.text[span.clone()].as_bytes(), SqlMode::default())
            .is_ok_and(|tokens| refuse_calls(&tokens, span.len()).is_err())
    };
    let defaults = table.columns().filter_map(|column| {
        let mut attributes = column.attributes.iter();
        let default =
            attributes.find(|it| matches!(it.kind, AttributeKind::DefaultExpression(_)))?;
        Some((column.name.clone(), default.span.clone()))
    });
    defaults.filter(|(_, span)| is_refused(span)).collect()
}

/// Stops DROP SEQUENCE from dropping a table. Servers store a sequence as a table of these columns.
fn check_sequence(catalog: &Catalog, name: &TableName) -> Result<(), Refusal> {
    let Some(table) = catalog.table(&name.database, &name.table) else { return Ok(()) };
    let columns = ["next_not_cached_value", "minimum_value", "maximum_value", "start_value"];
    let own = table.columns.iter().map(|column| column.name.as_str());
    if table.columns.len() == SEQUENCE_COLUMNS && columns.into_iter().eq(own.take(columns.len())) {
        return Ok(());
    }
    Err(Refusal::new(
        er::NOT_SEQUENCE2,
        format!("'{}.{}' is not a SEQUENCE", name.database, name.table),
        "use DROP TABLE to drop a table",
    ))
}

/// Number of columns in a sequence's table.
const SEQUENCE_COLUMNS: usize = 8;

fn kind(
    cursor: &mut Cursor<'_, '_>,
    database: Option<&str>,
    catalog: &Catalog,
    cuts: &mut Vec<Span>,
) -> Result<DdlKind, Refusal> {
    if let Some(kind) = of_database(cursor, database)? {
        return Ok(kind);
    }
    if let Some(kind) = view::recognise(cursor, database)? {
        return Ok(kind);
    }
    if cursor.accept("CREATE SEQUENCE") {
        let if_not_exists = cursor.accept("IF NOT EXISTS");
        let table = cursor.table(database)?;
        // Sequences ignore table rules and share the named locks' shard, so they can be combined.
        let home = crate::planner::named_lock::home(catalog)
            .filter(|home| !catalog.apart.contains_key(home));
        let shard = home.and_then(|home| Some(catalog.shards.get(&home)?.name.clone()));
        let sharding = Some(ShardingClause::Single { shard });
        return Ok(DdlKind::CreateTable {
            table,
            if_not_exists,
            or_replace: false,
            sharding,
            like: None,
        });
    }
    if cursor.accept("DROP SEQUENCE") {
        let (tables, if_exists) = dropped(cursor, database)?;
        tables.iter().try_for_each(|table| check_sequence(catalog, table))?;
        return Ok(DdlKind::DropTables { tables, if_exists });
    }
    let or_replace = cursor.accept("CREATE OR REPLACE TABLE");
    if or_replace || cursor.accept("CREATE TABLE") {
        if or_replace {
            if create_select::query(cursor).is_some() {
                return Err(Refusal::not_supported(
                    "CREATE OR REPLACE TABLE .. SELECT would drop the old table before filling \
                     the new one",
                    "use DROP TABLE IF EXISTS and CREATE TABLE .. SELECT",
                ));
            }
            let words = cursor.tokens.get(1).zip(cursor.tokens.get(2));
            cuts.extend(
                words.map(|(or, replace)| Span { start: or.span.start, end: replace.span.end }),
            );
        }
        return create_table(cursor, database, cuts, or_replace);
    }
    if cursor.accept("CREATE") {
        return create_index(cursor, database);
    }
    if cursor.accept("ALTER") {
        return alter::alter_table(cursor, database, catalog, cuts);
    }
    if cursor.accept_any(&["DROP TABLES", "DROP TABLE"]) {
        let (tables, if_exists) = dropped(cursor, database)?;
        return Ok(DdlKind::DropTables { tables, if_exists });
    }
    if cursor.accept("DROP INDEX") {
        cursor.accept("IF EXISTS");
        let name = cursor.identifier().filter(|_| cursor.accept("ON"));
        let name = name.ok_or_else(|| cursor.unexpected("an index name and ON"))?;
        let table = cursor.table(database)?;
        let found = catalog.table(&table.database, &table.table);
        if found.is_some_and(|found| catalog.global_index(found, &name).is_some()) {
            return Ok(DdlKind::DropGlobalIndex { table, name });
        }
        return Ok(DdlKind::AlterTable { table, renamed: None });
    }
    if cursor.accept("TRUNCATE") {
        cursor.accept("TABLE");
        let table = cursor.table(database)?;
        wait(cursor);
        end(cursor)?;
        return Ok(DdlKind::TruncateTable { table });
    }
    if cursor.accept_any(&["RENAME TABLES", "RENAME TABLE"]) {
        return rename(cursor, database);
    }
    cursor.index += 1;
    Err(Refusal::not_supported(
        format!("DDL on {} is not supported", cursor.describe_next()),
        "see docs/reference/sql.md for the supported DDL statements",
    ))
}

/// Parses the rest of a DROP TABLE; returns the tables and whether it has IF EXISTS.
fn dropped(
    cursor: &mut Cursor<'_, '_>,
    database: Option<&str>,
) -> Result<(Vec<TableName>, bool), Refusal> {
    let if_exists = cursor.accept("IF EXISTS");
    let mut tables = Vec::new();
    loop {
        tables.push(cursor.table(database)?);
        check_count(tables.len())?;
        if !cursor.accept_kind(TokenKind::Comma) {
            break;
        }
    }
    cursor.accept_any(&["RESTRICT", "CASCADE"]);
    wait(cursor);
    end(cursor)?;
    Ok((tables, if_exists))
}

fn end(cursor: &Cursor<'_, '_>) -> Result<(), Refusal> {
    if cursor.at_end() { Ok(()) } else { Err(cursor.unexpected("the end of the statement")) }
}

fn check_count(count: usize) -> Result<(), Refusal> {
    if count <= TABLES_MAX {
        return Ok(());
    }
    Err(Refusal::not_supported(
        format!("the statement names more than {TABLES_MAX} tables"),
        "split it into several statements",
    ))
}

/// `WAIT n` or `NOWAIT`.
fn wait(cursor: &mut Cursor<'_, '_>) {
    if cursor.accept("WAIT") {
        cursor.accept_kind(TokenKind::Integer);
    } else {
        cursor.accept("NOWAIT");
    }
}

fn of_database(
    cursor: &mut Cursor<'_, '_>,
    database: Option<&str>,
) -> Result<Option<DdlKind>, Refusal> {
    let wanted = "a database name";
    if cursor.accept_any(&["CREATE DATABASE", "CREATE SCHEMA"]) {
        let if_not_exists = cursor.accept("IF NOT EXISTS");
        let name = cursor.identifier().ok_or_else(|| cursor.unexpected(wanted))?;
        return Ok(Some(DdlKind::CreateDatabase { name, if_not_exists }));
    }
    if cursor.accept_any(&["DROP DATABASE", "DROP SCHEMA"]) {
        let if_exists = cursor.accept("IF EXISTS");
        let name = cursor.identifier().ok_or_else(|| cursor.unexpected(wanted))?;
        end(cursor)?;
        return Ok(Some(DdlKind::DropDatabase { name, if_exists }));
    }
    if cursor.accept_any(&["ALTER DATABASE", "ALTER SCHEMA"]) {
        let options = ["CHARACTER SET", "CHARSET", "COLLATE", "COMMENT", "DEFAULT", "UPGRADE"];
        let name = if options.iter().any(|option| cursor.are(option)) {
            database.ok_or_else(Refusal::no_database)?.to_owned()
        } else {
            cursor.identifier().ok_or_else(|| cursor.unexpected(wanted))?
        };
        return Ok(Some(DdlKind::AlterDatabase { name }));
    }
    Ok(None)
}

fn create_table(
    cursor: &mut Cursor<'_, '_>,
    database: Option<&str>,
    cuts: &mut Vec<Span>,
    or_replace: bool,
) -> Result<DdlKind, Refusal> {
    let if_not_exists = cursor.accept("IF NOT EXISTS");
    if or_replace && if_not_exists {
        return Err(cursor.unexpected("either OR REPLACE or IF NOT EXISTS, not both,"));
    }
    let table = cursor.table(database)?;
    let mut like = None;
    if cursor.accept("LIKE") {
        like = Some(cursor.table(database)?);
    } else if cursor.kind() == Some(TokenKind::LeftParen) {
        if cursor.tokens.is_keyword(cursor.index + 1, "LIKE") {
            cursor.index += 2;
            like = Some(cursor.table(database)?);
            if !cursor.accept_kind(TokenKind::RightParen) {
                return Err(cursor.unexpected(")"));
            }
        } else {
            if !cursor.skip_parentheses() {
                return Err(cursor.unexpected(") after the column definitions"));
            }
        }
    } else {
        return Err(cursor.unexpected("( and the column definitions, LIKE or a SELECT"));
    }
    let found = clause::find(cursor.tokens, cursor.index, &table.database)?;
    cuts.extend(&found.cuts);
    let sharding = found.clause;
    Ok(DdlKind::CreateTable { table, if_not_exists, or_replace, sharding, like })
}

fn create_index(cursor: &mut Cursor<'_, '_>, database: Option<&str>) -> Result<DdlKind, Refusal> {
    cursor.accept("OR REPLACE");
    cursor.accept_any(&["ONLINE", "OFFLINE"]);
    let unique = cursor.accept("UNIQUE");
    cursor.accept_any(&["FULLTEXT", "SPATIAL"]);
    if !cursor.accept("INDEX") {
        return Err(Refusal::not_supported(
            format!("CREATE {} is not supported", cursor.describe_next().trim_matches('\'')),
            "see docs/reference/sql.md for the supported DDL statements",
        ));
    }
    cursor.accept("IF NOT EXISTS");
    let name = cursor.identifier().ok_or_else(|| cursor.unexpected("an index name"))?;
    if cursor.accept_any(&["USING", "TYPE"]) {
        cursor.index += 1;
    }
    if !cursor.accept("ON") {
        return Err(cursor.unexpected("ON and a table name"));
    }
    let table = cursor.table(database)?;
    if let Some(columns) = global_columns(cursor)? {
        return Ok(DdlKind::CreateGlobalIndex { table, name, columns, unique });
    }
    Ok(DdlKind::AlterTable { table, renamed: None })
}

/// Parses the columns of `(a, b) GLOBAL`; None if GLOBAL is absent.
fn global_columns(cursor: &mut Cursor<'_, '_>) -> Result<Option<Vec<String>>, Refusal> {
    let mut at = *cursor;
    if !at.skip_parentheses() || !at.accept("GLOBAL") {
        return Ok(None);
    }
    end(&at)?;
    cursor.accept_kind(TokenKind::LeftParen);
    let mut columns = Vec::new();
    loop {
        let wanted = "a column name (global indexes cover whole columns only)";
        columns.push(cursor.identifier().ok_or_else(|| cursor.unexpected(wanted))?);
        if cursor.accept_kind(TokenKind::RightParen) {
            break;
        }
        if !cursor.accept_kind(TokenKind::Comma) {
            return Err(cursor.unexpected("',' or ')' after a column name"));
        }
    }
    Ok(Some(columns))
}

fn rename(cursor: &mut Cursor<'_, '_>, database: Option<&str>) -> Result<DdlKind, Refusal> {
    cursor.accept("IF EXISTS");
    let mut pairs = Vec::new();
    loop {
        let old = cursor.table(database)?;
        wait(cursor);
        if !cursor.accept("TO") {
            return Err(cursor.unexpected("TO"));
        }
        pairs.push((old, cursor.table(database)?));
        check_count(pairs.len())?;
        if !cursor.accept_kind(TokenKind::Comma) {
            break;
        }
    }
    end(cursor)?;
    Ok(DdlKind::RenameTables { pairs })
}

fn check_databases(kind: &DdlKind) -> Result<(), Refusal> {
    let of = |tables: &[&TableName]| tables.iter().map(|t| t.database.clone()).collect::<Vec<_>>();
    let names = match kind {
        DdlKind::CreateDatabase { name, .. }
        | DdlKind::AlterDatabase { name }
        | DdlKind::DropDatabase { name, .. } => vec![name.clone()],
        DdlKind::CreateTable { table, .. }
        | DdlKind::CreateTableAs { table, .. }
        | DdlKind::TruncateTable { table }
        | DdlKind::CreateGlobalIndex { table, .. }
        | DdlKind::DropGlobalIndex { table, .. }
        | DdlKind::Reshard { table, .. } => of(&[table]),
        DdlKind::AlterTable { table, renamed } => {
            let mut tables = vec![table];
            tables.extend(renamed);
            of(&tables)
        }
        DdlKind::CreateView { view, .. } => of(&[view]),
        DdlKind::DropTables { tables: all, .. } | DdlKind::DropViews { views: all, .. } => {
            of(&all.iter().collect::<Vec<_>>())
        }
        DdlKind::RenameTables { pairs } => {
            of(&pairs.iter().flat_map(|(old, new)| [old, new]).collect::<Vec<_>>())
        }
    };
    let is_system =
        |name: &&String| SYSTEM_DATABASES.iter().any(|system| system.eq_ignore_ascii_case(name));
    match names.iter().find(is_system) {
        None => Ok(()),
        Some(name) => Err(Refusal::not_supported(
            format!("DDL is not allowed in the system database {name}"),
            "use a user database",
        )),
    }
}

/// Returns `sql` with each span in `cuts` replaced by one space.
fn without(sql: &[u8], cuts: &[Span]) -> Vec<u8> {
    let mut text = Vec::with_capacity(sql.len());
    let mut at = 0;
    for cut in cuts {
        // Two cuts may both include the comma between them.
        text.extend_from_slice(&sql[at..at.max(cut.start as usize)]);
        text.push(b' ');
        at = at.max(cut.end as usize);
    }
    text.extend_from_slice(&sql[at..]);
    text
}
