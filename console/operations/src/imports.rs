//! Checks, starts, steers and reports imports. [`shardline_import`] does the work.

mod view;

use crate::{
    cdc::BinlogRequest,
    control::{ControlPlane, LOOK_PAUSE, Late, schema_copy},
    monitoring::Monitoring,
};
use futures_util::future::BoxFuture;
use shardline_admin::error::OperationError;
use shardline_base::{Shutdown, unix_s};
use shardline_config::seed::server_address;
use shardline_import::{
    Host, ImportError, Importer, Inconsistency,
    check::{self, Checked},
    job::{self, CONTROLS, Control, JOBS, Job, Request, Settings},
};
use shardline_model::{
    catalog::{Catalog, ServerAddress},
    change::Change,
    id::{Epoch, Incarnation},
    import::{IMPORT_VERSION, SourceLogin},
};
use shardline_mysql::account::{Account, Endpoint, endpoint};
use shardline_passthrough::sampler::Sampled;
use shardline_proxy::server::handle::ProxyHandle;
use shardline_wire::{auth::sealed::seal, tls::Roots};
use std::{sync::Arc, time::Duration};

pub use shardline_import::{
    check::Report as CheckReport,
    job::{OldServer, Request as ImportVerb, State},
};
pub use view::{ImportRequest, ImportUntil, ImportView};

/// Maximum number of imports that run at once, and of databases in one.
const RUNNING_MAX: usize = 16;
const DATABASES_MAX: usize = 256;
/// The number of ended imports that stay listed.
const ENDED_MAX: usize = 20;
/// Maximum size of the CA certificates, in bytes.
const TLS_CA_BYTES_MAX: usize = 64 << 10;
const REHEARSE_PERCENT: u8 = 1;
/// How long a check may take, and how long this process's catalog may take to show a change.
const CHECK_MAX: Duration = Duration::from_secs(600);
const SEEN_MAX: Duration = Duration::from_secs(10);
/// How long the source may take to list its tables before an import is cancelled.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(20);

/// The imports of a cluster.
pub struct Imports {
    control: Arc<ControlPlane>,
    monitoring: Arc<Monitoring>,
    importer: Arc<Importer>,
    /// Held while an import takes the next id and adds its sharding rules.
    starting: tokio::sync::Mutex<()>,
}

/// This process, as its importer sees it.
struct Process {
    control: Arc<ControlPlane>,
    inside: Late<ProxyHandle>,
}

impl Host for Process {
    fn own_proxy(&self) -> Option<Endpoint> {
        let own = self.inside.get()?.own_login()?;
        let address = ServerAddress {
            host: own.address.ip().to_string(),
            port: own.address.port(),
            socket: None,
        };
        let mut endpoint =
            endpoint(&address, &Account { user: own.user, password: own.password, roots: None });
        endpoint.options.ask_public_key = true;
        Some(endpoint)
    }

    fn lease(&self) -> Option<(u32, Incarnation)> {
        let inside = self.inside.get()?;
        Some((inside.proxy()?.0, inside.incarnation()?))
    }

    fn take_samples(&self) -> Sampled {
        self.inside.get().map(ProxyHandle::take_samples).unwrap_or_default()
    }

    fn shards_reached(&self, database: Option<&str>, sql: &str) -> Option<usize> {
        self.inside.get()?.shards_reached(database, sql)
    }

    fn compare_shards(
        &self,
        databases: Vec<String>,
    ) -> BoxFuture<'_, Result<Vec<Inconsistency>, String>> {
        Box::pin(async move {
            self.control.compare_shards(&databases).await.map_err(|error| error.message)
        })
    }

    fn compare_copies(
        &self,
        databases: Vec<String>,
    ) -> BoxFuture<'static, Result<Vec<Inconsistency>, String>> {
        let control = self.control.clone();
        Box::pin(async move { control.compare_copies(&databases).await })
    }

    fn set_binlog(&self, is_enabled: bool) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let set = match is_enabled {
                true => self.control.enable_binlog(&BinlogRequest::default()).await,
                false => self.control.disable_binlog().await,
            };
            set.map(drop).map_err(|error| error.message)
        })
    }
}

fn failed(error: ImportError) -> OperationError {
    match error {
        ImportError::Blocked(message) => OperationError::precondition("import", message),
        error => OperationError::unavailable("import", error.to_string()),
    }
}

impl Imports {
    pub(crate) fn new(
        control: Arc<ControlPlane>,
        monitoring: Arc<Monitoring>,
        inside: Late<ProxyHandle>,
    ) -> Self {
        let process = Box::new(Process { control: control.clone(), inside });
        let importer = Importer::new(control.meta.clone(), control.account.clone(), process);
        Self { control, monitoring, importer, starting: Default::default() }
    }

    /// Drives imports and rehearses their statements, until `stop`.
    pub fn run(&self, stop: Shutdown) -> BoxFuture<'static, ()> {
        Box::pin(self.importer.clone().run(stop))
    }

    /// Lists the imports, newest first.
    pub fn list(&self) -> Vec<ImportView> {
        let catalog = self.control.catalog();
        Job::all(&catalog).iter().rev().map(|(job, _)| ImportView::of(job, &catalog)).collect()
    }

    /// Reports one import.
    ///
    /// # Errors
    /// There is none with this id.
    pub fn get(&self, id: u32) -> Result<ImportView, OperationError> {
        let catalog = self.control.catalog();
        Ok(ImportView::of(&find(&catalog, id)?, &catalog))
    }

    fn settings(&self, request: &ImportRequest) -> Result<Settings, OperationError> {
        let address = |text: &str| {
            server_address(text, None).map(|it| (it.host, it.port)).map_err(OperationError::usage)
        };
        let (host, port) = address(&request.from)?;
        let mut databases = request.databases.clone();
        databases.sort();
        databases.dedup();
        let system =
            ["mysql", "sys", "information_schema", "performance_schema", "shardline", "_shardline"];
        if let Some(name) = databases.iter().find(|it| system.contains(&&*it.to_lowercase())) {
            return Err(OperationError::usage(format!(
                "{name} is a system database, and cannot be imported"
            )));
        }
        if !(1..=DATABASES_MAX).contains(&databases.len()) {
            return Err(OperationError::usage(format!("name 1 to {DATABASES_MAX} databases")));
        }
        if let Some(pem) = &request.tls_ca {
            let too_long =
                || format!("it exceeds {TLS_CA_BYTES_MAX} bytes; keep only the source's CA");
            let roots = Roots::new(pem.clone().into_bytes()).map_err(|error| error.to_string());
            let roots = roots
                .and_then(|_| (pem.len() <= TLS_CA_BYTES_MAX).then_some(()).ok_or_else(too_long));
            roots.map_err(|why| OperationError::usage(format!("cannot use tls_ca: {why}")))?;
        }
        let rehearse_percent = request.rehearse_percent.unwrap_or(REHEARSE_PERCENT);
        let runs_to_end = request.until == ImportUntil::Finished;
        if rehearse_percent > 100 {
            return Err(OperationError::usage("rehearse_percent must be 0 to 100"));
        } else if request.follow_only && runs_to_end {
            return Err(OperationError::usage(
                "an import that only follows cannot run until finished",
            ));
        }
        let sealed = seal(&request.password, &self.control.account.password);
        let sealed_password =
            sealed.map_err(|error| OperationError::failed("random", error.to_string()))?;
        let (user, tls_ca) = (request.user.clone(), request.tls_ca.clone());
        Ok(Settings {
            databases,
            source: SourceLogin { host, port, user, sealed_password, tls_ca, is_mariadb: true },
            primary: request.primary.as_deref().map(address).transpose()?,
            with_accounts: request.accounts,
            runs_to_end,
            follows_only: request.follow_only,
            rehearse_percent,
            was_read_only: false,
        })
    }

    async fn checked(
        &self,
        request: &ImportRequest,
    ) -> Result<(Settings, Checked), OperationError> {
        let settings = self.settings(request)?;
        if self.control.meta.catalog().version < IMPORT_VERSION {
            let message = format!("an import needs cluster version {IMPORT_VERSION}");
            return Err(OperationError::precondition("not_finalized", message)
                .hint("run `shardline cluster finalize`"));
        }
        let free_bytes = self.monitoring.capacity().await.iter().filter_map(|disk| disk.free).min();
        let options = check::Options { advises: request.advise, free_bytes };
        let checked =
            tokio::time::timeout(CHECK_MAX, self.importer.check(&settings, options)).await;
        let slow = |_| {
            OperationError::timed_out(
                "import",
                format!("the check took more than {} s", CHECK_MAX.as_secs()),
            )
        };
        let mut checked = checked.map_err(slow)?.map_err(failed)?;
        if checked.report.obstacles().next().is_none() {
            self.check_shards_are_empty(&settings.databases, &mut checked.report).await?;
        }
        Ok((settings, checked))
    }

    /// Reports tables and routines that the catalog does not list. The import would drop them.
    async fn check_shards_are_empty(
        &self,
        databases: &[String],
        report: &mut CheckReport,
    ) -> Result<(), OperationError> {
        for shard in self.control.catalog().shards.values() {
            let mut server = self.control.server(&shard.name, &shard.primary).await?;
            for database in databases {
                if let Some((kind, name)) =
                    schema_copy::objects(database, &mut server).await?.first()
                {
                    let kind = kind.to_lowercase();
                    let message =
                        format!("Shard {} has the {kind} {database}.{name} already.", shard.name);
                    report.add(check::Severity::Obstacle, "database", message, "Move or drop it.");
                }
            }
        }
        report.findings.sort_by_key(|finding| finding.severity);
        Ok(())
    }

    /// Checks that cancelling an import would not drop the last copy of its databases.
    ///
    /// # Errors
    /// The copy is complete, and the source is unreachable or lacks a part of it.
    pub async fn check_cancel(&self, id: u32) -> Result<(), OperationError> {
        let job = find(&self.control.catalog(), id)?;
        if !matches!(job.state, State::CatchingUp | State::Verifying | State::Ready) {
            return Ok(());
        }
        let checked = self.importer.check_source_is_whole(&job);
        let reason = match tokio::time::timeout(SOURCE_TIMEOUT, checked).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the source does not respond".to_owned(),
        };
        let message =
            format!("cannot cancel import {id}, whose copy may be the last one: {reason}");
        Err(OperationError::precondition("import", message)
            .hint("keep the copy with `import cutover --old-server lost`, or pass --force"))
    }

    /// Lists what would stop an import. It changes nothing.
    ///
    /// # Errors
    /// The request is invalid, or the source is unreachable.
    pub async fn check(&self, request: &ImportRequest) -> Result<CheckReport, OperationError> {
        Ok(self.checked(request).await?.1.report)
    }

    /// Starts an import.
    ///
    /// # Errors
    /// As for [`Self::check`], or that finds an obstacle.
    pub async fn start(&self, request: &ImportRequest) -> Result<ImportView, OperationError> {
        let (mut settings, checked) = self.checked(request).await?;
        if let Some(first) = checked.report.obstacles().next() {
            let more = match checked.report.obstacles().count() {
                1 => String::new(),
                count => format!(" `shardline import check` lists all {count} obstacles."),
            };
            return Err(OperationError::precondition("obstacle", first.message.clone())
                .hint(format!("{}{more}", first.fix)));
        }
        (settings.source.is_mariadb, settings.was_read_only) =
            (checked.is_mariadb, checked.is_read_only);
        let _turn = self.starting.lock().await;
        let catalog = self.control.catalog();
        let all = Job::all(&catalog);
        let (ended, running): (Vec<_>, Vec<_>) =
            all.iter().partition(|(job, _)| job.state.has_ended());
        let overlaps =
            |job: &Job| job.settings.databases.iter().any(|it| settings.databases.contains(it));
        if running.len() >= RUNNING_MAX || running.iter().any(|(job, _)| overlaps(job)) {
            let message = format!(
                "these databases, or those of {RUNNING_MAX} other imports, are being imported"
            );
            return Err(
                OperationError::precondition("busy", message).hint("see `shardline import status`")
            );
        }
        if !checked.rules.is_empty() {
            self.control
                .propose(Change::SetRules([catalog.rules.clone(), checked.rules].concat()))
                .await?;
        }
        let id = all.last().map_or(0, |(job, _)| job.id) + 1;
        self.steer(id, |control| *control = Control { max_mbps: request.max_mbps, request: None })
            .await?;
        let epoch = self
            .control
            .propose(job::put(JOBS, id.to_string(), None, &Job::new(id, settings, unix_s())))
            .await?
            .epoch;
        for (old, version) in ended.iter().rev().skip(ENDED_MAX) {
            let name = old.id.to_string();
            if let Some((_, version)) = job::read::<Control>(&catalog, CONTROLS, &name) {
                self.control.forget(CONTROLS, &name, version).await?;
            }
            self.control.forget(JOBS, &name, *version).await?;
        }
        self.seen(id, epoch).await
    }

    async fn steer(
        &self,
        id: u32,
        change: impl FnOnce(&mut Control),
    ) -> Result<Epoch, OperationError> {
        let (control, version) =
            job::read(&self.control.meta.catalog(), CONTROLS, &id.to_string()).unzip();
        let mut control: Control = control.unwrap_or_default();
        change(&mut control);
        Ok(self.control.propose(job::put(CONTROLS, id.to_string(), version, &control)).await?.epoch)
    }

    /// Reports an import as of `epoch` or later.
    async fn seen(&self, id: u32, epoch: Epoch) -> Result<ImportView, OperationError> {
        let seen = async {
            while self.control.meta.catalog().epoch < epoch {
                tokio::time::sleep(LOOK_PAUSE).await;
            }
        };
        let behind = |_| OperationError::timed_out("metadata", "this proxy's catalog is behind");
        tokio::time::timeout(SEEN_MAX, seen).await.map_err(behind)?;
        self.get(id)
    }

    /// Asks an import's owner for a step, and returns at once. The view shows it as pending.
    ///
    /// # Errors
    /// The import's state does not allow the step, or another one is pending.
    pub async fn request(&self, id: u32, request: Request) -> Result<ImportView, OperationError> {
        let catalog = self.control.catalog();
        let (job, name) = (find(&catalog, id)?, request.name());
        if !request.applies_to(job.state) {
            let state = view::state_text(job.state);
            let hint = match (request, job.state) {
                (Request::Cancel, State::CutOver) => "roll back first, or finish it",
                (_, state) if state.has_ended() => "start a new import",
                (Request::Finish | Request::Rollback { .. }, _) => "this follows a cutover",
                (_, State::CutOver) => "roll back or finish it",
                _ => "wait until it is ready",
            };
            return Err(OperationError::precondition(
                "state",
                format!("cannot {name} import {id}: it is {state}"),
            )
            .hint(hint));
        }
        if let (Request::Rollback { .. }, Some(reason)) =
            (request, view::rollback_obstacle(&job, &catalog))
        {
            return Err(OperationError::precondition(
                "import",
                format!("cannot roll back import {id}: {reason}"),
            ));
        }
        if let Some((_, pending)) =
            job.pending(&catalog).filter(|(_, it)| it.ends() || !request.ends())
        {
            let message = format!("import {id} is still working on {}", pending.name());
            return Err(OperationError::precondition("busy", message)
                .hint(format!("see `shardline import watch {id}`")));
        }
        let epoch = self
            .steer(id, |it| it.request = Some((it.request.map_or(0, |it| it.0) + 1, request)))
            .await?;
        self.seen(id, epoch).await
    }

    /// Limits the rate of copying and verifying; `None` removes the limit.
    ///
    /// # Errors
    /// There is no import with this id.
    pub async fn throttle(
        &self,
        id: u32,
        max_mbps: Option<u32>,
    ) -> Result<ImportView, OperationError> {
        find(&self.control.catalog(), id)?;
        let epoch =
            self.steer(id, |control| control.max_mbps = max_mbps.filter(|it| *it > 0)).await?;
        self.seen(id, epoch).await
    }
}

fn find(catalog: &Catalog, id: u32) -> Result<Job, OperationError> {
    let job = job::read(catalog, JOBS, &id.to_string());
    job.map(|(job, _)| job).ok_or_else(|| OperationError::not_found("import", id))
}
