//! Lists objects, and reads one from `SHOW CREATE`.

use super::{DefinitionEntry, ObjectSettings};
use crate::query::{self, Query, Row, bytes};
use shardline_binlog::literal;
use shardline_lexer::{Lexer, SqlMode, TokenKind};
use shardline_model::sql::{quote_qualified, quote_string};
use std::ops::Range;

/// The query for the names of a database's objects of one kind, or of its tables and sequences for
/// `TABLE`. Triggers are in firing order.
pub fn list_sql(kind: &str, database: &str) -> String {
    select(kind, database, "")
}

/// Like [`list_sql`], with each trigger's table or each event's status in a second column.
pub fn list_details_sql(kind: &str, database: &str) -> String {
    let detail = match kind {
        "TRIGGER" => ", event_object_table",
        "EVENT" => ", status",
        _ => "",
    };
    select(kind, database, detail)
}

fn select(kind: &str, database: &str, detail: &str) -> String {
    let (noun, rest) = match kind {
        "FUNCTION" | "PROCEDURE" | "PACKAGE" | "PACKAGE BODY" => {
            ("routine", format!("AND routine_type = '{kind}' ORDER BY"))
        }
        "TRIGGER" => ("trigger", "ORDER BY action_order,".to_owned()),
        "EVENT" => ("event", "ORDER BY".to_owned()),
        "VIEW" | "SEQUENCE" => ("table", format!("AND table_type = '{kind}' ORDER BY")),
        _ => ("table", "AND table_type NOT IN ('VIEW', 'TEMPORARY') ORDER BY".to_owned()),
    };
    let name = quote_string(database);
    format!(
        "SELECT {noun}_name{detail} FROM information_schema.{noun}s WHERE {noun}_schema = {name} \
         AND (@@lower_case_table_names OR CAST({noun}_schema AS BINARY) = {name}) {rest} 1"
    )
}

/// Reads an object, or a sequence. Its statement is empty if the account may not see it. The session
/// must have `character_set_results = binary`, or the server would convert the strings in it.
///
/// # Errors
/// A query fails.
pub async fn read<Q: Query>(
    server: &mut Q,
    kind: &str,
    database: &str,
    name: &str,
) -> Result<DefinitionEntry, Q::Error> {
    let show = format!("SHOW CREATE {kind} {}", quote_qualified(database, name));
    let shown = match kind {
        "VIEW" => show_view(server, &show, database, name).await?,
        _ => server.query(show.as_bytes()).await?,
    };
    let mut values = shown.concat().into_iter().skip(1);
    let mut next = |is_shown: bool| is_shown.then(|| values.next()?).flatten().unwrap_or_default();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let sql_mode = text(&next(!matches!(kind, "VIEW" | "SEQUENCE")));
    let time_zone = text(&next(kind == "EVENT"));
    let create = next(true).to_vec();
    let [character_set, collation, database_collation] = [(); 3].map(|()| text(&next(true)));
    let settings =
        ObjectSettings { sql_mode, time_zone, character_set, collation, database_collation };

    let [kind, database, name] = [kind, database, name].map(str::to_owned);
    let mut entry =
        DefinitionEntry { kind, database, name, settings: Some(settings), ..Default::default() };
    entry.set_statement(&create);
    if !matches!(&*entry.kind, "VIEW" | "SEQUENCE" | "TRIGGER") {
        encode_printed_parts(server, &mut entry).await?;
    }
    if matches!(&*entry.kind, "FUNCTION" | "PROCEDURE") {
        super::parameters::declare_collations(server, &mut entry).await?;
    }
    Ok(entry)
}

/// MariaDB resolves a view's expressions to print it. Functions such as `DATE_FORMAT()` then have the
/// session's collation, which must not conflict with that of the view's strings.
async fn show_view<Q: Query>(
    server: &mut Q,
    show: &str,
    database: &str,
    name: &str,
) -> Result<Vec<Row>, Q::Error> {
    let [database, name] = [database, name].map(|it| literal::text("utf8mb4", it.as_bytes()));
    let sql = format!(
        "SELECT collation_connection, @@collation_connection FROM information_schema.views \
         WHERE table_schema = {database} AND table_name = {name} AND collation_connection LIKE 'utf8mb4%'"
    );
    let row = server.query(sql.as_bytes()).await?.pop().unwrap_or_default();
    let [own, session] = [0, 1].map(|at| quote_string(&query::text(&row, at)));
    if own == session {
        return server.query(show.as_bytes()).await;
    }
    server.query(format!("SET collation_connection = {own}").as_bytes()).await?;
    let shown = server.query(show.as_bytes()).await;
    server.query(format!("SET collation_connection = {session}").as_bytes()).await?;
    shown
}

/// A server prints a program's name and comment, and the members of a function's return type, in UTF-8 with backslash
/// escapes, whatever the character set and SQL mode of the rest. Rewrites them to match the rest.
async fn encode_printed_parts<Q: Query>(
    server: &mut Q,
    program: &mut DefinitionEntry,
) -> Result<(), Q::Error> {
    let ObjectSettings { character_set, sql_mode, .. } =
        program.settings.clone().unwrap_or_default();
    let mut create = program.statement();
    let name = find(&create, program.name.as_bytes()).map(|at| at..at + program.name.len());
    let strings = printed_strings(&create, &program.kind, &sql_mode).into_iter().rev();

    for (range, is_string) in strings.map(|it| (it, true)).chain(name.map(|it| (it, false))) {
        let Ok(mut text) = String::from_utf8(create[range.clone()].to_vec()) else { continue };
        if is_string && sql_mode.contains("NO_BACKSLASH_ESCAPES") && text.contains('\\') {
            text = match program.kind.as_str() {
                // A proxy prints it without escapes.
                "EVENT" => event_comment(server, program).await?.replace('\'', "''"),
                _ => without_escapes(&text),
            };
        }
        let encoded = if text.is_ascii() {
            text.into_bytes()
        } else {
            let text = literal::text("utf8mb4", text.as_bytes());
            let convert = format!("SELECT CONVERT({text} USING {character_set})");
            bytes(&server.query(convert.as_bytes()).await?.concat(), 0).to_vec()
        };
        create.splice(range, encoded);
    }
    program.set_statement(&create);
    Ok(())
}

/// Returns the contents of the strings that the server has written itself, in order.
fn printed_strings(create: &[u8], kind: &str, sql_mode: &str) -> Vec<Range<usize>> {
    const COMMENT: &[u8] = b"\n    COMMENT '";
    let mode = SqlMode::default().changed_to(sql_mode).unwrap_or_default();
    let tokens = Lexer::leading_tokens(create, mode, usize::MAX);
    let is_any = |at: usize, words: [&str; 2]| words.iter().any(|it| tokens.is_keyword(at, it));
    let is_string = |at: &usize| tokens.kind(*at) == Some(TokenKind::String);
    let contents = |at: usize| tokens[at].span.range().start + 1..tokens[at].span.range().end - 1;

    if kind == "EVENT" {
        let end = (0..tokens.len()).find(|at| is_any(*at, ["COMMENT", "DO"]));
        let comment = end.filter(|at| tokens.is_keyword(*at, "COMMENT")).map(|at| at + 1);
        return Vec::from_iter(comment.filter(is_string).map(contents));
    }
    let list = (3..tokens.len()).find(|at| {
        tokens.kind(at - 3) == Some(TokenKind::RightParen)
            && is_any(at - 2, ["RETURNS", "RETURN"])
            && is_any(at - 1, ["ENUM", "SET"])
    });
    let list = (list.unwrap_or(tokens.len())..tokens.len())
        .take_while(|at| tokens.kind(*at) != Some(TokenKind::RightParen));
    let comment = find(create, COMMENT).and_then(|at| {
        let start = at + COMMENT.len();
        Some(start..start + find(&create[start..], b"'\n")?)
    });
    list.filter(is_string).map(contents).chain(comment).collect()
}

fn without_escapes(printed: &str) -> String {
    let plain = |it: &str| it.replace("\\n", "\n").replace("\\r", "\r").replace("\\0", "\0");
    printed.split("\\\\").map(plain).collect::<Vec<_>>().join("\\")
}

async fn event_comment<Q: Query>(
    server: &mut Q,
    event: &DefinitionEntry,
) -> Result<String, Q::Error> {
    let [database, name] =
        [&event.database, &event.name].map(|it| literal::text("utf8mb4", it.as_bytes()));
    let sql = format!(
        "SELECT event_comment FROM information_schema.events \
         WHERE CAST(event_schema AS BINARY) = {database} AND event_name = {name}"
    );
    Ok(query::text(&server.query(sql.as_bytes()).await?.concat(), 0))
}

fn find(text: &[u8], part: &[u8]) -> Option<usize> {
    text.windows(part.len().max(1)).position(|window| window == part)
}
