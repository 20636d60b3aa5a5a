//! An application on one plain server: its dump, and what a restore of it must contain.

use crate::{
    application::Application, client::Target, contents::Contents, generator, writes::Writes,
};
use anyhow::{Context, Result, anyhow};
use shardline_config::TableSpec;
use shardline_local::settings::ServerTuning;
use shardline_tests::{Server, sql};
use std::collections::BTreeMap;
use tokio::sync::OnceCell;

/// What is kept of the server, which the tests of one application share.
pub(crate) struct Original {
    pub(crate) dump: Vec<u8>,
    pub(crate) contents: Contents,
    pub(crate) writes: Writes,
    /// The columns of each primary key, by table.
    pub(crate) primary_keys: BTreeMap<String, Vec<String>>,
}

impl Original {
    /// Installs, fills and dumps an application, once in each run.
    pub(crate) async fn of(application: Application) -> Result<&'static Self> {
        static ALL: [OnceCell<Original>; 5] = [const { OnceCell::const_new() }; 5];
        let original = ALL[application as usize].get_or_try_init(|| Self::create(application));
        original.await.with_context(|| format!("preparing {application:?} on one server"))
    }

    async fn create(application: Application) -> Result<Self> {
        let server = Server::start_with(ServerTuning::default(), 1).await?;
        let (target, database) = (Target::of_server(&server), application.database());
        application.install(&target, server.folder()).await?;
        let mut connection = server.connect().await?;
        sql::run(&mut connection, &[format!("USE {database}")]).await?;
        let rules = parse_rules(&application.rules()?, database)?;
        generator::fill(&mut connection, &rules.keys().map(String::as_str).collect()).await?;
        let query = "SELECT TABLE_NAME, COLUMN_NAME FROM information_schema.STATISTICS \
             WHERE TABLE_SCHEMA = DATABASE() AND INDEX_NAME = 'PRIMARY' ORDER BY SEQ_IN_INDEX";
        let mut primary_keys: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for row in sql::rows(&mut connection, query).await? {
            primary_keys.entry(row[0].clone()).or_default().push(row[1].clone());
        }
        let contents = Contents::read(&mut connection).await?;
        let dump = target.dump(database).await?;
        Ok(Self { dump, contents, writes: Writes::record(&mut connection).await?, primary_keys })
    }
}

/// Returns the rules of a `cluster.yaml` for a database, by table. There must be some.
pub(crate) fn parse_rules(yaml: &str, database: &str) -> Result<BTreeMap<String, TableSpec>> {
    let file =
        shardline_config::parse(yaml, |_| None).map_err(|it| anyhow!("{it:?} in\n{yaml}"))?;
    let spec = file.databases.get(database).with_context(|| format!("no rules in\n{yaml}"))?;
    Ok(spec.value.tables.iter().map(|(name, rule)| (name.clone(), rule.value.clone())).collect())
}
