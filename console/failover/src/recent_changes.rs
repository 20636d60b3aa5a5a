//! Derives from the end of a binary log which rows each table must have, and which it must lack. A
//! change that the log does not describe, such as DDL, voids what is known about its tables. No I/O.

use crate::{accepted_tables, gtid::GtidHistory};
use shardline_binlog::{
    ChangeKind, EventBody, Rows,
    control::Query,
    undo::{
        Generated, TableDefinition,
        image::{ColumnMapping, condition},
    },
};
use shardline_model::{sql::quote_qualified, swap::INTERNAL_DATABASE};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Beyond this many tables, the half that was changed least recently is forgotten.
const TABLES_MAX: usize = 4_096;
/// The rows of a table that are compared, and the size of the events that are kept for that.
const ROWS_MAX: usize = 16;
const TABLE_BYTES_MAX: usize = 64 << 10;

/// The last changes of all tables. Rows events are numbered from 1.
#[derive(Default)]
pub(crate) struct RecentChanges {
    tables: BTreeMap<(Box<str>, Box<str>), TableChanges>,
    newest: u64,
    /// The last event of a transaction that has ended.
    ended: u64,
    last_cascade: Cascades,
    /// Whether the open transaction has a statement instead of its rows, or is accepted.
    has_unknown_effect: bool,
    accepted: GtidHistory,
}

/// The last events that may have cascaded to other rows, which is not logged.
#[derive(Clone, Copy, Default)]
struct Cascades {
    delete: u64,
    update: u64,
}

/// The last events of one table with their numbers, newest first.
#[derive(Default)]
pub(crate) struct TableChanges {
    events: VecDeque<(u64, Rows)>,
    bytes: usize,
    last_cascade: Cascades,
}

impl RecentChanges {
    /// Starts without changes, and will ignore the [accepted](accepted_tables) ones.
    pub(crate) fn after(accepted: GtidHistory) -> Self {
        Self { accepted, ..Self::default() }
    }

    /// Processes the next event.
    pub(crate) fn push(&mut self, event: EventBody) {
        match event {
            EventBody::Rows(rows) => self.push_rows(rows),
            EventBody::Query(query) => self.push_query(&query),
            EventBody::Xid(_) => self.commit(),
            EventBody::MariadbGtid(_) | EventBody::MysqlGtid(_) => {
                self.forget_uncommitted();
                self.has_unknown_effect = accepted_tables::begins(&self.accepted, &event);
            }
            _ => {}
        }
    }

    /// Notes that some events are unknown.
    pub(crate) fn forget_all(&mut self) {
        self.tables.clear();
    }

    /// Returns the committed changes by database and table, the most recent first.
    pub(crate) fn finish(mut self) -> Vec<(Box<str>, Box<str>, TableChanges)> {
        self.forget_uncommitted();
        let last_cascade = self.last_cascade;
        let mut all =
            Vec::from_iter(self.tables.into_iter().map(|((database, table), it)| {
                (database, table, TableChanges { last_cascade, ..it })
            }));
        all.sort_by_key(|(_, _, changes)| std::cmp::Reverse(changes.newest()));
        all
    }

    fn push_rows(&mut self, rows: Rows) {
        self.newest += 1;
        if rows.checks_foreign_keys() && &*rows.table().database != INTERNAL_DATABASE {
            match rows.change() {
                ChangeKind::Insert => {}
                ChangeKind::Update => self.last_cascade.update = self.newest,
                ChangeKind::Delete => self.last_cascade.delete = self.newest,
            }
        }
        let name = (rows.table().database.clone(), rows.table().table.clone());
        self.tables.entry(name).or_default().push(self.newest, rows);

        if self.tables.len() > TABLES_MAX {
            let mut numbers = Vec::from_iter(self.tables.values().map(TableChanges::newest));
            let median = *numbers.select_nth_unstable(TABLES_MAX / 2).1;
            self.tables.retain(|_, it| it.newest() > median);
        }
    }

    fn push_query(&mut self, query: &Query) {
        if query.is("COMMIT") {
            self.commit();
        } else if query.starts_with("ROLLBACK") {
            self.forget_uncommitted();
        } else if !query.is("BEGIN") && !query.starts_with("SAVEPOINT") {
            self.has_unknown_effect = true;
            self.forget_changed_by(&query.sql.to_ascii_lowercase());
        }
    }

    fn forget_changed_by(&mut self, sql: &[u8]) {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
        let words = Vec::from_iter(sql.split(|byte| !is_plain(*byte)).filter(|it| !it.is_empty()));
        // A comment may hide the statement's kind.
        let is_plain_start = sql.trim_ascii_start().first().is_some_and(u8::is_ascii_alphabetic);
        let keeps_rows = match words[..] {
            [b"analyze" | b"optimize" | b"grant" | b"revoke" | b"flush", ..]
            | [
                b"drop",
                b"view" | b"trigger" | b"index" | b"function" | b"procedure" | b"event" | b"user",
                ..,
            ] => true,
            // Servers log views and stored programs with these clauses.
            [b"create", b"or", b"replace", b"algorithm" | b"definer", ..] => true,
            [b"create", ..] => !words.contains(&&b"replace"[..]),
            _ => false,
        };
        if keeps_rows && is_plain_start {
            return;
        }

        // The version in an executable comment can touch a name. The spelling of a name that is not
        // plain depends on the character set and on the quotes.
        let words = BTreeSet::from_iter(words.into_iter().map(without_leading_digits));
        let may_name = |name: &str| {
            !name.bytes().all(is_plain)
                || words.contains(without_leading_digits(name.to_ascii_lowercase().as_bytes()))
        };
        let is_of_database = may_name("database") || may_name("schema");
        self.tables.retain(|(database, table), _| {
            !(may_name(table) || (is_of_database && may_name(database)))
        });
    }

    fn commit(&mut self) {
        self.ended = self.newest;
        // DDL has no commit event. Any other statement may reach more tables than it names.
        if self.has_unknown_effect {
            self.forget_all();
        }
    }

    fn forget_uncommitted(&mut self) {
        let ended = std::mem::replace(&mut self.ended, self.newest);
        if ended < self.newest {
            self.tables.retain(|_, it| it.newest() <= ended);
        }
    }
}

fn without_leading_digits(word: &[u8]) -> &[u8] {
    &word[word.iter().take_while(|it| it.is_ascii_digit()).count()..]
}

impl TableChanges {
    fn newest(&self) -> u64 {
        self.events.front().map_or(0, |(number, _)| *number)
    }

    fn push(&mut self, number: u64, rows: Rows) {
        self.bytes += rows.bytes();
        self.events.push_front((number, rows));
        while self.events.len() > ROWS_MAX || self.bytes > TABLE_BYTES_MAX {
            self.bytes -= self.events.pop_back().map_or(0, |(_, rows)| rows.bytes());
        }
    }

    /// Forgets the changes that a cascade may have followed. A delete can cause an update, by `SET NULL`.
    pub(crate) fn allow_for_cascades(&mut self, follows_updates: bool) {
        let Cascades { delete, update } = self.last_cascade;
        let last = if follows_updates { delete.max(update) } else { delete };
        self.events.retain(|(number, _)| *number > last);
    }

    /// The query that returns 0 if the table lacks one of the changes; `None` if that cannot be told.
    pub(crate) fn query(&self, table: &TableDefinition) -> Option<String> {
        let is_key = |name: &String| table.primary_key.contains(name);
        if table.engine != "InnoDB" || table.system_versioned || table.primary_key.is_empty() {
            return None;
        }
        let name = quote_qualified(&table.database, &table.table);
        let exists = |condition: &str| format!("EXISTS (SELECT 1 FROM {name} WHERE {condition})");

        // The newest image of a key decides.
        let mut terms = BTreeMap::new();
        for (_, rows) in &self.events {
            let mapping = ColumnMapping::find(table, rows.table()).ok()?;
            let digits = |at: usize| table.columns.get(at).map_or(0, |it| it.kind.precision());
            let changes: Vec<_> =
                rows.clone().with_precisions(digits).collect::<Result<_, _>>().ok()?;
            let images =
                changes.iter().rev().flat_map(|it| [(&it.after, true), (&it.before, false)]);
            for (image, is_present) in images {
                let Some(image) = image.as_ref().filter(|_| terms.len() < ROWS_MAX) else {
                    continue;
                };
                let values =
                    mapping.values(table, image, |at| is_key(&table.columns[at].name)).ok()?;
                let key = condition(table, &values, |it| is_key(&it.name))?;
                let term = if is_present {
                    exists(&condition(table, &values, |it| {
                        it.generated == Generated::No || is_key(&it.name)
                    })?)
                } else {
                    format!("NOT {}", exists(&key))
                };
                terms.entry(key).or_insert(term);
            }
        }
        let terms = Vec::from_iter(terms.into_values());
        (!terms.is_empty()).then(|| format!("SELECT {}", terms.join(" AND ")))
    }
}
