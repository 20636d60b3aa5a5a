//! A primary that dies while it sends a transaction is replaced, and that transaction is whole or gone.

mod slow {
    use super::super::lost_primary::start;
    use anyhow::{Context, Result, ensure};
    use mysql_async::{Conn, Row, prelude::Queryable};
    use shardline_tests::{sql, timing::HANG, wait};

    async fn relay_log_bytes(replica: &mut Conn) -> Result<u64> {
        let status: Option<Row> = replica.query_first("SHOW REPLICA STATUS").await?;
        status.and_then(|row| row.get("Relay_Log_Space")).context("not a replica")
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn failover_ends_with_half_a_transaction_in_the_relay_logs() -> Result<()> {
        let mut group = start(&[]).await?;
        let mut client = group.cluster.connect(0).await?;
        let setup = [
            "CREATE TABLE d.big (id INT PRIMARY KEY, v TEXT)",
            "INSERT INTO d.big VALUES (0, REPEAT('x', 4000))",
        ];
        sql::run(&mut client, &setup).await?;
        for bit in 0..13 {
            let double = format!("INSERT INTO d.big SELECT id + {}, v FROM d.big", 1 << bit);
            sql::run(&mut client, &[double]).await?;
        }
        group.wait_redundant().await?;
        group.checksums(0, "d.big").await?;

        let mut replica = group.server(0, 1).connect().await?;
        let before = relay_log_bytes(&mut replica).await?;
        let update = tokio::spawn(async move {
            sql::run(&mut client, &["UPDATE d.big SET v = REPEAT('y', 4000)"]).await
        });
        let has_begun = async {
            while relay_log_bytes(&mut replica).await? < before + (1 << 20) {}
            anyhow::Ok(())
        };
        tokio::time::timeout(HANG, has_begun).await??;
        group.server(0, 0).kill().await?;
        let is_acknowledged = update.await?.is_ok();

        wait::until("a write", HANG, || async {
            sql::run(&mut group.cluster.connect(0).await?, &["REPLACE INTO d.t VALUES ('a')"]).await
        })
        .await?;
        let letters = "SELECT GROUP_CONCAT(DISTINCT LEFT(v, 1)) FROM d.big";
        let letters = sql::value(&mut group.cluster.connect(0).await?, letters).await?;
        ensure!(letters == "y" || (letters == "x" && !is_acknowledged), "{letters}");
        let journal = group.journal_after(0).await?.0;
        ensure!(!journal.contains("rebuilding replica"), "{journal}");
        Ok(())
    }
}
