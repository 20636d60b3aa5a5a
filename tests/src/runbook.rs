//! Runs the commands of `docs/operations/disaster-recovery.md`.

use anyhow::{Context, Result};
use std::process::Stdio;

const PAGE: &str = "docs/operations/disaster-recovery.md";

/// Returns the `sh` blocks of the section with this heading, which must have `N` of them.
pub fn steps<const N: usize>(heading: &str) -> Result<[String; N]> {
    let page = std::fs::read_to_string(crate::checkout().join(PAGE))?;
    let (_, rest) = page.split_once(&format!("# {heading}\n")).context("no such heading")?;
    let blocks = rest.split("\n#").next().unwrap_or(rest).split("```sh\n").skip(1);
    let blocks =
        blocks.filter_map(|block| Some(format!("set -eu\n{}", block.split_once("```")?.0)));
    Vec::from_iter(blocks).try_into().ok().with_context(|| format!("{heading} has not {N} steps"))
}

/// Runs a step that must exit with `code`, and returns all that it printed.
pub async fn run(step: &str, variables: &[(&str, String)], code: i32) -> Result<String> {
    let mut shell = tokio::process::Command::new("bash");
    shell.args(["-c", &format!("shardline() {{ \"$0\" \"$@\"; }}\n{step}")]);
    shell.arg(crate::process::shardline()?).envs(variables.iter().cloned()).stdin(Stdio::null());
    let output = shell.output().await?;
    let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
    anyhow::ensure!(output.status.code() == Some(code), "{step}: {}: {printed}", output.status);
    Ok(printed)
}
