//! Tests foreign keys to a broadcast table, whose rows every shard may have to compensate.

use super::Bank;
use anyhow::{Result, ensure};
use shardline_tests::{server::programs, sql};

#[tokio::test(flavor = "multi_thread")]
async fn nothing_stands_on_a_parent_or_a_gap_that_is_taken_back() -> Result<()> {
    let mut bank = Bank::start(&programs()?).await?;
    let mut client = bank.cluster.connect(0).await?;
    let ([first, ..], [second, third, ..]) = (&bank.keys[0][..], &bank.keys[1][..]) else {
        anyhow::bail!("too few keys")
    };
    let children = format!("INSERT INTO d.child VALUES ({first}, 1), ({second}, 2)");
    let new_child = format!("INSERT INTO d.child VALUES ({third}, 3)");
    let made = [
        "CREATE TABLE d.parent (id INT PRIMARY KEY) BROADCAST",
        "CREATE TABLE d.child (id BIGINT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES parent (id)) SHARD BY HASH (id) COLOCATE (t)",
        "INSERT INTO d.parent VALUES (1), (2)",
        &children,
    ];
    sql::run(&mut client, &made).await?;
    bank.set_faults(1, "commit.after_prepare=pause:500,commit.before_decide=error").await?;
    for (undone, meanwhile) in [
        ("INSERT INTO d.parent VALUES (3)", new_child.as_str()),
        ("DELETE FROM d.child", "DELETE FROM d.parent WHERE id = 2"),
    ] {
        bank.is_quiet().await?;
        let mut doomed = bank.cluster.connect(1).await?;
        let doomed = tokio::spawn(async move {
            sql::run(&mut doomed, &["BEGIN", undone]).await?;
            sql::error_of(&mut doomed, "COMMIT").await
        });
        bank.is_prepared().await?;
        // It gives up waiting, or finds what the other one has left.
        let number = sql::error_of(&mut client, meanwhile).await?;
        ensure!(matches!(number, 1205 | 1213 | 1451 | 1452), "{meanwhile}: {number}");
        doomed.await??;
    }
    bank.is_quiet().await?;
    let kept = "SELECT CONCAT(COUNT(*), '/', COUNT(parent.id)) FROM d.child LEFT JOIN d.parent ON parent.id = p";
    ensure!(sql::value(&mut client, kept).await? == "2/2");
    Ok(())
}
