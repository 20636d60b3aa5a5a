//! Enables, configures, reports and disables the cluster binlog.

use crate::{
    Operations,
    control::{ControlPlane, LOOK_PAUSE},
    view::named,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::{error::OperationError, server::Server};
use shardline_base::{Shutdown, unix_s};
use shardline_cdc::{CdcError, identity, mark::Markers, status::Status, store::Store};
use shardline_model::{
    binlog::{BINLOG_VERSION, BinlogSettings, KIND},
    catalog::Catalog,
    id::ShardId,
    import::Side,
};
use std::{
    ops::RangeInclusive,
    sync::Arc,
    time::{Duration, Instant},
};

const KEEP_HOURS: (u32, RangeInclusive<u32>) = (168, 1..=87_600);
const MAX_MIB: (u64, RangeInclusive<u64>) = (10_240, 1..=100 << 20);
/// How long an operation waits for the binlog to catch up, and for its store to move.
const WAIT_MAX: Duration = Duration::from_secs(60);
const MOVE_MAX: Duration = Duration::from_secs(3_600);
/// A binlog that does not catch up within this time is reported as behind.
const STATUS_WAIT: Duration = Duration::from_secs(2);
/// The named lock on the first shard under which a binlog is created or deleted. The shards keep the marks
/// of the last binlog that prepared them, so the catalog must get the same one.
const SETUP_LOCK: &str = "shardline binlog setup";
/// The variables that the merger needs on every shard. `gtid_mode` is MySQL's.
const REQUIRED: [(&str, &str); 5] = [
    ("log_bin", "ON"),
    ("binlog_format", "ROW"),
    ("binlog_row_image", "FULL"),
    ("binlog_row_metadata", "FULL"),
    ("gtid_mode", "ON"),
];

/// The cluster binlog.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BinlogView {
    /// `disabled`, `current`, `behind` or `unavailable`.
    pub state: String,
    /// The shard that stores it.
    pub shard: Option<String>,
    /// Files are purged this many hours after their last event.
    pub keep_hours: Option<u32>,
    /// The oldest files are purged while all are larger than this, in MiB.
    pub max_mib: Option<u64>,
    /// The `server_id` that the proxies report to replicas.
    pub server_id: Option<u32>,
    /// Its end, as `file:offset`.
    pub position: Option<String>,
    /// Its end, as a GTID state.
    pub gtid: Option<String>,
    /// The oldest file.
    pub oldest_file: Option<String>,
    /// The size of all files, in bytes.
    pub bytes: u64,
    /// How many seconds of changes it still lacks.
    pub lag_s: u64,
    /// Why it is not being written, or cannot be read.
    pub problem: Option<String>,
}

/// Settings of the cluster binlog. Omitted fields are unchanged, or get their defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BinlogRequest {
    /// Purge files this many hours after their last event. Default: 168.
    pub keep_hours: Option<u32>,
    /// Purge the oldest files while all are larger than this, in MiB. Default: 10240.
    pub max_mib: Option<u64>,
    /// The shard that stores the binlog. Default: the first that takes data.
    pub shard: Option<String>,
}

pub(crate) fn failed(error: CdcError) -> OperationError {
    OperationError::unavailable("binlog", error.to_string())
}

fn busy_setup() -> OperationError {
    OperationError::precondition(
        "busy",
        "another command is enabling or disabling the cluster binlog",
    )
    .hint("see `shardline cdc status`, and retry")
}

fn checked<T: PartialOrd + std::fmt::Display>(
    name: &str,
    value: T,
    range: RangeInclusive<T>,
) -> Result<T, OperationError> {
    match range.contains(&value) {
        true => Ok(value),
        false => Err(OperationError::usage(format!(
            "{name} must be {} to {}, not {value}",
            range.start(),
            range.end()
        ))),
    }
}

impl BinlogView {
    fn add(&mut self, status: &Status) {
        let identity = &status.identity;
        if let Ok(tail) = status.tail() {
            self.position =
                Some(format!("{}:{}", identity.file_name(tail.file.number), tail.file.bytes));
            self.gtid = Some(identity.gtids(tail.transactions).to_string());
        }
        self.oldest_file = status.files.first().map(|file| identity.file_name(file.number));
        self.bytes = status.files.iter().map(|file| file.bytes).sum();
    }
}

impl Operations {
    /// Writes the cluster binlog while this process leads, until `stop`.
    pub async fn run_binlog_merger(self: Arc<Self>, stop: Shutdown) {
        let binlog = self.control.binlog.clone();
        shardline_cdc::merger::run(
            binlog,
            move || self.recovery.leads(),
            crate::accepted_loss::binlog_obstacle,
            stop,
        )
        .await;
    }
}

impl ControlPlane {
    /// Reports the cluster binlog.
    pub async fn binlog_view(&self) -> BinlogView {
        let Some(settings) = self.binlog.settings() else {
            return BinlogView { state: "disabled".to_owned(), ..BinlogView::default() };
        };
        let mut view = BinlogView {
            state: "current".to_owned(),
            shard: Some(self.meta.catalog().shard_name(settings.shard)),
            keep_hours: Some(settings.keep_hours),
            max_mib: Some(settings.max_mib),
            server_id: Some(self.binlog.identity(&settings).server_id),
            ..BinlogView::default()
        };
        match self.binlog.caught_up(STATUS_WAIT).await {
            Ok(status) => view.add(&status),
            Err(_) => match self.binlog.status().await {
                Ok(status) => {
                    view.add(&status);
                    view.lag_s = unix_s().saturating_sub(status.head.checkpoint.merged_unix_s);
                    (view.state, view.problem) = ("behind".to_owned(), status.head.problem);
                }
                Err(error) => {
                    (view.state, view.problem) = ("unavailable".to_owned(), Some(error.to_string()))
                }
            },
        }
        view
    }

    /// Returns the age of the merger's checkpoint, which an idle merger renews every few seconds.
    pub(crate) async fn binlog_behind_s(&self) -> Option<u64> {
        let status = tokio::time::timeout(STATUS_WAIT, self.binlog.status()).await.ok()?.ok()?;
        Some(unix_s().saturating_sub(status.head.checkpoint.merged_unix_s))
    }

    /// Enables the cluster binlog, or changes its settings. Returns once it is being written.
    ///
    /// # Errors
    /// A setting is invalid, or the cluster is not ready.
    pub async fn enable_binlog(
        &self,
        request: &BinlogRequest,
    ) -> Result<BinlogView, OperationError> {
        let lock = match self.binlog.settings() {
            None => {
                self.wait_behind(|it| it.schema_changes.values().next().map(|it| it.job)).await;
                Some(self.lock_binlog_setup().await?)
            }
            Some(_) => None,
        };
        let catalog = self.catalog();
        let (old, version) = catalog.binlog().unzip();
        let keep_hours = request.keep_hours.or(old.map(|it| it.keep_hours)).unwrap_or(KEEP_HOURS.0);
        let max_mib = request.max_mib.or(old.map(|it| it.max_mib)).unwrap_or(MAX_MIB.0);
        let keep_hours = checked("keep_hours", keep_hours, KEEP_HOURS.1)?;
        let max_mib = checked("max_mib", max_mib, MAX_MIB.1)?;
        let shard = request.shard.as_deref().map(|name| named(&catalog, name)).transpose()?;
        if let Some(shard) = shard.filter(|shard| catalog.apart.contains_key(&shard.id)) {
            let message =
                format!("shard {} takes no data, so it cannot store the binlog", shard.name);
            return Err(OperationError::precondition("no_data", message));
        }
        let shard = shard.map(|shard| shard.id);
        let current = match old {
            Some(old) => old,
            None if lock.is_some() => self.new_binlog(&catalog, shard).await?,
            None => return Err(busy_setup()),
        };
        let settings = BinlogSettings { keep_hours, max_mib, ..current };
        if old != Some(settings) {
            self.keep(KIND, KIND, version, &settings).await?;
        }
        drop(lock);
        self.move_binlog(shard).await?;
        self.binlog.caught_up(WAIT_MAX).await.map_err(failed)?;
        Ok(self.binlog_view().await)
    }

    /// Returns the connection that holds [`SETUP_LOCK`], once the catalog shows what its last holder did.
    async fn lock_binlog_setup(&self) -> Result<Server, OperationError> {
        let catalog = self.catalog();
        let first = catalog.shards.values().next();
        let first =
            first.ok_or_else(|| OperationError::precondition("no_data", "no shard takes data"))?;
        let mut server = self.server(&first.name, &first.primary).await?;
        let lock = format!("SELECT 1 FROM DUAL WHERE GET_LOCK('{SETUP_LOCK}', 1)");
        let deadline = Instant::now() + WAIT_MAX;
        while Instant::now() < deadline {
            let is_locked = !server.rows(&lock).await?.is_empty();
            let status = self.meta.cluster_status().await.map_err(|error| {
                OperationError::unavailable("metadata", shardline_base::chain(&error))
            })?;
            if is_locked && status.epoch <= self.meta.catalog().epoch {
                return Ok(server);
            }
            tokio::time::sleep(LOOK_PAUSE).await;
        }
        Err(busy_setup())
    }

    /// Checks the cluster, and prepares its shards for a new binlog.
    async fn new_binlog(
        &self,
        catalog: &Catalog,
        shard: Option<ShardId>,
    ) -> Result<BinlogSettings, OperationError> {
        if catalog.version < BINLOG_VERSION {
            let message = format!("the cluster binlog needs cluster version {BINLOG_VERSION}");
            return Err(OperationError::precondition("not_finalized", message)
                .hint("run `shardline cluster finalize`"));
        }
        let changing = catalog
            .schema_changes
            .values()
            .map(|it| format!("the schema change of job {}", it.job));
        let joining = catalog.shards.values().filter(|it| catalog.is_joining(it.id));
        if let Some(what) =
            changing.chain(joining.map(|it| format!("adding shard {}", it.name))).next()
        {
            let message = format!("{what} is not finished");
            return Err(OperationError::precondition("busy", message)
                .hint("retry when it has ended; see `shardline job list`"));
        }
        let names = REQUIRED.map(|(name, _)| format!("'{name}'")).join(", ");
        let mut is_mariadb = true;
        for one in catalog.shards.values() {
            let mut server = self.server(&one.name, &one.primary).await?;
            server.refuse_binlog_filter(catalog).await?;
            let sql = format!("SHOW GLOBAL VARIABLES WHERE variable_name IN ({names}, 'version')");
            for row in server.texts(&sql).await? {
                let [name, value] = row.as_slice() else { continue };
                is_mariadb &= name != "version" || value.contains("MariaDB");
                if let Some((_, wanted)) = REQUIRED.iter().find(|it| it.0 == name && it.1 != value)
                {
                    let message = format!("shard {} has {name}={value}", one.name);
                    let hint = format!("set {name}={wanted} on all of its servers");
                    return Err(OperationError::precondition("setting", message).hint(hint));
                }
            }
        }
        let shard = shard.or(catalog.open_shards().first().copied());
        let shard =
            shard.ok_or_else(|| OperationError::precondition("no_data", "no shard takes data"))?;
        let id = identity::new_id();
        Markers::open(&self.binlog, id, catalog.shards.keys().copied()).await.map_err(failed)?;
        Store::open(&self.binlog, id, shard)
            .await
            .map_err(failed)?
            .create(unix_s())
            .await
            .map_err(failed)?;
        Ok(BinlogSettings {
            id,
            is_mariadb,
            shard,
            moves_to: None,
            keep_hours: KEEP_HOURS.0,
            max_mib: MAX_MIB.0,
        })
    }

    /// Waits for a move of the store that is under way, and then moves it to `shard` if one is given.
    async fn move_binlog(&self, shard: Option<ShardId>) -> Result<(), OperationError> {
        let (deadline, mut source) = (Instant::now() + MOVE_MAX, None);
        while let Some((settings, version)) = self.catalog().binlog() {
            if let Some(old) = source.take_if(|old| *old != settings.shard) {
                let dropped = async {
                    Store::open(&self.binlog, settings.id, old).await?.drop_tables(false).await
                };
                dropped.await.map_err(failed)?;
            }
            let moves_to = shard.filter(|shard| *shard != settings.shard);
            match settings.moves_to {
                None if moves_to.is_none() => break,
                None => {
                    self.keep(KIND, KIND, Some(version), &BinlogSettings { moves_to, ..settings })
                        .await?
                }
                Some(_) if Instant::now() < deadline => tokio::time::sleep(LOOK_PAUSE).await,
                Some(_) => {
                    let message = "the cluster binlog is still being copied to its new shard";
                    return Err(OperationError::timed_out("binlog", message)
                        .hint("see `shardline cdc status`"));
                }
            }
            source = Some(settings.shard);
        }
        Ok(())
    }

    /// Makes the cluster binlog independent of a shard that is about to be removed.
    pub(crate) async fn release_from_binlog(&self, shard: ShardId) -> Result<(), OperationError> {
        if let Some(other) = self.binlog_successor(shard)? {
            self.move_binlog(Some(other)).await?;
        }
        self.check_release_from_binlog(shard).await
    }

    /// Returns the shard to which the binlog must move before `shard` is removed, if it must.
    fn binlog_successor(&self, shard: ShardId) -> Result<Option<ShardId>, OperationError> {
        if self.binlog.settings().is_none_or(|it| it.shard != shard && it.moves_to != Some(shard)) {
            return Ok(None);
        }
        let other = self.catalog().open_shards().into_iter().find(|other| *other != shard);
        other.map(Some).ok_or_else(|| {
            OperationError::precondition("no_data", "no other shard can store the cluster binlog")
        })
    }

    /// Fails if the cluster binlog cannot do without a shard.
    pub(crate) async fn check_release_from_binlog(
        &self,
        shard: ShardId,
    ) -> Result<(), OperationError> {
        if self.binlog.settings().is_none() {
            return Ok(());
        }
        self.binlog_successor(shard)?;
        let hint = "the binlog needs this shard's last changes; see `shardline cdc status`";
        self.binlog.caught_up(WAIT_MAX).await.map(drop).map_err(|error| failed(error).hint(hint))
    }

    /// Makes the rows of a joining shard count in the cluster binlog from now on.
    pub(crate) async fn join_binlog(&self, shard: ShardId) -> Result<(), OperationError> {
        let Some(settings) = self.binlog.settings() else { return Ok(()) };
        let mut markers =
            Markers::open(&self.binlog, settings.id, [shard]).await.map_err(failed)?;
        markers.barrier(Vec::new(), Vec::new(), None).await.map_err(failed)
    }

    /// Disables the cluster binlog, and deletes it.
    ///
    /// # Errors
    /// An import needs it for a rollback, or the metadata service is unavailable.
    pub async fn disable_binlog(&self) -> Result<BinlogView, OperationError> {
        // This must work while the first shard is down, and then nothing can create a binlog.
        let _lock = self.lock_binlog_setup().await.ok();
        let catalog = self.catalog();
        let Some((settings, version)) = catalog.binlog() else {
            return Ok(self.binlog_view().await);
        };
        let mut routes = catalog.import_routes().map(|(route, _)| route);
        if let Some(route) = routes.find(|route| route.serving == Side::Cluster) {
            let message =
                format!("the old server of import {} follows the cluster binlog", route.id);
            let error = OperationError::precondition("importing", message);
            return Err(error.hint("finish or roll back that import first"));
        }
        self.forget(KIND, KIND, version).await?;
        let mut view = self.binlog_view().await;
        for shard in catalog.shards.keys() {
            let dropped = async {
                Store::open(&self.binlog, settings.id, *shard).await?.drop_tables(true).await
            };
            if let Err(error) = dropped.await {
                view.problem =
                    Some(format!("{error}; drop its tables _shardline.binlog_* by hand"));
            }
        }
        Ok(view)
    }
}
