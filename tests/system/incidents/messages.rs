//! What an operator is told: messages in Chinese, and where backups are.

use super::{items, run, shop};
use crate::api::http::Caller;
use anyhow::{Context, Result, ensure};
use shardline_tests::UpCluster;

#[tokio::test(flavor = "multi_thread")]
async fn errors_are_in_the_language_that_is_asked_for() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "1"], None).await?;
    for (language, message) in [("zh-CN", "无法排空 s1"), ("en, zh;q=0.5", "cannot drain s1")] {
        let caller = Caller::local(&cluster)?.with(&format!("Accept-Language: {language}"));
        let problem =
            caller.call(cluster.console_port(), "POST /shards/s1:drain", "{}").await?.json()?;
        ensure!(problem["message"].as_str().is_some_and(|it| it.starts_with(message)), "{problem}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_are_found_after_the_cluster_directory_has_moved() -> Result<()> {
    let (mut old, _root, _app) = shop().await?;
    run(&old, "backup create").await?;
    let mut new = UpCluster::start(&["--shards", "1"], None).await?;
    tokio::try_join!(old.stop(), new.stop())?;
    std::fs::remove_dir_all(new.dir())?;
    std::fs::rename(old.dir(), new.dir())?;
    new.restart(&[]).await?;
    let backup = items(&new, "backup list").await?.pop().context("a backup")?;
    ensure!(backup["place"] == *new.dir().join("backups").to_string_lossy(), "{backup}");
    run(&new, &format!("backup verify {}", backup["id"].as_str().context("an id")?)).await.map(drop)
}
