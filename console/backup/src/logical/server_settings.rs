//! The server settings that a backup's definitions depend on without showing them. They are stored beside
//! the manifest's own fields, where earlier releases ignore them.

use super::{
    manifest::Manifest, progress::Progress, session::Session, store::StoredBackup, target::Target,
    typed_json,
};
use serde::{Deserialize, Serialize};
use shardline_admin::error::OperationError;
use shardline_binlog::Family;
use shardline_codec::{
    built_in_functions,
    default_collations::{DefaultCollations, collation_names},
    other_family,
    stopwords::Stopwords,
};
use shardline_model::reference_systems::ReferenceSystems;
use shardline_model::result_settings::{
    ChangedSetting, NAMED_ZONES_SQL, ResultSettings, UTC_OFFSETS_SQL,
};
use shardline_model::sql::quote_identifier;
use shardline_model::{er, id::ShardId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

const COLLATION_REMEDY: &str = "restore on the server version that the backup is from, or start MariaDB 11 \
     with that version's character_set_collations";
const VERSION_REMEDY: &str = "restore on the server version that the backup is from";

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
    /// Returns the family of the target's servers, if the backup is known to be from the other one.
    pub(super) fn other_family(&self, is_mariadb: bool) -> Option<Family> {
        let is_known = self.default_collations != DefaultCollations::default();
        let family = if is_mariadb { Family::Mariadb } else { Family::Mysql };
        (is_known && self.is_mariadb != is_mariadb).then_some(family)
    }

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

/// Reads the first server's variables, and the reference systems of all, of which `pick` makes a setting.
pub(super) async fn result_settings(
    servers: &mut BTreeMap<ShardId, Session>,
    pick: fn(&ReferenceSystems) -> [String; 2],
) -> Result<ResultSettings, OperationError> {
    let Some(first) = servers.values_mut().next() else { return Ok(ResultSettings::default()) };
    let mut rows = Vec::new();
    for query in [&ResultSettings::query(), NAMED_ZONES_SQL, UTC_OFFSETS_SQL] {
        rows.extend(first.texts(query).await?);
    }
    if !first.is_mariadb().await? {
        let mut systems = ReferenceSystems::default();
        for server in servers.values_mut() {
            systems.add(server.texts(&ReferenceSystems::query()).await?);
        }
        rows.push(pick(&systems).into());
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
    /// A note for each that these servers would reject, or evaluate differently.
    behaviors: Vec<String>,
    /// A note for each other setting that affects results, and each property that a table loses.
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
    /// A shard is unreachable, or a file is damaged.
    pub async fn find(
        kept: &Arc<StoredBackup>,
        target: &Target,
        progress: &Arc<Progress>,
    ) -> Result<Self, OperationError> {
        let manifest = &kept.manifest;
        let catalog = target.catalog().await?;
        let mut servers = target.servers(&catalog).await?;
        let own = result_settings(&mut servers, ReferenceSystems::on_every_server).await?;
        for server in servers.into_values() {
            server.close().await;
        }

        let mut server = target.server(&catalog, None).await?;
        let changed = manifest.default_collations.changes(&default_collations(&mut server).await?);
        let hidden = hidden_functions(&mut server, manifest).await?;
        let is_mariadb = server.is_mariadb().await?;
        let is_same_family = is_mariadb == manifest.is_mariadb;
        let unknown = unknown_collations(&mut server, manifest).await;
        server.close().await;
        let unknown = unknown?;
        refuse_unknown_collations(manifest, &unknown)?;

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
        let (functions, mut settings) = (functions.collect(), Vec::from_iter(settings));
        let mut behaviors = programs_with_collations(manifest, &unknown);
        if let Some(family) = manifest.other_family(is_mariadb) {
            behaviors.extend(changed_behaviors(manifest, family));
            if family == Family::Mariadb {
                behaviors.extend(typed_json::notes(kept, progress).await?);
            }
            settings.extend(lost_properties(manifest, family));
            settings.push(format!(
                "{}; only MySQL rounds fractional seconds by default; test the application",
                other_family::DIFFERENCES
            ));
        }
        Ok(Self { collations, functions, behaviors, settings, is_same_family, is_certain })
    }

    /// Fails if other servers or settings would keep the objects as they are.
    ///
    /// # Errors
    /// They would.
    pub fn refuse_avoidable(&self) -> Result<(), OperationError> {
        let (code, notes, remedy) = if self.is_same_family && !self.collations.is_empty() {
            ("collation", &self.collations, COLLATION_REMEDY)
        } else if self.is_certain && !self.functions.is_empty() {
            ("function", &self.functions, VERSION_REMEDY)
        } else if !self.behaviors.is_empty() {
            ("behavior", &self.behaviors, VERSION_REMEDY)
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
        [self.collations, self.functions, self.behaviors, self.settings].concat()
    }
}

fn changed_behaviors(manifest: &Manifest, family: Family) -> Vec<String> {
    let tables =
        manifest.tables.iter().map(|it| (format!("TABLE {}", it.full_name()), &it.create, ""));
    let programs = manifest
        .definitions
        .iter()
        .map(|it| (it.label(), &it.create, it.settings.as_ref().map_or("", |it| &it.sql_mode)));
    let notes = tables.chain(programs).filter_map(|(label, create, sql_mode)| {
        let reason = other_family::changed_behavior(create, sql_mode, family)?;
        Some(format!("{label} behaves differently on these servers: {reason}"))
    });
    notes.collect()
}

fn lost_properties(manifest: &Manifest, family: Family) -> impl Iterator<Item = String> {
    manifest.tables.iter().flat_map(move |table| {
        let lost = other_family::lost_properties(&table.create, family).into_iter();
        lost.map(|it| format!("on these servers, TABLE {} loses {it}", table.full_name()))
    })
}

/// Returns each database and table with the collations that it names.
fn named_collations(manifest: &Manifest) -> impl Iterator<Item = (String, Vec<String>)> {
    let databases =
        manifest.databases.iter().map(|it| (format!("database {}", it.name), &it.create));
    let tables = manifest.tables.iter().map(|it| (format!("table {}", it.full_name()), &it.create));
    databases.chain(tables).map(|(label, create)| (label, collation_names(create)))
}

/// Returns the collations of the backup's objects that the server lacks.
async fn unknown_collations(
    server: &mut Session,
    manifest: &Manifest,
) -> Result<BTreeSet<String>, OperationError> {
    let settings = manifest.definitions.iter().filter_map(|it| it.settings.as_ref());
    let mut names = BTreeSet::from_iter(named_collations(manifest).flat_map(|(_, names)| names));
    names.extend(settings.map(|it| it.collation.clone()).filter(|it| !it.is_empty()));

    let mut unknown = BTreeSet::new();
    for name in names {
        let probe = server.run(&format!("DO '' COLLATE {}", quote_identifier(&name))).await;
        if probe.is_err_and(|it| it.server_number() == Some(er::UNKNOWN_COLLATION)) {
            unknown.insert(name);
        }
    }
    Ok(unknown)
}

fn refuse_unknown_collations(
    manifest: &Manifest,
    unknown: &BTreeSet<String>,
) -> Result<(), OperationError> {
    for (label, names) in named_collations(manifest) {
        if let Some(name) = names.iter().find(|it| unknown.contains(*it)) {
            let message = format!(
                "nothing was changed: {label} has the collation {name}, which these servers lack"
            );
            return Err(OperationError::precondition("collation", message).hint(VERSION_REMEDY));
        }
    }
    Ok(())
}

/// Returns a note for each view or stored program whose session had one of these collations.
fn programs_with_collations(manifest: &Manifest, unknown: &BTreeSet<String>) -> Vec<String> {
    let notes = manifest.definitions.iter().filter_map(|it| {
        let name = unknown.get(&it.settings.as_ref()?.collation)?;
        Some(format!("{} has the collation {name}, which these servers lack", it.label()))
    });
    notes.collect()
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
