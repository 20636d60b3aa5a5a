//! Compares MySQL's user-defined spatial reference systems, which the binlog follower does not copy.

use crate::{
    error::{ImportError, Result},
    link::Link,
    server::{Address, Server},
};
use shardline_binlog::Family;
use shardline_model::reference_systems::{ReferenceSystems, SETTING, missing};
use shardline_mysql::connection::Connection;

impl Server {
    /// Whether it is MySQL 8.0 or later.
    pub(crate) fn has_reference_systems(&self) -> bool {
        self.family() == Family::Mysql && self.release_series() >= 800
    }
}

impl Address {
    /// Reads those of each database server behind this address, which must be MySQL.
    pub(crate) async fn reference_systems(&self) -> Result<ReferenceSystems> {
        let mut systems = ReferenceSystems::default();
        for endpoint in &self.servers {
            let mut connection = Connection::open(endpoint).await.map_err(|it| self.failed(it))?;
            let rows = connection.one(&ReferenceSystems::query()).await;
            connection.quit();
            let values = rows.map_err(|it| self.failed(it))?.rows.into_iter().flatten().flatten();
            systems.add(values.map(|value| [String::from_utf8_lossy(&value).into_owned()]));
        }
        Ok(systems)
    }
}

impl Link {
    /// Fails if the target lacks one of the origin's, or defines it differently.
    pub(super) async fn refuse_missing_reference_systems(&mut self) -> Result<()> {
        if !self.origin.has_reference_systems() || !self.target.has_reference_systems() {
            return Ok(());
        }
        let origin = self.sides.reader(self.origin.side).reference_systems().await?;
        let target = self.sides.writer(self.target.side).reference_systems().await?;
        let ([_, wanted], [_, found]) = (origin.on_any_server(), target.on_every_server());
        let missing = missing(&wanted, &found).join(", ");
        if missing.is_empty() {
            return Ok(());
        }
        Err(ImportError::Blocked(format!(
            "the other side lacks the {SETTING} {missing}, or defines them differently; run CREATE OR \
             REPLACE SPATIAL REFERENCE SYSTEM on each of its primaries, or pass --force"
        )))
    }
}
