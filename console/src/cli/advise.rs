//! `shardline advise`: opens the inputs for `shardline-advisor`, and prints its advice. It needs no
//! cluster.

use super::{advise_arguments::AdviseArguments, advise_server, job::print_json, runtime};
use shardline_admin::exit::{ExitReason, Failure};
use shardline_advisor::{
    Advice, AdviseError, Impact, Options, Placement, Schema, Workload, YAML_HEAD, advise,
    read_dump, read_slow_log,
};
use std::{
    fmt::Write,
    fs::{self, File},
    io::{self, IsTerminal, Read},
    path::Path,
};

/// Findings of one impact that the text shows. `--json` has all.
const FINDINGS_SHOWN: usize = 200;

pub(super) fn run(arguments: &AdviseArguments) -> Result<(), Failure> {
    // A dump takes long to read, so the other files are checked first.
    let output = arguments.output.as_deref().filter(|path| *path != Path::new("-"));
    output.map(check_output).transpose()?;
    let mut workload = Workload::default();
    if let Some(path) = &arguments.slow_log {
        let read = read_slow_log(&mut open(path)?, &mut workload, u64::MAX);
        read.map_err(|error| rejected(&path.display().to_string(), &error))?;
    }
    let (source, schema) = match &arguments.from {
        Some(address) => {
            let read = advise_server::read(address, arguments, &mut workload);
            (address.clone(), runtime("advise", 1)?.block_on(read)?)
        }
        None => schema_of_dump(arguments)?,
    };
    let options = Options { shards: arguments.shards, rows_min: arguments.rows_min };
    let advice = advise(&schema, &workload, options).map_err(|error| rejected(&source, &error))?;
    if let Some(path) = output {
        fs::write(path, &advice.yaml).map_err(|error| {
            Failure::new(ExitReason::Failed, format!("cannot write {}: {error}", path.display()))
        })?;
    }
    match output {
        _ if arguments.json => print_json(&advice)?,
        Some(path) => println!("{}Wrote {}", report(&advice), path.display()),
        None => {
            print!("{}", advice.yaml);
            eprint!("{}", report(&advice));
        }
    }
    Ok(())
}

/// Refuses to replace a file other than an earlier proposal, such as a cluster's configuration.
fn check_output(path: &Path) -> Result<(), Failure> {
    let usage = |message: String| Failure::new(ExitReason::Usage, message);
    if path == Path::new("json") {
        return Err(usage("--output takes a file name".into()).hint("for JSON, use --json"));
    }
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    if path.is_dir() || directory.is_some_and(|directory| !directory.is_dir()) {
        let path = path.display();
        return Err(usage(format!("{path} is not a file in an existing directory")));
    }
    let mut start = Vec::new();
    if path.is_file() {
        let read = open(path)?.take(YAML_HEAD.len() as u64).read_to_end(&mut start);
        read.map_err(|error| usage(format!("cannot read {}: {error}", path.display())))?;
    }
    if start.is_empty() || start == YAML_HEAD.as_bytes() {
        return Ok(());
    }
    let message = format!("{} exists, and is not an earlier proposal", path.display());
    Err(Failure::new(ExitReason::Precondition, message).hint("choose another name, or remove it"))
}

fn schema_of_dump(arguments: &AdviseArguments) -> Result<(String, Schema), Failure> {
    let (source, mut input): (String, Box<dyn Read>) = match &arguments.dump {
        Some(path) if path.as_os_str() != "-" => {
            (path.display().to_string(), Box::new(open(path)?))
        }
        None if io::stdin().is_terminal() => {
            return Err(Failure::new(ExitReason::Usage, "there is nothing to advise on")
                .hint("name a dump, pipe one in, or use --from HOST:PORT"));
        }
        Some(_) | None => ("standard input".to_owned(), Box::new(io::stdin())),
    };
    let schema = read_dump(&mut input, arguments.database.as_deref(), u64::MAX);
    let schema = schema.map_err(|error| rejected(&source, &error))?;
    Ok((source, schema))
}

fn open(path: &Path) -> Result<File, Failure> {
    File::open(path).map_err(|error| {
        Failure::new(ExitReason::Unavailable, format!("cannot read {}: {error}", path.display()))
    })
}

fn rejected(source: &str, error: &AdviseError) -> Failure {
    Failure::new(ExitReason::Usage, format!("{source}: {error}"))
}

/// Formats the findings and a summary, which comes last so that it stays on the screen.
fn report(advice: &Advice) -> String {
    let mut text = String::new();
    let sections = [
        (Impact::Unsupported, "Will not work as on one server"),
        (Impact::CrossShard, "Costs a cross-shard step"),
        (Impact::Note, "Notes"),
    ];
    let mut hidden = advice.findings_omitted;
    for (impact, title) in sections {
        let findings: Vec<_> = advice.findings.iter().filter(|it| it.impact == impact).collect();
        if !findings.is_empty() {
            writeln!(text, "\n{title} ({}):", findings.len()).ok();
        }
        for finding in findings.iter().take(FINDINGS_SHOWN) {
            let separator = if finding.table.is_empty() { "" } else { ": " };
            writeln!(text, "  {}{separator}{}", finding.table, finding.message).ok();
        }
        hidden += findings.len().saturating_sub(FINDINGS_SHOWN) as u64;
    }
    if hidden > 0 {
        writeln!(text, "\n{hidden} more findings are not shown; --json lists more.").ok();
    }
    let [sharded, broadcast, single] =
        [Placement::Sharded, Placement::Broadcast, Placement::Single]
            .map(|placement| advice.tables.iter().filter(|it| it.placement == placement).count());
    let statements = advice.statements;
    text + &format!(
        "\nTables: {sharded} sharded, {broadcast} broadcast, {single} single. \
         Statements examined: {statements}.\n"
    )
}
