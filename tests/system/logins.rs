//! Tests login requirements beyond passwords with the MariaDB client: signatures, TLS,
//! certificates.

use anyhow::{Context, Result, ensure};
use shardline_local::certificates::{CertificateAuthority, SignedCertificate};
use shardline_tests::{Cluster, ClusterConfig, sql};
use std::{fs, path::Path, process::Stdio};
use tokio::process::Command;

/// Logs in and returns the error number, or 0 on success.
async fn login(port: u16, user: &str, password: &str, more: &[&str]) -> Result<u16> {
    let output = Command::new("mariadb")
        .args(["--no-defaults", "-h", "127.0.0.1", "-P", &port.to_string(), "-u", user, "-N", "-B"])
        .args(more)
        .args(["-e", "SELECT CURRENT_USER()"])
        .env("MYSQL_PWD", password)
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await
        .context("running mariadb")?;
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    if output.status.success() {
        ensure!(String::from_utf8_lossy(&output.stdout).starts_with(user), "{output:?}");
        return Ok(0);
    }
    let number = said.strip_prefix("ERROR ").and_then(|rest| rest.split(' ').next()?.parse().ok());
    number.with_context(|| said.clone())
}

fn write(folder: &Path, name: &str, signed: &SignedCertificate) -> Result<[String; 2]> {
    let file = |end: &str, text: &str| {
        let path = folder.join(format!("{name}{end}"));
        fs::write(&path, text)?;
        Ok::<_, anyhow::Error>(path.display().to_string())
    };
    Ok([
        format!("--ssl-cert={}", file(".pem", &signed.certificate)?),
        format!("--ssl-key={}", file("-key.pem", &signed.key)?),
    ])
}

#[tokio::test(flavor = "multi_thread")]
async fn accounts_ask_for_more_than_passwords() -> Result<()> {
    let authority =
        CertificateAuthority::generate().map_err(|failure| anyhow::anyhow!(failure.message))?;
    let sign = |authority: &CertificateAuthority, name: &str| {
        authority.sign(&[name.to_owned()]).map_err(|failure| anyhow::anyhow!(failure.message))
    };
    let yaml =
        format!("settings: {{client_authority: {}}}\n", serde_json::json!(authority.certificate));
    let config = ClusterConfig { shards: 1, meta: 1, proxies: 1, yaml, ..ClusterConfig::default() };
    let cluster = Cluster::start(config).await?;
    let mut root = cluster.connect(0).await?;
    sql::run(
        &mut root,
        &[
            "CREATE USER signs IDENTIFIED VIA ed25519 USING PASSWORD('geheim')",
            "CREATE USER hidden IDENTIFIED BY 'p' REQUIRE SSL",
            "CREATE USER ann IDENTIFIED BY 'p' REQUIRE SUBJECT '/CN=ann'",
            "CREATE USER anybody IDENTIFIED BY 'p' REQUIRE X509",
            "CREATE USER locked IDENTIFIED BY 'p' ACCOUNT LOCK",
            "CREATE ROLE nobody",
        ],
    )
    .await?;
    let port = cluster.proxies[0].port();
    let folder = tempfile::tempdir()?;
    let own = write(folder.path(), "ann", &sign(&authority, "ann")?)?;
    let others = write(folder.path(), "bob", &sign(&authority, "bob")?)?;
    let own: Vec<&str> = own.iter().map(String::as_str).collect();
    let others: Vec<&str> = others.iter().map(String::as_str).collect();
    for (user, password, more, number) in [
        ("signs", "geheim", &[][..], 0),
        ("signs", "Geheim", &[], 1045),
        ("signs", "", &[], 1045),
        ("hidden", "p", &["--ssl"], 0),
        ("hidden", "p", &["--skip-ssl"], 1045),
        ("ann", "p", &own, 0),
        ("ann", "p", &others, 1045),
        ("ann", "p", &["--ssl"], 1045),
        ("anybody", "p", &others, 0),
        ("anybody", "p", &["--ssl"], 1045),
        ("locked", "p", &[], 4151),
        ("locked", "q", &[], 1045),
        ("nobody", "", &[], 1045),
    ] {
        let found = login(port, user, password, more).await?;
        ensure!(found == number, "{user} with {password:?} and {more:?}: {found}, not {number}");
    }
    sql::run(&mut root, &["ALTER USER locked ACCOUNT UNLOCK", "ALTER USER hidden REQUIRE NONE"])
        .await?;
    ensure!(login(port, "locked", "p", &[]).await? == 0);
    ensure!(login(port, "hidden", "p", &["--skip-ssl"]).await? == 0);

    // Who has no certificate of the authority's does not even get as far as the password.
    let stranger =
        CertificateAuthority::generate().map_err(|failure| anyhow::anyhow!(failure.message))?;
    let strange = write(folder.path(), "eve", &sign(&stranger, "ann")?)?;
    let strange: Vec<&str> = strange.iter().map(String::as_str).collect();
    ensure!(login(port, "ann", "p", &strange).await.unwrap_or(2013) != 0);
    Ok(())
}
