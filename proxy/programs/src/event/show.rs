//! The results of SHOW EVENTS, SHOW CREATE EVENT and `information_schema.EVENTS`.

use shardline_model::{
    catalog::Catalog,
    event::{Event, EventStatus},
};
use shardline_results::answer::{self, Table};
use shardline_router::lexer::charset::is_ascii_safe;
use shardline_wire::value::ColumnType;

/// The columns of SHOW EVENTS, each with its name in `information_schema`.
const LISTED: [(&str, &str); 15] = [
    ("Db", "EVENT_SCHEMA"),
    ("Name", "EVENT_NAME"),
    ("Definer", "DEFINER"),
    ("Time zone", "TIME_ZONE"),
    ("Type", "EVENT_TYPE"),
    ("Execute at", "EXECUTE_AT"),
    ("Interval value", "INTERVAL_VALUE"),
    ("Interval field", "INTERVAL_FIELD"),
    ("Starts", "STARTS"),
    ("Ends", "ENDS"),
    ("Status", "STATUS"),
    ("Originator", "ORIGINATOR"),
    ("character_set_client", "CHARACTER_SET_CLIENT"),
    ("collation_connection", "COLLATION_CONNECTION"),
    ("Database Collation", "DATABASE_COLLATION"),
];

/// Returns a column of an event's row in `information_schema.EVENTS`.
pub fn column(event: &Event, name: &str, catalog: &Catalog) -> Option<String> {
    let every = event.every.as_ref();
    let text: &str = match name {
        "EVENT_CATALOG" => "def",
        "EVENT_SCHEMA" => &event.database,
        "EVENT_NAME" => &event.name,
        "DEFINER" => {
            return Some(shardline_model::account::AccountName::of(&event.definer).to_string());
        }
        "TIME_ZONE" => &event.time_zone,
        "EVENT_BODY" => "SQL",
        "EVENT_DEFINITION" => &event.body,
        "EVENT_TYPE" => every.map_or("ONE TIME", |_| "RECURRING"),
        "EXECUTE_AT" if every.is_none() => &event.starts,
        "INTERVAL_VALUE" => &every?.value,
        "INTERVAL_FIELD" => &every?.unit,
        "SQL_MODE" => &event.sql_mode,
        "STARTS" if every.is_some() => &event.starts,
        "ENDS" => event.ends.as_ref()?,
        "STATUS" => match event.status {
            EventStatus::Enabled => "ENABLED",
            EventStatus::Disabled => "DISABLED",
            EventStatus::ReplicaSideDisabled => "SLAVESIDE_DISABLED",
        },
        "ON_COMPLETION" if event.is_preserved => "PRESERVE",
        "ON_COMPLETION" => "NOT PRESERVE",
        "CREATED" => &event.created,
        "LAST_ALTERED" => &event.altered,
        "LAST_EXECUTED" => event.last_executed.as_ref()?,
        "EVENT_COMMENT" => &event.comment,
        "ORIGINATOR" => "1",
        // Dumps read the definition without conversion, and load it in this character set.
        "CHARACTER_SET_CLIENT" => event
            .collation
            .split('_')
            .next()
            .filter(|it| is_ascii_safe(it) && event.create_sql().is_ascii())
            .unwrap_or("utf8mb4"),
        "COLLATION_CONNECTION" => &event.collation,
        "DATABASE_COLLATION" => &catalog.databases.get(&event.database)?.collation,
        _ => return None,
    };
    Some(text.to_owned())
}

pub(super) fn list(catalog: &Catalog, database: &str, like: Option<&str>) -> Table {
    let mut table =
        Table::of_text(&LISTED.map(|names| names.0)).with_kind(11, ColumnType::LongLong, false);
    for at in [5, 8, 9] {
        table = table.with_kind(at, ColumnType::DateTime, false);
    }
    for (event, _) in catalog.events() {
        if event.database == database && like.is_none_or(|like| answer::like(like, &event.name)) {
            table.push(LISTED.map(|names| column(&event, names.1, catalog)));
        }
    }
    table
}

pub(super) fn definition(event: &Event, catalog: &Catalog) -> Table {
    let (mut names, settings) =
        (vec!["Event", "sql_mode", "time_zone", "Create Event"], &LISTED[12..]);
    names.extend(settings.iter().map(|names| names.0));
    let mut table = Table::of_text(&names);
    let own =
        [event.name.clone(), event.sql_mode.clone(), event.time_zone.clone(), event.create_sql()];
    let settings = settings.iter().map(|names| column(event, names.1, catalog));
    table.push(own.into_iter().map(Some).chain(settings));
    table
}
