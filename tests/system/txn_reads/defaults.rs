//! Tests the default level of a new cluster, and the commit announcements behind it.

use super::{BEGIN_WITH, Bank, KEYS, SOON, TOTAL, load, number_of, total, transfer, value_of};
use anyhow::{Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_base::Shutdown;
use shardline_tests::{server::programs, sql, timing, wait};

impl Bank {
    /// Returns what the second shard receives on the connections that run `statements`.
    async fn received(&self, client: &mut Conn, statements: &[String]) -> Result<Vec<String>> {
        let mut direct = self.cluster.shards[1].connect().await?;
        let log = [
            "TRUNCATE mysql.general_log",
            "SET GLOBAL log_output = 'TABLE', GLOBAL general_log = 1",
        ];
        sql::run(&mut direct, &log).await?;
        sql::run(client, statements).await?;
        direct.query_drop("SET GLOBAL general_log = 0").await?;
        let query = "SELECT argument FROM mysql.general_log WHERE thread_id IN \
                     (SELECT thread_id FROM mysql.general_log WHERE argument LIKE '% d.t %')";
        Ok(sql::rows(&mut direct, query).await?.concat())
    }

    /// Waits until a proxy sends a keyed write and a keyed read without any other statement.
    pub(super) async fn sends_no_lock_check(&self, proxy: usize) -> Result<()> {
        let key = self.keys[1][4];
        let both = ["UPDATE d.t SET v = v", "SELECT v FROM d.t"]
            .map(|it| format!("{it} WHERE id = {key}"));
        wait::until("statements carry no lock check", timing::HANG, || async {
            let mut client = self.cluster.connect(proxy).await?;
            sql::run(&mut client, &both).await?;
            let received = self.received(&mut client, &both).await?;
            ensure!(received == both, "{received:?}");
            Ok(())
        })
        .await
    }

    async fn announced() -> Result<Self> {
        let bank = Bank::start(&programs()?).await?;
        bank.sends_no_lock_check(0).await?;
        bank.sends_no_lock_check(1).await?;
        Ok(bank)
    }

    /// Opens a transfer, and starts an unchecked write through proxy 0 that waits for its row.
    async fn block_a_write(
        &self,
    ) -> Result<(Conn, tokio::task::JoinHandle<mysql_async::Result<()>>)> {
        let (mut writer, mut other) =
            (self.cluster.connect(1).await?, self.cluster.connect(0).await?);
        let (from, to) = (self.keys[0][0], self.keys[1][0]);
        sql::run(&mut writer, &["BEGIN", &add(from, -1), &add(to, 1)]).await?;
        let blocked = tokio::spawn(async move { other.query_drop(add(to, 50)).await });
        wait::until("the write waits", SOON, || async {
            let running =
                "SELECT COUNT(*) FROM information_schema.processlist WHERE info LIKE 'UPDATE d.t%'";
            ensure!(
                sql::value(&mut self.cluster.shards[1].connect().await?, running).await? == "1"
            );
            Ok(())
        })
        .await?;
        Ok((writer, blocked))
    }
}

fn add(key: i64, amount: i64) -> String {
    format!("UPDATE d.t SET v = v + {amount} WHERE id = {key}")
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_beside_an_in_doubt_transfer_carry_no_lock_check() -> Result<()> {
    let mut bank = Bank::start(&programs()?).await?;
    bank.set_faults(0, "resolve.scan=error").await?;
    bank.set_faults(1, "resolve.scan=error,commit.before_decide=error,commit.settle=error,resolve.before_settle=error").await?;
    ensure!(bank.transfer(bank.keys[0][0], bank.keys[1][0]).await?.await? == Some(1213));
    for proxy in 0..2 {
        bank.sends_no_lock_check(proxy).await?;
        let mut client = bank.cluster.connect(proxy).await?;
        ensure!(number_of(value_of(&mut client, bank.keys[1][0]).await)? == Some(1205));
        client.query_drop("BEGIN").await?;
        ensure!(value_of(&mut client, bank.keys[1][1]).await? == BEGIN_WITH);
        client.query_drop(add(bank.keys[1][0], 5)).await?;
        ensure!(sql::error_of(&mut client, "COMMIT").await? == 1213);
    }
    bank.is_prepared().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_that_meets_a_lock_runs_once() -> Result<()> {
    let mut bank = Bank::start(&programs()?).await?;
    bank.set_faults(1, "commit.before_decide=pause:1000").await?;
    let (mut client, key) = (bank.cluster.connect(0).await?, bank.keys[1][0]);
    let transferring = bank.transfer(bank.keys[0][0], key).await?;
    bank.is_prepared().await?;
    let read = [format!("SELECT @seen := v FROM d.t WHERE id = {key}")];
    client.query_drop("SET TRANSACTION READ ONLY").await?;
    let received = bank.received(&mut client, &read).await?;
    ensure!(received.iter().filter(|it| **it == read[0]).count() == 1, "{received:?}");
    ensure!(transferring.await?.is_none(), "the transfer failed");
    ensure!(sql::value(&mut client, "SELECT @seen").await?.parse() == Ok(BEGIN_WITH + 1));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_keeps_the_snapshot_of_its_first_read() -> Result<()> {
    let bank = Bank::announced().await?;
    let (from, to) = (bank.keys[0][0], bank.keys[1][0]);
    let mut reader = bank.cluster.connect(0).await?;
    let lock = format!("SELECT MAX(v) FROM d.t WHERE id = {} FOR UPDATE", bank.keys[1][1]);
    for (proxy, first) in [(0, "SAVEPOINT a"), (1, &add(bank.keys[1][1], 0)), (1, &lock)] {
        let mut writer = bank.cluster.connect(proxy).await?;
        sql::run(&mut reader, &["BEGIN", first, "SAVEPOINT b"]).await?;
        // As on one server, only a consistent read opens the snapshot.
        ensure!(transfer(&mut writer, from, to).await.is_none());
        let expected = (value_of(&mut writer, from).await?, value_of(&mut writer, to).await?);
        ensure!(value_of(&mut reader, from).await? == expected.0, "after {first}");
        ensure!(transfer(&mut writer, from, to).await.is_none());
        ensure!(value_of(&mut reader, to).await? == expected.1, "after {first}");
        sql::run(&mut reader, &[&add(bank.keys[1][2], 7), "ROLLBACK TO b"]).await?;
        ensure!(total(&mut reader).await? == TOTAL);
        reader.query_drop("COMMIT").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn totals_are_right_under_load_at_every_isolation_level() -> Result<()> {
    let (bank, stop) = (Bank::announced().await?, Shutdown::new());
    let mut client = bank.cluster.connect(0).await?;
    client.query_drop("CREATE TABLE d.log (id INT PRIMARY KEY)").await?;
    let writers = load(&bank, &stop).await?;
    let sums = [
        "SELECT SUM(v) FROM d.t".to_owned(),
        "SELECT SUM(v + SLEEP(0.005)) FROM d.t".to_owned(),
        format!("SELECT SUM(a.v + b.v) DIV 2 FROM d.t a JOIN d.t b ON b.id = {KEYS} - 1 - a.id"),
        "SELECT (SELECT SUM(v) FROM d.t WHERE id < 9) + SUM(v) FROM d.t WHERE id >= 9".to_owned(),
    ];
    for level in ["REPEATABLE READ", "READ COMMITTED", "SERIALIZABLE"] {
        client.query_drop(format!("SET SESSION TRANSACTION ISOLATION LEVEL {level}")).await?;
        for before in [&[][..], &["BEGIN"], &["BEGIN", "INSERT INTO d.log VALUES (1)"]] {
            let locks = level == "SERIALIZABLE" && !before.is_empty();
            for sum in sums.iter().cycle().take(if locks { 1 } else { 16 }) {
                sql::run(&mut client, before).await?;
                match sql::value(&mut client, sum).await {
                    Ok(found) => {
                        ensure!(found == TOTAL.to_string(), "{level} {before:?} {sum}: {found}")
                    }
                    // Locking every row deadlocks with transfers on one server too.
                    failed if locks => ensure!(number_of(failed)? == Some(1213)),
                    Err(error) => return Err(error.context(format!("{level} {before:?}"))),
                }
                client.query_drop("ROLLBACK").await?;
            }
        }
    }
    stop.trigger();
    for writer in writers {
        ensure!(writer.await? > 0, "a writer starved");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_isolation_level_reads_a_row_that_is_compensated() -> Result<()> {
    let mut bank = Bank::start(&programs()?).await?;
    bank.set_faults(1, "commit.after_prepare=pause:500,commit.before_decide=error").await?;
    bank.sends_no_lock_check(0).await?;
    let (mut client, to) = (bank.cluster.connect(0).await?, bank.keys[1][0]);
    client
        .query_drop("CREATE PROCEDURE d.p(k INT) BEGIN SELECT v FROM d.t WHERE id = k; END")
        .await?;
    for level in ["REPEATABLE READ", "READ COMMITTED", "SERIALIZABLE"] {
        client.query_drop(format!("SET SESSION TRANSACTION ISOLATION LEVEL {level}")).await?;
        for (before, read) in [
            ("BEGIN", format!("SELECT v FROM d.t WHERE id = {to}")),
            ("DO 0", format!("CALL d.p({to})")),
        ] {
            let aborted = bank.transfer(bank.keys[0][0], to).await?;
            bank.is_prepared().await?;
            client.query_drop(before).await?;
            match sql::value(&mut client, &read).await {
                // Compensation kills a transaction that has locked its row.
                Err(_) if level == "SERIALIZABLE" && before == "BEGIN" => {}
                found => ensure!(found? == BEGIN_WITH.to_string(), "{level}: {read}"),
            }
            client.query_drop("ROLLBACK").await?;
            ensure!(aborted.await? == Some(1213));
            bank.is_quiet().await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_waits_for_an_aborting_transfer_applies_once() -> Result<()> {
    let mut bank = Bank::start(&programs()?).await?;
    bank.set_faults(1, "commit.before_decide=error").await?;
    bank.sends_no_lock_check(0).await?;
    let (mut writer, blocked) = bank.block_a_write().await?;
    ensure!(sql::error_of(&mut writer, "COMMIT").await? == 1213);
    let added = if blocked.await?.is_ok() { 50 } else { 0 };
    bank.is_quiet().await?;
    ensure!(value_of(&mut writer, bank.keys[1][0]).await? == BEGIN_WITH + added);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_waits_for_a_transfer_does_not_block_its_commit() -> Result<()> {
    let bank = Bank::announced().await?;
    let (mut writer, blocked) = bank.block_a_write().await?;
    writer.query_drop("COMMIT").await?;
    blocked.await??;
    ensure!(value_of(&mut writer, bank.keys[1][0]).await? == BEGIN_WITH + 51);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_proxy_loses_its_unchecked_writes_and_stops_no_commit() -> Result<()> {
    let bank = Bank::announced().await?;
    let mut reader = bank.cluster.connect(0).await?;
    reader.query_drop("BEGIN").await?;
    ensure!(value_of(&mut reader, bank.keys[0][0]).await? == BEGIN_WITH);
    let (mut writer, blocked) = bank.block_a_write().await?;
    bank.cluster.proxies[0].process.freeze()?;
    writer.query_drop("COMMIT").await?;
    ensure!(total(&mut writer).await? == TOTAL);
    bank.cluster.proxies[0].process.thaw()?;
    ensure!(blocked.await?.is_err(), "the write ran without a lock check");
    ensure!(value_of(&mut reader, bank.keys[1][0]).await.is_err(), "it missed the commit");
    bank.sends_no_lock_check(0).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_that_is_down_fails_only_its_own_reads() -> Result<()> {
    let mut bank = Bank::announced().await?;
    bank.cluster.shards[1].kill().await?;
    // After its restart the proxy cannot fence its predecessor, and so has no announcements.
    for restarts in [false, true] {
        if restarts {
            bank.cluster.proxies[0].process.kill().await?;
            bank.cluster.proxies[0].restart().await?;
        }
        let mut client = wait::until("it serves", SOON, || bank.cluster.connect(0)).await?;
        sql::run(&mut client, &["BEGIN", &add(bank.keys[0][1], 1)]).await?;
        ensure!(value_of(&mut client, bank.keys[0][0]).await? == BEGIN_WITH);
        client.query_drop("COMMIT").await?;
        ensure!(total(&mut client).await.is_err());
    }
    Ok(())
}
