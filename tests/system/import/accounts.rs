//! An imported account has no access that the source denies.

use super::cluster;
use anyhow::{Result, ensure};
use mysql_async::Conn;
use mysql_async::OptsBuilder;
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
        // This stops the follower.
        "CREATE TABLE shop.keyless (id INT)",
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
    source.run(&["DROP TABLE shop.keyless"]).await?;
    wait::until("the follower continues", HANG, || import.ends_with(0, "verify 1")).await?;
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
    source.run(&[super::stored_objects::MAY_DROP_ANY]).await?;
    sql::run(&mut client, &later).await?;
    let (code, _, messages) = import.output("rollback 1 --yes").await?;
    ensure!(code != Some(0) && messages.contains("would run event"), "{messages}");
    source.run(&["SELECT * FROM shop.later"]).await?;
    Ok(())
}

/// Returns for each account and statement whether it succeeds.
async fn access(options: OptsBuilder, users: &[&str]) -> Vec<String> {
    let statements = [
        "SELECT id FROM shop.t",
        "SELECT secret FROM shop.t",
        "DELETE FROM shop.t",
        "CALL shop.of_reader()",
        "CALL shop.of_writer()",
        "CALL shop.of_member()",
        "CALL shop.of_nobody()",
        "SET ROLE writer",
        "DELETE FROM shop.t",
    ];
    let mut all = Vec::new();
    for user in users {
        let mut outcomes = format!("{user}: ");
        if let Ok(mut client) = Conn::new(options.clone().user(Some(*user)).pass(Some("p"))).await {
            for statement in statements {
                outcomes.push(if sql::run(&mut client, &[statement]).await.is_ok() {
                    'y'
                } else {
                    'n'
                });
            }
        }
        all.push(outcomes);
    }
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn hosts_roles_and_definers_give_the_same_access_as_on_the_source() -> Result<()> {
    let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
    let mut setup = [
        "CREATE DATABASE shop",
        "CREATE TABLE shop.t (id INT PRIMARY KEY, secret INT)",
        "CREATE ROLE reader, writer, taken",
        "GRANT SELECT, EXECUTE ON shop.* TO reader",
        "GRANT DELETE ON shop.t TO writer",
        "GRANT reader TO writer",
        "GRANT SELECT (id) ON shop.t TO taken",
        "CREATE USER job@'10.1.%', job@'10.2.%', author IDENTIFIED BY 'p'",
        "GRANT SELECT, EXECUTE ON shop.* TO job@'10.1.%'",
        "GRANT DELETE, EXECUTE ON shop.* TO job@'10.2.%'",
    ]
    .map(String::from)
    .to_vec();
    let users = ["far", "shadowed", "most", "member", "latent", "clerk", "wide", "u0", "u599"];
    let names = ["far@'10.%'", "shadowed@localhost"].iter().chain(&users[1..7]);
    setup.extend(names.map(|name| format!("CREATE USER {name} IDENTIFIED BY 'p'")));
    for number in 0..600 {
        setup.push(format!("CREATE USER u{number} IDENTIFIED BY 'p'"));
        setup.push(format!("GRANT SELECT, DELETE ON shop.* TO u{number}"));
    }
    let to = if source.is_mysql { "TO" } else { "FOR" };
    source.run(&setup).await?;
    source
        .run(&[
            "GRANT ALL ON shop.* TO far@'10.%', shadowed, most",
            "ALTER USER shadowed@localhost ACCOUNT LOCK",
            "REVOKE DROP ON shop.* FROM most",
            "ALTER USER most WITH MAX_USER_CONNECTIONS 9 PASSWORD EXPIRE INTERVAL 30 DAY",
            "GRANT writer TO member, latent, author",
            "GRANT EXECUTE ON shop.* TO author",
            "GRANT taken TO clerk",
            &format!("SET DEFAULT ROLE writer {to} member"),
            &format!("SET DEFAULT ROLE writer {to} author"),
            &format!("SET DEFAULT ROLE taken {to} clerk"),
            "GRANT SELECT, DELETE ON *.* TO wide",
            "CREATE DEFINER = job@'10.1.%' PROCEDURE shop.of_reader() DELETE FROM t",
            "CREATE DEFINER = job@'10.2.%' PROCEDURE shop.of_writer() DELETE FROM t",
            "CREATE DEFINER = author PROCEDURE shop.of_member() DELETE FROM t",
            "CREATE DEFINER = boss@'10.%' PROCEDURE shop.of_nobody() DELETE FROM t",
        ])
        .await?;
    if source.is_mysql {
        source
            .run(&["SET GLOBAL partial_revokes = ON", "REVOKE DELETE ON shop.* FROM wide"])
            .await?;
    }
    let mut root = cluster.connect().await?;
    let own =
        ["CREATE ROLE taken", "CREATE USER job, boss", "GRANT ALL ON *.* TO taken, job, boss"];
    sql::run(&mut root, &own).await?;
    let compare = async || {
        let expected = access(source.server.options(), &users).await;
        let found = access(cluster.options(), &users).await;
        ensure!(found == expected, "{found:?} instead of {expected:?}");
        ensure!(found[2].starts_with("most: yyyny"), "{found:?}");
        Ok(())
    };

    let start = format!("start {} --accounts --yes", source.arguments("shop"));
    import.ends_with(0, &start).await?;
    compare().await?;
    import.ends_with(0, "cancel 1 --yes").await?;
    ensure!(sql::error_of(&mut root, "SHOW CREATE USER member").await? == 1133);
    import.ends_with(0, &start).await?;
    let shown = sql::value(&mut root, "SHOW CREATE USER most").await?;
    ensure!(shown.ends_with("MAX_USER_CONNECTIONS 9 PASSWORD EXPIRE INTERVAL 30 DAY"), "{shown}");
    sql::run(&mut root, &["GRANT INSERT ON shop.* TO u0, u599", "DROP USER u99"]).await?;
    source
        .run(&["REVOKE DELETE ON shop.* FROM u0, u99, u599", "REVOKE writer FROM latent"])
        .await?;
    import.ends_with(0, "cutover 2 --old-server unchanged --yes").await?;
    ensure!(sql::error_of(&mut root, "SHOW CREATE USER u99").await? == 1133);
    ensure!(sql::rows(&mut root, "SHOW GRANTS FOR u599").await?.len() == 2);
    compare().await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_admits_no_other_client_and_its_losses_are_named() -> Result<()> {
    let (source, (cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(1))?;
    let setup = [
        "CREATE DATABASE shop",
        "CREATE TABLE shop.t (id INT PRIMARY KEY)",
        "CREATE USER inert@'0.0.0.0/0.0.0.0' IDENTIFIED BY 'secret', app@'%' IDENTIFIED BY 'secret', \
         app@'127.0.0.%' IDENTIFIED BY 'secret'",
        "GRANT SELECT ON shop.* TO inert@'0.0.0.0/0.0.0.0', app@'%'",
        "GRANT INSERT ON shop.t TO app@'127.0.0.%'",
        "/*!80014 ALTER USER app@'%' IDENTIFIED BY 'new' RETAIN CURRENT PASSWORD */",
        "/*M! ALTER USER app@'%' IDENTIFIED VIA mysql_native_password USING PASSWORD('new') \
         OR mysql_native_password USING PASSWORD('secret') */",
    ];
    source.run(&setup).await?;
    let status = import
        .ends_with(0, &format!("start {} --accounts --yes", source.arguments("shop")))
        .await?;
    ensure!(status.contains("app@% has several passwords"), "{status}");
    ensure!(status.matches("may also use").count() == 1, "{status}");
    ensure!(
        status.contains("app@127.0.0.% may also use the database and table privileges of app@%"),
        "{status}"
    );
    for options in [source.server.options(), cluster.options()] {
        let options = OptsBuilder::from_opts(options).user(Some("inert")).pass(Some("secret"));
        ensure!(Conn::new(options).await.is_err());
    }
    Ok(())
}
