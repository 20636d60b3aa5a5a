//! The server settings that a backup's definitions depend on without showing them. They are stored beside
//! the manifest's own fields, where earlier releases ignore them.

use super::{manifest::Manifest, session::Session, target::Target};
use serde::{Deserialize, Serialize};
use shardline_admin::error::OperationError;
use shardline_codec::{
    built_in_functions, default_collations::DefaultCollations, stopwords::Stopwords,
};
use shardline_model::result_settings::{
    ChangedSetting, NAMED_ZONES_SQL, ResultSettings, UTC_OFFSETS_SQL,
};
use std::collections::BTreeSet;

const COLLATION_REMEDY: &str = "restore on the server version that the backup is from, or start MariaDB 11 \
     with that version's character_set_collations";
const FUNCTION_REMEDY: &str = "restore on the server version that the backup is from";

/// Format 1 of those settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServerSettings {
    /// Whether the shards ran MariaDB.
    pub is_mariadb: bool,
    /// Their default collations.
    pub default_collations: DefaultCollations,
    /// See [`Manifest::hidden_functions`].
    pub hidden_functions: BTreeSet<String>,
    /// Their other settings that affect results.
    pub result_settings: ResultSettings,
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
            hidden_functions: self.hidden_functions.clone(),
            result_settings: self.result_settings.clone(),
            stopwords: self.tables.iter().map(|it| it.stopwords.clone()).collect(),
        };
        serde_json::to_vec_pretty(&ManifestFile { manifest: self, server_settings })
    }

    /// Reads it with the server settings, if it has them.
    ///
    /// # Errors
    /// The text is no manifest.
    pub fn from_json(text: &[u8]) -> serde_json::Result<Self> {
        let ServerSettings {
            is_mariadb,
            default_collations,
            hidden_functions,
            result_settings,
            stopwords,
        } = serde_json::from_slice::<SettingsField>(text)?.server_settings;
        let mut manifest = Self {
            is_mariadb,
            default_collations,
            hidden_functions,
            result_settings,
            ..serde_json::from_slice(text)?
        };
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

pub(super) async fn result_settings(
    server: &mut Session,
) -> Result<ResultSettings, OperationError> {
    let mut rows = Vec::new();
    for query in [&ResultSettings::query(), NAMED_ZONES_SQL, UTC_OFFSETS_SQL] {
        rows.extend(server.texts(query).await?);
    }
    Ok(ResultSettings::of_rows(rows))
}

pub(super) async fn hidden_functions(
    server: &mut Session,
    manifest: &Manifest,
) -> Result<BTreeSet<String>, OperationError> {
    let functions = manifest.definitions.iter().filter(|it| it.kind == "FUNCTION");
    let names = functions.map(|it| it.name.clone()).collect();
    built_in_functions::hidden(server, &names, OperationError::server_number).await
}

/// The objects of a backup that would compute something else on a cluster's servers.
#[derive(Debug)]
pub struct ChangedObjects {
    /// A note for each whose strings get another collation.
    collations: Vec<String>,
    /// A note for each function whose name is built in on only one side.
    functions: Vec<String>,
    /// A note for each other setting that affects results.
    settings: Vec<String>,
    /// Between the families, no setting keeps the collations.
    is_same_family: bool,
    /// An earlier release has not recorded the servers' settings.
    is_certain: bool,
}

impl ChangedObjects {
    /// Finds them.
    ///
    /// # Errors
    /// A shard is unreachable.
    pub async fn find(manifest: &Manifest, target: &Target) -> Result<Self, OperationError> {
        let mut server = target.server(&target.catalog().await?, None).await?;
        let changed = manifest.default_collations.changes(&default_collations(&mut server).await?);
        let hidden = hidden_functions(&mut server, manifest).await?;
        let own = result_settings(&mut server).await?;
        let is_same_family = server.is_mariadb().await? == manifest.is_mariadb;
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
        let collations = tables.chain(programs).map(note).collect();

        let functions =
            manifest.definitions.iter().filter(|it| it.kind == "FUNCTION").filter_map(|it| {
                let name = it.name.to_lowercase();
                let reason =
                    match [&manifest.hidden_functions, &hidden].map(|all| all.contains(&name)) {
                        [false, true] => "is hidden by a built-in function or a keyword",
                        [true, false] => "is called in place of a built-in function",
                        _ => return None,
                    };
                Some(format!("{} {reason} on these servers", it.label()))
            });
        let is_certain = manifest.default_collations != DefaultCollations::default();
        let settings = manifest.result_settings.changes(&own).map(|it| {
            let ChangedSetting { name, old, new } = it;
            format!(
                "queries and stored programs may give other results: the backup's servers had \
                 {name} '{old}', and these have '{new}'"
            )
        });
        let (functions, settings) = (functions.collect(), settings.collect());
        Ok(Self { collations, functions, settings, is_same_family, is_certain })
    }

    /// Fails if other servers or settings would keep the objects as they are.
    ///
    /// # Errors
    /// They would.
    pub fn refuse_avoidable(&self) -> Result<(), OperationError> {
        let (code, notes, remedy) = if self.is_same_family && !self.collations.is_empty() {
            ("collation", &self.collations, COLLATION_REMEDY)
        } else if self.is_certain && !self.functions.is_empty() {
            ("function", &self.functions, FUNCTION_REMEDY)
        } else {
            return Ok(());
        };
        let message = format!(
            "nothing was changed: {} ({} such objects); {remedy}; --force restores these objects as they are",
            notes[0],
            notes.len()
        );
        Err(OperationError::precondition(code, message))
    }

    /// Returns a note for each.
    pub fn into_notes(self) -> Vec<String> {
        [self.collations, self.functions, self.settings].concat()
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
