//! Tests alarms: killing a server raises one and notifies receivers; restarting it clears the
//! alarm.

use crate::operations::{ends_with, json};
use anyhow::{Context, Result, ensure};
use mysql_async::prelude::Queryable;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use shardline_local::leftover;
use shardline_tests::{UpCluster, sql, wait};
use std::time::Duration;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpListener,
    sync::mpsc,
};

const SOON: Duration = Duration::from_secs(90);

/// Starts a webhook receiver. Returns its URL and a channel of request bodies.
pub(crate) async fn receiver() -> Result<(String, mpsc::Receiver<Value>)> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}", listener.local_addr()?);
    let (told, bodies) = mpsc::channel(64);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = Vec::new();
            let body = loop {
                if stream.read_buf(&mut request).await.unwrap_or(0) == 0 {
                    break None;
                }
                let text = String::from_utf8_lossy(&request);
                let body = text.split_once("\r\n\r\n").map(|(_, body)| body.to_owned());
                if let Some(body) = body.and_then(|body| serde_json::from_str(&body).ok()) {
                    break Some(body);
                }
            };
            let answer = b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n";
            stream.write_all(answer).await.ok();
            if let Some(body) = body {
                told.send(body).await.ok();
            }
        }
    });
    Ok((url, bodies))
}

/// Starts a mail server. Returns its URL and a channel of messages.
async fn mail_server() -> Result<(String, mpsc::Receiver<String>)> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("smtp://{}", listener.local_addr()?);
    let (told, letters) = mpsc::channel(8);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (lines, mut answers) = stream.into_split();
            let mut lines = BufReader::new(lines).lines();
            answers.write_all(b"220 here\r\n").await.ok();
            let mut letter = None::<String>;
            while let Ok(Some(line)) = lines.next_line().await {
                let answer = match (&mut letter, line.as_str()) {
                    (Some(text), ".") => {
                        told.send(std::mem::take(text)).await.ok();
                        letter = None;
                        "250 kept"
                    }
                    (Some(text), line) => {
                        text.push_str(&format!("{line}\n"));
                        continue;
                    }
                    (None, "DATA") => {
                        letter = Some(String::new());
                        "354 go on"
                    }
                    (None, _) => "250 well",
                };
                answers.write_all(format!("{answer}\r\n").as_bytes()).await.ok();
            }
        }
    });
    Ok((url, letters))
}

/// Waits for a notification that an alarm of `rule` is in `state`.
async fn told(bodies: &mut mpsc::Receiver<Value>, rule: &str, state: &str) -> Result<Value> {
    let wanted = async {
        loop {
            let body = bodies.recv().await.context("the receiver has ended")?;
            if body["state"] == state && body["alarm"]["rule"] == rule {
                return Ok(body);
            }
        }
    };
    tokio::time::timeout(SOON, wanted).await.with_context(|| format!("nobody tells {state}"))?
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_server_raises_an_alarm_and_its_return_ends_it() -> Result<()> {
    // A machine without CA certificates.
    let no_roots = [("SSL_CERT_FILE", "/dev/null"), ("SSL_CERT_DIR", "/nonexistent")];
    let mut cluster = UpCluster::start_with(&["--shards", "2"], None, &no_roots).await?;
    let (url, mut bodies) = receiver().await?;
    let url = format!("{url}/alarms?token=hush");
    ends_with(&cluster, 0, &["alarm", "receiver", "set", "ops", "--url", &url]).await?;
    ends_with(&cluster, 0, &["alarm", "receiver", "test", "ops"]).await?;
    ensure!(bodies.recv().await.context("a test")?["alarm"]["rule"] == "test");
    let shown = ends_with(&cluster, 0, &["alarm", "receiver", "list"]).await?;
    ensure!(shown.contains("/alarms?...") && !shown.contains("hush"), "{shown}");
    ends_with(&cluster, 3, &["alarm", "receiver", "set", "bad", "--url", "ftp://a/"]).await?;

    let (server, mut letters) = mail_server().await?;
    let set = ["alarm", "receiver", "set", "dba", "--url", &server, "--to", "dba@bank.example"];
    ends_with(&cluster, 0, &set).await?;
    ends_with(&cluster, 0, &["alarm", "receiver", "test", "dba"]).await?;
    let letter = letters.recv().await.context("a letter")?;
    ensure!(letter.contains("To: dba@bank.example") && letter.contains("Subject: "), "{letter}");
    ends_with(&cluster, 0, &["alarm", "receiver", "remove", "dba"]).await?;

    let rules = json(&cluster, &["alarm", "rule", "list"]).await?;
    ensure!(rules["items"].as_array().is_some_and(|all| all.len() >= 15), "{rules}");
    let set = json(&cluster, &["alarm", "rule", "set", "server_down", "--for-s", "0"]).await?;
    ensure!(set["for_s"] == 0 && set["changed"] == true && set["level"] == "high", "{set}");

    // It cannot be started again while its data is away.
    let data = cluster.dir().canonicalize()?.join("shards/s2/data");
    let away = data.with_file_name("away");
    let pids = leftover::find(&data);
    ensure!(pids.len() == 1, "{pids:?}");
    tokio::fs::rename(&data, &away).await?;
    let pid = pids.first().and_then(|pid| Pid::from_raw(i32::try_from(*pid).ok()?));
    kill_process(pid.context("a process")?, Signal::KILL)?;

    let body = told(&mut bodies, "server_down", "raised").await?;
    ensure!(body["alarm"]["subject"].as_str().is_some_and(|it| it.starts_with("s2 ")), "{body}");
    let open = json(&cluster, &["alarm", "list"]).await?;
    ensure!(open["items"].as_array().is_some_and(|all| all.len() == 1), "{open}");
    let id = open["items"][0]["id"].as_u64().context("a number")?.to_string();
    let health = json(&cluster, &["cluster", "show"]).await?["health"].take();
    let reasons = health["reasons"].as_array().context("reasons")?;
    ensure!(reasons.iter().any(|reason| reason["code"] == "alarm"), "{health}");
    let mine =
        json(&cluster, &["alarm", "ack", &id, "--owner", "li.wei", "--note", "on it"]).await?;
    ensure!(mine["owner"] == "li.wei" && mine["note"] == "on it", "{mine}");
    let silence = json(&cluster, &["alarm", "silence", "add", "--rule", "server_down"]).await?;
    let open = json(&cluster, &["alarm", "list"]).await?;
    ensure!(open["items"][0]["silenced"] == true, "{open}");
    let silence = silence["id"].as_u64().context("a number")?.to_string();
    ends_with(&cluster, 0, &["alarm", "silence", "end", &silence]).await?;

    tokio::fs::rename(&away, &data).await?;
    let body = told(&mut bodies, "server_restarted", "raised").await?;
    ensure!(body["alarm"]["subject"].as_str().is_some_and(|it| it.starts_with("s2 ")), "{body}");
    let body = told(&mut bodies, "server_down", "resolved").await?;
    ensure!(body["alarm"]["owner"] == "li.wei", "{body}");
    wait::until("there is no alarm", SOON, || async {
        let open = json(&cluster, &["alarm", "list"]).await?;
        ensure!(open["items"] == serde_json::json!([]), "{open}");
        Ok(())
    })
    .await?;
    let mut client = cluster.connect().await?;
    let sql = "SELECT COUNT(*) FROM shardline.alarms WHERE rule_name = 'server_down' AND resolved_unix_s > 0";
    let over: Option<u64> = client.query_first(sql).await?;
    ensure!(over == Some(1), "{over:?}");
    ends_with(&cluster, 1, &["alarm", "ack", "99"]).await?;
    answers_differ(&cluster, &mut bodies).await?;
    cluster.stop().await
}

/// Changes one copy of a broadcast table directly, so that a read's self-check fails.
async fn answers_differ(cluster: &UpCluster, bodies: &mut mpsc::Receiver<Value>) -> Result<()> {
    let mut client = cluster.connect().await?;
    let statements = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY) SHARD BY HASH (id)",
        "CREATE TABLE d.b (v VARCHAR(9) PRIMARY KEY) BROADCAST",
        "INSERT INTO d.t VALUES (1), (2), (3), (4), (5), (6), (7), (8), (9)",
        "INSERT INTO d.b VALUES ('secret')",
        "SET shardline_self_check_ratio = 1",
    ];
    sql::run(&mut client, &statements).await?;
    cluster.connect_shard("s2").await?.query_drop("UPDATE d.b SET v = 'secret 2'").await?;
    client.exec_drop("SELECT id, v FROM d.t, d.b WHERE id > ?", (0,)).await?;
    let body = told(bodies, "answers_differ", "raised").await?.to_string();
    ensure!(body.contains("merged = 9 rows") && !body.contains("secret"), "{body}");
    Ok(())
}
