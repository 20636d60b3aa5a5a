//! Keys at the edges of their types. Servers sort one of 64 bits as an unsigned number, but may compare it as a
//! signed one or as DOUBLE.

mod slow {
    use crate::{
        online_alter::{reach, start, steer},
        operations::ends_with,
    };
    use anyhow::Result;
    use mysql_async::Conn;
    use shardline_tests::{UpCluster, sql};

    const KEYS: [u64; 8] =
        [1, 6, 1 << 60, (1 << 60) + 1, 1 << 63, (1 << 63) + 5, u64::MAX - 1, u64::MAX];
    const ROWS_PER_KEY: u64 = 400;

    /// Adds 1 to each row, and checks that all exist once and have had `updates` of these.
    async fn update_and_check(client: &mut Conn, updates: u64) -> Result<()> {
        sql::run(client, &["UPDATE t SET n = n + 1"]).await?;
        let totals = "SELECT CAST(k AS UNSIGNED), COUNT(*), SUM(n) FROM t GROUP BY 1 ORDER BY 1";
        let expected =
            KEYS.map(|key| [key, ROWS_PER_KEY, ROWS_PER_KEY * updates].map(|it| it.to_string()));
        assert_eq!(sql::rows(client, totals).await?, expected);
        Ok(())
    }

    async fn copy_in_every_way(kind: &str) -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        let create = format!(
            "CREATE TABLE t (k {kind} NOT NULL, id INT, n INT, u INT, PRIMARY KEY (k, id)) SHARD BY HASH (k)"
        );
        sql::run(&mut client, &["CREATE DATABASE d", "USE d", &create]).await?;
        for (at, key) in (0..).zip(KEYS) {
            let rows =
                (0..ROWS_PER_KEY).map(|id| format!("({key}, {id}, 0, {})", at * ROWS_PER_KEY + id));
            sql::run(
                &mut client,
                &[format!("INSERT INTO t VALUES {}", Vec::from_iter(rows).join(", "))],
            )
            .await?;
        }

        let job = start(&mut client, "ALTER TABLE t MODIFY n BIGINT ASYNC UNTIL READY").await?;
        reach(&mut client, &job, "ready").await?;
        update_and_check(&mut client, 1).await?;
        ends_with(&cluster, 0, &["rebalance", "cutover", &job]).await?;
        steer(&mut client, "finish", &job).await?;
        reach(&mut client, &job, "finished").await?;

        for (updates, [slots, to]) in
            (2..).zip([["slots=0-16383", "to=s1"], ["slots=0-16383", "to=s2"]])
        {
            let call = format!(
                "CALL shardline.rebalance_start('table=d.t', '{slots}', '{to}', 'until=ready')"
            );
            let job = sql::value(&mut client, &call).await?;
            reach(&mut client, &job, "ready").await?;
            update_and_check(&mut client, updates).await?;
            if kind.starts_with("BIT") {
                let query = format!("SELECT id FROM t WHERE k = {} AND id = 7", u64::MAX);
                assert_eq!(sql::rows(&mut client, &query).await?, [["7"]]);
            }
            ends_with(&cluster, 0, &["rebalance", "cutover", &job]).await?;
            ends_with(&cluster, 0, &["rebalance", "finish", &job, "--yes"]).await?;
        }

        sql::run(&mut client, &["ALTER TABLE t ADD UNIQUE (u)"]).await?;
        let entries = sql::value(&mut client, "SELECT COUNT(*) FROM _shardline_index_1").await?;
        assert_eq!(entries, (KEYS.len() as u64 * ROWS_PER_KEY).to_string());
        update_and_check(&mut client, 4).await?;
        sql::run(
            &mut client,
            &["UPDATE t SET u = -1 - u WHERE id < 3", "DELETE FROM t WHERE id = 5"],
        )
        .await?;
        ends_with(&cluster, 0, &["inspect", "data", "check"]).await.map(drop)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_bit_key_of_64_bits_is_copied_exactly() -> Result<()> {
        copy_in_every_way("BIT(64)").await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_set_key_of_64_members_is_copied_exactly() -> Result<()> {
        let members = Vec::from_iter((0..64).map(|at| format!("'m{at}'")));
        copy_in_every_way(&format!("SET({})", members.join(","))).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_move_follows_writes_with_zero_and_error_values_as_keys() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        sql::run(&mut client, &["CREATE DATABASE d", "USE d", "SET sql_mode = ''"]).await?;
        for (table, kind, value) in
            [("y", "YEAR", "0"), ("e", "ENUM('a', 'b')", "'z'"), ("t", "TIMESTAMP", "0")]
        {
            let create = format!(
                "CREATE TABLE {table} (k {kind} NOT NULL, id INT, PRIMARY KEY (k, id)) SHARD BY HASH (k)"
            );
            sql::run(&mut client, &[create]).await?;
            for (id, to) in [(1, "s1"), (2, "s2"), (3, "s1")] {
                let call = format!(
                    "CALL shardline.rebalance_start('table=d.{table}', 'slots=0-16383', 'to={to}', 'until=ready')"
                );
                let job = sql::value(&mut client, &call).await?;
                reach(&mut client, &job, "ready").await?;
                sql::run(&mut client, &[format!("INSERT INTO {table} VALUES ({value}, {id})")])
                    .await?;
                ends_with(&cluster, 0, &["rebalance", "cutover", &job]).await?;
                ends_with(&cluster, 0, &["rebalance", "finish", &job, "--yes"]).await?;
            }
            assert_eq!(
                sql::value(&mut client, &format!("SELECT SUM(id) FROM {table}")).await?,
                "6"
            );
        }
        ends_with(&cluster, 0, &["inspect", "data", "check"]).await.map(drop)
    }
}
