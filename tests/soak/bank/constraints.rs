//! Cross-shard foreign keys and audit triggers for the bank, and clients that race to orphan rows.

use anyhow::{Result, ensure};
use mysql_async::{Conn, Opts, prelude::Queryable};
use shardline_base::Shutdown;
use shardline_sim::Random;
use shardline_tests::{cluster::Cluster, sql};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

const SCHEMA: [&str; 7] = [
    "ALTER TABLE bank.journal ADD FOREIGN KEY (source) REFERENCES bank.account (id)",
    "CREATE TABLE bank.audit (journal BIGINT NOT NULL, target BIGINT NOT NULL, sign INT NOT NULL) \
     SHARD BY HASH (target)",
    "CREATE TRIGGER bank.booked AFTER INSERT ON bank.journal FOR EACH ROW \
     INSERT INTO audit VALUES (NEW.id, NEW.target, 1)",
    "CREATE TRIGGER bank.cancelled AFTER DELETE ON bank.journal FOR EACH ROW \
     INSERT INTO audit VALUES (OLD.id, OLD.target, -1)",
    "CREATE TABLE bank.customer (id INT PRIMARY KEY) SHARD BY HASH (id)",
    "CREATE TABLE bank.card (id BIGINT PRIMARY KEY, customer INT NOT NULL, \
     FOREIGN KEY (customer) REFERENCES customer (id) ON DELETE CASCADE) SHARD BY HASH (id)",
    "CREATE TABLE bank.loan (id BIGINT PRIMARY KEY, customer INT NOT NULL, \
     FOREIGN KEY (customer) REFERENCES customer (id)) SHARD BY HASH (id)",
];
const PATIENCE: Duration = Duration::from_secs(25);
/// The racers go on to the next customer after this many statements, however slow the machine is.
const STATEMENTS_PER_CUSTOMER: u64 = 32;

/// What all racers have done.
#[derive(Default)]
pub(crate) struct Progress {
    statements: AtomicU64,
    deleted_parents: AtomicU64,
}

impl Progress {
    pub(crate) fn has_deleted_parent(&self) -> bool {
        self.deleted_parents.load(Ordering::Relaxed) > 0
    }
}

pub(crate) async fn create(cluster: &Cluster) -> Result<()> {
    sql::run(&mut cluster.connect(0).await?, &SCHEMA).await
}

/// Inserts and deletes a few customers at a time and their children. A customer's id is not used again
/// later, so an orphan stays one.
pub(crate) async fn race(proxy: Opts, mut random: Random, progress: Arc<Progress>, stop: Shutdown) {
    while !stop.is_triggered() {
        let Ok(Ok(mut client)) = tokio::time::timeout(PATIENCE, Conn::new(proxy.clone())).await
        else {
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        while !stop.is_triggered() {
            let number = progress.statements.fetch_add(1, Ordering::Relaxed);
            let (customer, id) = (number / STATEMENTS_PER_CUSTOMER, random.next() >> 1);
            let statement = match random.below(10) {
                0..3 => format!("INSERT IGNORE INTO bank.customer VALUES ({customer})"),
                3..6 => format!("INSERT INTO bank.card VALUES ({id}, {customer})"),
                6 => format!("INSERT INTO bank.loan VALUES ({id}, {customer})"),
                7 => format!("DELETE FROM bank.loan WHERE customer = {customer}"),
                _ => format!("DELETE FROM bank.customer WHERE id = {customer}"),
            };
            match tokio::time::timeout(PATIENCE, client.query_drop(&statement)).await {
                Ok(Ok(())) if statement.contains("FROM bank.customer") => {
                    progress.deleted_parents.fetch_add(client.affected_rows(), Ordering::Relaxed);
                }
                Ok(Ok(()) | Err(mysql_async::Error::Server(_))) => {}
                _ => break,
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

/// Checks that no row is an orphan, and that the audit table has each journal row once.
pub(crate) async fn check(cluster: &Cluster) -> Result<()> {
    let mut client = cluster.connect(0).await?;
    let keys = [
        ("journal", "source", "account"),
        ("card", "customer", "customer"),
        ("loan", "customer", "customer"),
    ];
    for (child, column, parent) in keys {
        let query = format!(
            "SELECT * FROM bank.{child} WHERE {column} NOT IN (SELECT id FROM bank.{parent})"
        );
        let orphans = sql::rows(&mut client, &query).await?;
        ensure!(orphans.is_empty(), "orphans in {child}: {orphans:?}");
    }
    let audit =
        "SELECT journal, SUM(sign) AS n FROM bank.audit GROUP BY journal HAVING n <> 0 ORDER BY 1";
    let audit = sql::rows(&mut client, audit).await?;
    let journal = sql::rows(&mut client, "SELECT id, 1 FROM bank.journal ORDER BY 1").await?;
    let first = audit.iter().zip(&journal).find(|(one, other)| one != other);
    ensure!(
        audit == journal,
        "{} audited of {} journal rows: {first:?}",
        audit.len(),
        journal.len()
    );
    ensure!(!journal.is_empty(), "no transfer committed");
    println!("{} journal rows audited, no orphan", journal.len());
    Ok(())
}
