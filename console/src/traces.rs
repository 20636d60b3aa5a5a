//! Takes the statements of traces to a collector, in OpenTelemetry's own form: OTLP over HTTP, as JSON. A statement is a
//! span below its client's, and each shard one below the statement.

use serde_json::{Value, json};
use shardline_admin::secret;
use shardline_base::{Shutdown, chain};
use shardline_meta_client::MetaClient;
use shardline_proxy::{
    server::inside::Inside,
    telemetry::stats::{TraceParent, TracedStatement},
};
use std::{sync::Arc, time::Duration};

/// Between two requests.
const PAUSE: Duration = Duration::from_secs(1);
/// How long one may take.
const REQUEST_MAX: Duration = Duration::from_secs(10);
/// Where a collector takes them.
const PATH: &str = "/v1/traces";
/// Kinds of spans: who serves, who asks.
const SERVER: u8 = 2;
const CLIENT: u8 = 3;

/// Sends what there is every second, until it is told to stop. What a collector does not take is lost.
pub(crate) async fn send(collector: String, inside: Inside, meta: Arc<MetaClient>, stop: Shutdown) {
    let url = format!("{}{PATH}", collector.trim_end_matches('/'));
    let client = shardline_admin::http::client(REQUEST_MAX);
    let client = match client {
        Ok(client) => client,
        Err(error) => return tracing::error!(error, "no traces are sent"),
    };
    let mut fails = false;
    while stop.or(tokio::time::sleep(PAUSE)).await.is_some() {
        let statements = inside.statistics().take_traced();
        if statements.is_empty() {
            continue;
        }
        let catalog = meta.catalog();
        let name = |shard| catalog.shards.get(&shard).map(|shard| shard.name.clone());
        let spans: Vec<Value> = statements.iter().flat_map(|one| spans(one, &name)).collect();
        let body = request(&catalog.cluster, spans).to_string();
        let sent = client.post(&url).header("content-type", "application/json").body(body).send();
        let taken = sent.await.and_then(reqwest::Response::error_for_status);
        match taken {
            Ok(_) => fails = false,
            Err(error) if !fails => {
                fails = true;
                // What stands in an address may be secret.
                let error = chain(&error.without_url());
                tracing::warn!(error, "the collector of settings.traces_to takes no traces");
            }
            Err(_) => {}
        }
    }
}

fn request(cluster: &str, spans: Vec<Value>) -> Value {
    let resource = [text("service.name", "shardline"), text("service.namespace", cluster)];
    json!({"resourceSpans": [{
        "resource": {"attributes": resource},
        "scopeSpans": [{"scope": {"name": "shardline"}, "spans": spans}],
    }]})
}

fn text(key: &str, value: &str) -> Value {
    json!({"key": key, "value": {"stringValue": value}})
}

fn spans(
    one: &TracedStatement,
    name: &impl Fn(shardline_model::id::ShardId) -> Option<String>,
) -> Vec<Value> {
    let Ok(own) = secret::random(8) else { return Vec::new() };
    let TraceParent { trace, span } = one.parent;
    let parent = format!("{span:016x}");
    let part = |id: &str, parent: &str, kind: u8, called: &str, took: Duration| {
        json!({
            "traceId": format!("{trace:032x}"), "spanId": id, "parentSpanId": parent, "kind": kind,
            "name": called,
            "startTimeUnixNano": one.began.as_nanos().to_string(),
            "endTimeUnixNano": (one.began + took).as_nanos().to_string(),
        })
    };
    let verb = one.text.split([' ', '(']).next().unwrap_or_default().to_ascii_uppercase();
    let mut statement = part(&own, &parent, SERVER, &verb, one.took);
    let mut attributes = vec![
        text("db.system.name", "mysql"),
        text("db.query.text", &one.text),
        text("shardline.session", &one.session.to_string()),
    ];
    attributes.extend(one.database.as_deref().map(|database| text("db.namespace", database)));
    if let Some(error) = one.error {
        attributes.push(text("db.response.status_code", &error.to_string()));
        statement["status"] = json!({"code": 2});
    }
    statement["attributes"] = attributes.into();
    let mut all = vec![statement];
    for shard in &one.shards {
        let (Some(took), Ok(id)) = (shard.took, secret::random(8)) else { continue };
        let called = name(shard.shard).unwrap_or_else(|| shard.shard.to_string());
        all.push(part(&id, &own, CLIENT, &called, took));
    }
    all
}
