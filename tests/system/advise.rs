//! Tests `shardline advise` on a dump, on a real server and through the API.

use crate::api::http::Caller;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use shardline_local::settings::ServerTuning;
use shardline_tests::{Server, UpCluster, checkout, server, sql, up::run_shardline};
use std::fs;

fn sample(name: &str) -> String {
    checkout().join("console/advisor/testdata").join(name).display().to_string()
}

async fn advice(arguments: &[&str]) -> Result<Value> {
    let output = run_shardline([&["advise", "--json"], arguments].concat()).await?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(serde_json::from_slice(&output.stdout)?)
}

async fn refusal(arguments: &[&str], code: i32, cause: &str) -> Result<()> {
    let output = run_shardline([&["advise"], arguments].concat()).await?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.code() == Some(code) && said.contains(cause),
        "{}: {said}",
        output.status
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_starts_with_the_proposal_and_its_api_gives_the_same() -> Result<()> {
    let (dump, log) = (sample("shop.sql"), sample("slow.log"));
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("cluster.yaml").display().to_string();
    let expected = advice(&[&dump, "--slow-log", &log, "--shards", "2", "--output", &file]).await?;
    let yaml = fs::read_to_string(&file)?;
    ensure!(expected["yaml"] == yaml && yaml.contains("colocate: customer"), "{yaml}");

    let cluster = UpCluster::start(&[], Some(&yaml)).await?;
    let catalog = cluster.catalog().await?;
    let rule = catalog.rule_for("shop", "orders").context("a rule for orders")?;
    ensure!(rule.clause == "SHARD BY HASH (customer_id) COLOCATE (customer)", "{rule:?}");

    let (port, caller) = (cluster.console_port(), Caller::local(&cluster)?);
    let (dump_text, log_text) = (fs::read_to_string(&dump)?, fs::read_to_string(&log)?);
    let body = json!({"dump": dump_text, "slow_log": log_text, "shards": 2}).to_string();
    let answer = caller.call(port, "POST /schema:advise", &body).await?.with_status(200)?;
    ensure!(answer.json()? == expected, "{}", answer.body);
    let wrong = [json!({}), json!({"dump_base64": "?"}), json!({"dump": dump_text, "shards": 0})];
    for body in wrong {
        caller
            .call(port, "POST /schema:advise", &body.to_string())
            .await?
            .with_code(400, "usage")?;
    }

    fs::write(&file, "apiVersion: shardline/v1\n")?;
    refusal(&[&dump, "--output", &file], 5, "not an earlier proposal").await?;
    refusal(&[], 3, "standard input: it defines no table").await?;
    refusal(&[&dump, "--slow-log", &dump], 3, "not a slow query log").await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_digests_or_the_slow_log_of_a_server_decide_the_key() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let path = |name: &str| folder.path().join(name).display().to_string();
    let (log, password) = (path("slow.log"), path("password"));
    let options = vec![
        "--performance-schema=ON".to_owned(),
        "--slow-query-log=ON".to_owned(),
        "--long-query-time=0".to_owned(),
        format!("--slow-query-log-file={log}"),
    ];
    let tuning = ServerTuning { buffer_pool_mib: 32, options, ..ServerTuning::default() };
    let server = Server::start_with(tuning, 1).await?;
    let mut connection = server.connect().await?;
    let schema = [
        "CREATE DATABASE `my shop`",
        "USE `my shop`",
        "CREATE TABLE event (id BIGINT PRIMARY KEY, tenant_id INT NOT NULL, at DATETIME)",
        "CREATE TABLE `to``tal` (n INT)",
        "CREATE TRIGGER counted AFTER INSERT ON event FOR EACH ROW UPDATE `to``tal` SET n = n + 1",
        "CREATE VIEW recent AS SELECT id FROM event",
    ];
    sql::run(&mut connection, &schema).await?;
    let (address, account) = (format!("127.0.0.1:{}", server.port()), server::account());
    let login = ["--from", &address, "--user", &account.user, "--database", "my shop"];
    refusal(&login, 4, "Access denied").await?;
    fs::write(&password, format!("{}\n", account.password))?;
    let login = [&login[..], &["--password-file", &password]].concat();
    let before = advice(&login).await?;
    ensure!(before["tables"][0]["shard_key"] == "id", "{before:#}");

    let reads = (0..20).map(|id| format!("SELECT * FROM event WHERE tenant_id IN ({id}, 99)"));
    sql::run(&mut connection, &reads.collect::<Vec<_>>()).await?;
    for more in [&[][..], &["--slow-log", &log]] {
        let after = advice(&[&login, more].concat()).await?;
        ensure!(after["statements"] == 20, "{after:#}");
        ensure!(after["tables"][0]["shard_key"] == "tenant_id", "{after:#}");
        let findings = after["findings"].as_array().context("findings")?;
        let kinds: Vec<_> = findings.iter().map(|finding| &finding["kind"]).collect();
        ensure!(kinds == ["global_index", "trigger", "sizes_unknown"], "{after:#}");
    }
    Ok(())
}
