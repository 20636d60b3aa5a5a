//! Tests that the spans of traced statements reach a collector.

use crate::alarms::receiver;
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardline_tests::{UpCluster, sql};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(30);
const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_is_a_span_and_so_is_each_shard_of_it() -> Result<()> {
    let (url, mut bodies) = receiver().await?;
    let settings = format!("apiVersion: shardline/v1\nsettings: {{traces_to: \"{url}\"}}\n");
    let cluster = UpCluster::start(&["--shards", "2"], Some(&settings)).await?;
    let mut client = cluster.connect().await?;
    let traced = format!("SELECT SUM(v) FROM d.t WHERE v > 41 /*traceparent='{PARENT}'*/");
    let unkept = traced.replace("-01'", "-00'");
    let table = "CREATE TABLE d.t (k INT PRIMARY KEY, v INT) SHARD BY HASH (k)";
    sql::run(&mut client, &["CREATE DATABASE d", table, &unkept, &traced]).await?;
    let body = tokio::time::timeout(SOON, bodies.recv()).await?.context("a request")?;
    let spans = &body["resourceSpans"][0]["scopeSpans"][0]["spans"];
    let all: Vec<&Value> = spans.as_array().into_iter().flatten().collect();
    ensure!(all.len() == 3, "one for the statement, one for each shard: {body}");
    let statement = all[0];
    ensure!(
        statement["traceId"] == PARENT[3..35] && statement["parentSpanId"] == PARENT[36..52],
        "{body}"
    );
    let text = &statement["attributes"][1]["value"]["stringValue"];
    ensure!(text == "SELECT SUM(v) FROM d.t WHERE v > ?", "values are marks: {body}");
    ensure!(statement["name"] == "SELECT", "{body}");
    for shard in &all[1..] {
        ensure!(shard["parentSpanId"] == statement["spanId"], "{body}");
        ensure!(["s1", "s2"].iter().any(|name| shard["name"] == *name), "{body}");
    }
    Ok(())
}
