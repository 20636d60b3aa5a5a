//! The manual against the product: the reference pages match the code, and the commands of the
//! README, the tutorial and the migration guide work as pasted.
//! `UPDATE_EXPECT=1` rewrites the generated pages.

use anyhow::{Context, Result, ensure};
use clap::Arg;
use shardline_api::handlers;
use shardline_console::cli::help;
use shardline_tests::{
    checkout,
    import::{Source, compare},
    process, server,
    up::UpCluster,
};
use std::{collections::BTreeSet, fs, os::unix::fs::symlink, time::Duration};

const MARKER: &str = "<!-- generated below: UPDATE_EXPECT=1 rewrites it -->\n";
/// Options that most commands have. The introduction of the page describes them.
const COMMON: [&str; 5] = ["dir", "api", "api-ca", "token-file", "output"];

fn page(name: &str) -> Result<String> {
    fs::read_to_string(checkout().join(name)).with_context(|| name.to_owned())
}

fn check_generated(name: &str, generated: &str) -> Result<()> {
    let text = page(name)?;
    let (introduction, found) = text.split_once(MARKER).context("the page has no marker")?;
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        return Ok(fs::write(checkout().join(name), format!("{introduction}{MARKER}{generated}"))?);
    }
    ensure!(found == generated, "{name} is outdated: run this test with UPDATE_EXPECT=1");
    Ok(())
}

fn option(argument: &Arg) -> String {
    let takes = argument.get_action().takes_values();
    let value = argument.get_value_names().filter(|_| takes).map_or("", |names| &names[0]);
    let name = format!(
        "{} {value}",
        argument.get_long().map(|long| format!("--{long}")).unwrap_or_default()
    );
    let default = argument.get_default_values().first().filter(|_| takes);
    let default = default.map(|value| format!(" (default: `{}`)", value.display()));
    let help = argument.get_help().unwrap_or_default();
    format!("<br>`{}`: {help}{}", name.trim(), default.unwrap_or_default())
}

#[test]
fn the_cli_reference_is_current() -> Result<()> {
    let (root, mut text) = (help::command(), String::new());
    for (heading, names) in help::GROUPS {
        text += &format!(
            "\n## {heading}\n\n| Command | Description, options and example |\n|---|---|\n"
        );
        for name in names.split(' ') {
            for (path, command) in help::leaves(root.find_subcommand(name).context(name)?, name) {
                let is_own = |one: &&Arg| {
                    !one.is_hide_set() && one.get_long().is_none_or(|long| !COMMON.contains(&long))
                };
                let options: String = command.get_arguments().filter(is_own).map(option).collect();
                let example = help::examples(&path).next().context("an example")?;
                let about = command.get_about().unwrap_or_default();
                let cell = format!("{about}{options}<br>Example: `{example}`").replace('|', "\\|");
                text += &format!("| `{path}` | {cell} |\n");
            }
        }
    }
    check_generated("docs/reference/cli.md", &text)
}

#[test]
fn the_api_reference_is_current() -> Result<()> {
    let mut text = "\n## Operations\n\nPaths are below `/api/v1`.\n\n| Request | Summary | Command |\n|---|---|---|\n".to_owned();
    for one in handlers::all() {
        text += &format!("| `{} {}` | {} | `{}` |\n", one.method, one.path, one.summary, one.cli);
    }
    check_generated("docs/reference/http-api.md", &text)
}

/// The names in the first column of a page's tables.
fn documented(name: &str) -> Result<BTreeSet<String>> {
    let text = page(name)?;
    let names = text.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next());
    Ok(names.map(str::to_owned).collect())
}

/// Another test keeps `interface.txt` equal to the code.
#[test]
fn every_key_of_cluster_yaml_and_every_metric_is_documented() -> Result<()> {
    let interface = page("tests/formats/interface.txt")?;
    for (prefix, name) in [("cluster.yaml .", "cluster-yaml"), ("metric ", "metrics")] {
        let offered =
            interface.lines().filter_map(|line| line.strip_prefix(prefix)?.split_once(": "));
        let offered =
            offered.map(|(key, _)| key.trim_end_matches("[]").trim_end_matches(".*").to_owned());
        let (offered, listed): (BTreeSet<_>, _) =
            (offered.collect(), documented(&format!("docs/reference/{name}.md"))?);
        let differing: Vec<_> = offered.symmetric_difference(&listed).collect();
        ensure!(differing.is_empty(), "{name}.md and the code differ in {differing:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_of_the_readme_and_the_tutorial_work() -> Result<()> {
    let cluster = UpCluster::start(&["--demo", "--compute", "1"], None).await?;
    run_blocks(&cluster, &["README.md", "docs/tutorial.md"], String::new(), "shardline sql bank")
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_of_the_migration_guide_work() -> Result<()> {
    let (source, cluster) =
        tokio::try_join!(Source::start("shop"), UpCluster::start(&["--shards", "3"], None))?;
    source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.customer (id INT PRIMARY KEY, name TEXT)",
            "CREATE TABLE shop.orders (id INT AUTO_INCREMENT PRIMARY KEY, customer_id INT NOT NULL, \
             total DECIMAL(9,2), FOREIGN KEY (customer_id) REFERENCES customer (id))",
            "INSERT INTO shop.customer SELECT seq, 'name' FROM shop.seq_1_to_100",
            "INSERT INTO shop.orders SELECT seq, seq % 100 + 1, 5 FROM shop.seq_1_to_1000",
        ])
        .await?;
    let (account, port) = (server::account(), source.server.port());
    let exports = format!("export PATH=$PWD/target/release:$PATH OLD={}\n", source.address());
    let client = format!(
        "MYSQL_PWD={} mariadb --no-defaults -h 127.0.0.1 -P {port} -u {}",
        account.password, account.user
    );
    run_blocks(&cluster, &["docs/guides/migrating.md"], exports, &client).await?;
    ensure!(
        compare(&mut source.server.connect().await?, &mut cluster.connect().await?, "shop").await?
            == 1_102
    );
    Ok(())
}

/// Runs the `sh` blocks, and the `sql` blocks with `client`, except those after a `not run` comment.
/// Each line of a `text` block must be in the output of the block before it.
async fn run_blocks(
    cluster: &UpCluster,
    pages: &[&str],
    mut exports: String,
    client: &str,
) -> Result<()> {
    // A checkout after `make demo`.
    let directory = tempfile::tempdir()?;
    fs::create_dir_all(directory.path().join("target/release"))?;
    symlink(process::shardline()?, directory.path().join("target/release/shardline"))?;
    symlink(cluster.dir(), directory.path().join(".shardline"))?;
    let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let (mut output, mut count) = (String::new(), 0);
    for name in pages {
        let text = page(name)?;
        for [before, block] in text.split("```").collect::<Vec<_>>().as_chunks().0 {
            let (language, code) = block.split_once('\n').context("a code block")?;
            let script = match language {
                _ if before.lines().last().is_some_and(|line| line.starts_with("<!-- not run")) => {
                    continue;
                }
                "sh" => code.to_owned(),
                "sql" => format!("{client} <<'END'\n{code}END\n"),
                "text" => {
                    let missing = code.lines().find(|line| !words(&output).contains(&words(line)));
                    ensure!(missing.is_none(), "{name}: {missing:?} is not in\n{output}");
                    continue;
                }
                _ => continue,
            };
            let mut bash = tokio::process::Command::new("bash");
            bash.args(["-ec", &format!("{exports}{script}")]).current_dir(directory.path());
            let ran =
                tokio::time::timeout(Duration::from_secs(600), bash.kill_on_drop(true).output())
                    .await??;
            output = String::from_utf8_lossy(&ran.stdout).into_owned();
            println!("{script}{output}");
            ensure!(
                ran.status.success(),
                "{name}: {script}{}",
                String::from_utf8_lossy(&ran.stderr)
            );
            exports.extend(code.split_inclusive('\n').filter(|line| line.starts_with("export ")));
            count += 1;
        }
    }
    ensure!(count >= 10, "only {count} blocks ran");
    Ok(())
}
