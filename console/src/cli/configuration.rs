//! The `shardline plan`, `apply`, `diff`, `export` and `config` commands for `cluster.yaml`.

use super::{
    access::print_output,
    arguments::Output,
    client::ApiClient,
    configuration_arguments::{
        ApplyArguments, ApplyOptions, ConfigVerb, DiffArguments, PlanArguments, PlanOutput,
    },
    confirm,
    job::print_json,
    shard::{client, client_of},
    show::{self, table},
};
use serde::{Deserialize, Serialize};
use shardline_admin::{
    exit::{ExitReason, Failure},
    format::{self, PLAN_FORMAT, Versioned},
    time::format_utc,
};
use shardline_api::handlers::configuration::schema_of_file;
use shardline_config::{
    self as config, References, environment,
    step::{ApplyMode, Step},
};
use shardline_operations::{
    configuring::{
        apply::{ApplyRequest, ApplyView},
        file::{ConfigPlan, ConfigRequest, ConfigView},
        versions::ConfigVersion,
    },
    view::Listing,
};
use std::{
    cell::RefCell,
    collections::BTreeMap,
    io::Read,
    path::{Path, PathBuf},
};

/// Maximum number of bytes read from standard input.
const FILE_BYTES_MAX: u64 = 4 << 20;
/// Value of the `kind` field in a saved plan.
const PLAN_KIND: &str = "ConfigPlan";

/// A saved plan with its source YAML, in which references are left unresolved.
#[derive(Serialize, Deserialize)]
#[serde(rename = "KeptPlan")]
pub(crate) struct SavedPlan {
    kind: String,
    yaml: String,
    prune: bool,
    plan: ConfigPlan,
}

/// Runs `shardline plan`.
pub(super) async fn plan(arguments: &PlanArguments) -> Result<(), Failure> {
    let request = request(&text(&arguments.file)?, &arguments.file, arguments.prune)?;
    let plan: ConfigPlan =
        client_of(&arguments.place)?.post("/api/v1/config:plan", &request).await?;
    match &arguments.output {
        PlanOutput::Table => print_plan(&plan),
        PlanOutput::Json => print_json(&plan)?,
        PlanOutput::File(path) => {
            print_plan(&plan);
            write_plan_file(path, &request, &plan)?;
            println!("next: shardline apply {}", path.display());
        }
    }
    match arguments.detailed_exitcode {
        true => fail_if_changes(&plan.steps, "pending"),
        false => Ok(()),
    }
}

/// Fails with exit code 2 if there are any steps.
fn fail_if_changes(steps: &[Step], what: &str) -> Result<(), Failure> {
    match steps.len() {
        0 => Ok(()),
        1 => Err(Failure::new(ExitReason::Findings, format!("1 change {what}"))),
        count => Err(Failure::new(ExitReason::Findings, format!("{count} changes {what}"))),
    }
}

fn write_plan_file(path: &Path, request: &ConfigRequest, plan: &ConfigPlan) -> Result<(), Failure> {
    let kept = SavedPlan {
        kind: PLAN_KIND.to_owned(),
        yaml: request.yaml.clone().unwrap_or_default(),
        prune: request.prune,
        plan: plan.clone(),
    };
    let text = serde_json::to_string_pretty(&Versioned { format: PLAN_FORMAT, value: &kept })
        .map_err(|e| Failure::new(ExitReason::Failed, e))?;
    Ok(shardline_local::account::write_secret(path, &text)?)
}

/// Reads a plan file.
pub(crate) fn read_plan_file(path: &Path) -> Result<SavedPlan, Failure> {
    let wrong = |why: String| {
        Failure::new(
            ExitReason::Usage,
            format!("{} is not a valid plan file: {why}", path.display()),
        )
        .hint(
            "create a plan with shardline plan -f cluster.yaml -o plan.json, or pass the \
             cluster.yaml with -f",
        )
    };
    let text = text(path)?;
    format::check(path.display(), text.as_bytes(), PLAN_FORMAT)?;
    let kept: SavedPlan = serde_json::from_str(&text).map_err(|error| wrong(error.to_string()))?;
    match kept.kind == PLAN_KIND {
        true => Ok(kept),
        false => Err(wrong(format!("its kind is {}", kept.kind))),
    }
}

/// Runs `shardline apply`.
pub(super) async fn apply(arguments: &ApplyArguments) -> Result<(), Failure> {
    let api = client(&arguments.api)?;
    let (request, plan) = match (&arguments.plan, &arguments.file) {
        (Some(path), _) => {
            let kept = read_plan_file(path)?;
            (request(&kept.yaml, path, kept.prune)?, kept.plan)
        }
        (None, Some(path)) => {
            let request = request(&text(path)?, path, arguments.prune)?;
            let plan = api.post("/api/v1/config:plan", &request).await?;
            (request, plan)
        }
        (None, None) => {
            return Err(Failure::new(ExitReason::Usage, "no cluster.yaml or plan given")
                .hint("shardline apply -f cluster.yaml, or shardline apply plan.json"));
        }
    };
    confirm_and_apply(&api, request, plan, &arguments.how, arguments.api.output).await
}

/// Shows a plan, asks for confirmation if it is destructive, and applies it.
async fn confirm_and_apply(
    api: &ApiClient,
    config: ConfigRequest,
    plan: ConfigPlan,
    how: &ApplyOptions,
    output: Output,
) -> Result<(), Failure> {
    if how.consent.dry_run {
        return print_output(&plan, output, || format_plan(&plan));
    }
    let mine = || plan.steps.iter().filter(|step| step.is_applied(how.move_data));
    if output == Output::Table {
        print_plan(&plan);
    }
    if mine().any(|step| step.destroys) {
        confirm::ask("make changes that a rollback cannot undo", "apply", how.consent)?;
    }
    let (move_data, message) = (how.move_data, how.message.clone());
    let request = ApplyRequest { config, seen: Some(plan.steps.clone()), move_data, message };
    let made: ApplyView = api.post("/api/v1/config:apply", &request).await?;
    print_output(&made, output, || outcome(&made))?;
    check_apply_result(made)
}

/// Returns an error if a step failed.
pub(super) fn check_apply_result(made: ApplyView) -> Result<(), Failure> {
    match made.failed {
        Some(failed) => Err(Failure {
            reason: Failure::from(failed.error.clone()).reason,
            message: format!("{}: {}", failed.step.line(), failed.error.message),
            hint: failed.error.hint,
        }),
        None => Ok(()),
    }
}

pub(super) fn outcome(made: &ApplyView) -> String {
    let mut lines = Vec::new();
    match made.version {
        Some(version) => {
            lines.push(format!("\n✓ {} changes applied · version {version}", made.done.len()));
            lines.extend(made.done.iter().map(|step| format!("  {}", step.line())));
        }
        None => lines.push("✓ nothing to do".to_owned()),
    }
    lines.extend(made.jobs.iter().map(|job| format!("  job {job}: shardline job wait {job}")));
    if made.failed.is_some() && !made.left.is_empty() {
        lines.push("Not applied:".to_owned());
        lines.extend(made.left.iter().map(|step| format!("  {}", step.line())));
    }
    lines.join("\n")
}

/// Runs `shardline diff`.
pub(super) async fn diff(arguments: &DiffArguments) -> Result<(), Failure> {
    let api = client(&arguments.api)?;
    let now: ConfigView = api.get("/api/v1/config").await?;
    let lines = |steps: &[Step]| {
        steps.iter().map(|step| format!("  {}", step.line())).collect::<Vec<_>>().join("\n")
    };
    let since = match (now.version, now.drift.is_empty()) {
        (None, _) => "No configuration has been applied yet.".to_owned(),
        (Some(version), true) => format!("Nothing has changed since version {version}."),
        (Some(version), false) => {
            format!(
                "Drift since version {version} (changes made outside apply):\n{}",
                lines(&now.drift)
            )
        }
    };
    let Some(path) = &arguments.file else {
        print_output(&now.drift, arguments.api.output, || since)?;
        return fail_if_changes(&now.drift, "since the last applied version");
    };
    let request = request(&text(path)?, path, arguments.prune)?;
    let plan: ConfigPlan = api.post("/api/v1/config:plan", &request).await?;
    print_output(&plan.steps, arguments.api.output, || match plan.steps.is_empty() {
        true => format!("The cluster matches the file.\n{since}"),
        false => format!("Changes needed to match the file:\n{}\n{since}", lines(&plan.steps)),
    })?;
    fail_if_changes(&plan.steps, "pending")
}

/// Runs `shardline export`.
pub(super) async fn export(
    arguments: &super::configuration_arguments::ExportArguments,
) -> Result<(), Failure> {
    let (api, query) = (&arguments.api, if arguments.secrets { "?secrets=true" } else { "" });
    let now: ConfigView = client(api)?.get(&format!("/api/v1/config{query}")).await?;
    print_output(&now, api.output, || now.text.trim_end().to_owned())
}

/// Runs `shardline config`.
pub(super) async fn run(verb: &ConfigVerb) -> Result<(), Failure> {
    match verb {
        ConfigVerb::History(api) => {
            let all: Listing<ConfigVersion> = client(api)?.get("/api/v1/config/history").await?;
            print_output(&all, api.output, || versions(&all.items))
        }
        ConfigVerb::Show(arguments) => {
            let path = format!("/api/v1/config/history/{}", arguments.version);
            let one: ConfigVersion = client(&arguments.api)?.get(&path).await?;
            print_output(&one, arguments.api.output, || {
                let steps: Vec<String> = one.steps.iter().map(Step::line).collect();
                let text =
                    one.yaml.as_deref().unwrap_or("(the configuration was too large to store)");
                let all = versions(std::slice::from_ref(&one));
                format!("{all}\n\n{}\n\n{}", steps.join("\n"), text.trim_end())
            })
        }
        ConfigVerb::Rollback(arguments) => {
            let api = client(&arguments.api)?;
            let request =
                ConfigRequest { version: Some(arguments.version), ..ConfigRequest::default() };
            let plan = api.post("/api/v1/config:plan", &request).await?;
            confirm_and_apply(&api, request, plan, &arguments.how, arguments.api.output).await
        }
        ConfigVerb::Schema => print_json(&schema_of_file()),
    }
}

fn versions(all: &[ConfigVersion]) -> String {
    let mut table = table(&["VERSION", "TIME", "USER", "STATE", "CHANGES", "MESSAGE"]);
    for one in all {
        table.add_row([
            one.version.to_string(),
            format_utc(one.unix_s),
            if one.user.is_empty() { "-".to_owned() } else { one.user.clone() },
            one.state.clone(),
            one.steps.len().to_string(),
            one.message.clone(),
        ]);
    }
    table.to_string()
}

/// Reads a file, or standard input if `path` is `-`.
fn text(path: &Path) -> Result<String, Failure> {
    if path.as_os_str() != "-" {
        return Ok(config::read_text(path)?);
    }
    let mut text = String::new();
    let read = std::io::stdin().take(FILE_BYTES_MAX).read_to_string(&mut text);
    read.map_err(|error| {
        Failure::new(ExitReason::Unavailable, format!("cannot read standard input: {error}"))
    })?;
    Ok(text)
}

/// Builds a request from YAML and the local environment variables and files that it references.
pub(super) fn request(yaml: &str, path: &Path, prune: bool) -> Result<ConfigRequest, Failure> {
    let variables: RefCell<BTreeMap<String, String>> = RefCell::default();
    let password_files: RefCell<BTreeMap<String, String>> = RefCell::default();
    let variable = |name: &str| {
        let value = std::env::var(name).ok()?;
        variables.borrow_mut().insert(name.to_owned(), value.clone());
        Some(value)
    };
    let file = |path: &Path| {
        let text = environment::read_from_disk(path)?;
        password_files.borrow_mut().insert(path.to_string_lossy().into_owned(), text.clone());
        Ok(text)
    };
    let parsed = config::parse_with(yaml, &References { variable: &variable, file: &file });
    let name = if path.as_os_str() == "-" { PathBuf::from("standard input") } else { path.into() };
    parsed.map_err(|fault| fault.in_file(&name))?;
    Ok(ConfigRequest {
        yaml: Some(yaml.to_owned()),
        version: None,
        variables: variables.take(),
        password_files: password_files.take(),
        prune,
    })
}

fn print_plan(plan: &ConfigPlan) {
    println!("{}", format_plan(plan));
}

/// Formats a plan in three groups: automatic changes, data moves and manual steps.
pub(super) fn format_plan(plan: &ConfigPlan) -> String {
    if plan.steps.is_empty() {
        return format!(
            "Nothing to do: the cluster matches the configuration (catalog epoch {})",
            plan.epoch
        );
    }
    let mut lines = Vec::new();
    for (by, title) in [
        (ApplyMode::Apply, "Planned changes:"),
        (ApplyMode::Move, "Changes that move data (run apply --move-data, or the command shown):"),
        (ApplyMode::Hand, "Manual steps:"),
    ] {
        let mut its = plan.steps.iter().filter(|step| step.by == by).peekable();
        if its.peek().is_some() {
            lines.push(title.to_owned());
        }
        for step in its {
            lines.push(format!("  {}", step.line()));
            lines.push(format!("      {} · {}", cost(step), step.reversible));
            lines.extend(step.command.iter().map(|command| format!("      {command}")));
        }
    }
    lines.push(format!("{} changes · planned at catalog epoch {}", plan.steps.len(), plan.epoch));
    lines.join("\n")
}

fn cost(step: &Step) -> String {
    match &step.cost {
        Some(cost) => format!(
            "moves about {} rows, {}, {} min",
            show::count(cost.rows),
            show::bytes(cost.bytes),
            cost.minutes
        ),
        None if step.by == ApplyMode::Move => "moves an unknown number of rows".to_owned(),
        None => "moves no rows".to_owned(),
    }
}
