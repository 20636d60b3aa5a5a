//! The command line, `shardline <command>`. Every flag has a `SHARDLINE_*` environment variable.

pub mod access_arguments;
pub mod advise_arguments;
pub mod alarm_arguments;
pub mod approval_arguments;
pub mod arguments;
pub mod backup_arguments;
pub mod cdc_arguments;
pub mod configuration_arguments;
pub mod deploy_arguments;
pub mod diagnosis_arguments;
pub mod import_arguments;
pub mod inspect_arguments;
pub mod live_arguments;
pub mod operator_arguments;
pub mod policy_arguments;
pub mod recovery_arguments;
pub mod recycle_bin_arguments;
pub mod sql_access_arguments;
pub mod zone_arguments;

mod access;
mod advise;
mod advise_server;
mod alarm;
mod approval;
mod audit;
mod backup;
mod backup_archive;
mod backup_schedule;
mod cdc;
pub mod client;
mod completion;
pub(crate) mod configuration;
mod confirm;
mod data_check;
mod deploy;
mod diagnosis;
mod down;
mod finalize;
pub mod help;
mod import;
mod import_show;
mod inspect;
mod job;
mod live;
mod meta;
mod policy;
mod proxy;
pub(crate) mod rebalance;
mod recovery;
mod recycle_bin;
mod replica;
mod shard;
mod show;
mod sql;
mod sql_access;
mod status;
mod up;
mod upgrade;
mod zone;

pub use arguments::Cli;

use access_arguments::RoleVerb;
use arguments::{LogArguments, Verb};
use clap::FromArgMatches;
use shardline_admin::exit::{ExitReason, Failure};
use shardline_base::{Telemetry, TelemetryConfig};
use std::{
    ffi::OsString,
    panic,
    path::Path,
    process::{self, ExitCode},
};

/// Runs the command given by `arguments` and returns the process exit code.
pub fn main(arguments: Vec<OsString>) -> ExitCode {
    if arguments.get(1).is_some_and(|verb| verb == shardline_local::child::EXEC_VERB) {
        return exec_child(&arguments[2..]);
    }
    let matches = help::command().try_get_matches_from(arguments);
    let cli = match matches.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => cli,
        Err(error) => {
            // clap reports `--help` and `--version` as errors, but they exit with 0.
            let code = if error.use_stderr() { ExitReason::Usage.code() } else { 0 };
            return match error.print() {
                Ok(()) => ExitCode::from(code),
                Err(_) => ExitCode::from(ExitReason::Failed.code()),
            };
        }
    };
    if !matches!(cli.verb, Verb::Up(_) | Verb::Meta(_) | Verb::Proxy(_)) {
        exit_on_broken_pipe();
    }
    match run(cli) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

/// Makes the process exit quietly when its output pipe closes, as in `shardline status | head`.
fn exit_on_broken_pipe() {
    let usual = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        let text = info.payload_as_str().unwrap_or_default();
        // The panic comes from `println!` or from a library that writes output itself.
        if text.starts_with("failed") && text.contains("Broken pipe") {
            process::exit(0);
        }
        usual(info);
    }));
}

fn run(cli: Cli) -> Result<(), Failure> {
    match cli.verb {
        Verb::Up(arguments) => up::run(&arguments),
        Verb::Down(arguments) => down::run(&arguments),
        Verb::Status(arguments) => status::run(&arguments),
        Verb::Sql(arguments) => sql::run(&arguments),
        Verb::Meta(arguments) => meta::run(&arguments),
        Verb::Proxy(arguments) => proxy::run(&arguments),
        Verb::Shard(verb) => runtime("shard", 1)?.block_on(shard::run(&verb)),
        Verb::Zone(verb) => runtime("zone", 1)?.block_on(zone::run(&verb)),
        Verb::Rebalance(verb) => runtime("rebalance", 1)?.block_on(rebalance::run(&verb)),
        Verb::Job(verb) => runtime("job", 1)?.block_on(job::run(&verb)),
        Verb::Backup(verb) => runtime("backup", 1)?.block_on(backup::backup(&verb)),
        Verb::Restore(verb) => runtime("restore", 1)?.block_on(backup::restore(&verb)),
        Verb::Cluster(verb) => runtime("cluster", 1)?.block_on(live::cluster(&verb)),
        Verb::Import(verb) => runtime("import", 1)?.block_on(import::run(&verb)),
        Verb::Upgrade(verb) => runtime("upgrade", 1)?.block_on(upgrade::run(&verb)),
        Verb::Cdc(verb) => runtime("cdc", 1)?.block_on(cdc::run(&verb)),
        Verb::Database(verb) => runtime("database", 1)?.block_on(live::database(&verb)),
        Verb::Table(verb) => runtime("table", 1)?.block_on(live::tables(&verb)),
        Verb::Session(verb) => runtime("session", 1)?.block_on(live::session(&verb)),
        Verb::Txn(verb) => runtime("txn", 1)?.block_on(live::transaction(&verb)),
        Verb::Explain(arguments) => runtime("explain", 1)?.block_on(live::explain(&arguments)),
        Verb::SqlStats(verb) => runtime("sql-stats", 1)?.block_on(live::statistics(&verb)),
        Verb::Rule(verb) => runtime("rule", 1)?.block_on(policy::rule(&verb)),
        Verb::Policy(verb) => runtime("policy", 1)?.block_on(policy::policy(&verb)),
        Verb::Diagnose(arguments) => {
            runtime("diagnose", 1)?.block_on(diagnosis::bundle(&arguments))
        }
        Verb::Account(verb) => runtime("account", 1)?.block_on(sql_access::account(&verb)),
        Verb::SqlAudit(verb) => runtime("sql-audit", 1)?.block_on(sql_access::audit(&verb)),
        Verb::Alarm(verb) => runtime("alarm", 1)?.block_on(alarm::run(&verb)),
        Verb::Inspect(verb) => runtime("inspect", 1)?.block_on(inspect::run(&verb)),
        Verb::Advise(arguments) => advise::run(&arguments),
        Verb::Plan(arguments) => runtime("plan", 1)?.block_on(configuration::plan(&arguments)),
        Verb::Apply(arguments) => runtime("apply", 1)?.block_on(configuration::apply(&arguments)),
        Verb::Diff(arguments) => runtime("diff", 1)?.block_on(configuration::diff(&arguments)),
        Verb::Export(api) => runtime("export", 1)?.block_on(configuration::export(&api)),
        Verb::Config(verb) => runtime("config", 1)?.block_on(configuration::run(&verb)),
        Verb::User(verb) => runtime("user", 1)?.block_on(access::user(&verb)),
        Verb::Role(RoleVerb::List(api)) => runtime("role", 1)?.block_on(access::roles(&api)),
        Verb::Token(verb) => runtime("token", 1)?.block_on(access::token(&verb)),
        Verb::Approval(verb) => runtime("approval", 1)?.block_on(approval::run(&verb)),
        Verb::Audit(verb) => runtime("audit", 1)?.block_on(audit::run(&verb)),
        Verb::Console(api) => runtime("console", 1)?.block_on(access::console(&api)),
        Verb::Whoami(api) => runtime("whoami", 1)?.block_on(access::whoami(&api)),
        Verb::Api(arguments) => runtime("api", 1)?.block_on(deploy::call(&arguments)),
        Verb::Host(verb) => deploy::host(&verb),
        Verb::Completion(arguments) => completion::run(&arguments),
        Verb::Manual(arguments) => completion::manual(&arguments),
        Verb::Version => {
            println!("shardline {}", env!("CARGO_PKG_VERSION"));
            Ok(())
        }
    }
}

/// Runs `exec-child PARENT PROGRAM ARGUMENT...`; see [`shardline_local::child`].
fn exec_child(arguments: &[OsString]) -> ExitCode {
    let parent = arguments.first().and_then(|pid| pid.to_str()?.parse().ok());
    let (Some(parent), Some(program)) = (parent, arguments.get(1)) else {
        return Failure::new(ExitReason::Usage, "exec-child is for Shardline's internal use only")
            .report();
    };
    let program = Path::new(program);
    let error = shardline_local::child::exec_child(parent, program, &arguments[2..]);
    Failure::new(ExitReason::Failed, format!("cannot run {}: {error}", program.display())).report()
}

/// Sets up logging and metrics for a long-running process.
fn telemetry(log: &LogArguments) -> Result<Telemetry, Failure> {
    TelemetryConfig { format: log.log_format, filter: log.log.clone() }
        .build()
        .inspect(|_| crate::metric_help::describe_all())
        .map_err(|error| Failure::new(ExitReason::Usage, shardline_base::chain(&error)))
}

/// Builds a Tokio runtime with `workers` threads named `name`.
fn runtime(name: &'static str, workers: usize) -> Result<tokio::runtime::Runtime, Failure> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(workers)
        .thread_name(name)
        // The API also plans statements, which needs the router's stack size.
        .thread_stack_size(shardline_router::STACK_BYTES)
        .enable_all()
        .build()
        .map_err(|error| Failure::new(ExitReason::Failed, format!("cannot start threads: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_operation_has_a_command() {
        let cli = <Cli as clap::CommandFactory>::command();
        for endpoint in shardline_api::handlers::all() {
            let mut command = &cli;
            for word in endpoint.cli.split(' ') {
                let found = command.find_subcommand(word);
                command = found.unwrap_or_else(|| panic!("{endpoint:?}: no {:?}", endpoint.cli));
            }
            assert!(!command.has_subcommands(), "{endpoint:?}: {} is not whole", endpoint.cli);
        }
    }
}
