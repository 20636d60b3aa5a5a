//! Stores which accounts follow an import's source. They are spread over several catalog records,
//! because a record's size is limited.

use super::ImportedAccount;
use crate::{
    Importer,
    error::{ImportError, Result},
    job,
};
use shardline_model::{
    catalog::Catalog,
    change::Change,
    id::Epoch,
    import::{ACCOUNTS, accounts_record},
};
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64;

const PARTS: u64 = 16;

/// The accounts by their keys in the catalog.
pub(super) type ImportedAccounts = BTreeMap<String, ImportedAccount>;

fn read_part(catalog: &Catalog, name: &str) -> Result<(ImportedAccounts, Option<Epoch>)> {
    let Some(record) = catalog.records.get(ACCOUNTS).and_then(|all| all.get(name)) else {
        return Ok(Default::default());
    };
    let accounts = serde_json::from_str(&record.text)
        .map_err(|error| ImportError::Metadata(format!("record {ACCOUNTS} {name}: {error}")))?;
    Ok((accounts, Some(record.version)))
}

/// Whether the accounts have ever been saved.
pub(super) fn exists(catalog: &Catalog, import: u32) -> Result<bool> {
    Ok(read_part(catalog, &accounts_record(import, 0))?.1.is_some())
}

pub(super) fn load(catalog: &Catalog, import: u32) -> Result<ImportedAccounts> {
    let mut all = ImportedAccounts::new();
    for part in 0..PARTS {
        all.extend(read_part(catalog, &accounts_record(import, part))?.0);
    }
    Ok(all)
}

/// Writes the records that differ. The first one always exists, and is written last.
pub(super) async fn save(importer: &Importer, import: u32, all: &ImportedAccounts) -> Result<()> {
    let catalog = importer.fresh_catalog().await?;
    for part in (0..PARTS).rev() {
        let name = accounts_record(import, part);
        let (stored, version) = read_part(&catalog, &name)?;
        let own = all.iter().filter(|(key, _)| xxh3_64(key.as_bytes()) % PARTS == part);
        if own.clone().ne(&stored) || (part == 0 && version.is_none()) {
            let change = job::put(ACCOUNTS, name, version, &BTreeMap::from_iter(own));
            importer.meta.propose(change).await?;
        }
    }
    Ok(())
}

/// Removes the records of an import that has ended.
pub(crate) async fn forget(importer: &Importer, import: u32) -> Result<()> {
    let catalog = importer.fresh_catalog().await?;
    for name in (0..PARTS).map(|part| accounts_record(import, part)) {
        if let (_, Some(from)) = read_part(&catalog, &name)? {
            importer.meta.propose(Change::DropRecord { kind: ACCOUNTS.into(), name, from }).await?;
        }
    }
    Ok(())
}
