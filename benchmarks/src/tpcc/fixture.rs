//! The systems under comparison. HAProxy uses the single server's data, and Spider that of the
//! three plain servers. Shardline has its own database on those three.

use super::{
    population,
    schema::{self, Layout, SERVERS, Scale},
};
use crate::peers::{haproxy::HaProxy, servers, spider};
use anyhow::{Context, Result};
use mysql_async::{Conn, Opts, OptsBuilder};
use shardline_tests::{Cluster, Server, server, sql};

pub(super) const SHARDLINE: &str = "Shardline, 3 shards";
pub(super) const THREE_SERVERS: &str = "Three servers, no proxy";
const PLAIN: &str = "tpcc_plain";
const SHARDED: &str = "tpcc";

/// What clients connect to, and the processes behind it.
pub(super) struct System {
    pub(super) name: &'static str,
    /// With several, clients choose the server by warehouse.
    pub(super) endpoints: Vec<Opts>,
    pub(super) servers: Vec<u32>,
    pub(super) proxies: Vec<u32>,
}

/// The running processes, which are stopped when this value is dropped.
pub(super) struct TpccFixture {
    pub(super) systems: Vec<System>,
    _processes: (HaProxy, Server, Server, Cluster),
}

impl TpccFixture {
    pub(super) async fn start(scale: Scale) -> Result<Self> {
        spider::check_installed()?;
        let one = Server::start_with(servers::tuning(), 98).await?;
        let haproxy = HaProxy::start(one.port()).await?;
        let cluster = servers::cluster(SERVERS as usize, false).await?;
        let ports: Vec<u16> = cluster.shards.iter().map(Server::port).collect();
        let spider = spider::start(&ports).await?;

        let all: Vec<u32> = (1..=scale.warehouses).collect();
        let thirds = async {
            for (shard, some) in cluster.shards.iter().zip(all.chunks(all.len() / ports.len())) {
                fill(shard.connect().await?, Layout::SomeWarehouses, scale, some).await?;
            }
            Ok(())
        };
        tokio::try_join!(
            fill(one.connect().await?, Layout::OneServer, scale, &all),
            fill(cluster.connect(0).await?, Layout::Sharded, scale, &all),
            thirds
        )?;
        sql::run(&mut spider.connect().await?, &schema::create(PLAIN, Layout::Spider, scale))
            .await?;

        let single = [one.process()?.pid()?];
        let shards = cluster.shards.iter().map(|shard| shard.process()?.pid());
        let shards = shards.collect::<Result<Vec<u32>>>()?;
        let proxy = cluster.proxies.first().context("the cluster has no proxy")?.process.pid()?;
        let system = |name, endpoints, servers: &[u32], proxy: Option<u32>| System {
            name,
            endpoints,
            servers: servers.to_vec(),
            proxies: proxy.into_iter().collect(),
        };
        let direct = ports.iter().copied().map(plain).collect();
        let sharded = Opts::from(cluster.options(0).db_name(Some(SHARDED)));
        let head = spider.process()?.pid()?;
        let systems = vec![
            system("One server", vec![plain(one.port())], &single, None),
            system(
                "HAProxy, one server",
                vec![plain(haproxy.port())],
                &single,
                Some(haproxy.process.pid()?),
            ),
            system(THREE_SERVERS, direct, &shards, None),
            system(SHARDLINE, vec![sharded], &shards, Some(proxy)),
            system("Spider, 3 servers", vec![plain(spider.port())], &shards, Some(head)),
        ];
        Ok(Self { systems, _processes: (haproxy, spider, one, cluster) })
    }

    /// Returns one system for each copy of the data.
    pub(super) fn data_sets(&self) -> impl Iterator<Item = &System> {
        self.systems.iter().filter(|system| system.proxies.is_empty() || system.name == SHARDLINE)
    }
}

/// Returns the options of a TCP connection to the plain tables.
fn plain(port: u16) -> Opts {
    let account = server::account();
    let options = OptsBuilder::default().ip_or_hostname("127.0.0.1").tcp_port(port);
    let options = options.prefer_socket(false).db_name(Some(PLAIN));
    options.user(Some(account.user)).pass(Some(account.password)).into()
}

async fn fill(mut session: Conn, layout: Layout, scale: Scale, warehouses: &[u32]) -> Result<()> {
    let database = if layout == Layout::Sharded { SHARDED } else { PLAIN };
    sql::run(&mut session, &schema::create(database, layout, scale)).await?;
    population::load(&mut session, scale, warehouses).await
}
