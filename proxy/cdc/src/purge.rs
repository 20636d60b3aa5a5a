//! `PURGE BINARY LOGS`.

use crate::{CdcError, ClusterBinlog, store::Store};
use shardline_model::import::Side;

/// Which files to purge. The current one always stays.
#[derive(Clone, Debug)]
pub enum PurgeBound {
    /// Those before the file with this name.
    To(String),
    /// Those that were closed before this Unix time.
    Before(u64),
}

impl ClusterBinlog {
    /// Deletes the oldest files, up to the first that a connected reader needs. Returns false if the bound names no file.
    ///
    /// # Errors
    /// The store is unavailable, or an import needs the files.
    pub async fn purge(&self, bound: &PurgeBound) -> Result<bool, CdcError> {
        let settings = self.settings().ok_or_else(CdcError::disabled)?;
        if settings.moves_to.is_some() {
            return Err(CdcError::Unavailable("it is being moved to another shard; retry".into()));
        }
        let cut_over = self.meta.catalog().import_routes().find(|it| it.0.serving == Side::Cluster);
        if let Some((route, _)) = cut_over {
            return Err(CdcError::Invalid(format!(
                "the rollback of import {} depends on it; finish that import first",
                route.id
            )));
        }

        let status = self.status().await?;
        let closed = &status.files[..status.files.len().saturating_sub(1)];
        let count = match bound {
            PurgeBound::Before(unix_s) => {
                closed.iter().take_while(|it| it.unix_s < *unix_s).count()
            }
            PurgeBound::To(name) => {
                let number = status.identity.file_number(name);
                let found = status.files.iter().position(|it| Some(it.number) == number);
                let Some(count) = found else { return Ok(false) };
                count
            }
        };
        let mut store = Store::open(self, settings.id, settings.shard).await?;
        for file in &closed[..count] {
            if store.has_reader(file.number).await? {
                break;
            }
            while !store.purge(file.number).await? {}
        }
        Ok(true)
    }
}
