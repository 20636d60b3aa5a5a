//! Network partition test: three hosts each run every component and clients, with replica groups
//! across them, while links are cut and processes are killed. No acknowledged write may be lost and
//! no read may be stale.
//!
//! `SHARDLINE_LINKS_SECONDS` sets the duration; `SHARDLINE_LINKS_SEED` repeats a run's choices.

use crate::deploy::{
    clients::options,
    hosts::{Hosts, inside},
};
use anyhow::{Context, Result, ensure};
use shardline_tests::{
    random::{Random, number, seed},
    sql, wait,
    witness::{self, CLIENTS, Clients, Proxies, WitnessShard},
};
use std::{
    collections::BTreeSet,
    fs,
    time::{Duration, Instant},
};

const FILE: &str = "\
apiVersion: shardline/v1
cluster: bank
hosts:
  db1: {address: 10.77.0.1, ssh: db1}
  db2: {address: 10.77.0.2, ssh: db2}
  db3: {address: 10.77.0.3, ssh: db3}
shards:
  s1: {primary: \"db1:3311\", replicas: [\"db2:3311\", \"db3:3311\"]}
  s2: {primary: \"db2:3312\", replicas: [\"db3:3312\", \"db1:3312\"]}
local: {buffer_pool_mib: 64}
users:
  app: {password: \"${APP_PASSWORD}\"}
";

const HOSTS: [&str; 3] = ["db1", "db2", "db3"];
/// Default duration of fault injection, in seconds.
const SECONDS: u64 = 45;
/// Writes must succeed again within this time of any fault.
const BACK: Duration = Duration::from_secs(40);
/// Timeout for all servers to become healthy.
const HEALTHY: Duration = Duration::from_secs(60);

/// Pause between faults.
const SOON: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// A host is isolated, with a proxy, a metadata node, a primary and clients.
    Alone,
    /// Two hosts cannot reach each other; the third reaches both.
    Apart,
    /// All processes on a host are killed.
    Killed,
    /// All processes on a host are paused and later resumed.
    Stopped,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_lost_when_links_are_cut() -> Result<()> {
    if !inside("deploy::links::nothing_is_lost_when_links_are_cut")? {
        return Ok(());
    }
    let hosts = Hosts::start(&HOSTS).await?;
    let done = under_clients(&hosts).await;
    if done.is_err() {
        println!("{}", hosts.journals()?);
        for host in HOSTS {
            println!("{}", hosts.said(host, "shardline shard journal").unwrap_or_default());
        }
    }
    done
}

async fn under_clients(hosts: &Hosts) -> Result<()> {
    fs::write(hosts.folder().join("cluster.yaml"), FILE)?;
    hosts.operate(&["cluster", "deploy"])?;
    let proxies: Vec<mysql_async::Opts> =
        hosts.addresses().iter().map(|address| options(address).into()).collect();
    witness::create(&mut sql::connect(proxies[0].clone()).await?).await?;
    healthy(hosts).await?;
    let mut random = Random::new(seed("SHARDLINE_LINKS_SEED"));

    let mut clients = Clients::none();
    for at in 0..CLIENTS as usize {
        match HOSTS.get(at) {
            // Some are on the machines, each with its own proxy.
            Some(host) => {
                let own = Proxies { all: vec![proxies[at].clone()], may_fail: true };
                clients.add(own, |work| hosts.run_on(host, work));
            }
            None => clients.add(Proxies { all: proxies.clone(), may_fail: true }, tokio::spawn),
        }
    }
    let until = Instant::now() + Duration::from_secs(number("SHARDLINE_LINKS_SECONDS", SECONDS));
    let mut next = [Fault::Alone, Fault::Killed, Fault::Apart, Fault::Stopped].into_iter().cycle();
    while Instant::now() < until {
        let fault = next.next().context("a fault")?;
        let (host, other) = (random.below(3), 1 + random.below(2));
        let (host, other) = (HOSTS[host], HOSTS[(host + other) % 3]);
        strike(hosts, fault, host, other, true)?;
        let begun = Instant::now();
        let mut back = Vec::new();
        for place in [WitnessShard::One, WitnessShard::Two] {
            let after = clients.success_after(place, begun, BACK).await;
            back.push(after.with_context(|| format!("{fault:?} of {host} and {other}"))? - begun);
        }
        println!("{fault:?} of {host} ({other}): writes went on after {back:?}");
        strike(hosts, fault, host, other, false)?;
        healthy(hosts).await?;
        // A replica that has just begun to follow does not count yet.
        tokio::time::sleep(SOON).await;
    }
    without_a_majority(hosts, &clients).await?;
    let seen = clients.finish().await?;
    println!(
        "{} writes acknowledged, {} unknown, {} refused, {} transfers",
        seen.acknowledged.len(),
        seen.unknown.len(),
        seen.refused,
        seen.transfers
    );
    ensure!(seen.acknowledged.len() > 1_000, "hardly any load");
    witness::check(&proxies[0], &seen).await?;
    wait::until("replicas have what primaries have", HEALTHY, || async { equal(hosts) }).await
}

/// Pauses two of the three metadata nodes for longer than a lease.
async fn without_a_majority(hosts: &Hosts, clients: &Clients) -> Result<()> {
    let tell = |name: &str| {
        let command = format!("systemctl kill --signal={name} shardline-meta");
        HOSTS[1..].iter().try_for_each(|host| hosts.said(host, &command).map(|_| ()))
    };
    tell("STOP")?;
    wait::until("no proxy serves", BACK, || async {
        ensure!(
            clients.success_after(WitnessShard::One, Instant::now(), SOON * 2).await.is_err(),
            "one does"
        );
        Ok(())
    })
    .await?;
    tell("CONT")?;
    clients.success_after(WitnessShard::One, Instant::now(), BACK).await?;
    wait::until("the journal says it", BACK, || async {
        let journal = hosts.said("db1", "shardline shard journal -o json")?;
        ensure!(journal.contains("no quorum of metadata nodes"), "{journal}");
        Ok(())
    })
    .await?;
    healthy(hosts).await
}

/// Starts or ends a fault.
fn strike(hosts: &Hosts, fault: Fault, host: &str, other: &str, begins: bool) -> Result<()> {
    match (fault, begins) {
        (Fault::Alone, true) => hosts.pull(host),
        (Fault::Alone, false) => hosts.plug(host),
        (Fault::Apart, _) => {
            hosts.swallow(host, other, begins)?;
            hosts.swallow(other, host, begins)
        }
        // systemd starts it again.
        (Fault::Killed, true) => signal(hosts, host, "KILL"),
        (Fault::Killed, false) => Ok(()),
        (Fault::Stopped, true) => signal(hosts, host, "STOP"),
        (Fault::Stopped, false) => signal(hosts, host, "CONT"),
    }
}

/// Sends a signal to all cluster processes on a host.
fn signal(hosts: &Hosts, host: &str, name: &str) -> Result<()> {
    hosts.said(host, &format!("systemctl kill --signal={name} 'shardline*'")).map(|_| ())
}

/// Waits until every replica replicates from its primary.
async fn healthy(hosts: &Hosts) -> Result<()> {
    wait::until("all servers do their part", HEALTHY, || async {
        for (shard, port) in [("s1", 3311), ("s2", 3312)] {
            let mut running = 0;
            for at in 1..=3 {
                let status = ask(hosts, at, port, "SHOW GLOBAL STATUS LIKE \"Slave_running\"")?;
                running += usize::from(status.contains("ON"));
            }
            ensure!(running == 2, "{running} replicas of {shard} run");
        }
        let shown = hosts.said("db1", "shardline status -o json")?;
        ensure!(shown.matches("\"up\"").count() >= 2, "{shown}");
        Ok(())
    })
    .await
}

/// Queries a database server on a host.
fn ask(hosts: &Hosts, at: usize, port: u16, question: &str) -> Result<String> {
    let socket = format!("/var/lib/shardline/sockets/10.77.0.{at}-{port}.sock");
    hosts.said(HOSTS[at - 1], &format!("mariadb -u root -S {socket} -N -B -e '{question}'"))
}

fn equal(hosts: &Hosts) -> Result<()> {
    for port in [3311, 3312] {
        let sums =
            (1..=3).map(|at| ask(hosts, at, port, "CHECKSUM TABLE f.entry, f.account EXTENDED"));
        let sums: BTreeSet<String> = sums.collect::<Result<_>>()?;
        ensure!(sums.len() == 1, "the servers at port {port} differ: {sums:?}");
    }
    Ok(())
}
