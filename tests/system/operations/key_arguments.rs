//! Shard key values on the command line, in types whose stored form is not their text.

mod slow {
    use crate::operations::ends_with;
    use anyhow::Result;
    use shardline_tests::{UpCluster, sql};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_typed_key_moves_exactly_its_rows() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        let mut second = cluster.connect_shard("s2").await?;
        sql::run(&mut client, &["CREATE DATABASE d"]).await?;
        let types = [
            "VARCHAR(9) COLLATE latin1_swedish_ci",
            "VARCHAR(9) COLLATE latin1_bin",
            "VARCHAR(9) COLLATE utf8mb4_czech_ci",
            "ENUM('Bern', 'Chur', 'Zürich') CHARSET utf8mb4",
        ];
        let placements = [
            ("RANGE (k) (VALUES LESS THAN (MAXVALUE) ON s1)", "--split"),
            ("LIST (k) (DEFAULT ON s1)", "--value"),
        ];
        for (at, kind) in types.iter().enumerate() {
            for (placement, goal) in placements {
                let table = format!("d.t{at}_{}", &goal[2..]);
                let script = [
                    format!("CREATE TABLE {table} (k {kind} PRIMARY KEY) SHARD BY {placement}"),
                    format!("INSERT INTO {table} VALUES ('Bern'), ('Chur'), ('Zürich')"),
                ];
                sql::run(&mut client, &script).await?;
                let start = ["rebalance", "start", "--table", &table, goal, "Zürich", "--to", "s2"];
                ends_with(&cluster, 0, &[&start[..], &["--until", "finished", "--yes"]].concat())
                    .await?;
                let moved = sql::rows(&mut second, &format!("SELECT k FROM {table}")).await?;
                assert_eq!(moved, [["Zürich"]], "{kind} {goal}");
            }
        }
        let script = [
            "CREATE TABLE d.digits (k ENUM('2', '1') PRIMARY KEY) SHARD BY LIST (k) (DEFAULT ON s1)",
            "INSERT INTO d.digits VALUES ('1'), ('2')",
        ];
        sql::run(&mut client, &script).await?;
        let start = "rebalance start --table d.digits --value 1 --to s2 --until finished --yes";
        ends_with(&cluster, 0, &Vec::from_iter(start.split(' '))).await?;
        assert_eq!(sql::rows(&mut second, "SELECT k FROM d.digits").await?, [["1"]]);

        let foreign =
            ["rebalance", "plan", "--table", "d.t0_value", "--value", "東京", "--to", "s2"];
        ends_with(&cluster, 3, &foreign).await.map(drop)
    }
}
