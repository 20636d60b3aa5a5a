//! The text around the generated help: the groups of commands, and an example for each command.

use super::Cli;
use clap::{Command, CommandFactory};

/// The top-level commands, by topic.
pub const GROUPS: [(&str, &str); 7] = [
    ("Run a cluster", "up down status sql console cluster upgrade meta proxy"),
    ("Shards and data", "shard zone rebalance job database table import cdc"),
    ("Backup and recovery", "backup restore"),
    ("Monitoring", "session txn explain sql-stats rule alarm inspect diagnose"),
    ("Configuration", "advise plan apply diff export config policy"),
    ("Access control", "account sql-audit user role token approval audit whoami"),
    ("Other", "api completion manual version"),
];
/// One line for each command, without the leading `shardline`.
const EXAMPLES: &str = include_str!("examples.txt");
/// Examples that a command with subcommands shows.
const EXAMPLES_MAX: usize = 3;

/// The whole command line, as `--help`, the man pages and the reference show it.
pub fn command() -> Command {
    let root = Cli::command();
    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        template += &format!("\n{heading}:\n");
        for command in names.split(' ').filter_map(|name| root.find_subcommand(name)) {
            let about = command.get_about().unwrap_or_default();
            template += &format!("  {:<12}{about}\n", command.get_name());
        }
    }
    template += "\nOptions:\n{options}{after-help}";
    let start = "Get started:\n  shardline up --demo\n\nRun 'shardline COMMAND --help' for options and examples.";
    root.help_template(template).after_help(start).mut_subcommands(|inner| with_examples(inner, ""))
}

/// The examples of the command at `path`, such as `shard add`, or of its subcommands.
pub fn examples(path: &str) -> impl Iterator<Item = String> {
    let is_of = move |line: &&str| {
        line.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    };
    EXAMPLES.lines().filter(is_of).map(|line| format!("shardline {line}"))
}

fn with_examples(command: Command, parent: &str) -> Command {
    let path = format!("{parent}{}", command.get_name());
    let lines: Vec<String> = examples(&path).take(EXAMPLES_MAX).collect();
    let command = command.mut_subcommands(|inner| with_examples(inner, &format!("{path} ")));
    match lines.is_empty() {
        true => command,
        false => command.after_help(format!("Examples:\n  {}", lines.join("\n  "))),
    }
}

/// The visible commands that have no subcommands, with their paths.
pub fn leaves<'a>(command: &'a Command, path: &str) -> Vec<(String, &'a Command)> {
    if !command.has_subcommands() {
        return vec![(path.to_owned(), command)];
    }
    let visible = command.get_subcommands().filter(|inner| !inner.is_hide_set());
    visible
        .flat_map(|inner| leaves(inner, format!("{path} {}", inner.get_name()).trim_start()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_in_a_group_and_has_an_example() {
        let grouped: Vec<_> = GROUPS.iter().flat_map(|(_, names)| names.split(' ')).collect();
        let root = command();
        for (path, command) in leaves(&root, "") {
            assert!(grouped.contains(&path.split(' ').next().unwrap()), "{path} has no group");
            assert!(command.get_after_help().is_some(), "{path} has no example");
        }
    }

    #[test]
    fn every_example_parses() {
        let wrong = EXAMPLES.lines().filter_map(|line| {
            let line = line.split(" > ").next().unwrap();
            // Every second part is between single quotes.
            let words = line.split('\'').enumerate().flat_map(|(at, part)| match at % 2 {
                0 => part.split_whitespace().collect(),
                _ => vec![part],
            });
            let parsed =
                Cli::command().try_get_matches_from(["shardline"].into_iter().chain(words));
            parsed.err().map(|error| format!("{line}: {error}"))
        });
        assert_eq!(wrong.collect::<String>(), "");
    }

    #[test]
    fn the_first_screen_says_what_shardline_is_and_fits() {
        let help = command().render_help().to_string();
        assert!(help.starts_with("Shardline is a sharding proxy"), "{help}");
        assert!(help.lines().all(|line| line.len() <= 100), "{help}");
    }
}
