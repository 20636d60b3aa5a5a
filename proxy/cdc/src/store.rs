//! The tables on one shard that hold the cluster binlog. They fail over with that shard, so every
//! proxy reads the same bytes at the same positions.

use crate::{
    CdcError, ClusterBinlog,
    checkpoint::{Checkpoint, FORMAT, File},
    server::{Primary, hex, number},
};
use bytes::Bytes;
use shardline_model::{id::ShardId, version::NewerFormat};
use shardline_mysql::connection::{Row, text};

/// Creates the tables. `binlog_head.version` rises with every write, which excludes a second writer.
pub(crate) const CREATE: [&str; 3] = [
    "CREATE TABLE IF NOT EXISTS _shardline.binlog_head (\
         stream BIGINT UNSIGNED NOT NULL PRIMARY KEY, \
         version BIGINT UNSIGNED NOT NULL, \
         has_moved TINYINT UNSIGNED NOT NULL, \
         checkpoint LONGBLOB NOT NULL, \
         problem BLOB NOT NULL) ENGINE=InnoDB",
    "CREATE TABLE IF NOT EXISTS _shardline.binlog_file (\
         stream BIGINT UNSIGNED NOT NULL, \
         number INT UNSIGNED NOT NULL, \
         bytes BIGINT UNSIGNED NOT NULL, \
         preceding BIGINT UNSIGNED NOT NULL, \
         closed_unix_s BIGINT UNSIGNED NOT NULL, \
         PRIMARY KEY (stream, number)) ENGINE=InnoDB",
    "CREATE TABLE IF NOT EXISTS _shardline.binlog_segment (\
         stream BIGINT UNSIGNED NOT NULL, \
         file INT UNSIGNED NOT NULL, \
         start BIGINT UNSIGNED NOT NULL, \
         part INT UNSIGNED NOT NULL, \
         parts INT UNSIGNED NOT NULL, \
         transactions BIGINT UNSIGNED NOT NULL, \
         data MEDIUMBLOB NOT NULL, \
         PRIMARY KEY (stream, file, start, part), \
         KEY by_transactions (stream, transactions)) ENGINE=InnoDB",
];
/// Maximum size of a row of compressed events, and about that of an INSERT's rows.
const PART_BYTES: usize = 1 << 20;
/// Maximum number of segments that one statement reads or purges.
const SEGMENTS_MAX: usize = 32;
const SEGMENT_COLUMNS: &str = "file, start, parts, transactions, data";

/// A file's number and an offset in it.
pub type Place = (u32, u64);

/// Consecutive whole transactions of one file.
#[derive(Clone, Debug)]
pub struct Segment {
    /// Where it begins.
    pub place: Place,
    /// The number of transactions in the binlog up to its end.
    pub transactions: u64,
    compressed: Vec<u8>,
}

impl Segment {
    /// Compresses events.
    pub fn new(place: Place, transactions: u64, events: &[u8]) -> Result<Self, CdcError> {
        let compressed = zstd::bulk::compress(events, 1).map_err(damaged)?;
        Ok(Self { place, transactions, compressed })
    }

    /// Decompresses the events.
    pub fn events(&self) -> Result<Bytes, CdcError> {
        zstd::decode_all(self.compressed.as_slice()).map(Bytes::from).map_err(damaged)
    }
}

fn damaged(error: impl std::fmt::Display) -> CdcError {
    CdcError::Invalid(format!("the stored cluster binlog is damaged: {error}"))
}

/// The state of a binlog.
#[derive(Clone, Debug)]
pub struct Head {
    /// The merger's progress.
    pub checkpoint: Checkpoint,
    /// Why the merger last stopped, until it continues.
    pub problem: Option<String>,
    version: u64,
}

/// A connection to the store of one binlog.
#[derive(Debug)]
pub struct Store {
    primary: Primary,
    stream: u64,
    /// The file that this connection is marked as reading.
    reading: Option<u32>,
}

impl Store {
    /// Connects to the store of the binlog `stream` on a shard.
    pub async fn open(
        binlog: &ClusterBinlog,
        stream: u64,
        shard: ShardId,
    ) -> Result<Self, CdcError> {
        Ok(Self { primary: binlog.connect(shard).await?, stream, reading: None })
    }

    async fn create_tables(&mut self) -> Result<(), CdcError> {
        let sql = format!("CREATE DATABASE IF NOT EXISTS _shardline; {}", CREATE.join("; "));
        self.primary.run(&sql).await.map(drop)
    }

    /// Creates an empty binlog.
    pub async fn create(&mut self, unix_s: u64) -> Result<(), CdcError> {
        self.create_tables().await?;
        let empty = Checkpoint { format: FORMAT, merged_unix_s: unix_s, ..Checkpoint::default() };
        let (stream, empty) = (self.stream, encoded(&empty)?);
        let sql =
            format!("INSERT INTO _shardline.binlog_head VALUES ({stream}, 0, 0, {empty}, '')");
        self.primary.run(&sql).await.map(drop)
    }

    /// Drops everything that the binlogs up to this one have on the shard.
    pub async fn drop_tables(&mut self, with_marks: bool) -> Result<(), CdcError> {
        let tables =
            ["head", "file", "segment", "mark"].map(|it| format!("_shardline.binlog_{it}"));
        let tables = tables[..3 + usize::from(with_marks)].join(", ");
        self.primary.run(&format!("DROP TABLE IF EXISTS {tables}")).await.map(drop)
    }

    async fn rows(&mut self, columns: &str, table: &str, rest: &str) -> Result<Vec<Row>, CdcError> {
        let stream = self.stream;
        let sql = format!(
            "SELECT {columns} FROM _shardline.binlog_{table} WHERE stream = {stream} {rest}"
        );
        Ok(self.primary.run(&sql).await?.rows)
    }

    /// Reads the state of the binlog.
    pub async fn head(&mut self) -> Result<Head, CdcError> {
        let row = self.rows("version, checkpoint, problem", "head", "").await?.pop();
        let row = row.ok_or_else(|| self.missing())?;
        let json = text(&row, 1).unwrap_or_default();
        let fields: serde_json::Value = serde_json::from_str(&json).map_err(damaged)?;
        let format = fields["format"].as_u64().unwrap_or(0) as u32;
        NewerFormat::check("the cluster binlog", format, FORMAT)
            .map_err(|error| CdcError::Invalid(error.to_string()))?;
        let checkpoint = serde_json::from_value(fields).map_err(damaged)?;
        let problem = text(&row, 2).filter(|problem| !problem.is_empty());
        Ok(Head { checkpoint, problem, version: number(&row, 0) })
    }

    fn missing(&self) -> CdcError {
        CdcError::Unavailable(format!(
            "shard {} does not have the cluster binlog",
            self.primary.name
        ))
    }

    /// Lists the closed files, oldest first.
    pub async fn closed_files(&mut self) -> Result<Vec<File>, CdcError> {
        let rows =
            self.rows("number, bytes, preceding, closed_unix_s", "file", "ORDER BY number").await?;
        let file = |row: &Row| {
            let [file, bytes, preceding, unix_s] = [0, 1, 2, 3].map(|column| number(row, column));
            File { number: file as u32, bytes, preceding, unix_s }
        };
        Ok(rows.iter().map(file).collect())
    }

    /// Reads the next segments that begin at `from` or later.
    pub async fn segments_from(&mut self, (file, start): Place) -> Result<Vec<Segment>, CdcError> {
        let condition = format!("(file = {file} AND start >= {start} OR file > {file})");
        self.segments(&condition, &format!("file, start LIMIT {SEGMENTS_MAX}")).await
    }

    /// Reads the last segment of a file that begins at this place or earlier.
    pub async fn segment_at(&mut self, (file, offset): Place) -> Result<Option<Segment>, CdcError> {
        let condition = format!("file = {file} AND start <= {offset}");
        Ok(self.segments(&condition, "start DESC LIMIT 1").await?.pop())
    }

    /// Reads the first segment with a transaction after the first `count`.
    pub async fn segment_after(&mut self, count: u64) -> Result<Option<Segment>, CdcError> {
        let order = "transactions, file, start LIMIT 1";
        Ok(self.segments(&format!("transactions > {count}"), order).await?.pop())
    }

    /// Reads segments, up to the first that has several parts.
    async fn segments(&mut self, condition: &str, order: &str) -> Result<Vec<Segment>, CdcError> {
        let (rest, mut segments) =
            (format!("AND part = 0 AND {condition} ORDER BY {order}"), Vec::new());
        let data = |row: &Row| row.last().cloned().flatten().unwrap_or_default();
        for row in self.rows(SEGMENT_COLUMNS, "segment", &rest).await? {
            let [file, start, parts, transactions] =
                [0, 1, 2, 3].map(|column| number(&row, column));
            let mut compressed = data(&row).to_vec();
            for part in 1..parts {
                let rest = format!("AND file = {file} AND start = {start} AND part = {part}");
                let row = self.rows("data", "segment", &rest).await?.pop();
                compressed.extend_from_slice(&data(&row.ok_or_else(|| self.missing())?));
            }
            segments.push(Segment { place: (file as u32, start), transactions, compressed });
            if parts > 1 {
                break;
            }
        }
        Ok(segments)
    }

    /// Records why the merger has stopped.
    pub async fn report(&mut self, problem: &str) -> Result<(), CdcError> {
        let problem = hex(&problem.as_bytes()[..problem.floor_char_boundary(2_000)]);
        self.update_head(&format!("problem = {problem}"), "").await.map(drop)
    }

    async fn update_head(&mut self, assignments: &str, rest: &str) -> Result<bool, CdcError> {
        let stream = self.stream;
        let sql = format!(
            "UPDATE _shardline.binlog_head SET {assignments} WHERE stream = {stream} {rest}"
        );
        Ok(self.primary.run(&sql).await?.affected == 1)
    }

    /// Appends to the binlog and stores `head.checkpoint`, unless another process has done so since
    /// `head` was read.
    pub async fn append(
        &mut self,
        head: &mut Head,
        segments: &[Segment],
        closed: &[File],
    ) -> Result<(), CdcError> {
        self.primary.run("BEGIN").await?;
        let assignments = format!(
            "version = version + 1, problem = '', checkpoint = {}",
            encoded(&head.checkpoint)?
        );
        let unchanged = format!("AND version = {} AND has_moved = 0", head.version);
        if !self.update_head(&assignments, &unchanged).await? {
            self.primary.run("ROLLBACK").await?;
            return Err(CdcError::Unavailable(
                "another proxy has taken over the cluster binlog".into(),
            ));
        }
        self.insert(segments, closed, "COMMIT").await?;
        head.version += 1;
        Ok(())
    }

    /// Inserts rows, and then runs `last`. Rows that exist are the same.
    async fn insert(
        &mut self,
        segments: &[Segment],
        closed: &[File],
        last: &str,
    ) -> Result<(), CdcError> {
        let (stream, mut sql) = (self.stream, String::new());
        for Segment { place: (file, start), transactions, compressed } in segments {
            let parts = compressed.len().div_ceil(PART_BYTES);
            for (part, data) in compressed.chunks(PART_BYTES).enumerate() {
                if sql.len() > PART_BYTES {
                    self.primary.run(&(std::mem::take(&mut sql) + "DO 0")).await?;
                }
                sql += &format!(
                    "REPLACE INTO _shardline.binlog_segment VALUES \
                     ({stream}, {file}, {start}, {part}, {parts}, {transactions}, {}); ",
                    hex(data)
                );
            }
        }
        for File { number, bytes, preceding, unix_s } in closed {
            sql += &format!(
                "REPLACE INTO _shardline.binlog_file VALUES \
                 ({stream}, {number}, {bytes}, {preceding}, {unix_s}); "
            );
        }
        self.primary.run(&(sql + last)).await.map(drop)
    }

    /// Tells all proxies which file a reader is in, for as long as this connection lasts.
    pub async fn mark_reading(&mut self, file: u32) -> Result<(), CdcError> {
        if self.reading != Some(file) {
            let [new, old] =
                [file, self.reading.unwrap_or(0)].map(|it| reader_lock(it, "CONNECTION_ID()"));
            self.primary.run(&format!("DO GET_LOCK({new}, 0), RELEASE_LOCK({old})")).await?;
            self.reading = Some(file);
        }
        Ok(())
    }

    /// Whether a reader on any proxy is in this file.
    pub async fn has_reader(&mut self, file: u32) -> Result<bool, CdcError> {
        let lock = reader_lock(file, "id");
        let sql = format!(
            "SELECT 1 FROM information_schema.processlist WHERE IS_USED_LOCK({lock}) LIMIT 1"
        );
        Ok(!self.primary.run(&sql).await?.rows.is_empty())
    }

    /// Deletes some of the oldest rows of a closed file. Returns whether the file is gone.
    pub async fn purge(&mut self, file: u32) -> Result<bool, CdcError> {
        let stream = self.stream;
        let sql = format!(
            "DELETE FROM _shardline.binlog_segment WHERE stream = {stream} AND file <= {file} \
             ORDER BY file, start, part LIMIT {SEGMENTS_MAX}"
        );
        if self.primary.run(&sql).await?.affected == SEGMENTS_MAX as u64 {
            return Ok(false);
        }
        let sql = format!(
            "DELETE FROM _shardline.binlog_file WHERE stream = {stream} AND number <= {file}"
        );
        self.primary.run(&sql).await.map(|_| true)
    }

    /// Closes this store for writing, and copies it to another shard. Can be repeated.
    pub async fn move_to(&mut self, target: &mut Store) -> Result<(), CdcError> {
        target.create_tables().await?;
        self.update_head("version = version + 1, has_moved = 1", "AND has_moved = 0").await?;
        let (head, mut from) = (self.head().await?, (0, 0));
        loop {
            let segments = self.segments_from(from).await?;
            let Some(&Segment { place: (file, start), .. }) = segments.last() else { break };
            target.insert(&segments, &[], "DO 0").await?;
            from = (file, start + 1);
        }
        let (stream, version, checkpoint) = (self.stream, head.version, encoded(&head.checkpoint)?);
        // The target has an older head if it was the store before, and a newer one if it is already.
        let last = format!(
            "DELETE FROM _shardline.binlog_head WHERE stream = {stream} AND version < {version}; \
             INSERT IGNORE INTO _shardline.binlog_head VALUES ({stream}, {version}, 0, {checkpoint}, '')"
        );
        target.insert(&[], &self.closed_files().await?, &last).await
    }
}

/// Returns SQL for the name of the lock that a connection holds while it reads a file.
fn reader_lock(file: u32, connection_id: &str) -> String {
    format!("CONCAT('_shardline.binlog_reader.{file}.', {connection_id})")
}

fn encoded(checkpoint: &Checkpoint) -> Result<String, CdcError> {
    serde_json::to_vec(checkpoint).map(|json| hex(&json)).map_err(damaged)
}
