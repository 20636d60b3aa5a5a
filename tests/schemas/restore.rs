//! Restores a dump through Shardline, sharded in one of four ways. No statement may be refused, the
//! contents must equal one server's, and the tables must really be sharded.

use crate::{
    application::Application,
    client::Target,
    contents::Contents,
    original::{Original, parse_rules},
};
use anyhow::{Context, Result, anyhow, ensure};
use shardline_config::{clause, notation::scalar};
use shardline_model::{catalog::TableKind, sql::quote_identifier};
use shardline_tests::{UpCluster, rows, sql, up::run_shardline};
use std::{collections::BTreeMap, fs};

const NO_RULES: &str = "apiVersion: shardline/v1\nshards: 3\n";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    /// The rules in `rules/` apply as the dump creates the tables.
    Rules,
    /// The dump is restored into single tables, and `ALTER TABLE` then applies those rules.
    AlterTable,
    /// `shardline advise` proposes the rules.
    Advice,
    /// Every table that has a primary key is sharded by it.
    PrimaryKeys,
}

impl Way {
    /// Returns the `cluster.yaml` that describes the sharding.
    pub(crate) async fn yaml(self, application: Application) -> Result<String> {
        match self {
            Self::Rules | Self::AlterTable => application.rules(),
            Self::Advice => {
                let dump = tempfile::NamedTempFile::new()?;
                fs::write(&dump, &Original::of(application).await?.dump)?;
                let output = run_shardline(["advise".as_ref(), dump.path().as_os_str()]).await?;
                ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
                Ok(String::from_utf8(output.stdout)?)
            }
            Self::PrimaryKeys => {
                let database = application.database();
                let mut yaml = format!(
                    "{NO_RULES}databases:\n  {database}:\n    create: false\n    tables:\n"
                );
                for (table, columns) in &Original::of(application).await?.primary_keys {
                    let key = scalar(&format!("hash({})", columns.join(", ")));
                    yaml += &format!("      {}: {{shard_by: {key}}}\n", scalar(table));
                }
                Ok(yaml)
            }
        }
    }
}

pub(crate) async fn check(application: Application, way: Way) -> Result<()> {
    let (original, database) = (Original::of(application).await?, application.database());
    let yaml = way.yaml(application).await?;
    let first = if way == Way::AlterTable { NO_RULES } else { &yaml };
    let cluster = UpCluster::start(&[], Some(first)).await?;
    let (target, script) = (Target::of_cluster(&cluster), tempfile::NamedTempFile::new()?);
    fs::write(&script, &original.dump)?;
    let mut refused = target.source(script.path(), None).await?;
    if way == Way::AlterTable {
        fs::write(&script, alter_statements(&yaml, database)?)?;
        refused.extend(target.source(script.path(), Some(database)).await?);
    }
    ensure!(
        refused.is_empty(),
        "{} statements were refused:\n{}",
        refused.len(),
        refused.join("\n")
    );

    let mut connection = cluster.connect().await?;
    sql::run(&mut connection, &[format!("USE {database}")]).await?;
    let differences = Contents::read(&mut connection).await?.differences(&original.contents);
    ensure!(differences.is_empty(), "the contents differ:\n{}", differences.join("\n"));
    let spread = check_placement(&cluster, &yaml, database).await?;
    ensure!(spread > 0, "no table has rows on all shards by these rules:\n{yaml}");

    let differences = original.writes.replay(&mut connection).await?;
    ensure!(differences.is_empty(), "writes after the restore differ:\n{}", differences.join("\n"));
    check_placement(&cluster, &yaml, database).await?;
    Ok(())
}

/// Writes the rules as statements, those that others are colocated with first.
fn alter_statements(yaml: &str, database: &str) -> Result<String> {
    let mut rules: Vec<_> = parse_rules(yaml, database)?.into_iter().collect();
    rules.sort_by_key(|(_, rule)| rule.colocate.is_some());
    let statement = |(table, rule)| {
        let clause = clause::render(rule).map_err(|why| anyhow!(why))?;
        Ok(format!("ALTER TABLE {} {clause};\n", quote_identifier(table)))
    };
    rules.iter().map(|(table, rule)| (table.as_str(), rule)).map(statement).collect()
}

/// Checks that each table has the type of its rule, and each row is on the shard that owns it.
/// Returns the number of sharded tables that have rows on all shards.
pub(crate) async fn check_placement(
    cluster: &UpCluster,
    yaml: &str,
    database: &str,
) -> Result<usize> {
    let catalog = cluster.catalog().await?;
    let mut shards = BTreeMap::new();
    for shard in catalog.shards.values() {
        shards.insert(shard.name.clone(), cluster.connect_shard(&shard.name).await?);
    }
    let mut spread = 0;
    for (name, rule) in parse_rules(yaml, database)? {
        let table = catalog.table(database, &name).with_context(|| format!("no table {name}"))?;
        if rule.broadcast {
            ensure!(table.kind == TableKind::Broadcast, "{name} is {:?}", table.kind);
            continue;
        }
        let key = format!("hash({})", table.key_column_names().join(", "));
        ensure!(Some(&key) == rule.shard_by.as_ref(), "{name} is sharded by {key}");
        let found = rows::check(&catalog, &mut shards, database, &name).await;
        spread += usize::from(
            found.with_context(|| format!("table {name}"))?.shards_used() == shards.len(),
        );
    }
    Ok(spread)
}
