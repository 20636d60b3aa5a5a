//! The cluster as a whole, its servers, proxies, metadata nodes, databases and tables.

use super::Empty;
use crate::{
    call::{Call, Reply},
    endpoint::{Endpoint, QueryParameter, Rule},
};
use shardline_admin::error::OperationError;
use shardline_model::access::Scope;
use shardline_operations::{
    cluster::{ClusterView, MetaNodeView, ProxyView, ServerView},
    control::upgrade::ClusterVersionView,
    monitoring::capacity::CapacityView,
    statistics::{
        advice::KeyAdvice,
        heat::HeatView,
        streams::StreamView,
        tables::{DatabaseView, TableView},
    },
    view::Listing,
};
use shardline_proxy::telemetry::stats::SAMPLED_MINUTES;
use std::sync::Arc;

const READ: Rule = Rule::Any(&[Scope::Read]);
const CHANGE: Rule = Rule::Any(&[Scope::Change]);

/// The operations.
pub(super) fn table() -> Vec<Endpoint> {
    vec![
        Endpoint::get::<ClusterView, _>("getCluster", "/cluster", READ, cluster)
            .cli("cluster show")
            .does("What is up, and one sentence about it"),
        Endpoint::post::<Empty, ClusterVersionView, _>(
            "finalizeUpgrade",
            "/cluster:finalize",
            CHANGE,
            finalize,
        )
        .cli("cluster finalize")
        .does("Raises the cluster version when every metadata node and proxy is upgraded"),
        Endpoint::get::<Listing<ServerView>, _>("listServers", "/servers", READ, servers)
            .cli("cluster servers")
            .does("The servers of all shards"),
        Endpoint::get::<Listing<ProxyView>, _>("listProxies", "/proxies", READ, proxies)
            .cli("cluster proxies")
            .does("The proxies"),
        Endpoint::get::<Listing<StreamView>, _>("listStreams", "/streams", READ, streams)
            .cli("cdc endpoints")
            .does("Where changes of rows can be read as they happen: the shards' binlogs"),
        Endpoint::get::<Listing<MetaNodeView>, _>("listMetaNodes", "/meta-nodes", READ, nodes)
            .cli("cluster nodes")
            .does("The metadata nodes"),
        Endpoint::get::<Listing<DatabaseView>, _>("listDatabases", "/databases", READ, databases)
            .cli("database list")
            .does("The databases"),
        Endpoint::get::<Listing<TableView>, _>(
            "listTables",
            "/databases/{db}/tables",
            READ,
            tables,
        )
        .cli("table list")
        .does("The tables of a database, with rows and bytes by shard"),
        Endpoint::get::<TableView, _>("getTable", "/databases/{db}/tables/{table}", READ, one)
            .cli("table show")
            .does("One table"),
        Endpoint::get::<HeatView, _>(
            "getTableHeat",
            "/databases/{db}/tables/{table}/heat",
            READ,
            heat,
        )
        .query(&[QueryParameter { name: "minutes", kind: "integer", text: "how far back, 60 unless named" }])
        .cli("table heat")
        .does("Where the load of a sharded table is: statements a second by parts of its keys, over time"),
        Endpoint::get::<KeyAdvice, _>(
            "getTableKeys",
            "/databases/{db}/tables/{table}/keys",
            READ,
            keys,
        )
        .cli("table keys")
        .does("Shard keys for a table: how many of its statements one shard would answer"),
        Endpoint::get::<Listing<CapacityView>, _>("listCapacity", "/capacity", READ, capacity)
            .cli("cluster capacity")
            .does("Disks of the shards' servers, how fast they fill up, and for how many days they last"),
    ]
}

async fn cluster(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().cluster().await)
}

async fn finalize(call: Arc<Call>) -> Result<Reply, OperationError> {
    let Empty {} = call.body()?;
    Reply::of(&call.operations().control.finalize_upgrade().await?)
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
