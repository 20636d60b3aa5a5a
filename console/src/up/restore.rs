//! Point-in-time recovery into a new local cluster. The servers are loaded from an archive before
//! anything else can use them, and the metadata service gets the catalog of that time.

use crate::catalog_copy::{sequences, table};
use shardline_admin::{
    exit::{ExitReason, Failure},
    server::Server,
    server_defaults,
};
use shardline_backup::archive::restore::{
    RecoveryPlan, RestoreTarget, read_incarnations, relocate_catalog,
};
use shardline_backup::archive::{lifted_constraints::block_tables, shard_load::Leftovers};
use shardline_backup::logical::losses::history_partitions_note;
use shardline_backup::server_dump::{checksum::difference_note, environment::variables};
use shardline_base::chain;
use shardline_config::{Seed, SharedSettings};
use shardline_local::{
    Account, ServerBinaries,
    directory::{ClusterDir, ClusterDirState, LOWER_CASE_NAMES, RECOVERED_OPTIONS},
};
use shardline_meta_client::MetaClient;
use shardline_model::{
    catalog::Catalog,
    id::{Incarnation, ShardId, TableId},
    result_settings::{ChangedSetting, ResultSettings},
};
use shardline_rebalancer::state::{HAS_FLOWS, INVALIDATE_POSITIONS};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::Path,
    sync::Arc,
};

/// The restored state to write to the metadata service.
pub(super) struct RestoredState {
    catalog: Catalog,
    /// The settings that the servers have taken from the original's.
    options: BTreeSet<String>,
    /// The warnings about their other variables.
    variables: BTreeSet<String>,
    leftovers: Leftovers,
    /// The rules that keep clients from tables without their constraints or triggers.
    blocked: Vec<String>,
    lives: BTreeSet<Incarnation>,
    /// The next AUTO_INCREMENT value of each table.
    numbers: BTreeMap<TableId, u64>,
}

/// Rejects a restore into an existing cluster, and any start after an incomplete restore.
pub(super) fn check(
    folder: &ClusterDir,
    old: Option<&ClusterDirState>,
    past: Option<&RecoveryPlan>,
) -> Result<(), Failure> {
    let root = folder.root().display();
    match old {
        Some(old) if old.progress.bringing_back => {
            let message = format!("the restore of the cluster in {root} did not complete");
            Err(Failure::new(ExitReason::Precondition, message)
                .hint(format!("remove it and start again: shardline down --purge --dir {root}")))
        }
        Some(_) if past.is_some() => {
            let message = format!("{root} already contains a cluster");
            Err(Failure::new(ExitReason::Precondition, message).hint(
                "choose a new directory with --dir; an existing cluster is never overwritten",
            ))
        }
        Some(_) | None => Ok(()),
    }
}

/// A replay needs each original's system time zone. Afterwards all servers get their sessions' zone,
/// which thereby also applies after a restart, and on new servers.
fn write_startup_settings(past: &RecoveryPlan, folder: &ClusterDir) -> io::Result<()> {
    let write = |path: &Path, content: Vec<u8>| {
        fs::create_dir_all(path.parent().unwrap_or(path))?;
        fs::write(path, content).and_then(|()| fs::File::open(path)?.sync_all())
    };
    let all = past.startup_settings();
    if all.iter().any(|it| it.1.lower_case_names) {
        fs::File::create(folder.path(LOWER_CASE_NAMES))?.sync_all()?;
    }
    let options = all.first().map(|it| it.1.defaults.startup_options()).unwrap_or_default();
    write(&folder.path(RECOVERED_OPTIONS), options.join("\n").into_bytes())?;
    let shared = all.first().map(|it| &it.1.default).filter(|it| !it.is_local());
    for (shard, zones) in &all {
        let [own, of_cluster] = folder.zone_files(shard);
        shared.map_or(Ok(()), |rules| write(&of_cluster, rules.to_tzif()))?;
        if shared.map_or_else(|| !zones.system.is_local(), |it| *it != zones.system) {
            write(&own, zones.system.to_tzif())?;
        }
    }
    Ok(())
}

/// Creates the data directories of servers that have a physical copy in the archive.
pub(super) async fn unpack(
    past: &RecoveryPlan,
    folder: &ClusterDir,
    programs: &ServerBinaries,
    account: &Account,
) -> Result<(), Failure> {
    write_startup_settings(past, folder).map_err(|error| {
        Failure::new(ExitReason::Failed, format!("cannot write the servers' settings: {error}"))
    })?;
    let (past, folder) = (past.clone(), folder.clone());
    let (programs, account) = (programs.clone(), account.clone());
    let unpacked = tokio::task::spawn_blocking(move || {
        past.unpack(&programs, &account, |shard| folder.shard_data(shard))
    });
    let broken = |error| {
        Failure::new(
            ExitReason::Failed,
            format!("the task that unpacks the archive failed: {error}"),
        )
    };
    Ok(unpacked.await.map_err(broken)??)
}

/// Loads the servers. The seed keeps only this cluster's shard addresses and declared users.
pub(super) async fn restore_servers(
    past: &RecoveryPlan,
    folder: &ClusterDir,
    seed: &mut Seed,
    account: &Account,
) -> Result<RestoredState, Failure> {
    (seed.rules, seed.shared, seed.failover) = (None, None, None);
    seed.users.retain(|user| user.password.as_deref().is_some_and(|password| !password.is_empty()));
    let mut homes: BTreeMap<ShardId, RestoreTarget> = BTreeMap::new();
    for shard in past.catalog.shards.values() {
        let own = seed.shards.iter().find(|own| own.name == shard.name).ok_or_else(|| {
            Failure::new(ExitReason::Failed, format!("no local server for shard {}", shard.name))
        })?;
        let scratch = folder.path("shards").join(&shard.name).join("past");
        homes.insert(shard.id, RestoreTarget { address: own.primary.clone(), scratch });
    }
    let login = shardline_mysql::account::Account {
        user: account.user.clone(),
        password: account.password.clone(),
        roots: None,
    };
    let own = server_options(&homes, &login).await?;
    let leftovers = past.bring(&homes, &login).await?;
    for shard in &seed.shards {
        drop(fs::remove_file(&folder.zone_files(&shard.name)[0]));
    }
    let options = &server_options(&homes, &login).await? - &own;
    let mut variables = BTreeSet::new();
    for (name, original) in past.startup_settings() {
        let Some(shard) = seed.shards.iter().find(|it| it.name == name) else { continue };
        let mut server = Server::connect("restored", &shard.primary, &login).await?;
        variables.extend(adopt_defaults(&mut server, &original.defaults).await?);
    }
    let mut catalog = relocate_catalog(&past.catalog, &homes);
    // These name files and hosts of the original.
    let mut shared = SharedSettings::of(&catalog);
    shared.settings.client_authority = None;
    shared.settings.proxy_protocol_from = None;
    shared.settings.traces_to = None;
    if let Some(change) = shared.change(&catalog) {
        catalog.apply(&change).map_err(|error| Failure::new(ExitReason::Failed, error))?;
    }
    let blocked = block_tables(&mut catalog, &leftovers)?;
    let mut restored = RestoredState {
        catalog,
        options,
        variables,
        leftovers,
        blocked,
        lives: BTreeSet::new(),
        numbers: BTreeMap::new(),
    };
    for home in homes.values() {
        let mut server = Server::connect("restored", &home.address, &login).await?;
        restored.lives.extend(read_incarnations(&mut server).await?);
        sequences::raise(&mut restored.numbers, &restored.catalog, &mut server).await?;
        // This copy describes the original cluster, and names its servers.
        server.run(table::DROP).await?;
        if !server.texts(HAS_FLOWS).await?.is_empty() {
            server.run(INVALIDATE_POSITIONS).await?;
        }
    }
    Ok(restored)
}

/// Gives a loaded server its original's other variables. Returns a warning for each that it will lose
/// in a restart, or does not have.
async fn adopt_defaults(
    server: &mut Server,
    original: &ResultSettings,
) -> Result<Vec<String>, Failure> {
    let before = server_defaults::read(server).await?;
    server_defaults::adopt(server, original).await?;
    let after = server_defaults::read(server).await?;

    let adopted = before.changes(&after).map(|it| format!("{}='{}'", it.name, it.new));
    let adopted = Some(Vec::from_iter(adopted).join(", ")).filter(|it| !it.is_empty());
    let adopted =
        adopted.map(|it| format!("these variables of the original last until a restart: {it}"));
    let lost = original.changes(&after).map(|ChangedSetting { name, old, new }| {
        format!("results may differ: the original had {name}='{old}', and the servers have '{new}'")
    });
    Ok(lost.chain(adopted).collect())
}

/// The settings that an archive keeps, as command-line options.
async fn server_options(
    homes: &BTreeMap<ShardId, RestoreTarget>,
    login: &shardline_mysql::account::Account,
) -> Result<BTreeSet<String>, Failure> {
    const WITHOUT_OPTION: [&str; 3] =
        ["check_constraint_checks", "default_collation_for_utf8mb4", "foreign_key_checks"];
    let mut names = variables();
    names.retain(|it| !WITHOUT_OPTION.contains(it));
    let query = format!("SHOW GLOBAL VARIABLES WHERE variable_name IN ('{}')", names.join("', '"));
    let mut options = BTreeSet::new();
    for home in homes.values() {
        for row in Server::connect("restored", &home.address, login).await?.texts(&query).await? {
            options.insert(
                format!("--{}", row.join("="))
                    .replace("--time_zone", "--default_time_zone")
                    .replace("--tx_", "--transaction_"),
            );
        }
    }
    Ok(options)
}

impl RestoredState {
    /// Names the settings that a restart would lose, the missing objects and the lifted constraints.
    pub(super) fn warnings(&self) -> Vec<String> {
        let options = Vec::from_iter(self.options.iter().cloned()).join(" ");
        let options = (!options.is_empty()).then(|| {
            format!(
                "to keep the original's settings after a restart, add to local.options: {options}"
            )
        });
        let lifted = BTreeSet::from_iter(self.leftovers.lifted.iter().map(|it| &it.sql)).into_iter().map(|sql| {
            format!("a constraint or index depends on the session; before you admit clients, run with the application's time zone and SQL mode: {sql}")
        });
        let others = self.leftovers.omitted.iter().map(|(object, error)| object.warning(error));
        let recomputed = self.leftovers.recomputed.iter().map(|table| {
            format!("the stored generated columns of {table} depend on the time zone, and may differ in rows that were written since the last dump from several zones, or not in the default one; check those rows, and update wrong ones in the application's zone")
        });
        let unchecked = self.leftovers.unchecked.iter().map(|it| {
            format!(
                "cannot check {it}; run `shardline inspect data check` before you admit clients"
            )
        });
        options
            .into_iter()
            .chain(self.variables.iter().cloned())
            .chain(others)
            .chain(recomputed)
            .chain(self.leftovers.differing.iter().map(|it| difference_note(it)))
            .chain(self.leftovers.repartitioned.iter().map(|it| history_partitions_note(it)))
            .chain(unchecked)
            .chain(self.blocked.iter().cloned())
            .chain(lifted)
            .collect()
    }

    /// Writes the restored state to a new metadata service.
    pub(super) async fn plant(self, meta: &MetaClient) -> Result<(), Failure> {
        let failed = |error: &dyn std::error::Error| {
            Failure::new(
                ExitReason::Failed,
                format!("cannot write the restored catalog: {}", chain(error)),
            )
        };
        meta.plant(Arc::new(self.catalog), self.lives).await.map_err(|error| failed(&error))?;
        for (table, next) in self.numbers {
            let moved = meta.reserve(table, 0, Some(next)).await;
            moved.map_err(|error| failed(&error))?;
        }
        Ok(())
    }
}
