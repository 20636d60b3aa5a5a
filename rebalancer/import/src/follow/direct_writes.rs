//! Finds the writes that clients still make on the old server after a cutover. The cluster lacks
//! them, so the follower must not overwrite them.
//!
//! The old server's binlog has every write. The import's own transactions end with a savepoint, since
//! its account may not set a server id. Its nontransactional changes show by their SQL mode.

use super::statement::{self, Effect};
use crate::{
    error::{ImportError, Result},
    job::{Job, LISTED_MAX, Name, ObjectKind, Position},
    link::Link,
    objects,
    server::Server,
    tables::copy_order,
    tracker::Tracker,
};
use shardline_binlog::{
    DecodeError, Decoder, EventBody,
    control::{Checksum, Query},
};
use shardline_model::import::Side;
use shardline_mysql::{connection::Error, stream::BinlogStream};
use shardline_replicate::logged::LoggedStatement;
use shardline_syntax::ddl::Subject;
use std::collections::BTreeSet;

/// Begins a schema change that the import replays on the old server.
pub(super) const OWN_COMMENT: &str = "/* shardline_import */ ";
const OWN_SAVEPOINT: &str = "shardline_import";
/// The bits of NO_AUTO_VALUE_ON_ZERO and ALLOW_INVALID_DATES.
const OWN_MODES: u64 = 1 << 19 | 1 << 25;

/// An open stream of the old server's binlog.
pub(super) struct Scan {
    stream: BinlogStream,
    decoder: Decoder,
    /// The tables that the open transaction has changed. `None` may be any.
    tables: BTreeSet<Option<Name>>,
    /// The views and stored programs that other sessions have changed in the part that is being read.
    objects: BTreeSet<(ObjectKind, Name)>,
    /// The events that they have only enabled or disabled.
    statuses: BTreeSet<Name>,
    /// The connection id of the import's session. Unknown in the first part, since a restart of the
    /// server may have reused it.
    own_session: Option<u32>,
}

impl Scan {
    /// Reads from `at` to `end`, which are both between transactions.
    async fn read(&mut self, mut at: Position, end: &Position, job: &mut Job) -> Result<(), Error> {
        while at.precedes(end) {
            match self.decoder.decode(self.stream.wait().await?).map(|event| event.body) {
                Ok(EventBody::Rotate(next)) => at = Position(next.file.into(), next.position),
                // The server does not send every event.
                Ok(EventBody::Heartbeat(beat)) => at.1 = at.1.max(beat.position),
                other => {
                    at.1 = self.stream.offset();
                    match other {
                        Ok(body) => self.add(body, &at, job),
                        Err(DecodeError::Unsupported { event: "XA_PREPARE", .. }) => {
                            self.commit(&at, job)
                        }
                        Err(_) => {}
                    }
                }
            }
        }
        Ok(())
    }

    fn add(&mut self, body: EventBody, at: &Position, job: &mut Job) {
        let databases = &job.settings.databases;
        match body {
            EventBody::Payload(events) => {
                events.into_iter().for_each(|it| self.add(it.body, at, job))
            }
            EventBody::MariadbGtid(_) | EventBody::MysqlGtid(_) => self.tables.clear(),
            EventBody::Query(query) if query.is("BEGIN") => self.tables.clear(),
            EventBody::Query(query) if query.is("COMMIT") => {
                let mode = query.status.sql_mode;
                self.tables.retain(|_| mode & OWN_MODES != OWN_MODES);
                self.commit(at, job);
            }
            EventBody::Query(query) if query.starts_with("SAVEPOINT") => {
                self.tables
                    .retain(|_| !String::from_utf8_lossy(&query.sql).contains(OWN_SAVEPOINT));
            }
            EventBody::Query(query)
                if statement::effect(&query, databases, false) == Effect::Unknown =>
            {
                self.tables.insert(None);
            }
            EventBody::Query(query)
                if moves_rows(&query) && !query.sql.starts_with(OWN_COMMENT.as_bytes()) =>
            {
                if let Effect::Replay(names) | Effect::Copy(names) =
                    statement::effect(&query, databases, false)
                {
                    self.tables.extend(names.into_iter().map(Some));
                    self.commit(at, job);
                }
            }
            EventBody::Query(query) if Some(query.thread_id) == self.own_session => {}
            EventBody::Query(query) => match statement::effect(&query, databases, false) {
                Effect::Objects(kind, names) if kind != ObjectKind::Sequence => {
                    self.objects.extend(names.into_iter().map(|name| (kind, name)));
                }
                Effect::Replay(names) | Effect::Copy(names) if changes_definition(&query) => {
                    for name in names {
                        job.note(format!(
                            "A client altered {name} on the old server after the cutover. A rollback keeps \
                             what `verify` does not report; compare SHOW CREATE TABLE on both sides."
                        ));
                    }
                }
                Effect::EventStatus(name) => drop(self.statuses.insert(name)),
                _ => {}
            },
            EventBody::Rows(rows) => {
                let name = Name(rows.table().database.to_string(), rows.table().table.to_string());
                if databases.contains(&name.0) && !job.checkpoint.partial.contains(&name) {
                    self.tables.insert(Some(name));
                }
            }
            EventBody::Xid(_) => self.commit(at, job),
            _ => {}
        }
    }

    fn commit(&mut self, at: &Position, job: &mut Job) {
        for table in std::mem::take(&mut self.tables) {
            let table = table.filter(|_| job.switch.written_directly.len() < LISTED_MAX);
            let name = table.as_ref().map_or("a table".to_owned(), Name::to_string);
            if job.switch.written_directly.insert(table) {
                tracing::warn!(import = job.id, table = name, %at, "a client writes to the old server");
                job.note(format!(
                    "The cluster lacks what a client wrote to {name} on the old server after the \
                     cutover. The first such transaction ends at {at} of its binlog."
                ));
            }
        }
    }
}

/// Whether a statement brings rows under another table's name, which logs no row events.
fn moves_rows(query: &Query) -> bool {
    LoggedStatement::read(query).is_some_and(|it| {
        matches!(it.subject, Subject::Rename(_) | Subject::Alter { .. })
            && it.subject.tables().len() > 1
    })
}

/// Whether it is a client's change of an existing table's definition.
fn changes_definition(query: &Query) -> bool {
    !query.sql.starts_with(OWN_COMMENT.as_bytes())
        && LoggedStatement::read(query)
            .is_some_and(|it| matches!(it.subject, Subject::Alter { .. }))
}

impl Server {
    /// Commits a transaction of the import.
    pub(crate) async fn commit(&mut self) -> Result<()> {
        match self.side {
            Side::Source => self.run(format!("SAVEPOINT {OWN_SAVEPOINT}; COMMIT")).await,
            Side::Cluster => self.run("COMMIT").await,
        }
    }
}

impl Link {
    /// Records the direct writes so far, if the old server is the target.
    pub(crate) async fn find_direct_writes(&mut self, tracker: &mut Tracker) -> Result<()> {
        let (importer, job) = (&tracker.importer, &mut tracker.job);
        let from = job.switch.scanned_to.clone().filter(|_| self.target.side == Side::Source);
        let Some(from) = from else { return Ok(()) };
        let (end, address) =
            (self.target.binlog_status().await?.0, self.sides.writer(Side::Source));
        let scanned = async {
            let mut scan = match self.follower.scan.take() {
                Some(scan) => scan,
                None => Scan {
                    stream: address.stream(&from).await?,
                    decoder: Decoder::new(Checksum::Crc32),
                    tables: BTreeSet::new(),
                    objects: BTreeSet::new(),
                    statuses: BTreeSet::new(),
                    own_session: None,
                },
            };
            scan.read(from.clone(), &end, job).await.map(|()| scan)
        };
        match scanned.await {
            Ok(mut scan) if !end.precedes(&from) => {
                for event in std::mem::take(&mut scan.statuses) {
                    if Box::pin(self.is_enabled_or_reassigned(&event, &importer.catalog(), job))
                        .await?
                    {
                        scan.objects.insert((ObjectKind::Event, event));
                    }
                }
                Box::pin(self.undo_direct_definitions(&std::mem::take(&mut scan.objects), job))
                    .await?;
                if scan.own_session.is_none() {
                    scan.own_session =
                        self.target.value("SELECT CONNECTION_ID()").await?.parse().ok();
                }
                self.follower.scan = Some(scan);
            }
            Ok(_) | Err(Error::Purged(_)) => {
                job.note(format!("The old server's binlog from {from} is gone, so a client may have written to any table."));
                job.switch.written_directly.insert(None);
                objects::invalidate_programs(&mut self.origin, job).await?;
            }
            Err(error) => return Err(address.failed(error)),
        }
        job.switch.scanned_to = Some(end);
        Ok(())
    }

    /// Fails if a client has written to one of these tables, unless the operator discards that.
    pub(crate) async fn protect_direct_writes(
        &mut self,
        tables: &[Name],
        tracker: &mut Tracker,
    ) -> Result<()> {
        Box::pin(self.find_direct_writes(tracker)).await?;
        let written = &tracker.job.switch.written_directly;
        if written.is_empty() {
            return Ok(());
        }
        // A change may cascade to other tables.
        let tables =
            copy_order(&tracker.importer.catalog(), &tracker.job.settings.databases, tables);
        let is_written =
            |name: &&Name| written.iter().any(|it| it.as_ref().is_none_or(|it| it == *name));
        let Some(table) = tables.iter().find(is_written) else { return Ok(()) };
        if tracker.accepts_loss() {
            return Ok(());
        }
        Err(ImportError::DirectWrites(table.to_string()))
    }
}
