//! A benchmark target: an endpoint that clients connect to.

use super::data::TableName;
use anyhow::{Context, Result};
use mysql_async::{Opts, OptsBuilder};

/// A client endpoint and the processes behind it.
#[derive(Clone, Debug)]
pub struct Target {
    /// Name used in the results.
    pub name: String,
    /// Host name or IP address.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// Client user name.
    pub user: String,
    /// Client password; empty for none.
    pub password: String,
    /// The database that holds its tables.
    pub database: String,
    /// Process id of the proxy, if there is a local one.
    pub proxy: Option<u32>,
    /// Process ids of the database servers.
    pub servers: Vec<u32>,
    /// Identifies the target's tables; targets with equal values share them.
    pub tables: Tables,
}

/// How a target's tables are created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tables {
    /// Ordinary tables on one server.
    Plain,
    /// Sharded tables, in the Shardline cluster with this index.
    Shardline(usize),
    /// Spider tables, backed by tables on its backend servers.
    Spider,
    /// Ordinary tables, created through the external peer with this index.
    Foreign(usize),
}

impl Tables {
    /// Returns the text after the column list of CREATE TABLE, for the shard key `key`.
    pub fn suffix(self, table: &TableName, key: &str) -> String {
        match self {
            Self::Plain | Self::Foreign(_) => String::new(),
            Self::Shardline(_) => format!("SHARD BY HASH ({key})"),
            Self::Spider => super::spider::suffix(table, key),
        }
    }
}

impl Target {
    /// Returns the process id of the proxy.
    ///
    /// # Errors
    /// The target has no local proxy.
    pub fn proxy_pid(&self) -> Result<u32> {
        self.proxy.with_context(|| format!("{} has no local proxy process", self.name))
    }

    /// Returns connection options without a default database.
    pub fn options(&self) -> Opts {
        OptsBuilder::default()
            .ip_or_hostname(self.host.clone())
            .tcp_port(self.port)
            .prefer_socket(false)
            .user(Some(self.user.clone()))
            .pass(Some(self.password.clone()).filter(|password| !password.is_empty()))
            .into()
    }
}
