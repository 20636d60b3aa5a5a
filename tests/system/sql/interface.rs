//! Checks that nothing recorded in `tests/formats/interface.txt` leaves the public interface.
//!
//! `UPDATE_EXPECT=1` adds what is new to the record, and never removes a line.

use anyhow::{Context, Result, ensure};
use clap::{Command, CommandFactory};
use serde_json::Value;
use shardline_admin::exit::ExitReason;
use shardline_api::{handlers, openapi};
use shardline_console::cli::Cli;
use shardline_formats::schema;
use shardline_tests::{Database, checkout, sql};
use std::{collections::BTreeSet, fs, path::Path};

type Lines = BTreeSet<String>;

#[tokio::test(flavor = "multi_thread")]
async fn nothing_leaves_the_offered_interface() -> Result<()> {
    let mut offered = sql_variables().await?;
    add_command(&mut offered, &Cli::command(), "cli shardline");
    add_exit_codes(&mut offered);
    add_routes(&mut offered, &openapi::document(&handlers::all()))?;
    let file = serde_json::to_value(handlers::configuration::schema_of_file())?;
    offered.extend(schema::lines(&file, &file, "cluster.yaml "));
    for package in ["console", "meta", "proxy", "rebalancer"] {
        add_metrics(&mut offered, &checkout().join(package))?;
    }

    let path = checkout().join("tests/formats/interface.txt");
    let recorded: Lines = fs::read_to_string(&path)?.lines().map(str::to_owned).collect();
    let gone = joined(recorded.difference(&offered));
    ensure!(gone.is_empty(), "a release offered these, so they must stay:\n{gone}");
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        return Ok(fs::write(path, joined(offered.iter()))?);
    }
    let new = joined(offered.difference(&recorded));
    ensure!(new.is_empty(), "record these additions with UPDATE_EXPECT=1:\n{new}");
    Ok(())
}

fn joined<'a>(lines: impl Iterator<Item = &'a String>) -> String {
    lines.map(|line| format!("{line}\n")).collect()
}

/// Shardline's own system and status variables, as a client sees them.
async fn sql_variables() -> Result<Lines> {
    let database = Database::create(&[]).await?;
    let (mut client, mut lines) = (database.connect(0).await?, Lines::new());
    for kind in ["variables", "status"] {
        let rows = sql::rows(&mut client, &format!("SHOW {kind} LIKE 'shardline%'")).await?;
        ensure!(!rows.is_empty(), "SHOW {kind} lists nothing of Shardline");
        lines.extend(rows.iter().map(|row| format!("sql {kind} {}", row[0])));
    }
    Ok(lines)
}

/// Adds a command with its flags, their environment variables and values, and its subcommands.
fn add_command(lines: &mut Lines, command: &Command, path: &str) {
    lines.insert(path.to_owned());
    let mut position = 0;
    for argument in command.get_arguments() {
        let name = match argument.get_long() {
            Some(long) => format!("{path} --{long}"),
            None => {
                position += 1;
                format!("{path} <{position}>")
            }
        };
        lines.extend(argument.get_short().map(|short| format!("{name} -{short}")));
        if argument.get_action().takes_values() {
            let values = argument.get_possible_values();
            lines.extend(values.iter().map(|value| format!("{name} = {}", value.get_name())));
        }
        lines.insert(match argument.get_env() {
            Some(variable) => format!("{name} ${}", variable.display()),
            None => name,
        });
    }
    for subcommand in command.get_subcommands() {
        add_command(lines, subcommand, &format!("{path} {}", subcommand.get_name()));
        lines.extend(subcommand.get_all_aliases().map(|alias| format!("{path} {alias}")));
    }
}

fn add_exit_codes(lines: &mut Lines) {
    let reasons = [
        ("failed", ExitReason::Failed),
        ("findings", ExitReason::Findings),
        ("usage", ExitReason::Usage),
        ("unavailable", ExitReason::Unavailable),
        ("precondition", ExitReason::Precondition),
        ("timed-out", ExitReason::TimedOut),
        ("detached", ExitReason::Detached),
    ];
    lines.extend(reasons.map(|(name, reason)| format!("exit {name} = {}", reason.code())));
}

/// Adds each route with its parameters and the fields of its request and its response.
fn add_routes(lines: &mut Lines, document: &Value) -> Result<()> {
    let problem = &document["components"]["schemas"]["ProblemDocument"];
    lines.extend(schema::lines(document, problem, "api error "));
    for (path, methods) in document["paths"].as_object().context("paths")? {
        for (method, operation) in methods.as_object().context("methods")? {
            let id = format!("api {}", operation["operationId"].as_str().context("an id")?);
            lines.insert(format!("{id} {} {path}", method.to_uppercase()));
            for parameter in operation["parameters"].as_array().context("parameters")? {
                lines
                    .insert(format!("{id} parameter {} in {}", parameter["name"], parameter["in"]));
            }
            let responses = operation["responses"].as_object().context("responses")?;
            let successes = responses.iter().filter(|(status, _)| status.starts_with('2'));
            let bodies = successes.map(|(status, body)| (status.as_str(), body));
            for (name, body) in bodies.chain([("request", &operation["requestBody"])]) {
                for content in body["content"].as_object().into_iter().flat_map(|all| all.values())
                {
                    lines.extend(schema::lines(
                        document,
                        &content["schema"],
                        &format!("{id} {name} "),
                    ));
                }
            }
        }
    }
    Ok(())
}

/// Adds the metrics that the source registers; a running proxy shows some only after a fault.
fn add_metrics(lines: &mut Lines, directory: &Path) -> Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() && !path.ends_with("web") {
            add_metrics(lines, &path)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path)?;
            let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
            for kind in ["counter", "gauge", "histogram"] {
                let calls = text
                    .split(&format!("{kind}!("))
                    .skip(1)
                    .map(str::trim_start)
                    .collect::<Vec<_>>();
                let names =
                    calls.iter().filter_map(|call| call.strip_prefix('"')?.split('"').next());
                let names = names.filter(|name| name.starts_with("shardline_"));
                lines.extend(names.map(|name| format!("metric {name}: {kind}")));
            }
        }
    }
    Ok(())
}
