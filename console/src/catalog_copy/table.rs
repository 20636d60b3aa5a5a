//! The table `_shardline.catalog_copy`: a snapshot of the catalog, and the changes after it.
//!
//! An entry leads from epoch `base` to `epoch`; a snapshot has base 0. Its parts are written in
//! order, and it counts once the last one exists. All proxies derive the same parts for an entry, so
//! they need no lock. Each part is encrypted with the backend password, and the entries of each
//! password form their own chain.

use shardline_admin::{
    error::OperationError,
    secret,
    server::{RowValues, Server, number},
};
use shardline_base::chain;
use shardline_meta_client::codec::{Encoded, Message};
use shardline_model::{
    catalog::Catalog, change::Change, id::Epoch, sql::quote_string, version::ClusterVersion,
};
use shardline_wire::auth::sealed::{seal_bytes, unseal_bytes};
use std::{collections::BTreeMap, sync::Arc};

/// Creates the table.
pub(crate) const CREATE: &str = "CREATE TABLE IF NOT EXISTS _shardline.catalog_copy (\
     cluster VARBINARY(64) NOT NULL, epoch BIGINT UNSIGNED NOT NULL, \
     base BIGINT UNSIGNED NOT NULL, key_id VARBINARY(16) NOT NULL, part INT UNSIGNED NOT NULL, \
     is_last TINYINT UNSIGNED NOT NULL, entry_bytes BIGINT UNSIGNED NOT NULL, \
     body MEDIUMBLOB NOT NULL, PRIMARY KEY (cluster, epoch, base, key_id, part)) ENGINE=InnoDB";
/// Drops the table.
pub(crate) const DROP: &str = "DROP TABLE IF EXISTS _shardline.catalog_copy";
/// The backend account overrides `read_only`, so every write has this condition.
const IS_WRITABLE: &str = "CONCAT(@@global.read_only) IN ('0', 'OFF')";
/// Size of a part before encryption. Its statement fits a `max_allowed_packet` of 1 MiB.
const PART_BYTES: usize = 256 << 10;
/// A new snapshot replaces this many entries if they are larger than the old one.
const ENTRIES_MIN: u64 = 128;
/// A new snapshot replaces this many entries in any case.
const ENTRIES_MAX: u64 = 4_096;

/// Whether a server has this table of `_shardline`.
pub(crate) async fn exists(server: &mut Server, table: &str) -> Result<bool, OperationError> {
    let sql = format!(
        "SELECT 1 FROM information_schema.tables \
         WHERE table_schema = '_shardline' AND table_name = '{table}'"
    );
    Ok(!server.rows(&sql).await?.is_empty())
}

/// Whether `read_only` is off.
pub(crate) async fn is_writable(server: &mut Server) -> Result<bool, OperationError> {
    Ok(!server.rows(&format!("SELECT 1 FROM DUAL WHERE {IS_WRITABLE}")).await?.is_empty())
}

/// Returns the newest epoch of each cluster that has a copy on a server.
pub(crate) async fn list(server: &mut Server) -> Result<BTreeMap<String, Epoch>, OperationError> {
    if !exists(server, "catalog_copy").await? {
        return Ok(BTreeMap::new());
    }
    let sql =
        "SELECT cluster, MAX(epoch) FROM _shardline.catalog_copy WHERE is_last GROUP BY cluster";
    let rows = server.texts(sql).await?;
    Ok(rows
        .iter()
        .filter_map(|row| Some((row.first()?.clone(), Epoch(number(row.get(1)?)))))
        .collect())
}

/// The end of a chain.
#[derive(Clone, Copy, Debug)]
pub(super) struct ChainHead {
    /// Its newest epoch; `None` if it has no snapshot.
    pub(super) epoch: Option<Epoch>,
    /// Whether a new snapshot should replace it.
    pub(super) is_long: bool,
}

/// The rows of one cluster.
pub(crate) struct CopyTable {
    /// SQL literals.
    cluster: String,
    key_id: String,
    secret: String,
}

impl CopyTable {
    pub(crate) fn new(cluster: &str, password: &str) -> Self {
        let secret = format!("{cluster} {password}");
        let key_id = secret::hex(&secret::hash(&format!("key id {secret}"))[..8]);
        Self { cluster: quote_string(cluster), key_id: quote_string(&key_id), secret }
    }

    /// The `FROM` and `WHERE` clauses for this password's chain.
    fn own_rows(&self) -> String {
        format!(
            "FROM _shardline.catalog_copy WHERE cluster = {} AND key_id = {}",
            self.cluster, self.key_id
        )
    }

    /// Returns the newest epoch that any proxy has begun to write.
    pub(super) async fn newest(&self, server: &mut Server) -> Result<Epoch, OperationError> {
        let sql = format!(
            "SELECT MAX(epoch) FROM _shardline.catalog_copy WHERE cluster = {}",
            self.cluster
        );
        Ok(Epoch(number(&server.texts(&sql).await?.concat().concat())))
    }

    pub(super) async fn head(&self, server: &mut Server) -> Result<ChainHead, OperationError> {
        let sql = format!(
            "SELECT MAX(epoch), COUNT(*), SUM(IF(base = 0, entry_bytes, 0)), \
             SUM(IF(base = 0, 0, entry_bytes)) {} AND is_last",
            self.own_rows()
        );
        let row = server.texts(&sql).await?.concat();
        let [epoch, entries, snapshot_bytes, change_bytes] =
            [0, 1, 2, 3].map(|at| row.get(at).map_or(0, |text| number(text)));
        Ok(ChainHead {
            epoch: (snapshot_bytes > 0).then_some(Epoch(epoch)),
            is_long: entries >= ENTRIES_MAX
                || (entries >= ENTRIES_MIN && change_bytes > snapshot_bytes),
        })
    }

    /// Writes the entry that leads from `base` to `epoch`.
    pub(super) async fn append(
        &self,
        server: &mut Server,
        (base, epoch): (Epoch, Epoch),
        items: &[Arc<Encoded>],
    ) -> Result<(), OperationError> {
        let mut bytes = Vec::new();
        for item in items {
            bytes.extend(item.version.0.to_le_bytes());
            bytes.extend((item.bytes.len() as u64).to_le_bytes());
            bytes.extend(&item.bytes);
        }
        let (Self { cluster, key_id, secret }, length) = (self, bytes.len());
        for (part, plain) in bytes.chunks(PART_BYTES).enumerate() {
            let body = seal_bytes(plain, secret).map_err(|error| failed(&error))?;
            let is_last = (part + 1) * PART_BYTES >= length;
            let sql = format!(
                "INSERT IGNORE INTO _shardline.catalog_copy SELECT {cluster}, {}, {}, {key_id}, \
                 {part}, {is_last}, {length}, x'{body}' FROM DUAL WHERE {IS_WRITABLE}",
                epoch.0, base.0
            );
            server.run(&sql).await?;
            let written = format!(
                "SELECT 1 {} AND (epoch = {1} AND base = {2} AND part = {part} \
                 OR epoch > {1} AND base = 0 AND is_last)",
                self.own_rows(),
                epoch.0,
                base.0
            );
            if server.rows(&written).await?.is_empty() {
                return Err(read_only());
            }
        }
        Ok(())
    }

    /// Writes a snapshot, and only then deletes the cluster's older entries.
    pub(super) async fn replace(
        &self,
        server: &mut Server,
        catalog: Arc<Catalog>,
    ) -> Result<(), OperationError> {
        let epoch = catalog.epoch;
        let encoded = tokio::task::spawn_blocking(move || catalog.encode()).await;
        let encoded = encoded.map_err(|error| failed(&error))?.map_err(|error| failed(&error))?;
        self.append(server, (Epoch(0), epoch), &[Arc::new(encoded)]).await?;
        let sql = format!(
            "DELETE FROM _shardline.catalog_copy WHERE cluster = {} AND epoch < {} AND {IS_WRITABLE}",
            self.cluster, epoch.0
        );
        server.run(&sql).await
    }

    /// Reads the newest catalog.
    pub(crate) async fn read(&self, server: &mut Server) -> Result<Catalog, OperationError> {
        self.decode(self.fetch(server).await?)
    }

    /// Reads the rows for [`Self::decode`].
    pub(super) async fn fetch(
        &self,
        server: &mut Server,
    ) -> Result<Vec<RowValues>, OperationError> {
        let own = self.own_rows();
        let sql = format!(
            "SELECT epoch, base, is_last, body {own} AND epoch >= \
             (SELECT MAX(epoch) {own} AND base = 0 AND is_last) ORDER BY epoch, base, part"
        );
        server.rows(&sql).await
    }

    pub(super) fn decode(&self, rows: Vec<RowValues>) -> Result<Catalog, OperationError> {
        let (mut catalog, mut entry, mut bytes) = (None, (0, 0), Vec::new());
        for mut row in rows {
            let body = row.pop().flatten().and_then(|body| unseal_bytes(body, &self.secret));
            let [epoch, base, is_last] = [0, 1, 2].map(|at| {
                row.get(at)
                    .and_then(Option::as_deref)
                    .map_or(0, |it| number(&String::from_utf8_lossy(it)))
            });
            if std::mem::replace(&mut entry, (base, epoch)) != (base, epoch) {
                bytes.clear();
            }
            bytes.extend(body.ok_or_else(damaged)?);
            if is_last == 1 {
                catalog = Some(apply(catalog, base, &bytes)?);
            }
        }
        catalog.ok_or_else(|| {
            OperationError::failed("catalog_copy", "it was written with another backend password")
        })
    }
}

/// Applies an entry. Entries of different proxies may overlap.
fn apply(
    mut catalog: Option<Catalog>,
    base: u64,
    mut bytes: &[u8],
) -> Result<Catalog, OperationError> {
    let mut before = base;
    while !bytes.is_empty() {
        let (version, item) = take_item(&mut bytes).ok_or_else(damaged)?;
        match &mut catalog {
            _ if base == 0 => {
                catalog = Some(Catalog::decode(version, item).map_err(|it| failed(&it))?)
            }
            Some(catalog) if catalog.epoch.0 == before => {
                let change = Change::decode(version, item).map_err(|error| failed(&error))?;
                catalog.apply(&change).map_err(|error| failed(&error))?;
            }
            Some(catalog) if catalog.epoch.0 > before => {}
            Some(_) | None => return Err(damaged()),
        }
        before += 1;
    }
    catalog.ok_or_else(damaged)
}

fn take_item<'a>(bytes: &mut &'a [u8]) -> Option<(ClusterVersion, &'a [u8])> {
    let version = u32::from_le_bytes(bytes.split_off(..4)?.try_into().ok()?);
    let length = u64::from_le_bytes(bytes.split_off(..8)?.try_into().ok()?);
    Some((ClusterVersion(version), bytes.split_off(..usize::try_from(length).ok()?)?))
}

pub(super) fn read_only() -> OperationError {
    OperationError::unavailable("catalog_copy", "the primary is read-only")
}

fn damaged() -> OperationError {
    OperationError::failed("catalog_copy", "its rows are damaged or incomplete")
}

fn failed(error: &dyn std::error::Error) -> OperationError {
    OperationError::failed("catalog_copy", chain(error))
}
