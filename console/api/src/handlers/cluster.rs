//! Endpoints for cluster status, servers, proxies, metadata nodes, databases and tables.

use super::Empty;
use crate::{
    call::{Call, Reply},
    endpoint::{AccessRule, Endpoint, QueryParameter},
};
use shardline_admin::error::OperationError;
use shardline_model::access::Scope;
use shardline_operations::{
    cluster::{ClusterView, MetaNodeView, ProxyView, ServerView},
    control::{
        pause::{ResumeRequest, ResumeView},
        upgrade::ClusterVersionView,
    },
    monitoring::capacity::CapacityView,
    statistics::{
        advice::KeyAdvice,
        heat::HeatView,
        streams::StreamView,
        tables::{DatabaseView, TableView},
    },
    view::Listing,
};
use shardline_stats::SAMPLED_MINUTES;
use std::sync::Arc;

const READ: AccessRule = AccessRule::Any(&[Scope::Read]);
const CHANGE: AccessRule = AccessRule::Any(&[Scope::Change]);

pub(super) fn table() -> Vec<Endpoint> {
    vec![
        Endpoint::get::<ClusterView, _>("getCluster", "/cluster", READ, cluster)
            .cli("cluster show")
            .does("Show cluster status and health"),
        Endpoint::post::<Empty, ClusterVersionView, _>(
            "finalizeUpgrade",
            "/cluster:finalize",
            CHANGE,
            finalize,
        )
        .cli("cluster finalize")
        .does("Raise the cluster version after every metadata node and proxy is upgraded"),
        Endpoint::post::<ResumeRequest, ResumeView, _>(
            "resumeCluster",
            "/cluster:resume",
            CHANGE,
            resume,
        )
        .cli("cluster resume")
        .does("Resume the activities that are paused since a recovery"),
        Endpoint::get::<Listing<ServerView>, _>("listServers", "/servers", READ, servers)
            .cli("cluster servers")
            .does("List the servers of all shards"),
        Endpoint::get::<Listing<ProxyView>, _>("listProxies", "/proxies", READ, proxies)
            .cli("cluster proxies")
            .does("List proxies"),
        Endpoint::get::<Listing<StreamView>, _>("listStreams", "/streams", READ, streams)
            .cli("cdc endpoints")
            .does("List the shards' binlog endpoints for change data capture"),
        Endpoint::get::<Listing<MetaNodeView>, _>("listMetaNodes", "/meta-nodes", READ, nodes)
            .cli("cluster nodes")
            .does("List metadata nodes"),
        Endpoint::get::<Listing<DatabaseView>, _>("listDatabases", "/databases", READ, databases)
            .cli("database list")
            .does("List databases"),
        Endpoint::get::<Listing<TableView>, _>(
            "listTables",
            "/databases/{db}/tables",
            READ,
            tables,
        )
        .cli("table list")
        .does("List a database's tables, with rows and bytes per shard"),
        Endpoint::get::<TableView, _>("getTable", "/databases/{db}/tables/{table}", READ, one)
            .cli("table show")
            .does("Show a table"),
        Endpoint::get::<HeatView, _>(
            "getTableHeat",
            "/databases/{db}/tables/{table}/heat",
            READ,
            heat,
        )
        .query(&[QueryParameter { name: "minutes", kind: "integer", text: "Span (default 60)" }])
        .cli("table heat")
        .does("Show a sharded table's load over time, in statements per second per key range"),
        Endpoint::get::<KeyAdvice, _>(
            "getTableKeys",
            "/databases/{db}/tables/{table}/keys",
            READ,
            keys,
        )
        .cli("table keys")
        .does("Suggest shard keys for a table, ranked by the share of single-shard statements"),
        Endpoint::get::<Listing<CapacityView>, _>("listCapacity", "/capacity", READ, capacity)
            .cli("cluster capacity")
            .does("Show each server's disk usage, growth rate and days until full"),
    ]
}

async fn cluster(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().cluster().await)
}

async fn finalize(call: Arc<Call>) -> Result<Reply, OperationError> {
    let Empty {} = call.body()?;
    Reply::of(&call.operations().control.finalize_upgrade().await?)
}

async fn resume(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().control.resume(&call.body()?).await?)
}

async fn servers(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&Listing::of("ServerList", call.operations().server_views().await))
}

async fn proxies(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&Listing::of("ProxyList", call.operations().proxies().await?))
}

async fn streams(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&Listing::of("StreamList", call.operations().statistics.streams().await))
}

async fn nodes(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&Listing::of("MetaNodeList", call.operations().meta_nodes().await?))
}

async fn databases(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&Listing::of("DatabaseList", call.operations().statistics.databases()))
}

async fn tables(call: Arc<Call>) -> Result<Reply, OperationError> {
    let tables = call.operations().statistics.tables(call.part("db")?).await?;
    Reply::of(&Listing::of("TableList", tables))
}

async fn one(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().statistics.table(call.part("db")?, call.part("table")?).await?)
}

async fn heat(call: Arc<Call>) -> Result<Reply, OperationError> {
    let minutes = call.query_number("minutes", 60, SAMPLED_MINUTES as u64)?;
    let (database, table) = (call.part("db")?, call.part("table")?);
    Reply::of(&call.operations().statistics.heat(database, table, minutes).await?)
}

async fn keys(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(
        &call.operations().statistics.key_advice(call.part("db")?, call.part("table")?).await?,
    )
}

async fn capacity(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&Listing::of("CapacityList", call.operations().monitoring.capacity().await))
}
