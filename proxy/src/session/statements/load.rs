//! LOAD DATA LOCAL INFILE. The file is loaded in chunks of a few megabytes. Each chunk is planned
//! on the current catalog, so a slow client blocks nothing else, and runs on every shard that owns
//! some of its lines. All chunks form one transaction: the client's, or an implicit one.

mod owners;

use crate::{
    execute::{
        load::{LinesByShard, Portion},
        statement::Statement,
        write::WriteSteps,
    },
    session::{
        Session,
        pipeline::planned::{AnnotatedPlan, PlanObstacle, PlannedStatement},
    },
};
use bytes::{BufMut, Bytes};
use shardline_error::{
    SqlError,
    failure::{ClientLost, Failure},
};
use shardline_model::{catalog::Catalog, er, id::ShardId};
use shardline_registry::Kill;
use shardline_results::{
    answer::Protocol,
    diagnostics::{Level, add_infos},
};
use shardline_router::{
    load::{LineId, LineOwner, LineRouteError, LineSplitter, Load, LoadRows},
    plan::{AffectedRows, Plan, Write},
};
use shardline_wire::{OkPacket, capability::Capabilities, response::LOCAL_INFILE};
use std::{collections::BTreeMap, ops::Range, time::Duration};

/// Size of one chunk of the file, in bytes.
const CHUNK_BYTES: usize = 4 << 20;
/// AUTO_INCREMENT values reserved at a time. Those left at the end are discarded.
const IDS_AT_ONCE: u64 = 1_000;
/// A client that sends no file data for this long is disconnected.
const FILE_READ_TIMEOUT: Duration = Duration::from_secs(60);
/// A server's info string for an empty file.
const NO_LINES: &[u8] = b"Records: 0  Deleted: 0  Skipped: 0  Warnings: 0";

/// The state of a LOAD DATA in progress.
pub(crate) struct LoadState<'a> {
    statement: Statement<'a>,
    /// How to turn lines into INSERT rows; `None` if the shards can load them directly.
    rows: Option<&'a LoadRows>,
    lines: LineSplitter,
    /// Whether the client has sent the whole file.
    ended: bool,
    /// Reserved AUTO_INCREMENT values that are still unused.
    ids: Range<u64>,
    first_id: Option<u64>,
    /// The database's character set, fetched on first use.
    charset: Option<String>,
    steps: WriteSteps,
    affected: u64,
    info: Bytes,
}

/// The lines collected for one shard.
#[derive(Default)]
struct ShardLines {
    text: Vec<u8>,
    numbers: Vec<u64>,
}

impl From<ShardLines> for Portion {
    fn from(gathered: ShardLines) -> Self {
        Portion { text: gathered.text.into(), numbers: gathered.numbers.into() }
    }
}

impl Session {
    /// Requests the file from the client and loads it.
    pub(crate) async fn load(
        &mut self,
        load: &Load,
        statement: Statement<'_>,
    ) -> Result<(), Failure> {
        let rows = load.rows.as_ref().filter(|_| load.needs_rows);
        if statement.protocol == Protocol::Binary {
            return Err(SqlError::not_preparable().into());
        }
        let can = self.exec.client.capabilities().contains(Capabilities::LOCAL_FILES);
        if !self.exec.shared.settings().config.local_infile || !can {
            return Err(SqlError::local_infile_off().into());
        }
        self.exec.client.connection().queue_with(|out| {
            out.put_u8(LOCAL_INFILE);
            out.put_slice(&load.file);
        });
        self.exec.client.flush(&self.exec.registration.kill).await?;
        // On an import's source, its transaction has begun with its metadata locks.
        let own = !self.exec.transaction.is_of_client();
        if rows.is_none() && !self.exec.transaction.is_transactional() {
            self.exec.transaction.begin_statement();
        }
        let mut loading = LoadState {
            statement,
            rows,
            lines: LineSplitter::new(load.format.clone(), load.skipped),
            ended: false,
            ids: 0..0,
            first_id: None,
            charset: None,
            steps: WriteSteps::new(own),
            affected: 0,
            info: Bytes::from_static(NO_LINES),
        };
        let mut loaded = match rows {
            Some(_) => self.load_as_rows(&mut loading, own).await,
            None => self.load_lines(&mut loading).await,
        };
        self.exec.registration.set_state("");
        if let Err(Failure::Client(lost)) = loaded {
            return Err(lost.into());
        }
        if rows.is_some() {
            // `load_as_rows` has ended its own transaction or savepoint.
        } else if own {
            loaded = self.exec.end_statement(loaded).await;
        } else if loaded.is_err() {
            loaded = self.exec.undo_steps(&loading.steps).await.and(loaded);
        }
        // The client sends the whole file even if the statement failed, so drain it.
        while !loading.ended {
            loading.ended = self.file_packet(false).await?.is_empty();
        }
        loaded?;
        self.answer_load(loading);
        Ok(())
    }

    async fn load_lines(&mut self, loading: &mut LoadState<'_>) -> Result<(), Failure> {
        let line_max = self.exec.shared.settings().config.limits.packet_bytes_max;
        let mut wanted = CHUNK_BYTES;
        loop {
            while !loading.ended && loading.lines.waiting() < wanted {
                let packet = self.file_packet(true).await?;
                if packet.is_empty() {
                    loading.ended = true;
                    loading.lines.end();
                } else {
                    loading.lines.add(&packet);
                }
            }
            match loading.rows {
                Some(rows) => self.load_rows(loading, rows).await?,
                None => self.load_portion(loading).await?,
            }
            if loading.ended {
                return Ok(());
            }
            // The last line is incomplete.
            let left = loading.lines.waiting();
            if left > line_max {
                return Err(SqlError::line_too_long(line_max).into());
            }
            wanted = CHUNK_BYTES.max(left.saturating_mul(2));
        }
    }

    /// Reads the client's next packet. An empty one ends the file.
    async fn file_packet(&mut self, stops: bool) -> Result<Bytes, Failure> {
        let connection = self.exec.client.connection();
        if let Some(packet) = connection.try_read_packet().map_err(ClientLost::from)? {
            return Ok(packet);
        }
        let kill = &self.exec.registration.kill;
        let killed = async {
            match stops {
                true => kill.thrown().await,
                false => {
                    kill.connection_killed().await;
                    Kill::Connection
                }
            }
        };
        tokio::select! {
            biased;
            packet = tokio::time::timeout(FILE_READ_TIMEOUT, connection.read_packet()) => match packet {
                Ok(packet) => Ok(packet.map_err(ClientLost::from)?),
                Err(_) => Err(ClientLost::Idle.into()),
            },
            killed = killed => Err(match killed {
                Kill::Query => SqlError::interrupted().into(),
                Kill::Connection => ClientLost::Killed.into(),
            }),
        }
    }

    /// Loads the complete lines received so far.
    async fn load_portion(&mut self, loading: &mut LoadState<'_>) -> Result<(), Failure> {
        // Keep the warnings of earlier lines.
        let told = std::mem::take(&mut self.exec.diagnostics);
        let planned = self.planned(&loading.statement, None);
        let planned = self.replan_when_ready(planned, &loading.statement).await;
        self.exec.diagnostics = told;
        let PlannedStatement { catalog, plan } = planned?;
        let AnnotatedPlan { plan, note, .. } = match plan {
            Ok(noted) => noted,
            Err(PlanObstacle::Refused(error) | PlanObstacle::Rewrite(_, error)) => {
                return Err(error.into());
            }
            Err(PlanObstacle::SnapshotTooOld) => return Err(self.snapshot_too_old().await),
            Err(
                PlanObstacle::NeedsIds { .. }
                | PlanObstacle::Held(_)
                | PlanObstacle::Locked(_)
                | PlanObstacle::Switching(..)
                | PlanObstacle::BeingCopied(_)
                | PlanObstacle::EventsPaused(_),
            ) => {
                return Err(SqlError::internal("a LOAD DATA chunk could not be planned").into());
            }
        };
        let other = || SqlError::internal("a LOAD DATA chunk has the wrong kind of plan");
        let Plan::Write(mut write) = plan else { return Err(other().into()) };
        let load = write.load.clone().ok_or_else(other)?;
        let scans = self.divide(loading, &load, &write, &catalog).await?;
        write.parts.retain(|part| scans.get(part.shard).is_some());
        if write.parts.is_empty() {
            return Ok(());
        }
        let noted = note.unwrap_or_default();
        for part in &write.parts {
            self.exec.connections.written_mut().note(part.shard, &noted)?;
        }
        let done = self.exec.write_step(&write, &scans, &mut loading.steps).await?;
        let copies = write.affected == AffectedRows::Copies;
        let told = if copies { &done[..1] } else { &done[..] };
        loading.affected += told.iter().map(|ok| ok.affected_rows).sum::<u64>();
        let infos: Vec<Bytes> =
            std::iter::once(&loading.info).chain(told.iter().map(|ok| &ok.info)).cloned().collect();
        if let Some(total) = add_infos(&infos) {
            loading.info = total.into();
        }
        Ok(())
    }

    /// Splits the buffered lines by shard.
    async fn divide(
        &mut self,
        loading: &mut LoadState<'_>,
        load: &Load,
        write: &Write,
        catalog: &Catalog,
    ) -> Result<LinesByShard, Failure> {
        if loading.charset.is_none() && load.asks_for_charset() {
            loading.charset = Some(self.file_charset().await?);
        }
        let charset = loading.charset.clone().unwrap_or_default();
        // Once a line needs a server to find its shard, later lines queue here to stay in order.
        let mut waiting: Vec<(LineOwner, u64, Vec<u8>)> = Vec::new();
        let mut apart: BTreeMap<Option<ShardId>, ShardLines> = BTreeMap::new();
        let mut high = None;
        while let Some(line) = loading.lines.next_line() {
            let placed = loop {
                match load.place(&line, &mut loading.ids, &charset) {
                    Ok(placed) => break placed,
                    Err(LineRouteError::NeedsId(table)) => {
                        loading.ids = self.exec.shared.sequences.take(table, IDS_AT_ONCE).await?;
                    }
                    Err(LineRouteError::Refused(refusal)) => {
                        return Err(SqlError::refused(&refusal).into());
                    }
                }
            };
            match placed.id {
                LineId::None => {}
                LineId::Generated(id) => loading.first_id = loading.first_id.or(Some(id)),
                LineId::Explicit(id) => high = high.max(Some(id)),
            }
            let shard = match placed.owner {
                LineOwner::All => None,
                LineOwner::Shard(shard) if waiting.is_empty() => Some(shard),
                owner => {
                    let mut text = Vec::new();
                    load.write(&line, placed.id, &mut text);
                    waiting.push((owner, line.number, text));
                    continue;
                }
            };
            let gathered = apart.entry(shard).or_default();
            load.write(&line, placed.id, &mut gathered.text);
            gathered.numbers.push(line.number);
        }
        let owners: Vec<&LineOwner> = waiting.iter().map(|(owner, ..)| owner).collect();
        let shards = owners::line_owners(&mut self.exec, load, &owners, catalog).await?;
        for (shard, (_, number, text)) in shards.into_iter().zip(waiting) {
            let gathered = apart.entry(Some(shard)).or_default();
            gathered.text.extend(text);
            gathered.numbers.push(number);
        }
        if let (Some(high), Some(table)) = (high, load.sequence()) {
            self.advance(table, high).await?;
        }
        let mut scans = LinesByShard::default();
        for (shard, gathered) in apart {
            let portion = Portion::from(gathered);
            match shard {
                Some(shard) => scans.insert(shard, portion),
                None => {
                    write.parts.iter().for_each(|part| scans.insert(part.shard, portion.clone()))
                }
            }
        }
        let lines = loading.lines.taken();
        self.exec.registration.set_state(format!("loading lines: {lines} so far"));
        Ok(scans)
    }

    fn answer_load(&mut self, loading: LoadState<'_>) {
        self.exec.note_affected(loading.affected);
        if let Some(id) = loading.first_id.filter(|_| loading.affected > 0) {
            self.exec.values_mut().last_insert_id = id;
        }
        let ok = OkPacket {
            affected_rows: loading.affected,
            status: self.exec.status(loading.statement.position),
            warnings: self.exec.diagnostics.count(),
            info: loading.info,
            ..OkPacket::default()
        };
        self.exec.client.queue_ok(&ok);
    }

    /// Loads all lines, in the client's transaction or, if `own`, in a new one.
    pub(super) async fn load_as_rows(
        &mut self,
        loading: &mut LoadState<'_>,
        own: bool,
    ) -> Result<(), Failure> {
        let [begin, done, undo]: [&[u8]; 3] = match own {
            true => [b"BEGIN", b"COMMIT", b"ROLLBACK"],
            false => [
                b"SAVEPOINT _shardline_load",
                b"RELEASE SAVEPOINT _shardline_load",
                b"ROLLBACK TO _shardline_load",
            ],
        };
        self.run_silently(begin).await?;
        let loaded = Box::pin(self.load_lines(loading)).await;
        let told = self.exec.diagnostics.clone();
        let ended = match &loaded {
            Ok(()) => self.run_silently(done).await,
            // Nothing to undo if the failure already ended the transaction.
            Err(Failure::Sql(_)) if self.exec.transaction.is_open() => {
                self.run_silently(undo).await
            }
            Err(_) => Ok(None),
        };
        self.exec.diagnostics = told;
        loaded.and(ended.map(drop))
    }

    /// Loads the complete lines received so far.
    pub(super) async fn load_rows(
        &mut self,
        loading: &mut LoadState<'_>,
        rows: &LoadRows,
    ) -> Result<(), Failure> {
        let charset = match &rows.charset {
            Some(name) => name.clone(),
            None => self.file_charset().await?,
        };
        loop {
            let (mut sql, mut numbers, mut malformed) = (Vec::new(), Vec::new(), Vec::new());
            while numbers.len() < ROWS_MAX && sql.len() < BYTES_MAX {
                let Some(line) = loading.lines.next_line() else { break };
                if !rows.write(&line, &charset, &mut sql) {
                    let text = format!("Row {} doesn't contain data for all columns", line.number);
                    malformed.push((er::WARN_TOO_FEW_RECORDS, text));
                } else if line.has_extra_fields() {
                    let text = format!(
                        "Row {} was truncated; it contained more data than there were input columns",
                        line.number
                    );
                    malformed.push((er::WARN_TOO_MANY_RECORDS, text));
                }
                numbers.push(line.number);
            }
            if numbers.is_empty() {
                return Ok(());
            }
            // LOCAL implies IGNORE, except with REPLACE.
            if let Some((number, text)) = malformed.first().filter(|_| rows.replaces())
                && self.is_strict_mode().await?
            {
                return Err(
                    SqlError::from_server(*number, *b"01000", text.clone().into_bytes()).into()
                );
            }

            let mut told = std::mem::take(&mut self.exec.diagnostics);
            let done = Box::pin(self.run_silently(&sql)).await;
            self.exec.diagnostics.renumber(0, &numbers);
            told.append(&self.exec.diagnostics);
            self.exec.diagnostics = told;
            for (number, text) in &malformed {
                self.exec.diagnostics.push(Level::Warning, *number, text.clone());
            }
            let Some(ok) = done.map_err(with_load_error)? else { continue };
            let count = numbers.len() as u64;
            let replaces = rows.replaces();
            let met = match replaces {
                true => ok.affected_rows.saturating_sub(count),
                false => count.saturating_sub(ok.affected_rows),
            };
            let (deleted, skipped) = if replaces { (met, 0) } else { (0, met) };
            let info = format!(
                "Records: {count}  Deleted: {deleted}  Skipped: {skipped}  Warnings: {}",
                usize::from(ok.warnings) + malformed.len()
            );
            loading.affected += ok.affected_rows;
            loading.first_id = loading.first_id.or(Some(ok.last_insert_id).filter(|id| *id > 0));
            let total = add_infos(&[loading.info.clone(), Bytes::from(info)]);
            loading.info = total.map_or(Bytes::from_static(NO_LINES), Bytes::from);
            let lines = loading.lines.taken();
            self.exec.registration.set_state(format!("loading lines: {lines} so far"));
        }
    }

    async fn is_strict_mode(&mut self) -> Result<bool, Failure> {
        let query = b"SELECT 1 FROM DUAL WHERE @@sql_mode LIKE '%STRICT%' LIMIT 1";
        Ok(!self.query_any_shard(query).await?.rows.is_empty())
    }

    /// Returns the character set that servers assume for a file by default.
    pub(super) async fn file_charset(&mut self) -> Result<String, Failure> {
        let rows = self.query_any_shard(b"SELECT @@character_set_database").await?.rows;
        let name = rows.into_iter().next().and_then(|row| row.into_iter().next().flatten());
        Ok(name
            .map_or_else(|| "utf8mb4".into(), |name| String::from_utf8_lossy(&name).into_owned()))
    }
}

/// LOAD DATA has an error of its own for NULL in a `NOT NULL` column.
fn with_load_error(failure: Failure) -> Failure {
    match failure {
        Failure::Sql(error) if error.number == er::BAD_NULL_ERROR => {
            SqlError::from_server(er::WARN_NULL_TO_NOTNULL, *b"22004", error.message).into()
        }
        failure => failure,
    }
}

/// Maximum rows, and approximate maximum bytes, per statement.
const ROWS_MAX: usize = 1_000;
const BYTES_MAX: usize = 1 << 20;
