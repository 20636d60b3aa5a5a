//! The server settings that a backup's definitions depend on without showing them. They are stored beside
//! the manifest's own fields, where earlier releases ignore them.

use super::{manifest::Manifest, session::Session, target::Target};
use serde::{Deserialize, Serialize};
use shardline_admin::error::OperationError;
use shardline_codec::{default_collations::DefaultCollations, stopwords::Stopwords};

/// What to do about [`CollationChanges`].
const REMEDY: &str = "restore on the server version that the backup is from, or start MariaDB 11 with \
     that version's character_set_collations; --force restores these objects as they are";

/// Format 1 of those settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServerSettings {
    /// Whether the shards ran MariaDB.
    pub is_mariadb: bool,
    /// Their default collations.
    pub default_collations: DefaultCollations,
    /// The stopwords of each table, in the order of [`Manifest::tables`].
    pub stopwords: Vec<Option<Stopwords>>,
}

/// The content of a manifest's file.
#[derive(Serialize)]
struct ManifestFile<'a> {
    #[serde(flatten)]
    manifest: &'a Manifest,
    server_settings: ServerSettings,
}

#[derive(Deserialize)]
struct SettingsField {
    #[serde(default)]
    server_settings: ServerSettings,
}

impl Manifest {
    /// Writes it with the server settings.
    ///
    /// # Errors
    /// It cannot be serialized.
    pub fn to_json(&self) -> serde_json::Result<Vec<u8>> {
        let server_settings = ServerSettings {
            is_mariadb: self.is_mariadb,
            default_collations: self.default_collations.clone(),
            stopwords: self.tables.iter().map(|it| it.stopwords.clone()).collect(),
        };
        serde_json::to_vec_pretty(&ManifestFile { manifest: self, server_settings })
    }

    /// Reads it with the server settings, if it has them.
    ///
    /// # Errors
    /// The text is no manifest.
    pub fn from_json(text: &[u8]) -> serde_json::Result<Self> {
        let ServerSettings { is_mariadb, default_collations, stopwords } =
            serde_json::from_slice::<SettingsField>(text)?.server_settings;
        let mut manifest = Self { is_mariadb, default_collations, ..serde_json::from_slice(text)? };
        for (table, stopwords) in manifest.tables.iter_mut().zip(stopwords) {
            table.stopwords = stopwords;
        }
        Ok(manifest)
    }
}

pub(super) async fn default_collations(
    server: &mut Session,
) -> Result<DefaultCollations, OperationError> {
    Ok(DefaultCollations::of_rows(&server.texts(&DefaultCollations::query()).await?))
}

/// The objects of a backup that would compare strings differently in a cluster.
#[derive(Debug)]
pub struct CollationChanges {
    /// A note for each.
    pub notes: Vec<String>,
    /// Between the families, no setting avoids that.
    is_avoidable: bool,
}

impl CollationChanges {
    /// Finds them.
    ///
    /// # Errors
    /// A shard is unreachable.
    pub async fn find(manifest: &Manifest, target: &Target) -> Result<Self, OperationError> {
        let mut server = target.server(&target.catalog().await?, None).await?;
        let changed = manifest.default_collations.changes(&default_collations(&mut server).await?);
        let is_avoidable = server.is_mariadb().await? == manifest.is_mariadb;
        server.close().await;

        let tables = manifest.tables.iter().filter_map(|table| {
            Some((format!("TABLE {}", table.full_name()), changed.in_table(&table.create)?))
        });
        let programs = manifest
            .definitions
            .iter()
            .filter_map(|it| Some((it.label(), changed.in_program(it)?)));
        let note = |(object, reason)| {
            format!("{object} compares strings differently on these servers: {reason}")
        };
        Ok(Self { notes: tables.chain(programs).map(note).collect(), is_avoidable })
    }

    /// Fails if other servers or settings would keep the objects as they are.
    ///
    /// # Errors
    /// They would.
    pub fn refuse_avoidable(&self) -> Result<(), OperationError> {
        let Some(first) = self.notes.first().filter(|_| self.is_avoidable) else { return Ok(()) };
        let message =
            format!("nothing was changed: {first} ({} such objects); {REMEDY}", self.notes.len());
        Err(OperationError::precondition("collation", message))
    }
}

/// Returns a note for each restored table whose full-text indexes have other stopwords than before.
pub(super) async fn stopword_notes(
    manifest: &Manifest,
    target: &Target,
) -> Result<Vec<String>, OperationError> {
    let mut notes = Vec::new();
    for table in &manifest.tables {
        let Some(wanted) = &table.stopwords else { continue };
        let mut server = target.server(&target.catalog().await?, None).await?;
        let found = Stopwords::read(&mut server, &table.database, &table.name, &table.create).await;
        server.close().await;
        notes.extend(found.filter(|it| it != wanted).map(|found| {
            format!(
                "the full-text indexes of {} had {wanted}, and now have {found}; to change that, set \
                 innodb_ft_user_stopword_table and run ALTER TABLE .. FORCE",
                table.full_name()
            )
        }));
    }
    Ok(notes)
}
