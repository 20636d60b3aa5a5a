//! Lines of a file as rows of INSERTs, for tables whose unique keys are kept over all shards: each statement changes the
//! global indexes too, and leaves out or replaces what is there already.

use super::{Loading, NO_LINES, add_infos};
use crate::session::{Session, diagnostics::Level, failure::Failure};
use bytes::Bytes;
use shardline_router::load::LoadRows;

/// Rows of one statement at most, and its bytes, about.
const ROWS_MAX: usize = 1_000;
const BYTES_MAX: usize = 1 << 20;
/// ER_WARN_TOO_FEW_RECORDS.
const TOO_FEW: u16 = 1261;

impl Session {
    /// Loads all lines, in the client's transaction or in one of their own.
    pub(super) async fn load_as_rows(
        &mut self,
        loading: &mut Loading<'_>,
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
        self.unseen(begin).await?;
        let loaded = Box::pin(self.load_lines(loading)).await;
        let told = self.diagnostics.clone();
        let ended = match &loaded {
            Ok(()) => self.unseen(done).await,
            // What is over with the failure is no longer there to be undone.
            Err(Failure::Sql(_)) if self.transaction.is_open() => self.unseen(undo).await,
            Err(_) => Ok(None),
        };
        self.diagnostics = told;
        loaded.and(ended.map(drop))
    }

    /// Loads the lines that have come whole.
    pub(super) async fn load_rows(
        &mut self,
        loading: &mut Loading<'_>,
        rows: &LoadRows,
    ) -> Result<(), Failure> {
        let charset = match &rows.charset {
            Some(name) => name.clone(),
            None => self.file_charset().await?,
        };
        loop {
            let (mut sql, mut numbers, mut short) = (Vec::new(), Vec::new(), Vec::new());
            while numbers.len() < ROWS_MAX && sql.len() < BYTES_MAX {
                let Some(line) = loading.lines.next_line() else { break };
                if !rows.write(&line, &charset, &mut sql) {
                    short.push(line.number);
                }
                numbers.push(line.number);
            }
            if numbers.is_empty() {
                return Ok(());
            }
            let mut told = std::mem::take(&mut self.diagnostics);
            let done = Box::pin(self.unseen(&sql)).await;
            self.diagnostics.renumber(0, &numbers);
            told.append(&self.diagnostics);
            self.diagnostics = told;
            for number in short {
                let text = format!("Row {number} doesn't contain data for all columns");
                self.diagnostics.push(Level::Warning, TOO_FEW, text);
            }
            let Some(ok) = done? else { continue };
            let count = numbers.len() as u64;
            let replaces = rows.replaces();
            let met = match replaces {
                true => ok.affected_rows.saturating_sub(count),
                false => count.saturating_sub(ok.affected_rows),
            };
            let (deleted, skipped) = if replaces { (met, 0) } else { (0, met) };
            let info = format!(
                "Records: {count}  Deleted: {deleted}  Skipped: {skipped}  Warnings: {}",
                ok.warnings
            );
            loading.affected += ok.affected_rows;
            loading.first_id = loading.first_id.or(Some(ok.last_insert_id).filter(|id| *id > 0));
            let total = add_infos(&[loading.info.clone(), Bytes::from(info)]);
            loading.info = total.map_or(Bytes::from_static(NO_LINES), Bytes::from);
            let lines = loading.lines.taken();
            self.registration.set_state(format!("loading lines: {lines} so far"));
        }
    }

    /// The character set that servers take files to be in when nobody says it.
    pub(super) async fn file_charset(&mut self) -> Result<String, Failure> {
        let rows = self.ask_any(b"SELECT @@character_set_database").await?.rows;
        let name = rows.into_iter().next().and_then(|row| row.into_iter().next().flatten());
        Ok(name
            .map_or_else(|| "utf8mb4".into(), |name| String::from_utf8_lossy(&name).into_owned()))
    }
}
