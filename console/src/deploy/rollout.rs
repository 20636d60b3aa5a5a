//! The operator's side: all hosts of a cluster, step by step. Each step may be done again.

use super::{
    facts::{self, Facts},
    host::Written,
    layout::{self, HostLayout},
    plan::{HostPlan, Order, Part, Secrets},
    remote::{Program, Remote},
    versions,
};
use futures_util::future::{join_all, try_join_all};
use shardline_admin::exit::{Failure, Reason};
use shardline_local::{Account, certificates::Authority};
use shardline_model::change::Change;
use std::{collections::BTreeSet, path::Path};

/// The hosts of a cluster, each with the program in place.
pub struct Rollout {
    hosts: Vec<Host>,
}

struct Host {
    remote: Remote,
    plan: HostPlan,
    facts: Facts,
}

/// What a host is told when processes are to run.
#[derive(serde::Serialize, serde::Deserialize)]
pub struct StartOrder {
    /// Which.
    pub parts: BTreeSet<Part>,
    /// Whether those that run are started again.
    pub again: bool,
}

impl Rollout {
    /// Brings a program to all hosts and hears what they are like. Nothing of the cluster changes.
    ///
    /// # Errors
    /// Some hosts cannot be reached; all of them are told.
    pub async fn begin(
        layout: Vec<HostLayout>,
        program: &Program,
        ssh: Option<&Path>,
    ) -> Result<Self, Failure> {
        let hosts = layout.into_iter().map(|mut layout| async move {
            let remote = Remote::new(&layout, ssh);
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
            good.iter().filter_map(|(_, _, facts): &(_, _, Facts)| facts.installed.as_ref());
        // A deployment that ended in the middle has told some hosts already.
        let known = installed.map(|plan| &plan.members).max_by_key(|members| members.keys().max());
        layout::choose_metadata_nodes(&mut layouts, &known.cloned().unwrap_or_default())
            .map_err(|why| Failure::new(Reason::Usage, why))?;
        let hosts = layouts.into_iter().zip(good);
        let hosts =
            hosts.map(|(layout, (_, remote, facts))| Host { remote, plan: layout.plan, facts });
        Ok(Self { hosts: hosts.collect() })
    }

    /// Whether no host has anything of the cluster yet.
    pub fn is_new(&self) -> bool {
        self.hosts.iter().all(|host| host.facts.installed.is_none())
    }

    /// What the hosts are, in a line each.
    pub fn described(&self) -> Vec<String> {
        let line = |host: &Host| {
            let parts: Vec<String> = host.plan.parts().iter().map(Part::to_string).collect();
            let server = match &host.facts.server {
                Some(Ok(version)) => format!(" · {version}"),
                _ => String::new(),
            };
            let known = match &host.facts.installed {
                Some(installed) => format!("has {}", installed.program),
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

    /// Whether the cluster can be there.
    ///
    /// # Errors
    /// All that speaks against it, on all hosts.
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
            false => Err(Failure::new(Reason::Precondition, found.join("\n  "))),
        }
    }

    /// Makes all hosts what they are to be, and starts what does not run. `changes` are the first catalog of a
    /// new cluster. Returns what is to be told of it.
    ///
    /// # Errors
    /// Another version runs there, or a step fails on a host. All may be done again.
    pub async fn deploy(&self, changes: &[Change]) -> Result<Vec<String>, Failure> {
        let other = |host: &&Host| host.runs().is_some_and(|version| version != host.plan.program);
        if let Some(host) = self.hosts.iter().find(other) {
            let (name, runs) = (&host.plan.host, host.runs().unwrap_or_default());
            let message = format!("{name} runs version {runs}, this is {}", host.plan.program);
            return Err(Failure::new(Reason::Precondition, message).hint(
                "first shardline cluster upgrade; or deploy by the program that runs there",
            ));
        }
        let secrets = self.secrets().await?;
        let written = self.hosts.iter().map(|host| host.write(&host.plan, &secrets));
        let written = try_join_all(written).await?;
        println!("✓ files written on {} hosts", self.hosts.len());
        let all = || self.hosts.iter().zip(&written);

        let base = |part: &Part| *part != Part::Proxy;
        try_join_all(all().map(|(host, written)| host.start(&written.stopped, base))).await?;
        println!("✓ database servers and metadata nodes run");
        let first = self.metadata_host()?;
        if !self.is_new() {
            first.ask::<()>("host members", &()).await?;
        }
        first.ask::<()>("host sow", &changes).await?;
        let proxy = |part: &Part| *part == Part::Proxy;
        try_join_all(all().map(|(host, written)| host.start(&written.stopped, proxy))).await?;
        println!("✓ proxies run");

        let mut told = Vec::new();
        for (host, written) in all() {
            host.renew(&host.plan.program, &written.stale).await?;
            host.end(&written.surplus).await?;
            told.extend(host.left_to_people(written));
        }
        Ok(told)
    }

    /// Makes all hosts run the program that was brought, one after the other, each when the one before it serves
    /// again. When one does not, all go back to what they ran.
    ///
    /// # Errors
    /// A host was never deployed, the cluster is not whole, or the new version does not serve.
    pub async fn upgrade(&self) -> Result<(), Failure> {
        let plans = self.hosts.iter().map(|host| {
            let installed = host.facts.installed.as_ref()?;
            Some((host, HostPlan { program: host.plan.program.clone(), ..installed.clone() }))
        });
        self.replace(plans.collect::<Option<_>>().ok_or_else(never_deployed)?).await
    }

    /// Makes all hosts run what they ran before the last upgrade.
    ///
    /// # Errors
    /// As for an upgrade; or there was none.
    pub async fn roll_back(&self) -> Result<(), Failure> {
        let mut plans = Vec::new();
        for host in &self.hosts {
            let installed = host.facts.installed.clone().ok_or_else(never_deployed)?;
            let program = host.facts.previous.clone().ok_or_else(|| {
                let message = format!("{} has no version before this one", host.plan.host);
                Failure::new(Reason::Precondition, message)
            })?;
            plans.push((host, HostPlan { program, ..installed }));
        }
        self.replace(plans).await
    }

    async fn replace(&self, plans: Vec<(&Host, HostPlan)>) -> Result<(), Failure> {
        let first = self.metadata_host()?;
        let cluster = versions::of_cluster(&first.remote, first.runs().unwrap_or_default()).await?;
        for (host, plan) in &plans {
            versions::check_supported(&host.remote, &plan.program, cluster).await?;
        }
        let secrets = self.secrets().await?;
        first.ask::<()>("host settle", &()).await?;
        for (done, (host, plan)) in plans.iter().enumerate() {
            let runs = host.runs().unwrap_or_default();
            if runs == plan.program {
                println!("  {} runs {} already", plan.host, plan.program);
                continue;
            }
            if let Err(failure) = host.turn_into(plan, &secrets).await {
                println!("✗ {}: {}", plan.host, failure.message);
                return Err(self.step_back(&plans[..=done], &secrets, failure).await);
            }
            println!("✓ {} runs {} (before: {runs})", plan.host, plan.program);
        }
        Ok(())
    }

    /// Brings hosts back to what they ran, the last one first; the failure to end with.
    async fn step_back(
        &self,
        begun: &[(&Host, HostPlan)],
        secrets: &Secrets,
        failure: Failure,
    ) -> Failure {
        let mut left = Vec::new();
        for (host, _) in begun.iter().rev() {
            let Some(before) = &host.facts.installed else { continue };
            match host.turn_into(before, secrets).await {
                Ok(()) => println!("✓ {} runs {} again", before.host, before.program),
                Err(failure) => left.push(failure.message),
            }
        }
        let end = match left.is_empty() {
            true => "all hosts run what they ran before".to_owned(),
            false => format!("and these did not get back: {}", left.join("; ")),
        };
        Failure { message: format!("{}; {end}", failure.message), ..failure }
    }

    /// The secrets of the cluster, from a host that has them; new ones for a new cluster. They are kept nowhere
    /// else.
    async fn secrets(&self) -> Result<Secrets, Failure> {
        match self.hosts.iter().find(|host| host.facts.installed.is_some()) {
            Some(host) => host.ask("host secrets", &()).await,
            None => Ok(Secrets {
                password: Account::generate()?.password,
                authority: Authority::generate()?,
            }),
        }
    }

    fn metadata_host(&self) -> Result<&Host, Failure> {
        let has = |host: &&Host| host.plan.meta.is_some();
        let had =
            |host: &&Host| host.facts.installed.as_ref().is_some_and(|had| had.meta.is_some());
        let host = self.hosts.iter().filter(has).find(had);
        let host = host.or_else(|| self.hosts.iter().find(has));
        host.ok_or_else(|| Failure::new(Reason::Usage, "no host has a metadata node"))
    }

    /// A host through which the API can be asked.
    pub fn api(&self) -> Option<&Remote> {
        self.hosts.iter().find(|host| host.plan.sql_port.is_some()).map(|host| &host.remote)
    }

    /// Where clients connect.
    pub fn proxies(&self) -> Vec<std::net::SocketAddr> {
        let proxies =
            self.hosts.iter().filter_map(|host| Some((host.plan.address, host.plan.sql_port?)));
        proxies.map(Into::into).collect()
    }
}

impl Host {
    /// The version that it runs.
    fn runs(&self) -> Option<&str> {
        self.facts.installed.as_ref().map(|installed| installed.program.as_str())
    }

    /// Asks the program that was brought.
    async fn ask<T: serde::de::DeserializeOwned>(
        &self,
        words: &str,
        input: &impl serde::Serialize,
    ) -> Result<T, Failure> {
        self.remote.ask(&self.plan.program, words, input).await
    }

    /// By the version that the plan is for: it knows what its own files look like.
    async fn write(&self, plan: &HostPlan, secrets: &Secrets) -> Result<Written, Failure> {
        let order = Order { plan: plan.clone(), secrets: secrets.clone() };
        self.remote.ask(&plan.program, "host write", &order).await
    }

    async fn start(
        &self,
        parts: &BTreeSet<Part>,
        wanted: impl Fn(&Part) -> bool,
    ) -> Result<(), Failure> {
        let parts: BTreeSet<Part> = parts.iter().filter(|part| wanted(part)).cloned().collect();
        match parts.is_empty() {
            true => Ok(()),
            false => self.ask("host start", &StartOrder { parts, again: false }).await,
        }
    }

    /// Starts metadata node and proxy again where they are stale; other hosts may do the same afterwards. It is
    /// the version that runs from now on that does it: another may not even start.
    async fn renew(&self, version: &str, stale: &BTreeSet<Part>) -> Result<(), Failure> {
        for part in [Part::Meta, Part::Proxy].into_iter().filter(|part| stale.contains(part)) {
            let order = StartOrder { parts: BTreeSet::from([part.clone()]), again: true };
            self.remote.ask::<()>(version, "host start", &order).await?;
            if part == Part::Meta {
                self.remote.ask::<()>(version, "host settle", &()).await?;
            }
        }
        Ok(())
    }

    /// Ends metadata node and proxy where they are not wanted any more.
    async fn end(&self, surplus: &BTreeSet<Part>) -> Result<(), Failure> {
        let ends = surplus.iter().filter(|part| !part.has_rows());
        let ends: BTreeSet<Part> = ends.cloned().collect();
        match ends.is_empty() {
            true => Ok(()),
            false => self.ask("host end", &ends).await,
        }
    }

    /// What is not done to database servers without a person.
    fn left_to_people(&self, written: &Written) -> Vec<String> {
        let host = &self.plan.host;
        let surplus = written.surplus.iter().filter(|part| part.has_rows()).map(|part| {
            let unit = part.unit();
            format!("the {part} on {host} is not in the file and goes on: systemctl disable --now {unit}")
        });
        let stale = written.stale.iter().filter(|part| part.has_rows()).map(|part| {
            let unit = part.unit();
            format!(
                "the {part} on {host} has new settings from its next start: shardline shard switchover, then \
                 systemctl restart {unit}"
            )
        });
        surplus.chain(stale).collect()
    }

    /// Becomes what a plan says, and serves again.
    async fn turn_into(&self, plan: &HostPlan, secrets: &Secrets) -> Result<(), Failure> {
        let written = self.write(plan, secrets).await?;
        let parts = written.stale.union(&written.stopped).cloned().collect();
        self.renew(&plan.program, &parts).await
    }
}

fn never_deployed() -> Failure {
    Failure::new(Reason::Precondition, "not all hosts of the file have the cluster")
        .hint("shardline cluster deploy -f cluster.yaml")
}

/// Several failures as one.
fn all_of(failures: Vec<Failure>) -> Option<Failure> {
    let message = failures.iter().map(|one| one.message.as_str()).collect::<Vec<_>>().join("\n  ");
    let first = failures.into_iter().next()?;
    Some(Failure { message, ..first })
}
