//! A rebalance chooses its split points among the keys that a table has.

mod slow {
    use crate::operations::ends_with;
    use anyhow::{Result, ensure};
    use shardline_tests::{UpCluster, sql};

    #[tokio::test(flavor = "multi_thread")]
    async fn odd_keys_do_not_stop_a_split() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2"], None).await?;
        let mut client = cluster.connect().await?;
        let setup = ["CREATE DATABASE d", "USE d", "SET sql_mode = 'ALLOW_INVALID_DATES'"];
        sql::run(&mut client, &setup).await?;
        let (range, list) =
            ("RANGE (k) (VALUES LESS THAN (MAXVALUE) ON s2)", "LIST (k) (DEFAULT ON s2)");
        let dates = ["'0000-00-00'", "'2019-00-00'", "'2020-02-31'", "'2021-01-01'"];
        let tables = [
            ("DATE", range, dates),
            ("DATE", list, dates),
            ("DECIMAL(30,10)", range, ["1", "2", "3", "99999999999999999999.9999999999"]),
            ("VARBINARY(2)", range, ["x'00'", "x'c3'", "x'ff'", "x'ff20'"]),
        ];
        for (at, (column, clause, keys)) in tables.iter().enumerate() {
            let rows = Vec::from_iter((0..120).map(|id| format!("({}, {id})", keys[id % 4])));
            let create = format!(
                "CREATE TABLE t{at} (k {column} NOT NULL, id INT, PRIMARY KEY (k, id)) SHARD BY {clause}"
            );
            sql::run(
                &mut client,
                &[create, format!("INSERT INTO t{at} VALUES {}", rows.join(","))],
            )
            .await?;
        }
        let start =
            ["rebalance", "start", "--all", "--allow-split", "--until", "finished", "--yes"];
        ends_with(&cluster, 0, &start).await?;

        for (at, (_, _, keys)) in tables.iter().enumerate() {
            for key in keys {
                let count = format!("SELECT COUNT(*) FROM t{at} WHERE k = {key}");
                assert_eq!(sql::value(&mut client, &count).await?, "30", "{count}");
            }
        }
        let create = sql::rows(&mut client, "SHOW CREATE TABLE t3").await?.concat().remove(1);
        ensure!(create.contains("THAN (0x") && !create.contains('\''), "{create}");
        sql::run(&mut client, &[create.replacen("t3", "again", 1)]).await
    }
}
