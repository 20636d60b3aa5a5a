//! An imported account has no access that the source denies.

use super::cluster;
use anyhow::{Result, ensure};
use mysql_async::Conn;
use shardline_tests::{import::Source, sql, timing::HANG, wait};

#[tokio::test(flavor = "multi_thread")]
async fn restrictions_of_the_source_apply_in_the_cluster() -> Result<()> {
    let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
    let schema = [
        "CREATE DATABASE shop",
        "CREATE TABLE shop.t (id INT PRIMARY KEY)",
        "CREATE SQL SECURITY INVOKER VIEW shop.own AS SELECT id FROM shop.t",
    ];
    source.run(&schema).await?;
    let names =
        ["kept", "dropped", "revoked", "barred", "changed", "expired", "barred_here", "cut_here"];
    for name in names {
        let create = format!("CREATE USER {name} IDENTIFIED BY 'secret'");
        source
            .run(&[create, format!("GRANT SELECT, INSERT ON shop.* TO {name} WITH GRANT OPTION")])
            .await?;
    }
    let before = [
        "SET GLOBAL event_scheduler = OFF",
        "CREATE EVENT shop.dormant ON SCHEDULE EVERY 1 SECOND DO DELETE FROM shop.t",
        "CREATE PROCEDURE shop.of_administrator() INSERT INTO shop.t VALUES (1)",
        "CREATE USER weak IDENTIFIED BY 'secret'",
        "CREATE DEFINER = weak VIEW shop.denied AS SELECT id FROM shop.t",
        "ALTER USER expired PASSWORD EXPIRE",
        "GRANT SELECT ON shop.own TO revoked",
        "CREATE DEFINER = gone FUNCTION shop.orphan() RETURNS INT READS SQL DATA RETURN (SELECT COUNT(*) FROM t)",
    ];
    source.run(&before).await?;
    import.ends_with(0, &format!("start {} --accounts --yes", source.arguments("shop"))).await?;
    let reads = async |name: &str, query: &str| {
        let Ok(mut client) =
            Conn::new(cluster.options().user(Some(name)).pass(Some("secret"))).await
        else {
            return false;
        };
        sql::rows(&mut client, query).await.is_ok()
    };
    for name in names {
        ensure!(reads(name, "SELECT * FROM shop.t").await == (name != "expired"), "{name}");
    }

    let own = ["ALTER USER barred_here ACCOUNT LOCK", "REVOKE SELECT ON shop.* FROM cut_here"];
    sql::run(&mut cluster.connect().await?, &own).await?;
    let changes = [
        "GRANT EXECUTE ON shop.* TO kept, barred_here, cut_here",
        "DROP USER dropped",
        "REVOKE SELECT ON shop.* FROM revoked",
        "ALTER USER barred ACCOUNT LOCK",
        "ALTER USER changed IDENTIFIED BY 'another'",
    ];
    source.run(&changes).await?;
    wait::until("the accounts follow", HANG, async || {
        for name in names {
            ensure!(reads(name, "SELECT * FROM shop.t").await == (name == "kept"), "{name}");
        }
        Ok(())
    })
    .await?;
    import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;
    ensure!(reads("kept", "SELECT * FROM shop.own").await);
    ensure!(!reads("revoked", "SELECT * FROM shop.own").await);
    ensure!(!reads("kept", "SELECT shop.orphan()").await);
    ensure!(!reads("kept", "SELECT * FROM shop.denied").await);
    ensure!(reads("kept", "CALL shop.of_administrator()").await);
    let status = "SELECT status FROM information_schema.events";
    ensure!(sql::value(&mut cluster.connect().await?, status).await? == "DISABLED");

    let mut client = cluster.connect().await?;
    let later = [
        "CREATE USER only_here IDENTIFIED BY 'secret'",
        "GRANT SELECT ON shop.* TO only_here",
        "CREATE DEFINER = only_here VIEW shop.later AS SELECT id FROM shop.t",
        "SET GLOBAL event_scheduler = OFF",
        "ALTER EVENT shop.dormant ENABLE",
    ];
    source.run(&["ALTER EVENT shop.dormant DISABLE", "SET GLOBAL event_scheduler = ON"]).await?;
    sql::run(&mut client, &later).await?;
    let (code, _, messages) = import.output("rollback 1 --yes").await?;
    ensure!(code != Some(0) && messages.contains("would run event"), "{messages}");
    source.run(&["SELECT * FROM shop.later"]).await?;
    Ok(())
}
