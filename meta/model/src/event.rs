//! Scheduled events. Only the catalog has them, one record each, so that no server runs one. A proxy
//! claims an execution by replacing the record, which succeeds for one proxy only.

use crate::{
    account::AccountName, catalog::Catalog, change::Change, id::Epoch, record::Record,
    sql::quote_identifier,
};
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::sync::Arc;

/// The record kind of events.
pub const KIND: &str = "events";
/// The kind and name of the record that exists while `event_scheduler` is OFF.
pub const STOPPED: &str = "event scheduler stopped";

/// An event. Its times are `YYYY-MM-DD HH:MM:SS` in its time zone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Event {
    /// The database.
    pub database: String,
    /// The name; compared case-insensitively.
    pub name: String,
    /// The account that runs it.
    pub definer: String,
    /// The statement after DO.
    pub body: String,
    /// The `sql_mode` of the body.
    pub sql_mode: String,
    /// The `collation_connection` of the body.
    pub collation: String,
    /// The `time_zone` of the schedule and the body.
    pub time_zone: String,
    /// The comment.
    pub comment: String,
    /// Whether it runs.
    pub status: EventStatus,
    /// ON COMPLETION PRESERVE.
    pub is_preserved: bool,
    /// AT or STARTS.
    pub starts: String,
    /// EVERY; `None` for an event that runs once.
    pub every: Option<Interval>,
    /// ENDS.
    pub ends: Option<String>,
    /// The Unix time of its next execution.
    pub next_unix_s: Option<u64>,
    /// When it was created.
    pub created: String,
    /// When it was last altered.
    pub altered: String,
    /// When its last execution began.
    pub last_executed: Option<String>,
}

/// The status of an event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventStatus {
    /// ENABLE.
    #[default]
    Enabled,
    /// DISABLE.
    Disabled,
    /// DISABLE ON SLAVE.
    ReplicaSideDisabled,
}

/// The period of a recurring event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interval {
    /// The quantity as SQL, such as `5` or `'1:30'`.
    pub value: String,
    /// The unit, such as `DAY` or `HOUR_MINUTE`.
    pub unit: String,
    /// The length: in months if [`Interval::is_in_months`], else in seconds.
    pub length: u64,
}

impl Interval {
    /// Whether a unit's length in seconds varies.
    pub fn is_in_months(unit: &str) -> bool {
        ["YEAR", "QUARTER", "MONTH", "YEAR_MONTH"].contains(&unit)
    }
}

impl Event {
    /// Returns its CREATE EVENT statement, with an unqualified name.
    pub fn create_sql(&self) -> String {
        let schedule = match &self.every {
            None => format!("AT '{}'", self.starts),
            Some(Interval { value, unit, .. }) => {
                let ends = self.ends.as_ref().map(|ends| format!(" ENDS '{ends}'"));
                format!("EVERY {value} {unit} STARTS '{}'{}", self.starts, ends.unwrap_or_default())
            }
        };
        let status = match self.status {
            EventStatus::Enabled => "ENABLE",
            EventStatus::Disabled => "DISABLE",
            EventStatus::ReplicaSideDisabled => "DISABLE ON SLAVE",
        };
        let backslash = if self.sql_mode.contains("NO_BACKSLASH_ESCAPES") { "\\" } else { "\\\\" };
        let comment = match self.comment.replace('\\', backslash).replace('\'', "''") {
            none if none.is_empty() => none,
            text => format!(" COMMENT '{text}'"),
        };
        format!(
            "CREATE DEFINER={} EVENT {} ON SCHEDULE {schedule} ON COMPLETION {}PRESERVE \
             {status}{comment} DO {}",
            AccountName::of(&self.definer).in_sql(),
            quote_identifier(&self.name),
            if self.is_preserved { "" } else { "NOT " },
            self.body
        )
    }

    /// Builds the change that stores it, provided that its record still has the version `from`.
    pub fn put(&self, from: Option<Epoch>) -> Change {
        let (name, text) = (record_name(&self.database, &self.name), serde_json::json!(self));
        Change::PutRecord { kind: KIND.to_owned(), name, from, text: text.to_string() }
    }

    /// Builds the change that drops it, provided that its record still has the version `from`.
    pub fn remove(&self, from: Epoch) -> Change {
        let name = record_name(&self.database, &self.name);
        Change::DropRecord { kind: KIND.to_owned(), name, from }
    }
}

/// Hashes an event's full name, which may be too long for a record's.
fn record_name(database: &str, name: &str) -> String {
    HEXLOWER.encode(&Sha256::digest(format!("{database}\0{}", name.to_lowercase()))[..16])
}

fn read(record: &Record) -> Option<(Event, Epoch)> {
    Some((serde_json::from_str(&record.text).ok()?, record.version))
}

impl Catalog {
    /// Returns an event and the version of its record.
    pub fn event(&self, database: &str, name: &str) -> Option<(Event, Epoch)> {
        read(self.records.get(KIND)?.get(&record_name(database, name))?)
    }

    /// Returns all events by database and name, each with the version of its record.
    pub fn events(&self) -> Vec<(Event, Epoch)> {
        let records = self.records.get(KIND).into_iter().flat_map(|all| all.values());
        let mut all: Vec<_> = records.filter_map(read).collect();
        all.sort_by_cached_key(|(event, _)| (event.database.clone(), event.name.to_lowercase()));
        all
    }

    /// Whether `event_scheduler` is ON.
    pub fn runs_events(&self) -> bool {
        !self.records.contains_key(STOPPED)
    }

    /// Builds the change that sets `event_scheduler`; `None` if it has this value.
    pub fn with_event_scheduler(&self, is_on: bool) -> Option<Change> {
        let (kind, name) = (STOPPED.to_owned(), STOPPED.to_owned());
        match (self.records.get(STOPPED).and_then(|all| all.get(STOPPED)), is_on) {
            (Some(record), true) => Some(Change::DropRecord { kind, name, from: record.version }),
            (None, false) => Some(Change::PutRecord { kind, name, from: None, text: "{}".into() }),
            _ => None,
        }
    }

    /// Drops the events of a database.
    pub(crate) fn forget_events(&mut self, database: &str) {
        if !self.records.contains_key(KIND) {
            return;
        }
        let records = Arc::make_mut(&mut self.records);
        if let Some(all) = records.get_mut(KIND) {
            all.retain(|_, record| read(record).is_none_or(|it| it.0.database != database));
        }
        records.retain(|_, all| !all.is_empty());
    }
}
