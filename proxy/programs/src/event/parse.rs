//! Parses event statements.

use super::Context;
use shardline_model::event::EventStatus;
use shardline_router::{
    cursor::Cursor,
    lexer::{Lexer, TokenKind},
    plan::{Refusal, TableName},
    procedure,
};

/// The units of EVERY.
const UNITS: [&str; 15] = [
    "YEAR",
    "QUARTER",
    "MONTH",
    "DAY",
    "HOUR",
    "MINUTE",
    "WEEK",
    "SECOND",
    "YEAR_MONTH",
    "DAY_HOUR",
    "DAY_MINUTE",
    "DAY_SECOND",
    "HOUR_MINUTE",
    "HOUR_SECOND",
    "MINUTE_SECOND",
];
/// The keywords that end an expression of a schedule.
const BEHIND: [&str; 8] = ["STARTS", "ENDS", "ON", "RENAME", "ENABLE", "DISABLE", "COMMENT", "DO"];

#[derive(Debug, PartialEq, Eq)]
pub(super) enum EventStatement {
    Create { name: TableName, or_replace: bool, if_not_exists: bool, clauses: Clauses },
    Alter { name: TableName, clauses: Clauses },
    Drop { name: TableName, if_exists: bool },
    ShowCreate { name: TableName },
    Show { database: String, like: Option<String> },
    Run { name: TableName },
}

/// The clauses of CREATE or ALTER EVENT.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Clauses {
    pub(super) schedule: Option<ScheduleSql>,
    pub(super) is_preserved: Option<bool>,
    pub(super) renamed: Option<TableName>,
    pub(super) status: Option<EventStatus>,
    pub(super) comment: Option<String>,
    pub(super) body: Option<String>,
}

/// The expressions of ON SCHEDULE.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ScheduleSql {
    /// AT or STARTS.
    pub(super) starts: Option<String>,
    /// The quantity and unit of EVERY.
    pub(super) every: Option<(String, &'static str)>,
    pub(super) ends: Option<String>,
}

impl EventStatement {
    pub(super) fn database(&self) -> &str {
        match self {
            Self::Create { name, .. }
            | Self::Alter { name, .. }
            | Self::Drop { name, .. }
            | Self::ShowCreate { name }
            | Self::Run { name } => &name.database,
            Self::Show { database, .. } => database,
        }
    }
}

pub(super) fn statement(sql: &[u8], context: Context<'_>) -> Result<EventStatement, Refusal> {
    let tokens = Lexer::tokenize(sql, context.mode)?;
    let (cursor, database) = (&mut Cursor::new(&tokens), context.database);
    let statement = if cursor.accept("SHOW EVENTS") {
        let named = if cursor.accept_any(&["FROM", "IN"]) { cursor.identifier() } else { None };
        let database = named.or(database.map(str::to_owned)).ok_or_else(Refusal::no_database)?;
        EventStatement::Show { database, like: string_after(cursor, "LIKE")? }
    } else if cursor.accept("SHOW CREATE EVENT") {
        EventStatement::ShowCreate { name: cursor.table(database)? }
    } else if cursor.accept("DROP EVENT") {
        let if_exists = cursor.accept("IF EXISTS");
        EventStatement::Drop { name: cursor.table(database)?, if_exists }
    } else if context.is_proxy && cursor.accept("RUN EVENT") {
        EventStatement::Run { name: cursor.table(database)? }
    } else {
        definition(cursor, database)?
    };
    while cursor.accept_kind(TokenKind::Semicolon) {}
    cursor
        .at_end()
        .then_some(statement)
        .ok_or_else(|| cursor.unexpected("the end of the statement"))
}

fn definition(
    cursor: &mut Cursor<'_, '_>,
    database: Option<&str>,
) -> Result<EventStatement, Refusal> {
    let (creates, or_replace) = (cursor.is("CREATE"), cursor.are("CREATE OR REPLACE"));
    if !cursor.accept_any(&["CREATE", "ALTER"]) {
        return Err(cursor.unexpected("a statement"));
    }
    while !cursor.at_end() && !cursor.accept("EVENT") {
        cursor.index += 1;
    }
    let if_not_exists = creates && cursor.accept("IF NOT EXISTS");
    let name = cursor.table(database)?;
    let mut clauses = Clauses::default();
    if cursor.accept("ON SCHEDULE") {
        clauses.schedule = Some(schedule(cursor)?);
    } else if creates {
        return Err(cursor.unexpected("ON SCHEDULE"));
    }
    let completions = [("ON COMPLETION PRESERVE", true), ("ON COMPLETION NOT PRESERVE", false)];
    clauses.is_preserved = completions.into_iter().find(|it| cursor.accept(it.0)).map(|it| it.1);
    if !creates && cursor.accept("RENAME TO") {
        clauses.renamed = Some(cursor.table(database)?);
    }
    let statuses = [
        ("ENABLE", EventStatus::Enabled),
        ("DISABLE ON SLAVE", EventStatus::ReplicaSideDisabled),
        ("DISABLE ON REPLICA", EventStatus::ReplicaSideDisabled),
        ("DISABLE", EventStatus::Disabled),
    ];
    clauses.status = statuses.into_iter().find(|it| cursor.accept(it.0)).map(|it| it.1);
    clauses.comment = string_after(cursor, "COMMENT")?;
    if cursor.accept("DO") {
        let first = std::mem::replace(&mut cursor.index, cursor.tokens.len());
        let body =
            cursor.tokens.body_range(first).ok_or_else(|| cursor.unexpected("a statement"))?;
        let body = utf8(&cursor.tokens.sql[body])?;
        procedure::read(format!("PROCEDURE e() {body}").as_bytes(), cursor.tokens.mode)?;
        clauses.body = Some(body.trim_end_matches(';').to_owned());
    } else if creates || clauses == Clauses::default() {
        return Err(cursor.unexpected("DO"));
    }
    Ok(match creates {
        true => EventStatement::Create { name, or_replace, if_not_exists, clauses },
        false => EventStatement::Alter { name, clauses },
    })
}

fn schedule(cursor: &mut Cursor<'_, '_>) -> Result<ScheduleSql, Refusal> {
    if let Some(at) = time_after(cursor, "AT")? {
        return Ok(ScheduleSql { starts: Some(at), every: None, ends: None });
    }
    if !cursor.accept("EVERY") {
        return Err(cursor.unexpected("AT or EVERY"));
    }
    let first = skip_expression(cursor);
    cursor.index -= 1;
    let unit = UNITS.into_iter().find(|unit| cursor.is(unit));
    let unit = unit.ok_or_else(|| cursor.unexpected("a unit of at least one second"))?;
    let every = Some((text(cursor, first, "a quantity")?, unit));
    cursor.index += 1;
    Ok(ScheduleSql {
        every,
        starts: time_after(cursor, "STARTS")?,
        ends: time_after(cursor, "ENDS")?,
    })
}

/// Skips an expression, and returns its first token.
fn skip_expression(cursor: &mut Cursor<'_, '_>) -> usize {
    let first = cursor.index;
    let is_end = |cursor: &Cursor<'_, '_>| {
        cursor.kind().is_none_or(|kind| kind == TokenKind::Semicolon)
            || BEHIND.iter().any(|word| cursor.is(word))
    };
    while !is_end(cursor) {
        if !cursor.skip_parentheses() {
            cursor.index += 1;
        }
    }
    first
}

fn time_after(cursor: &mut Cursor<'_, '_>, keyword: &str) -> Result<Option<String>, Refusal> {
    let first = cursor.accept(keyword).then(|| skip_expression(cursor));
    first.map(|first| text(cursor, first, "a date and time")).transpose()
}

fn string_after(cursor: &mut Cursor<'_, '_>, keyword: &str) -> Result<Option<String>, Refusal> {
    let is_there = cursor.accept(keyword);
    is_there.then(|| cursor.string().ok_or_else(|| cursor.unexpected("a string"))).transpose()
}

/// Returns the text from token `first` to the cursor, which must not be empty.
fn text(cursor: &Cursor<'_, '_>, first: usize, wanted: &str) -> Result<String, Refusal> {
    match cursor.source(first) {
        [] => Err(cursor.unexpected(wanted)),
        bytes => utf8(bytes),
    }
}

fn utf8(bytes: &[u8]) -> Result<String, Refusal> {
    String::from_utf8(bytes.to_vec()).map_err(|_| {
        Refusal::not_supported(
            "the event definition is not valid UTF-8",
            "run SET NAMES utf8mb4 first",
        )
    })
}
