//! Verifies that both servers have byte-identical rows, chunk by chunk, while the change stream
//! runs. A chunk whose checksums differ is compared row by row. A differing row is rechecked after
//! the stream has applied everything that was committed when the row was read.

use crate::{
    chunk::{self, KeyRange},
    error::{MoveError, Side},
    flow::{self, Flow, endpoint},
    repair::RowRepair,
    session::{READING, Session},
    table::Table,
};
use shardline_binlog::{
    literal::quote_identifier as quoted,
    undo::{ColumnDefinition, Generated, SqlType},
};
use shardline_mysql::connection::text;
use std::{
    collections::BTreeMap,
    future::Future,
    sync::Arc,
    time::{Duration, Instant},
};

/// Rows scanned per checksum.
const ROWS: u64 = 5_000;
/// Maximum number of rechecks of a differing row.
const ATTEMPTS: u32 = 8;
/// Maximum number of keys per recheck query.
const KEYS_MAX: usize = 200;
/// Maximum number of differing rows reported.
pub const DIFFERENCES_MAX: usize = 100;

/// A row that differs between the two servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// `database.table`.
    pub table: String,
    /// The row's primary key, formatted for messages.
    pub key: String,
    /// How the row differs.
    pub kind: DifferenceKind,
}

/// How a row differs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DifferenceKind {
    /// The row exists only on the sender.
    Missing,
    /// The row exists only on the receiver.
    Extra,
    /// The column values differ.
    Changed,
}

impl std::fmt::Display for Difference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Difference { table, key, kind } = self;
        let how = match kind {
            DifferenceKind::Missing => "is missing on the receiving server",
            DifferenceKind::Extra => "exists only on the receiving server",
            DifferenceKind::Changed => "has different values",
        };
        write!(f, "row {key} of {table}, which {how}")
    }
}

/// The result of a verification.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VerificationReport {
    /// Number of rows compared.
    pub rows: u64,
    /// Number of chunks compared.
    pub pieces: u64,
    /// Number of chunks whose checksums differed at first, for example due to pending changes.
    pub rechecked: u64,
    /// Rows that differ, at most [`DIFFERENCES_MAX`].
    pub differences: Vec<Difference>,
    /// Number of rows that changed during every recheck, and so could not be verified.
    pub undecided: u64,
}

type Hashes = BTreeMap<Vec<String>, Option<String>>;

/// Compares all moving rows. `drained` waits until the receiver has caught up with the sender. With
/// `repairs`, a row is reported only if copying it again does not help.
pub(crate) async fn verify<F>(
    flow: &Flow,
    tables: &[Arc<Table>],
    repairs: bool,
    drained: impl Fn() -> F,
) -> Result<VerificationReport, MoveError>
where
    F: Future<Output = Result<(), MoveError>>,
{
    let (spec, from) = (&flow.spec, flow::sender(flow.names.direction));
    let mut sender = Session::open(from, endpoint(spec, from), READING).await?;
    let to = from.other();
    let mut receiver = Session::open(to, endpoint(spec, to), READING).await?;
    let mut verified = VerificationReport::default();
    let mut repair = match repairs {
        true => Some(RowRepair::open(to, endpoint(spec, to), flow.names.clone()).await?),
        false => None,
    };
    for table in tables.iter().cloned() {
        let repair = repair.as_mut();
        let mut pair =
            TableVerifier { sender: &mut sender, receiver: &mut receiver, repair, table };
        let mut after = Vec::new();
        loop {
            let begun = Instant::now();
            let sql = chunk::boundary_sql(&pair.table, &after, ROWS, false);
            let until = chunk::boundary(pair.sender, &pair.table, &sql).await?;
            let range = KeyRange { after, until: until.clone() };
            pair.verify_chunk(&range, &drained, &mut verified).await?;
            let Some(key) = until else { break };
            after = key;
            if flow.pace.is_throttling() {
                flow.pace.pause(0, begun.elapsed()).await;
            }
        }
    }
    Ok(verified)
}

struct TableVerifier<'a> {
    sender: &'a mut Session,
    receiver: &'a mut Session,
    repair: Option<&'a mut RowRepair>,
    table: Arc<Table>,
}

impl TableVerifier<'_> {
    async fn verify_chunk<F>(
        &mut self,
        range: &KeyRange,
        drained: &impl Fn() -> F,
        verified: &mut VerificationReport,
    ) -> Result<(), MoveError>
    where
        F: Future<Output = Result<(), MoveError>>,
    {
        let sql = checksum(&self.table, range);
        let (ours, theirs) = tokio::join!(
            self.sender.one("computing a checksum", &sql),
            self.receiver.one("computing a checksum", &sql)
        );
        let (ours, theirs) = (ours?, theirs?);
        verified.pieces += 1;
        verified.rows += ours.text(0).and_then(|text| text.parse().ok()).unwrap_or(0);
        if ours.rows == theirs.rows {
            return Ok(());
        }
        verified.rechecked += 1;
        let sql = hashes(&self.table, &range.inside(&self.table));
        let (ours, theirs) =
            (self.hashes(Side::Source, &sql).await?, self.hashes(Side::Target, &sql).await?);
        let keys = ours.keys().chain(theirs.keys());
        let differ = |key: &&Vec<String>| ours.get(*key) != theirs.get(*key);
        let mut keys: Vec<Vec<String>> = keys.filter(differ).cloned().collect();
        keys.sort();
        keys.dedup();
        for keys in keys.chunks(KEYS_MAX) {
            self.rows(keys.to_vec(), drained, verified).await?;
        }
        Ok(())
    }

    /// Rechecks rows until they match, or until they differ with no change in flight.
    async fn rows<F>(
        &mut self,
        mut keys: Vec<Vec<String>>,
        drained: &impl Fn() -> F,
        verified: &mut VerificationReport,
    ) -> Result<(), MoveError>
    where
        F: Future<Output = Result<(), MoveError>>,
    {
        for attempt in 0..ATTEMPTS {
            let condition =
                format!("{} AND {}", self.table.any_key(keys.iter()), self.table.inside);
            let sql = hashes(&self.table, &condition);
            let before = self.hashes(Side::Source, &sql).await?;
            drained().await?;
            let theirs = self.hashes(Side::Target, &sql).await?;
            let after = self.hashes(Side::Source, &sql).await?;
            let mut left = Vec::new();
            for key in keys {
                let (ours, now, there) = (before.get(&key), after.get(&key), theirs.get(&key));
                if ours == there || now == there {
                    continue;
                }
                if ours != now {
                    left.push(key);
                    continue;
                }
                if let Some(repair) = self.repair.as_mut().filter(|_| attempt + 1 < ATTEMPTS) {
                    repair.copy(self.sender, &self.table, &key).await?;
                    left.push(key);
                    continue;
                }
                if verified.differences.len() < DIFFERENCES_MAX {
                    let kind = match (ours, there) {
                        (Some(_), None) => DifferenceKind::Missing,
                        (None, _) => DifferenceKind::Extra,
                        (Some(_), Some(_)) => DifferenceKind::Changed,
                    };
                    let (table, key) = (self.table.name.clone(), self.table.key_text(&key));
                    verified.differences.push(Difference { table, key, kind });
                }
            }
            if left.is_empty() {
                return Ok(());
            }
            keys = left;
            tokio::time::sleep(Duration::from_millis(20 << attempt)).await;
        }
        verified.undecided += keys.len() as u64;
        Ok(())
    }

    /// Fetches row hashes by primary key. `Side::Source` means the sender here.
    async fn hashes(&mut self, side: Side, sql: &str) -> Result<Hashes, MoveError> {
        let session = match side {
            Side::Source => &mut self.sender,
            Side::Target => &mut self.receiver,
        };
        let keys = self.table.primary.len();
        let mut hashes = Hashes::new();
        for row in session.one("computing row checksums", sql).await?.rows {
            let values: Vec<Option<&[u8]>> = row.iter().map(Option::as_deref).collect();
            hashes.insert(self.table.key_literals(&values), text(&row, keys));
        }
        Ok(hashes)
    }
}

/// Returns SQL whose result is equal only for byte-identical values, barring hash collisions.
fn exact(column: &ColumnDefinition) -> String {
    let name = quoted(&column.name);
    match &column.kind {
        // The text of a JSON value does not show the types of its parts, but its size does.
        SqlType::Json => {
            format!("SHA2(CAST({name} AS CHAR), 256), JSON_STORAGE_SIZE({name}), JSON_TYPE({name})")
        }
        // Hash long values separately: a concatenation may not exceed `max_allowed_packet`.
        SqlType::Text { .. } | SqlType::Binary { .. } | SqlType::Bytes => {
            format!("LENGTH({name}), SHA2({name}, 256)")
        }
        SqlType::Geometry | SqlType::Vector => format!("SHA2({name}, 256)"),
        SqlType::Float | SqlType::Double => {
            format!("{name} * 1e0, IF({name} = 0, ATAN2({name}, -1) < 0, 0)")
        }
        SqlType::Bit => format!("CAST({name} AS UNSIGNED)"),
        // The same number is another value if the members differ.
        SqlType::Enum | SqlType::Set => {
            format!("CAST({name} AS UNSIGNED), SHA2(CONCAT({name}), 256)")
        }
        SqlType::Int { .. }
        | SqlType::Decimal
        | SqlType::Year
        | SqlType::Date
        | SqlType::Time { .. }
        | SqlType::DateTime { .. }
        | SqlType::Timestamp { .. }
        | SqlType::Uuid
        | SqlType::Inet4
        | SqlType::Inet6 => format!("CAST({name} AS CHAR)"),
    }
}

/// Returns SQL for the hash of a row. It uses SHA2 because MySQL has removed MD5.
fn hash(table: &Table) -> String {
    let columns = table.definition.columns.iter();
    let columns: Vec<&ColumnDefinition> =
        columns.filter(|column| column.generated != Generated::Virtual).collect();
    let nulls: Vec<String> =
        columns.iter().map(|column| format!("{} IS NULL", quoted(&column.name))).collect();
    let values: Vec<String> = columns.iter().map(|column| exact(column)).collect();
    format!("SHA2(CONCAT_WS(',', CONCAT({}), {}), 256)", nulls.join(", "), values.join(", "))
}

/// Returns a query for the row count and order-independent checksum of a chunk.
fn checksum(table: &Table, range: &KeyRange) -> String {
    let half = |start: u32| {
        format!("BIT_XOR(CAST(CONV(SUBSTRING(row_hash, {start}, 16), 16, 10) AS UNSIGNED))")
    };
    format!(
        "SELECT COUNT(*), {}, {} FROM (SELECT {} AS row_hash FROM {} FORCE INDEX (PRIMARY) WHERE {} LIMIT {}) AS t",
        half(1),
        half(17),
        hash(table),
        table.sql_name,
        range.inside(table),
        // Without a limit the server merges the derived table, and hashes each row twice.
        u64::MAX
    )
}

/// Returns a query for the primary key and hash of each row.
fn hashes(table: &Table, condition: &str) -> String {
    format!(
        "SELECT {}, {} FROM {} WHERE {condition}",
        table.primary_list(),
        hash(table),
        table.sql_name
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::tests::table;

    #[test]
    fn every_written_column_counts() {
        let sql = checksum(&table(&[&["id"]]), &KeyRange::default());
        for part in ["`id` IS NULL, `k` IS NULL, `note` IS NULL", "SHA2(`note`, 256)"] {
            assert!(sql.contains(part), "{sql}");
        }
        assert!(!sql.contains("`sum`"), "{sql}");
    }
}
