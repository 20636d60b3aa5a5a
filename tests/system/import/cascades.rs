//! A binlog omits the rows that a cascade changes. The copy has them all the same, also after a restart.

use super::cluster;
use anyhow::{Result, ensure};
use shardline_tests::{
    UpCluster,
    import::{Source, compare},
    sql,
    timing::HANG,
    wait,
};

/// Accounts with postings and their lines, and payments that refer to an account's number.
async fn fill(source: &Source) -> Result<()> {
    let accounts = Vec::from_iter((0..1_000).map(|id| format!("({id}, {id})"))).join(",");
    let statements = [
        "CREATE DATABASE shop",
        "USE shop",
        "CREATE TABLE owner (id INT PRIMARY KEY, number INT NOT NULL UNIQUE)",
        "CREATE TABLE posting (id INT PRIMARY KEY, owner INT, \
         FOREIGN KEY (owner) REFERENCES owner (id) ON UPDATE CASCADE ON DELETE CASCADE)",
        "CREATE TABLE line (id INT PRIMARY KEY, posting INT, \
         FOREIGN KEY (posting) REFERENCES posting (id) ON DELETE CASCADE)",
        "CREATE TABLE payment (id INT PRIMARY KEY, number INT, \
         FOREIGN KEY (number) REFERENCES owner (number) ON UPDATE CASCADE ON DELETE CASCADE)",
        "CREATE TABLE progress (n INT PRIMARY KEY)",
        &format!("INSERT INTO owner VALUES {accounts}"),
        "INSERT INTO posting SELECT id, id FROM owner",
        "INSERT INTO line SELECT id, id FROM owner",
        "INSERT INTO payment SELECT id, id FROM owner",
    ];
    source.run(&statements).await
}

/// Changes that reuse a key, and so do damage if they are repeated.
fn reuse_keys(n: u32) -> [String; 9] {
    [
        "USE shop".to_owned(),
        format!("DELETE FROM owner WHERE id = {n} + 100"),
        format!("UPDATE owner SET id = {n} + 100 WHERE id = {n}"),
        format!("DELETE FROM owner WHERE id = {n} + 200"),
        format!("INSERT INTO owner VALUES ({n} + 200, {n} + 200)"),
        format!("UPDATE posting SET owner = {n} + 200 WHERE id = {n} + 300"),
        format!("UPDATE owner SET number = {n} + 5000 WHERE id = {n} + 400"),
        format!("UPDATE owner SET number = {n} + 9000 WHERE id = {n} + 400"),
        format!("UPDATE owner SET number = {n} + 5000 WHERE id = {n} + 500"),
    ]
}

/// Waits until the cluster has all that the source has logged so far.
async fn wait_until_applied(source: &Source, cluster: &UpCluster, n: u32) -> Result<()> {
    source.run(&[format!("INSERT INTO shop.progress VALUES ({n})")]).await?;
    let query = format!("SELECT n FROM shop.progress WHERE n = {n}");
    wait::until("the row arrives", HANG, async || {
        sql::value(&mut cluster.connect().await?, &query).await.map(drop)
    })
    .await
}

async fn wait_until_equal(source: &Source, cluster: &UpCluster) -> Result<()> {
    wait::until("both sides are equal", HANG, async || {
        let (mut origin, mut copy) = (source.server.connect().await?, cluster.connect().await?);
        compare(&mut origin, &mut copy, "shop").await.map(drop)
    })
    .await
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_standby_that_restarts_repeats_no_cascade() -> Result<()> {
        let (source, (mut cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
        fill(&source).await?;
        let start = format!("start {} --follow-only --yes", source.arguments("shop"));
        import.ends_with(0, &start).await?;
        for round in 0..3 {
            for n in round * 10..round * 10 + 10 {
                source.run(&reuse_keys(n)).await?;
            }
            wait_until_applied(&source, &cluster, 2 * round).await?;
            cluster.process().kill().await?;
            cluster.restart(&[]).await?;
            wait_until_applied(&source, &cluster, 2 * round + 1).await?;
            // No verification has to repair anything.
            let mut origin = source.server.connect().await?;
            compare(&mut origin, &mut cluster.connect().await?, "shop").await?;
            let view = import.json("status 1").await?;
            ensure!(view["verification"]["repaired"] == 0, "{view}");
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_large_transaction_is_committed_whole_and_once() -> Result<()> {
        let (source, (mut cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
        fill(&source).await?;
        source.run(&["CREATE TABLE shop.bulk (id INT PRIMARY KEY)"]).await?;
        let start = format!("start {} --follow-only --yes", source.arguments("shop"));
        import.ends_with(0, &start).await?;
        let mut holders = Vec::new();
        for shard in ["s1", "s2"] {
            let mut holder = cluster.connect_shard(shard).await?;
            sql::run(&mut holder, &["BEGIN", "SELECT * FROM shop.progress FOR UPDATE"]).await?;
            holders.push(holder);
        }

        let mut transaction = vec!["BEGIN".to_owned()];
        transaction.extend(reuse_keys(0));
        let bulk = "INSERT INTO bulk SELECT a.id * 1000 + b.id FROM payment a, payment b \
                    WHERE a.id < 50";
        transaction.extend([bulk, "INSERT INTO progress VALUES (0)", "COMMIT"].map(str::to_owned));
        source.run(&transaction).await?;
        wait::until("the last row waits", HANG, async || {
            let waiting = "SELECT 1 FROM information_schema.processlist \
                           WHERE info LIKE '%INSERT INTO%progress%' AND id <> CONNECTION_ID()";
            let first = sql::value(&mut cluster.connect_shard("s1").await?, waiting).await;
            first.or(sql::value(&mut cluster.connect_shard("s2").await?, waiting).await)
        })
        .await?;
        let state = "SELECT owner, (SELECT COUNT(*) FROM shop.bulk) FROM shop.posting WHERE id = 0";
        let rows = sql::rows(&mut cluster.connect().await?, state).await?;
        ensure!(rows == [["0", "0"]], "a part is visible: {rows:?}");
        cluster.process().kill().await?;
        drop(holders);
        cluster.restart(&[]).await?;

        wait_until_applied(&source, &cluster, 1).await?;
        compare(&mut source.server.connect().await?, &mut cluster.connect().await?, "shop").await?;
        let view = import.json("status 1").await?;
        ensure!(view["verification"]["repaired"] == 0, "{view}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn cascades_during_the_copy_leave_no_difference() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
        fill(&source).await?;
        let start = format!("start {} --follow-only --yes", source.arguments("shop"));
        let write = async {
            for n in 0..100 {
                source.run(&reuse_keys(n)).await?;
                // A stored column makes the import copy a child table again.
                if n % 20 == 19 {
                    let add = format!("ALTER TABLE shop.line ADD g{n} INT AS (id + 1) STORED");
                    source.run(&[add]).await?;
                }
            }
            anyhow::Ok(())
        };
        tokio::try_join!(import.ends_with(0, &start), write)?;

        wait_until_applied(&source, &cluster, 0).await?;
        wait_until_equal(&source, &cluster).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_parent_that_is_not_imported_stops_a_cutover_without_the_source() -> Result<()> {
        let (mut source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        let setup = [
            "CREATE DATABASE shop",
            "CREATE DATABASE other",
            "CREATE TABLE other.parent (id INT PRIMARY KEY)",
            "CREATE TABLE shop.progress (n INT PRIMARY KEY)",
        ];
        source.run(&setup).await?;
        let start = format!("start {} --follow-only --yes", source.arguments("shop"));
        import.ends_with(0, &start).await?;
        let child = "CREATE TABLE shop.child (id INT PRIMARY KEY, \
                     FOREIGN KEY (id) REFERENCES other.parent (id) ON DELETE CASCADE)";
        source.run(&[child]).await?;
        wait::until("the table arrives", HANG, async || {
            sql::rows(&mut cluster.connect().await?, "SELECT * FROM shop.child").await
        })
        .await?;
        wait_until_applied(&source, &cluster, 0).await?;
        source.server.kill().await?;

        let refusal = import.ends_with(1, "cutover 1 --old-server lost --yes").await?;
        ensure!(refusal.contains("cascaded from other.parent"), "{refusal}");
        import.ends_with(0, "cutover 1 --old-server lost --force --yes").await.map(drop)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_foreign_key_follows_its_renamed_parent_on_the_old_server() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        let setup = [
            "CREATE DATABASE shop",
            "USE shop",
            "CREATE TABLE gate (id INT PRIMARY KEY)",
            "CREATE TABLE p (id INT PRIMARY KEY)",
            "CREATE TABLE c (id INT PRIMARY KEY, CONSTRAINT f FOREIGN KEY (id) REFERENCES p (id))",
            "INSERT INTO p VALUES (1)",
            "INSERT INTO c VALUES (1)",
        ];
        source.run(&setup).await?;
        import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;
        import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;

        // The follower meets the new table only after it has been renamed.
        let mut holder = source.server.connect().await?;
        sql::run(&mut holder, &["BEGIN", "SELECT * FROM shop.gate FOR UPDATE"]).await?;
        let swap = [
            "USE shop",
            "INSERT INTO gate VALUES (1)",
            "CREATE TABLE newer LIKE p",
            "RENAME TABLE p TO older, newer TO p",
        ];
        sql::run(&mut cluster.connect().await?, &swap).await?;
        sql::run(&mut holder, &["ROLLBACK"]).await?;
        import.ends_with(0, "verify 1").await?;
        let shown = sql::rows(&mut holder, "SHOW CREATE TABLE shop.c").await?.concat().concat();
        ensure!(shown.contains("REFERENCES `older`"), "{shown}");

        let damage = [
            "SET sql_log_bin = 0, foreign_key_checks = 0",
            "ALTER TABLE shop.c DROP FOREIGN KEY f",
            "ALTER TABLE shop.c ADD CONSTRAINT f FOREIGN KEY (id) REFERENCES shop.p (id)",
        ];
        source.run(&damage).await?;
        let refusal = import.ends_with(1, "rollback 1 --yes").await?;
        ensure!(refusal.contains("differ"), "{refusal}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_rollback_follows_a_renamed_column_of_a_parent_that_is_copied_again() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        let setup = [
            "CREATE DATABASE shop",
            "USE shop",
            "CREATE TABLE gate (id INT PRIMARY KEY)",
            "CREATE TABLE p (id INT PRIMARY KEY)",
            "CREATE TABLE c (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES p (id))",
            "INSERT INTO p VALUES (1)",
            "INSERT INTO c VALUES (1)",
        ];
        source.run(&setup).await?;
        import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;
        import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;

        // The first change makes the follower copy the table, which has the second one by then.
        let mut holder = source.server.connect().await?;
        sql::run(&mut holder, &["BEGIN", "SELECT * FROM shop.gate FOR UPDATE"]).await?;
        let changes = [
            "USE shop",
            "INSERT INTO gate VALUES (1)",
            "ALTER TABLE p ADD at TIMESTAMP NULL",
            "ALTER TABLE p RENAME COLUMN id TO number",
        ];
        sql::run(&mut cluster.connect().await?, &changes).await?;
        sql::run(&mut holder, &["ROLLBACK"]).await?;

        import.ends_with(0, "rollback 1 --yes").await?;
        let shown = sql::rows(&mut holder, "SHOW CREATE TABLE shop.c").await?.concat().concat();
        ensure!(shown.contains("REFERENCES `p` (`number`)"), "{shown}");
        let joined = "SELECT COUNT(*) FROM shop.c JOIN shop.p ON id = number";
        ensure!(sql::value(&mut holder, joined).await? == "1");
        Ok(())
    }
}
