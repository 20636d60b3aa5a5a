//! One import from its check to its end, under clients that must notice nothing.

use super::{cluster, every_type_rows, fill};
use anyhow::{Context, Result, ensure};
use shardline_tests::{
    import::{PASSWORD, Source, checker::Checker, compare},
    sql, timing, wait,
};
use std::time::Duration;

const EVENT: &str = "SELECT status FROM information_schema.events WHERE event_schema = 'shop'";
const EVENT_SETTINGS: &str = "SELECT character_set_client, collation_connection, sql_mode, time_zone \
     FROM information_schema.events WHERE event_schema = 'shop'";

#[tokio::test(flavor = "multi_thread")]
async fn clients_notice_neither_the_cutover_nor_the_rollback() -> Result<()> {
    let (source, (mut cluster, import)) = tokio::try_join!(Source::start("shop"), cluster(2))?;
    fill(&source).await?;
    let mut old = source.server.connect().await?;
    let event_settings = sql::rows(&mut old, EVENT_SETTINGS).await?;
    let has_sequence = !source.is_mysql;
    if has_sequence {
        sql::run(&mut old, &["CREATE SEQUENCE shop.numbers", "DO NEXTVAL(shop.numbers)"]).await?;
    }
    let start =
        format!("start {} --accounts --rehearse-percent 20 --yes", source.arguments("shop"));
    let view = import.json(&start).await?;
    ensure!(view["state"] == "ready" && view["verification"]["repaired"] == 0, "{view}");
    let mut left_out = view["left_out"].as_array().context("no list")?.iter();
    ensure!(
        left_out.all(|it| it["reason"] == "it is an administrator of the old server"),
        "{view}"
    );

    let backup = crate::operations::json(&cluster, &["backup", "create", "--workers", "1"]).await?;
    ensure!(backup["omitted"].to_string().contains("had not copied yet"), "{backup}");

    // The application's own account works, with its own privileges, on the old server's rows.
    let options = cluster.options().user(Some("app")).pass(Some("app secret"));
    let mut checker = Checker::start(vec![options.clone(), options.clone()], "shop");
    let (mut app, mut root) =
        (sql::connect(options.db_name(Some("shop"))).await?, cluster.connect().await?);
    sql::run(&mut app, &["SET sql_mode = ''", &every_type_rows("passed"), "CALL take_ticket(@id)"])
        .await?;
    ensure!(
        sql::value(&mut app, "SELECT CONCAT(@id, ' ', MAX(twice)) FROM a_fewer").await? == "500 4"
    );
    ensure!(sql::value(&mut old, "SELECT COUNT(*) FROM shop.every_type").await? == "4");
    for denied in ["DROP TABLE big", "SELECT * FROM mysql.user", "SELECT * FROM big, mysql.user"] {
        ensure!(sql::error_of(&mut app, denied).await? == 1142, "{denied}");
    }
    sql::run(&mut root, &["CREATE DATABASE other", "CREATE TABLE other.t (id INT PRIMARY KEY)"])
        .await?;
    ensure!(
        sql::error_of(&mut root, "SELECT * FROM other.t JOIN shop.big USING (id)").await? == 1235
    );
    sql::run(&mut root, &["BEGIN", "INSERT INTO other.t VALUES (1)"]).await?;
    ensure!(sql::error_of(&mut root, "DELETE FROM shop.big").await? == 1235);
    // Only the old server knows that this id is taken.
    sql::run(
        &mut root,
        &["ROLLBACK", "BEGIN", "INSERT INTO shop.ticket (v) VALUES (2)", "ROLLBACK"],
    )
    .await?;

    // A row that only the copy has changed is named, and stops the cutover until it is repaired.
    for shard in ["s1", "s2"] {
        sql::run(
            &mut cluster.connect_shard(shard).await?,
            &["UPDATE shop.big SET v = 'x' WHERE id = 77"],
        )
        .await?;
    }
    wait::until("the rehearsal finds the row", Duration::from_secs(120), || async {
        sql::rows(&mut cluster.connect().await?, "SELECT v FROM shop.big WHERE id = 77").await?;
        let shown = import.ends_with(0, "status 1").await?;
        let has = |result: &str, sql: &str| {
            shown.lines().any(|it| it.contains(result) && it.contains(sql))
        };
        ensure!(
            has("different", "shop")
                && has("equal", "a_fewer")
                && has("single-shard write", "checked_account"),
            "{shown}"
        );
        Ok(())
    })
    .await?;
    ensure!(import.ends_with(1, "verify 1").await?.contains("changed: shop.big WHERE `id` = 77"));
    ensure!(import.ends_with(1, "cutover 1 --yes").await?.contains("1 rows or definitions differ"));
    ensure!(import.json("verify 1 --repair").await?["verification"]["repaired"] == 1);

    let mut last = (501, 1);
    for (verb, state, serves_old) in [
        ("cutover", "cut_over", false),
        ("rollback", "ready", true),
        ("cutover", "cut_over", false),
    ] {
        let view = import.json(&format!("{verb} 1 --yes")).await?;
        let pause = Duration::from_millis(view["pause_ms"].as_u64().context("no pause")?);
        ensure!(
            view["state"] == state
                && view["made_read_only"] == false
                && pause < timing::limit_ms(1_000),
            "{view}"
        );
        checker.wait_for(15).await?;
        sql::run(&mut app, &[&every_type_rows(&last.0.to_string()), "CALL take_ticket(@id)"])
            .await?;
        let number = if has_sequence { "NEXTVAL(numbers)" } else { "@id" };
        let next = sql::rows(&mut app, &format!("SELECT @id, {number}")).await?.concat();
        let next = (next[0].parse::<u64>()?, next[1].parse::<u64>()?);
        ensure!(next.0 > last.0 && next.1 > last.1, "after the {verb}, {next:?} follows {last:?}");
        last = next;
        let events = [sql::value(&mut old, EVENT).await?, sql::value(&mut root, EVENT).await?];
        ensure!(events.map(|it| it == "ENABLED") == [serves_old, !serves_old], "after the {verb}");
        for side in [&mut old, &mut root] {
            let found = sql::rows(side, EVENT_SETTINGS).await?;
            ensure!(found == event_settings, "after the {verb}: {found:?}");
        }
    }
    ensure!(import.json("verify 1").await?["verification"]["differing"] == 0);
    let outcome = checker.end().await?;
    ensure!(
        outcome.failures.is_empty() && outcome.longest < timing::limit_ms(1_000),
        "{outcome:?}"
    );

    let catalog = format!("{:?}", cluster.catalog().await?);
    ensure!(import.json("finish 1 --yes").await?["state"] == "finished");
    compare(&mut old, &mut root, "shop").await?;
    ensure!(sql::rows(&mut old, "SHOW TRIGGERS FROM shop").await?.len() == 1);
    ensure!(sql::error_of(&mut root, "SHOW BINARY LOGS").await? == 1235, "the binlog is still on");
    import.ends_with(5, "rollback 1 --yes").await?;
    let secret = PASSWORD.rsplit(' ').next().context("a word")?;
    for text in [catalog, cluster.process().log_text(), import.json("status").await?.to_string()] {
        ensure!(!text.contains(&format!("\" {secret}")), "the password is in: {text}");
    }
    Ok(())
}
