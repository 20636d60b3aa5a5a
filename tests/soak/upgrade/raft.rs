//! Metadata nodes of a released build and of this one in one Raft group: each elects, follows and
//! sends snapshots to the other, and opens the other's files.

use anyhow::{Context, Result, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};
use shardline_base::Shutdown;
use shardline_meta_client::{ClientConfig, MetaClient};
use shardline_model::change::Change;
use shardline_tests::{
    port::Port,
    process::{self, Process},
    released::Release,
    timing::HANG,
    wait,
};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};
use tempfile::TempDir;

/// More than a node keeps in its log, so that an empty node needs a snapshot.
const ENTRIES: usize = 5_200;
/// Enough large records for a snapshot of several chunks.
const RECORDS: usize = 50;
const RECORD_BYTES: usize = 60_000;

struct Group {
    directory: TempDir,
    addresses: Vec<String>,
    processes: [Option<Process>; 3],
    _ports: [Port; 3],
}

impl Group {
    async fn start(program: &Path) -> Result<Self> {
        let ports = [Port::take()?, Port::take()?, Port::take()?];
        let mut group = Self {
            directory: tempfile::tempdir()?,
            addresses: ports.iter().map(|port| format!("127.0.0.1:{}", port.number())).collect(),
            processes: [None, None, None],
            _ports: ports,
        };
        for node in 0..3 {
            group.run(node, program).await?;
        }
        Ok(group)
    }

    fn data_dir(&self, node: usize) -> PathBuf {
        self.directory.path().join(node.to_string())
    }

    async fn run(&mut self, node: usize, program: &Path) -> Result<()> {
        let peers = self.addresses.iter().zip(1..).map(|(address, id)| format!("{id}={address}"));
        let (address, peers) = (&self.addresses[node], Vec::from_iter(peers).join(","));
        let words = format!("meta --node-id {} --listen {address} --peers {peers}", node + 1);
        let mut arguments = Vec::from_iter(words.split(' ').map(Into::into));
        arguments.extend(["--data-dir".into(), self.data_dir(node).into()]);
        let log = self.data_dir(node).with_extension("log");
        self.processes[node] =
            Some(Process::start("meta", program, arguments, Vec::new(), &log).await?);
        Ok(())
    }

    async fn kill(&mut self, node: usize) -> Result<()> {
        self.processes[node].take().context("running")?.kill().await
    }

    async fn client(&self) -> Result<Arc<MetaClient>> {
        wait::until("a leader serves", HANG, || async {
            let config = ClientConfig::new(self.addresses.clone());
            Ok(MetaClient::connect(config, &Shutdown::new()).await?)
        })
        .await
    }

    /// Waits until the node has the leader's log and may vote.
    async fn until_caught_up(&self, node: usize, client: &MetaClient) -> Result<()> {
        put_record(client, &format!("after-{}", client.catalog().epoch), String::new()).await?;
        wait::until("the node has caught up", HANG, || async {
            let status = client.cluster_status().await?;
            let matched = status.nodes[node].matched_index;
            ensure!(status.confirmed && matched == status.last_log_index, "{status:?}");
            ensure!(self.data_dir(node).join("snapshot").exists(), "it has no snapshot");
            ensure!(!self.data_dir(node).join("incomplete").exists(), "it may not vote");
            Ok(())
        })
        .await
    }
}

async fn put_record(client: &MetaClient, name: &str, text: String) -> Result<()> {
    let change = Change::PutRecord { kind: "test".into(), name: name.into(), from: None, text };
    client.propose(change).await?;
    Ok(())
}

shardline_tests::test_each_release!(nodes_of_two_builds_replace_each_other);

async fn nodes_of_two_builds_replace_each_other(release: Release) -> Result<()> {
    let (old, new) = (release.program()?, process::shardline()?);
    let mut group = Group::start(&old).await?;
    let client = group.client().await?;
    for number in 0..RECORDS {
        put_record(&client, &number.to_string(), format!("{number:08}").repeat(RECORD_BYTES / 8))
            .await?;
    }
    let rename = |number| client.propose(Change::SetCluster { name: format!("bank{number}") });
    stream::iter(0..ENTRIES).map(rename).buffer_unordered(8).try_collect::<Vec<_>>().await?;
    wait::until("the log is purged", HANG, || async {
        client.cluster_status().await?.purged_index.context("it is whole")
    })
    .await?;

    // After a round with empty directories, all data has come from the other build over the
    // network. After the other rounds, it has come from the other build's files.
    for (program, is_emptied) in [(&new, true), (&old, false), (&new, false), (&old, true)] {
        for node in 0..3 {
            let acknowledged = group.client().await?.catalog();
            group.kill(node).await?;
            if is_emptied {
                std::fs::remove_dir_all(group.data_dir(node))?;
            }
            let client = group.client().await?;
            ensure!(client.catalog().records["test"] == acknowledged.records["test"]);
            ensure!(client.catalog().cluster == acknowledged.cluster);
            group.run(node, program).await?;
            group.until_caught_up(node, &client).await?;
        }
    }
    ensure!(group.client().await?.catalog().records["test"].len() == RECORDS + 12);
    Ok(())
}
