//! A table that is copied again has a later definition than its parents and children.

use super::cluster;
use anyhow::{Context, Result, ensure};
use shardline_tests::{
    import::{Source, compare},
    sql,
    timing::HANG,
    wait,
};

/// Makes the import copy the child again.
const RECOPY: &str = "ALTER TABLE c ADD at DATETIME DEFAULT NOW()";
/// Each migration, and the parent's name after it.
const MIGRATIONS: [(&[&str], &str); 8] = [
    (&[RECOPY, "ALTER TABLE p CHANGE k x INT, CHANGE x k INT"], "p"),
    (&[RECOPY, "RENAME TABLE p TO t, o TO p, t TO o"], "o"),
    (&[RECOPY, "ALTER TABLE p RENAME COLUMN k TO number"], "p"),
    (&[RECOPY, "RENAME TABLE p TO renamed"], "renamed"),
    (
        &[
            RECOPY,
            "ALTER TABLE p ADD z INT, ADD UNIQUE (z)",
            "ALTER TABLE c ADD z INT, ADD FOREIGN KEY (z) REFERENCES p (z)",
        ],
        "p",
    ),
    (
        &[
            "ALTER TABLE p ADD at DATETIME DEFAULT NOW()",
            "ALTER TABLE c DROP FOREIGN KEY f",
            "ALTER TABLE p MODIFY k BIGINT",
            "ALTER TABLE c MODIFY k BIGINT, \
             ADD CONSTRAINT f FOREIGN KEY (k) REFERENCES p (k) ON DELETE CASCADE",
        ],
        "p",
    ),
    (
        &[
            "ALTER TABLE o ADD at DATETIME DEFAULT NOW()",
            "ALTER TABLE c DROP FOREIGN KEY f",
            "ALTER TABLE o ADD CONSTRAINT f FOREIGN KEY (id) REFERENCES p (id) ON DELETE CASCADE",
        ],
        "p",
    ),
    (&["ALTER TABLE p ADD at DATETIME DEFAULT NOW()", "RENAME TABLE p TO t, o TO p, t TO o"], "o"),
];
const SETUP: [&str; 8] = [
    "USE shop",
    "DROP TABLE IF EXISTS c, o, p, renamed",
    "CREATE TABLE p (id INT PRIMARY KEY, k INT, x INT, UNIQUE uk (k), UNIQUE ux (x))",
    "CREATE TABLE o LIKE p",
    "CREATE TABLE c (id INT PRIMARY KEY, k INT, \
     CONSTRAINT f FOREIGN KEY (k) REFERENCES p (k) ON DELETE CASCADE)",
    "INSERT INTO p VALUES (1, 1, 2), (2, 2, 1)",
    "INSERT INTO o SELECT * FROM p",
    "INSERT INTO c VALUES (1, 1), (2, 2)",
];

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn foreign_keys_survive_migrations_that_overtake_the_follower() -> Result<()> {
        let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
        let gate = [
            "CREATE DATABASE shop",
            "CREATE TABLE shop.gate (id INT PRIMARY KEY, n INT)",
            "INSERT INTO shop.gate VALUES (1, 0)",
        ];
        source.run(&gate).await?;
        let start = format!("start {} --follow-only --yes", source.arguments("shop"));
        import.ends_with(0, &start).await?;
        let step = "UPDATE shop.gate SET n = n + 1";
        let catch_up = async || {
            source.run(&[step]).await?;
            let query = "SELECT n FROM shop.gate";
            let wanted = sql::value(&mut source.server.connect().await?, query).await?;
            wait::until("the standby follows", HANG, async || {
                ensure!(sql::value(&mut cluster.connect().await?, query).await? == wanted);
                Ok(())
            })
            .await
        };

        for (migration, parent) in MIGRATIONS {
            source.run(&SETUP).await?;
            catch_up().await?;
            let mut holder = cluster.connect_shard("s1").await?;
            sql::run(&mut holder, &["BEGIN", "SELECT * FROM shop.gate FOR UPDATE"]).await?;
            source.run(&[&["USE shop", step], migration].concat()).await?;
            drop(holder);
            catch_up().await?;

            source.run(&[format!("DELETE FROM shop.{parent} WHERE id = 1")]).await?;
            catch_up().await?;
            let (mut origin, mut copy) = (source.server.connect().await?, cluster.connect().await?);
            compare(&mut origin, &mut copy, "shop").await.context(migration.join("; "))?;
        }
        import.ends_with(0, "verify 1").await.map(drop)
    }
}
