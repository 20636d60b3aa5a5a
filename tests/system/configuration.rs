//! Tests declarative configuration: a no-op export and apply, plans, stale plans and rollback.

use crate::{
    api::http::Caller,
    operations::{ends_with, json as told},
};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use shardline_tests::{UpCluster, sql};
use std::{fs, path::PathBuf};

const CANARY: &str = "canary-81d4-password";
const CLUSTER: &str = "apiVersion: shardline/v1\ncluster: bank\nshards: 2\ndatabases:\n  bank:\n    tables:\n      \
    account: {shard_by: hash(customer_id)}\n      txn: {shard_by: hash(customer_id), colocate: account}\n\
    users: {root: {password: ''}}\nlimits: {shard_connections_max: 60}\n";

/// Writes files next to the cluster's directory.
struct Files(PathBuf);

impl Files {
    fn write(&self, name: &str, text: &str) -> Result<String> {
        let path = self.0.join(name);
        fs::write(&path, text)?;
        Ok(path.to_string_lossy().into_owned())
    }
}

async fn started() -> Result<(UpCluster, Files)> {
    let cluster = UpCluster::start(&[], Some(CLUSTER)).await?;
    let folder = cluster.dir().parent().context("a folder")?.to_owned();
    let mut client = cluster.connect().await?;
    let statements = [
        "CREATE TABLE bank.account (id BIGINT NOT NULL, customer_id BIGINT NOT NULL, PRIMARY KEY (id, customer_id))",
        "CREATE TABLE bank.txn (id BIGINT NOT NULL, customer_id BIGINT NOT NULL, PRIMARY KEY (id, customer_id))",
    ];
    sql::run(&mut client, &statements).await?;
    Ok((cluster, Files(folder)))
}

async fn exported(cluster: &UpCluster) -> Result<String> {
    let now = told(cluster, &["export"]).await?;
    Ok(now["text"].as_str().context("a text")?.to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn there_and_back_changes_nothing_and_a_plan_is_applied() -> Result<()> {
    let (cluster, files) = started().await?;
    let catalog = cluster.catalog().await?;
    let group = |name: &str| {
        let table = catalog.table("bank", name).context("a table")?;
        table.sharding().map(|sharding| sharding.group).context("a group")
    };
    ensure!(group("account")? == group("txn")?, "the rule says that they are together");

    let text = exported(&cluster).await?;
    ensure!(
        text.contains("shard_connections_max: 60") && text.contains("colocate: account"),
        "{text}"
    );
    let file = files.write("cluster.yaml", &text)?;
    let plan = ["plan", "-f", &file, "--prune", "--detailed-exitcode"];
    ensure!(ends_with(&cluster, 0, &plan).await?.contains("Nothing to do"), "a plan");
    ends_with(&cluster, 0, &["diff", "-f", &file]).await?;
    let before = cluster.catalog().await?.planned;
    ensure!(ends_with(&cluster, 0, &["apply", "-f", &file]).await?.contains("nothing to do"));
    ensure!(cluster.catalog().await?.planned == before, "the catalog is as it was");
    ensure!(told(&cluster, &["config", "history"]).await?["items"] == json!([]));

    // Something of each kind, and a secret that only an account's login ever sees.
    let wanted = text
        .replace("txn:", "branch: {broadcast: true}\n      txn:")
        .replace("users:", &format!("  shop: {{}}\nusers:\n  app: {{password: {CANARY}}}"))
        .replace("failover: auto", "failover: suggest")
        .replace("max: 60", "max: 50");
    let file = files.write("cluster.yaml", &wanted)?;
    let plan = ["plan", "-f", &file, "--detailed-exitcode"];
    let said = ends_with(&cluster, 2, &plan).await?;
    for line in [
        "+ rule bank.branch: BROADCAST",
        "+ database shop",
        "+ user app",
        "~ failover policy: auto -> suggest",
        "~ limit shard_connections_max: 60 -> 50",
    ] {
        ensure!(said.contains(line), "{line}: {said}");
    }
    ensure!(ends_with(&cluster, 0, &["apply", "-f", &file, "--dry-run"]).await?.contains("+ user"));
    ensure!(told(&cluster, &["config", "history"]).await?["items"] == json!([]), "a dry run");
    ends_with(&cluster, 0, &["apply", "-f", &file, "-m", "a shop"]).await?;
    ends_with(&cluster, 0, &plan).await?;
    let app = cluster.options().user(Some("app")).pass(Some(CANARY)).db_name(Some("shop"));
    let mut client = sql::connect(app).await?;
    sql::run(&mut client, &["CREATE TABLE bank.branch (id INT PRIMARY KEY)"]).await?;
    let shown = sql::rows(&mut client, "SHOW CREATE TABLE bank.branch").await?;
    ensure!(shown[0][1].contains("BROADCAST"), "{shown:?}");

    let history = told(&cluster, &["config", "history"]).await?;
    let last = &history["items"][0];
    ensure!(last["message"] == "a shop" && last["user"] == "local", "{history}");
    ensure!(last["state"] == "applied" && history["items"][1]["state"] == "elsewhere", "{history}");
    let told = [
        exported(&cluster).await?,
        history.to_string(),
        told(&cluster, &["config", "show", "2"]).await?.to_string(),
        told(&cluster, &["audit", "list"]).await?.to_string(),
    ];
    ensure!(!told.iter().any(|text| text.contains(CANARY)), "{told:?}");

    // What was applied is seen by editors too.
    let local = Caller::local(&cluster)?;
    let schema = local.call(cluster.console_port(), "GET /config/schema", "").await?;
    let schema = schema.with_status(200)?.json()?;
    ensure!(schema["properties"]["databases"].is_object(), "{schema}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_goes_out_of_date_and_a_version_comes_back() -> Result<()> {
    let (cluster, files) = started().await?;
    let text = exported(&cluster).await?;
    let suggest =
        files.write("suggest.yaml", &text.replace("failover: auto", "failover: suggest"))?;
    let kept = files.write("plan.json", "")?;
    ends_with(&cluster, 0, &["plan", "-f", &suggest, "-o", &kept]).await?;

    // What the plan does not touch may change; what it touches may not.
    let other =
        files.write("other.yaml", "apiVersion: shardline/v1\nlimits: {sessions_max: 900}\n")?;
    ends_with(&cluster, 0, &["apply", "-f", &other]).await?;
    ends_with(&cluster, 0, &["shard", "failover", "off"]).await?;
    let said = ends_with(&cluster, 5, &["apply", &kept]).await?;
    ensure!(said.contains("out of date") && said.contains("shardline plan"), "{said}");
    let drift = ends_with(&cluster, 2, &["diff"]).await?;
    ensure!(drift.contains("~ failover policy: auto -> off"), "{drift}");
    ends_with(&cluster, 0, &["shard", "failover", "auto"]).await?;
    ends_with(&cluster, 0, &["diff"]).await?;
    ends_with(&cluster, 0, &["apply", &kept]).await?;
    ends_with(&cluster, 5, &["apply", &kept]).await?;
    ensure!(exported(&cluster).await?.contains("failover: suggest"));

    // Version 1 is how it was before the first file, 2 has the limit, 3 the policy.
    ends_with(&cluster, 0, &["config", "rollback", "1", "-m", "back"]).await?;
    ensure!(exported(&cluster).await? == text, "{}", exported(&cluster).await?);
    ends_with(&cluster, 0, &["config", "rollback", "3"]).await?;
    let now = exported(&cluster).await?;
    ensure!(now.contains("failover: suggest") && now.contains("sessions_max: 900"), "{now}");
    ends_with(&cluster, 1, &["config", "rollback", "99"]).await?;
    ends_with(&cluster, 3, &["apply", "-f", &files.write("bad.yaml", "shards: 2\nx: 1\n")?])
        .await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_move_only_when_told() -> Result<()> {
    let (cluster, files) = started().await?;
    let mut client = cluster.connect().await?;
    let statements = [
        "CREATE TABLE bank.loose (id INT NOT NULL PRIMARY KEY)",
        "INSERT INTO bank.loose VALUES (1), (2), (3), (4), (5), (6), (7), (8)",
    ];
    sql::run(&mut client, &statements).await?;
    let text = exported(&cluster).await?;
    let wanted = text.replace("txn:", "loose: {shard_by: hash(id)}\n      txn:");
    let file = files.write("cluster.yaml", &wanted)?;
    let said = ends_with(&cluster, 0, &["apply", "-f", &file]).await?;
    ensure!(said.contains("ALTER TABLE `bank`.`loose` SHARD BY HASH (id) ASYNC"), "{said}");
    let is_sharded = async || -> Result<bool> {
        let catalog = cluster.catalog().await?;
        Ok(catalog.table("bank", "loose").context("a table")?.sharding().is_some())
    };
    ensure!(!is_sharded().await?, "nobody has said that rows are to move");
    let left: Value = told(&cluster, &["apply", "-f", &file]).await?;
    ensure!(left["left"][0]["kind"] == "table" && left["version"].is_null(), "{left}");

    let made = told(&cluster, &["apply", "-f", &file, "--move-data"]).await?;
    let job = made["jobs"][0].as_u64().context("a job")?.to_string();
    ends_with(&cluster, 0, &["job", "wait", &job, "--timeout-s", "300"]).await?;
    ensure!(is_sharded().await?, "{made}");
    ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM bank.loose").await? == "8", "rows");
    ends_with(&cluster, 0, &["plan", "-f", &file, "--detailed-exitcode"]).await?;
    Ok(())
}
