//! Exports traced statements to an OpenTelemetry collector as OTLP JSON over HTTP. Each statement
//! is a child span of the client's span, with one child span per shard.

use serde_json::{Value, json};
use shardline_admin::secret;
use shardline_base::{Shutdown, chain};
use shardline_meta_client::MetaClient;
use shardline_proxy::server::handle::ProxyHandle;
use shardline_stats::{TraceParent, TracedStatement};
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

/// Interval between exports.
const PAUSE: Duration = Duration::from_secs(1);
/// Timeout of one export request.
const REQUEST_MAX: Duration = Duration::from_secs(10);
/// The collector's OTLP path for traces.
const PATH: &str = "/v1/traces";
/// OTLP span kinds.
const SERVER: u8 = 2;
const CLIENT: u8 = 3;

/// Exports pending spans every second until shutdown. Spans that fail to export are dropped.
pub(crate) async fn send(inside: ProxyHandle, meta: Arc<MetaClient>, stop: Shutdown) {
    let (mut fails, client) = (false, OnceLock::new());
    while stop.or(tokio::time::sleep(PAUSE)).await.is_some() {
        let statements = inside.statistics().take_traced();
        let Some(collector) = inside.traces_to().filter(|_| !statements.is_empty()) else {
            continue;
        };
        let url = format!("{}{PATH}", collector.trim_end_matches('/'));
        let client = client.get_or_init(|| {
            shardline_admin::http::client(REQUEST_MAX)
                .inspect_err(|error| tracing::error!(error, "trace export is disabled"))
        });
        let Ok(client) = client else { continue };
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
                // The URL may contain credentials.
                let error = chain(&error.without_url());
                tracing::warn!(
                    error,
                    "cannot export traces to the collector in settings.traces_to"
                );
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
