//! Fuzzes the HTTP API against its OpenAPI document: valid and invalid requests must cause no 5xx
//! status and no undocumented response.

use super::built;
use anyhow::{Context, Result, ensure};
use shardline_tests::UpCluster;
use std::{fs, process::Stdio, time::Duration};

const LIMIT: Duration = Duration::from_secs(900);

#[tokio::test(flavor = "multi_thread")]
async fn the_api_does_what_its_document_says() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "1"], None).await?;
    let token = fs::read_to_string(cluster.dir().join("console.token"))?;
    let document = format!("http://127.0.0.1:{}/openapi.json", cluster.console_port());
    let checks = "not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance";
    let run = tokio::process::Command::new(built("venv-schema/bin/st"))
        .args(["run", &document, "--header", &format!("Authorization: Bearer {}", token.trim())])
        .args(["--checks", checks, "--phases", "coverage,fuzzing", "--max-examples", "15"])
        // The one would end in the middle, the other one never.
        .args(["--exclude-operation-id", "logout", "--exclude-operation-id", "streamEvents"])
        // These would connect to generated addresses.
        .args(["--exclude-operation-id", "checkImport", "--exclude-operation-id", "startImport"])
        .args(["--exclude-operation-id", "setSqlAuditPolicy"])
        .args(["--exclude-operation-id", "setConsoleLoginPolicy"])
        // One request at a time, so that the seed repeats a run.
        .args(["--continue-on-failure", "--workers", "1", "--seed", "20261122"])
        .current_dir(cluster.dir())
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(LIMIT, run)
        .await
        .context("schemathesis does not end")?
        .context("running schemathesis (see `make test-clients`)")?;
    let said = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success(), "{}\n{said}", output.status);
    ensure!(said.contains(" passed"), "{said}");
    Ok(())
}
