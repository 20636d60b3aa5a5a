//! A client that runs transactions one at a time and reconnects when its session is lost.

use crate::isolation::{
    history::{History, Operation, Outcome},
    random::Random,
};
use anyhow::{Context, Result};
use mysql_async::{Conn, Error, OptsBuilder, prelude::Queryable};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// Timeout for a proxy to become available again.
const PATIENCE: Duration = Duration::from_secs(60);
/// Pause between login attempts.
const PAUSE: Duration = Duration::from_millis(100);
/// The error for a COMMIT whose outcome is not yet known.
const OUTCOME_UNKNOWN: u16 = 1180;

pub(crate) struct Client {
    options: OptsBuilder,
    /// The isolation level and the read consistency level.
    levels: (&'static str, &'static str),
    history: Arc<History>,
    random: Random,
}

impl Client {
    pub(crate) fn new(
        options: OptsBuilder,
        levels: (&'static str, &'static str),
        history: Arc<History>,
        random: Random,
    ) -> Self {
        Self { options, levels, history, random }
    }

    /// Runs transactions until the history has enough.
    pub(crate) async fn run(mut self, number: u64) -> Result<()> {
        let mut session = self.log_in().await.with_context(|| format!("client {number}"))?;
        let mut process = self.history.process();
        loop {
            let history = self.history.clone();
            let Some(operations) = history.begin(process, |end| self.random.below(end)) else {
                return Ok(());
            };
            let (outcome, lost) = transaction(&mut session, &operations).await;
            if matches!(outcome, Outcome::Unknown) {
                history.end(process, &operations, outcome);
                process = history.process();
            } else {
                history.end(process, &operations, outcome);
            }
            if lost {
                session = self.log_in().await.with_context(|| format!("client {number}"))?;
            }
        }
    }

    async fn log_in(&self) -> Result<Conn> {
        let until = Instant::now() + PATIENCE;
        loop {
            let attempt = async {
                let mut session = Conn::new(self.options.clone()).await?;
                let (isolation, reads) = self.levels;
                let level = format!("SET SESSION TRANSACTION ISOLATION LEVEL {isolation}");
                session.query_drop(level).await?;
                session.query_drop(format!("SET shardline_read_consistency = {reads}")).await?;
                Ok::<_, Error>(session)
            };
            match attempt.await {
                Ok(session) => return Ok(session),
                Err(error) if Instant::now() > until => return Err(error.into()),
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        }
    }
}

/// Runs one transaction. Also returns whether the client must reconnect.
async fn transaction(session: &mut Conn, operations: &[Operation]) -> (Outcome, bool) {
    let lists = match body(session, operations).await {
        Ok(lists) => lists,
        // COMMIT was not sent, so nothing of it can remain.
        Err(_) => {
            let lost = session.query_drop("ROLLBACK").await.is_err();
            return (Outcome::Refused, lost);
        }
    };
    match session.query_drop("COMMIT").await {
        Ok(()) => (Outcome::Committed(lists), false),
        Err(Error::Server(told)) if told.code != OUTCOME_UNKNOWN => {
            let lost = session.query_drop("ROLLBACK").await.is_err();
            (Outcome::Refused, lost)
        }
        Err(_) => (Outcome::Unknown, true),
    }
}

async fn body(session: &mut Conn, operations: &[Operation]) -> Result<Vec<Vec<u64>>, Error> {
    session.query_drop("START TRANSACTION").await?;
    let mut lists = Vec::new();
    for operation in operations {
        match operation {
            Operation::Read(key) => {
                let select = "SELECT v FROM d.list WHERE k = ?";
                let found: Option<String> = session.exec_first(select, (key,)).await?;
                let values = found.iter().flat_map(|text| text.split(','));
                lists.push(values.filter_map(|value| value.parse().ok()).collect());
            }
            Operation::Append(key, value) => {
                let append = format!(
                    "INSERT INTO d.list VALUES ({key}, '{value}') \
                     ON DUPLICATE KEY UPDATE v = CONCAT(v, ',', VALUES(v))"
                );
                session.query_drop(append).await?;
            }
        }
    }
    Ok(lists)
}
