//! Replays statements captured from many clients and tools on one MariaDB server and on three
//! shards. Error numbers, columns and row counts must match, except for the published differences.
//! How clients interpret the responses is left to the driver tests.

mod compressed;
mod differences;
mod dump;
mod fixture;
mod locks;
mod peer;
mod tracking;

use anyhow::{Context, Result, ensure};
use differences::{Listed, is_listed, listed, way};
use fixture::{Captured, Client, Kind, SET_UP, clients, database_of};
use peer::{Peer, Shape, USER};
use shardline_tests::{Server, UpCluster, sql};
use std::time::Duration;

/// Timeout for one statement.
const LIMIT: Duration = Duration::from_secs(60);
/// How long a statement runs before it is killed.
const BEFORE_KILL: Duration = Duration::from_millis(300);

/// One side of the comparison: the plain server or the cluster.
struct Side {
    port: u16,
    peer: Peer,
    /// The last statement that was sent.
    last: &'static str,
}

impl Side {
    async fn enter(&mut self, client: &Client) -> Result<()> {
        self.peer = Peer::connect(self.port, Some(client.database())).await?;
        Ok(())
    }

    async fn send(&mut self, captured: &Captured) -> Result<Vec<Shape>> {
        let sent = self.answer(captured);
        let answer = tokio::time::timeout(LIMIT, sent).await;
        let answer = answer.with_context(|| format!("no answer: {}", captured.text))?;
        self.last = captured.text;
        answer.with_context(|| captured.text.to_owned())
    }

    async fn answer(&mut self, captured: &Captured) -> Result<Vec<Shape>> {
        let text = captured.text;
        match captured.kind {
            Kind::Query if text.starts_with("KILL QUERY ") => self.kill().await,
            Kind::Query => self.peer.query(text).await,
            Kind::Prepare => self.peer.prepare(text).await,
            Kind::InitDb => self.peer.use_database(text).await,
            Kind::FieldList => self.peer.field_list(text).await,
            Kind::Statistics => self.peer.statistics().await,
            Kind::ChangeUser => self.peer.change_user(database_of(text)?).await,
            Kind::ResetStatement => self.peer.reset_statement().await,
        }
    }

    /// Reruns the previous statement and kills it from another connection; returns both answers.
    async fn kill(&mut self) -> Result<Vec<Shape>> {
        let mut other = Peer::connect(self.port, None).await?;
        let (last, number) = (self.last, self.peer.number());
        let killer = async {
            tokio::time::sleep(BEFORE_KILL).await;
            other.query(&format!("KILL QUERY {number}")).await
        };
        let (killed, killer) = tokio::join!(self.peer.query(last), killer);
        let (mut shapes, killer) = (killed?, killer?);
        shapes.extend(killer);
        Ok(shapes)
    }
}

/// Replays statements on both sides.
struct Replay {
    plain: Side,
    sharded: Side,
    list: Vec<Listed>,
    unlisted: Vec<String>,
    compared: usize,
}

impl Replay {
    async fn both(&mut self, client: &str, captured: &Captured) -> Result<()> {
        let (plain, sharded) = tokio::join!(self.plain.send(captured), self.sharded.send(captured));
        let (plain, sharded) = (plain.context("on MariaDB")?, sharded.context("on Shardline")?);
        self.compared += 1;
        let Some(way) = way(&plain, &sharded) else { return Ok(()) };
        if !is_listed(&mut self.list, captured.text, way) {
            self.unlisted.push(format!(
                "{client}: {}\n    {way}\n    MariaDB:   {plain:?}\n    Shardline: {sharded:?}",
                captured.text
            ));
        }
        Ok(())
    }

    async fn client(&mut self, client: &Client) -> Result<()> {
        self.plain.enter(client).await?;
        self.sharded.enter(client).await?;
        for captured in &client.statements {
            self.both(client.name, captured).await?;
        }
        Ok(())
    }
}

async fn plain_server() -> Result<Server> {
    let server = Server::start().await?;
    let mut root = server.connect().await?;
    let grant = format!("GRANT ALL ON *.* TO {USER} WITH GRANT OPTION");
    sql::run(&mut root, &[format!("CREATE USER {USER}"), grant]).await?;
    root.disconnect().await?;
    Ok(server)
}

#[tokio::test(flavor = "multi_thread")]
async fn what_clients_send_is_answered_as_a_server_would() -> Result<()> {
    let yaml = format!("apiVersion: shardline/v1\nshards: 3\nusers:\n  {USER}: {{password: ''}}\n");
    let (server, cluster) = tokio::join!(plain_server(), UpCluster::start(&[], Some(&yaml)));
    let (server, cluster) = (server?, cluster?);
    let (one, three) = (server.port(), cluster.sql_port());
    let mut replay = Replay {
        plain: Side { port: one, peer: Peer::connect(one, None).await?, last: "" },
        sharded: Side { port: three, peer: Peer::connect(three, None).await?, last: "" },
        list: listed()?,
        unlisted: Vec::new(),
        compared: 0,
    };
    for text in SET_UP {
        replay.both("set-up", &Captured { kind: Kind::Query, text }).await?;
    }
    let clients = clients()?;
    for client in &clients {
        replay.client(client).await.with_context(|| client.name.to_owned())?;
    }
    let sent: usize = clients.iter().map(|client| client.statements.len()).sum();
    ensure!((clients.len(), sent) == (29, 706), "{} clients, {sent} statements", clients.len());
    let stale: Vec<String> =
        replay.list.iter().filter(|one| one.used == 0).map(ToString::to_string).collect();
    ensure!(
        replay.unlisted.is_empty() && stale.is_empty(),
        "{} statements compared, {} differ and are not listed:\n{}\nlisted, but there is no such difference:\n{}",
        replay.compared,
        replay.unlisted.len(),
        replay.unlisted.join("\n"),
        stale.join("\n")
    );
    Ok(())
}
