//! The operator's side of a deployment: updates all hosts step by step. Every step is idempotent.

use super::{
    facts::{self, HostFacts},
    host::WriteResult,
    layout::{self, HostLayout},
    plan::{HostPlan, HostProcess, Secrets},
    remote::{Build, SshHost},
    versions,
};
use futures_util::future::{join_all, try_join_all};
use shardline_admin::exit::{ExitReason, Failure};
use shardline_local::{Account, certificates::CertificateAuthority};
use shardline_model::{change::Change, version::ClusterVersion};
use shardline_operations::control::staged_upgrade::{STAGING_VERSION, StagedUpgrade};
use std::{collections::BTreeSet, path::Path};

/// The hosts of a cluster, each with the binary already copied to it.
pub struct Rollout {
    hosts: Vec<Host>,
}

struct Host {
    remote: SshHost,
    plan: HostPlan,
    facts: HostFacts,
}

/// The request that `shardline host start` reads from standard input.
#[derive(serde::Serialize, serde::Deserialize)]
pub struct HostStartRequest {
    /// The processes to start.
    pub parts: BTreeSet<HostProcess>,
    /// Whether to restart processes that are already running.
    pub again: bool,
}

impl Rollout {
    /// Copies the binary to all hosts and gathers their facts, without changing the cluster.
    ///
    /// # Errors
    /// Some hosts are unreachable. The error lists all of them.
    pub async fn begin(
        layout: Vec<HostLayout>,
        program: &Build,
        ssh: Option<&Path>,
    ) -> Result<Self, Failure> {
        let hosts = layout.into_iter().map(|mut layout| async move {
            let remote = SshHost::new(&layout, ssh);
            layout.plan.program.clone_from(&program.version);
            remote.stage(program).await?;
            let facts = remote.ask(&program.version, "host look", &layout.plan).await?;
            Ok((layout, remote, facts))
        });
        let (mut good, mut bad) = (Vec::new(), Vec::new());
        for host in join_all(hosts).await {
            match host {
                Ok(host) => good.push(host),
                Err(failure) => bad.push(failure),
            }
        }
        if let Some(failure) = all_of(bad) {
            return Err(failure);
        }
        let mut layouts: Vec<HostLayout> = good.iter().map(|(layout, ..)| layout.clone()).collect();
        let installed =
            good.iter().filter_map(|(_, _, facts): &(_, _, HostFacts)| facts.installed.as_ref());
        // After an interrupted deployment, some hosts already have a newer membership.
        let known = installed.map(|plan| &plan.members).max_by_key(|members| members.keys().max());
        layout::choose_metadata_nodes(&mut layouts, &known.cloned().unwrap_or_default())
            .map_err(|why| Failure::new(ExitReason::Usage, why))?;
        let hosts = layouts.into_iter().zip(good);
        let hosts =
            hosts.map(|(layout, (_, remote, facts))| Host { remote, plan: layout.plan, facts });
        Ok(Self { hosts: hosts.collect() })
    }

    /// Returns whether no host has been deployed yet.
    pub fn is_new(&self) -> bool {
        self.hosts.iter().all(|host| host.facts.installed.is_none())
    }

    /// Returns a one-line description of each host.
    pub fn describe_hosts(&self) -> Vec<String> {
        let line = |host: &Host| {
            let parts: Vec<String> = host.plan.parts().iter().map(HostProcess::to_string).collect();
            let server = match &host.facts.server {
                Some(Ok(version)) => format!(" · {version}"),
                _ => String::new(),
            };
            let known = match &host.facts.installed {
                Some(installed) => format!("installed: {}", installed.program),
                None => "new".to_owned(),
            };
            format!(
                "{} {} ({known}{server}): {}",
                host.plan.host,
                host.plan.address,
                parts.join(", ")
            )
        };
        self.hosts.iter().map(line).collect()
    }

    /// Checks that the cluster can be deployed to the hosts.
    ///
    /// # Errors
    /// Lists every problem found, on all hosts.
    pub fn check(&self) -> Result<(), Failure> {
        let now = shardline_base::unix_s();
        let found: Vec<String> = self
            .hosts
            .iter()
            .flat_map(|host| {
                let problems = facts::problems(&host.plan, &host.facts, now);
                problems.into_iter().map(|problem| format!("{}: {problem}", host.plan.host))
            })
            .collect();
        match found.is_empty() {
            true => Ok(()),
            false => Err(Failure::new(ExitReason::Precondition, found.join("\n  "))),
        }
    }

    /// Installs each host's plan and starts the processes that are not running. `changes` bootstrap
    /// a new cluster's catalog. Returns notes for the operator.
    ///
    /// # Errors
    /// A host runs another build, or a step fails on a host. It is safe to run again.
    pub async fn deploy(&self, changes: &[Change]) -> Result<Vec<String>, Failure> {
        let other = |host: &&Host| host.runs().is_some_and(|version| version != host.plan.program);
        if let Some(host) = self.hosts.iter().find(other) {
            let (name, runs) = (&host.plan.host, host.runs().unwrap_or_default());
            let message =
                format!("{name} runs build {runs}, but this deployment uses {}", host.plan.program);
            return Err(Failure::new(ExitReason::Precondition, message).hint(
                "run shardline cluster upgrade first, or deploy with the build that the host runs",
            ));
        }
        let secrets = self.secrets().await?;
        let written = self.hosts.iter().map(|host| host.remote.write(&host.plan, &secrets));
        let written = try_join_all(written).await?;
        println!("✓ files written on {} hosts", self.hosts.len());
        let all = || self.hosts.iter().zip(&written);

        let base = |part: &HostProcess| *part != HostProcess::Proxy;
        try_join_all(all().map(|(host, written)| host.start(&written.stopped, base))).await?;
        println!("✓ database servers and metadata nodes are running");
        let first = self.metadata_host()?;
        if !self.is_new() {
            first.ask::<()>("host members", &()).await?;
        }
        first.ask::<()>("host sow", &changes).await?;
        let proxy = |part: &HostProcess| *part == HostProcess::Proxy;
        try_join_all(all().map(|(host, written)| host.start(&written.stopped, proxy))).await?;
        println!("✓ proxies are running");

        let mut told = Vec::new();
        for (host, written) in all() {
            host.remote.renew(&host.plan.program, &written.stale).await?;
            host.end(&written.surplus).await?;
            told.extend(host.manual_steps(written));
        }
        Ok(told)
    }

    /// Upgrades the hosts to the copied binary one at a time, waiting for each to serve again. If
    /// one fails, all are rolled back.
    ///
    /// # Errors
    /// A host was never deployed, the cluster is unhealthy, or the new build fails to serve.
    pub async fn upgrade(&self) -> Result<(), Failure> {
        let plans = self.hosts.iter().map(|host| {
            let installed = host.facts.installed.as_ref()?;
            Some((host, HostPlan { program: host.plan.program.clone(), ..installed.clone() }))
        });
        self.replace(plans.collect::<Option<_>>().ok_or_else(never_deployed)?).await
    }

    /// Returns all hosts to the build that they ran before the last upgrade.
    ///
    /// # Errors
    /// The errors of an upgrade, or a host has no previous build.
    pub async fn roll_back(&self) -> Result<(), Failure> {
        let mut plans = Vec::new();
        for host in &self.hosts {
            let installed = host.facts.installed.clone().ok_or_else(never_deployed)?;
            let program = host.facts.previous.clone().ok_or_else(|| {
                let message = format!("{} has no previous build to roll back to", host.plan.host);
                Failure::new(ExitReason::Precondition, message)
            })?;
            plans.push((host, HostPlan { program, ..installed }));
        }
        self.replace(plans).await
    }

    /// Makes every host wait for the start of an upgrade to the copied binary. Returns its build id.
    ///
    /// # Errors
    /// A host was never deployed, the cluster is too old, or another upgrade is in progress.
    pub async fn stage(&self) -> Result<&str, Failure> {
        let first = self.metadata_host()?;
        let build = &first.plan.program;
        let hosts =
            self.hosts.iter().map(|host| Some((host.plan.host.clone(), host.runs()?.to_owned())));
        let hosts: Vec<_> = hosts.collect::<Option<_>>().ok_or_else(never_deployed)?;
        if hosts.iter().all(|(_, runs)| runs == build) {
            return Err(Failure::new(
                ExitReason::Precondition,
                format!("all hosts run {build} already"),
            )
            .hint("run this command with the new binary, or pass --program FILE"));
        }
        let cluster = first.cluster_version().await?;
        if cluster < STAGING_VERSION {
            let message = format!(
                "staging an upgrade requires cluster version {STAGING_VERSION}, but the cluster has version {cluster}"
            );
            return Err(Failure::new(ExitReason::Precondition, message)
                .hint("use shardline cluster upgrade"));
        }
        versions::check_supported(&first.remote, build, cluster).await?;
        first.set_staged(Some(&StagedUpgrade::new(build.clone(), hosts))).await?;
        let enabled = self.hosts.iter().map(|host| host.ask::<()>("host stage", build));
        if let Err(failure) = try_join_all(enabled).await {
            first.set_staged(None).await?;
            return Err(failure);
        }
        Ok(build)
    }

    async fn replace(&self, plans: Vec<(&Host, HostPlan)>) -> Result<(), Failure> {
        let first = self.metadata_host()?;
        let cluster = first.cluster_version().await?;
        for (host, plan) in &plans {
            versions::check_supported(&host.remote, &plan.program, cluster).await?;
        }
        if cluster >= STAGING_VERSION {
            first.set_staged(None).await?;
        }
        let secrets = self.secrets().await?;
        first.ask::<()>("host settle", &()).await?;
        for (done, (host, plan)) in plans.iter().enumerate() {
            let runs = host.runs().unwrap_or_default();
            if runs == plan.program {
                println!("  {} already runs {}", plan.host, plan.program);
                continue;
            }
            if let Err(failure) = host.switch_to(plan, &secrets).await {
                println!("✗ {}: {}", plan.host, failure.message);
                return Err(self.revert(&plans[..=done], &secrets, failure).await);
            }
            println!("✓ {} now runs {} (was {runs})", plan.host, plan.program);
        }
        Ok(())
    }

    /// Reverts hosts to their earlier build in reverse order. Returns the failure to report.
    async fn revert(
        &self,
        begun: &[(&Host, HostPlan)],
        secrets: &Secrets,
        failure: Failure,
    ) -> Failure {
        let mut left = Vec::new();
        for (host, _) in begun.iter().rev() {
            let Some(before) = &host.facts.installed else { continue };
            match host.switch_to(before, secrets).await {
                Ok(()) => println!("✓ {} reverted to {}", before.host, before.program),
                Err(failure) => left.push(failure.message),
            }
        }
        let end = match left.is_empty() {
            true => "all hosts were reverted to their earlier build".to_owned(),
            false => format!("reverting also failed on some hosts: {}", left.join("; ")),
        };
        Failure { message: format!("{}; {end}", failure.message), ..failure }
    }

    /// Fetches the secrets from a deployed host, or generates them. Only the hosts store them.
    async fn secrets(&self) -> Result<Secrets, Failure> {
        match self.hosts.iter().find(|host| host.facts.installed.is_some()) {
            Some(host) => host.ask("host secrets", &()).await,
            None => Ok(Secrets {
                password: Account::generate()?.password,
                authority: CertificateAuthority::generate()?,
            }),
        }
    }

    fn metadata_host(&self) -> Result<&Host, Failure> {
        let has = |host: &&Host| host.plan.meta.is_some();
        let had =
            |host: &&Host| host.facts.installed.as_ref().is_some_and(|had| had.meta.is_some());
        let host = self.hosts.iter().filter(has).find(had);
        let host = host.or_else(|| self.hosts.iter().find(has));
        host.ok_or_else(|| Failure::new(ExitReason::Usage, "no host has a metadata node"))
    }

    /// Returns a host with a proxy, through which the API can be called.
    pub fn api(&self) -> Option<&SshHost> {
        self.hosts.iter().find(|host| host.plan.sql_port.is_some()).map(|host| &host.remote)
    }

    /// Returns the SQL addresses of all proxies.
    pub fn proxies(&self) -> Vec<std::net::SocketAddr> {
        let proxies =
            self.hosts.iter().filter_map(|host| Some((host.plan.address, host.plan.sql_port?)));
        proxies.map(Into::into).collect()
    }
}

impl Host {
    fn runs(&self) -> Option<&str> {
        self.facts.installed.as_ref().map(|installed| installed.program.as_str())
    }

    async fn cluster_version(&self) -> Result<ClusterVersion, Failure> {
        versions::of_cluster(&self.remote, self.runs().unwrap_or_default()).await
    }

    async fn set_staged(&self, upgrade: Option<&StagedUpgrade>) -> Result<(), Failure> {
        self.remote.ask(self.runs().unwrap_or_default(), "host set-staged", &upgrade).await
    }

    async fn ask<T: serde::de::DeserializeOwned>(
        &self,
        words: &str,
        input: &impl serde::Serialize,
    ) -> Result<T, Failure> {
        self.remote.ask(&self.plan.program, words, input).await
    }

    async fn start(
        &self,
        parts: &BTreeSet<HostProcess>,
        wanted: impl Fn(&HostProcess) -> bool,
    ) -> Result<(), Failure> {
        let parts: BTreeSet<HostProcess> =
            parts.iter().filter(|part| wanted(part)).cloned().collect();
        match parts.is_empty() {
            true => Ok(()),
            false => self.ask("host start", &HostStartRequest { parts, again: false }).await,
        }
    }

    /// Stops a metadata node or proxy that is no longer in the plan.
    async fn end(&self, surplus: &BTreeSet<HostProcess>) -> Result<(), Failure> {
        let ends = surplus.iter().filter(|part| !part.has_rows());
        let ends: BTreeSet<HostProcess> = ends.cloned().collect();
        match ends.is_empty() {
            true => Ok(()),
            false => self.ask("host end", &ends).await,
        }
    }

    /// Returns the manual steps for database servers, which are never stopped automatically.
    fn manual_steps(&self, written: &WriteResult) -> Vec<String> {
        let host = &self.plan.host;
        let surplus = written.surplus.iter().filter(|part| part.has_rows()).map(|part| {
            let unit = part.unit();
            format!(
                "the {part} on {host} is not in the file but is still running; to stop it: \
                 systemctl disable --now {unit}"
            )
        });
        let stale = written.stale.iter().filter(|part| part.has_rows()).map(|part| {
            let unit = part.unit();
            format!(
                "the {part} on {host} needs a restart to use its new settings: shardline shard \
                 switchover, then systemctl restart {unit}"
            )
        });
        surplus.chain(stale).collect()
    }

    /// Installs a plan on the host and waits until it serves again.
    async fn switch_to(&self, plan: &HostPlan, secrets: &Secrets) -> Result<(), Failure> {
        let written = self.remote.write(plan, secrets).await?;
        let parts = written.stale.union(&written.stopped).cloned().collect();
        self.remote.renew(&plan.program, &parts).await
    }
}

fn never_deployed() -> Failure {
    Failure::new(ExitReason::Precondition, "some hosts in the file have not been deployed yet")
        .hint("shardline cluster deploy -f cluster.yaml")
}

/// Combines several failures into one; `None` if there are none.
fn all_of(failures: Vec<Failure>) -> Option<Failure> {
    let message = failures.iter().map(|one| one.message.as_str()).collect::<Vec<_>>().join("\n  ");
    let first = failures.into_iter().next()?;
    Some(Failure { message, ..first })
}
