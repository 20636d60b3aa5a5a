//! Installs and uses a site twice, on one server and on sharded tables, and compares its output.

use crate::{
    application::Application,
    client::Target,
    restore::{Way, check_placement},
};
use anyhow::{Context, Result, bail, ensure};
use shardline_tests::{Server, UpCluster};

/// Text that both scripts store and show again, so that two empty outputs do not pass.
const MARK: &str = "Text number 7";
/// Characters that a failure shows on each side of the first difference.
const CONTEXT_CHARS: usize = 300;

pub(crate) async fn check(application: Application, way: Way) -> Result<()> {
    let server = Server::start().await?;
    let expected = run(application, &Target::of_server(&server)).await.context("on one server")?;
    ensure!(expected.contains(MARK), "the site does not show its content:\n{expected}");
    drop(server);

    let yaml = way.yaml(application).await?;
    let cluster = UpCluster::start(&[], Some(&yaml)).await?;
    let found = run(application, &Target::of_cluster(&cluster)).await.context("on shards")?;
    if found != expected {
        let same = found.chars().zip(expected.chars()).take_while(|(a, b)| a == b).count();
        let [found, expected] = [found, expected].map(|text| {
            let rest = text.chars().skip(same.saturating_sub(CONTEXT_CHARS));
            rest.take(2 * CONTEXT_CHARS).collect::<String>()
        });
        bail!("the output differs.\n--- on shards:\n{found}\n--- on one server:\n{expected}");
    }
    let spread = check_placement(&cluster, &yaml, application.database()).await?;
    ensure!(spread > 0, "no table has rows on all shards");
    Ok(())
}

async fn run(application: Application, target: &Target) -> Result<String> {
    let folder = tempfile::tempdir()?;
    application.install(target, folder.path()).await?;
    application.exercise(target, folder.path()).await
}
