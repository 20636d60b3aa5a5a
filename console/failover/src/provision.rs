//! Provisions an empty server from a running one, for when the primary's binlog no longer goes back
//! to the beginning. MariaDB uses dump and load; MySQL uses the clone plugin.

use crate::{
    claim::{Claim, LOCK},
    gtid::{GtidHistory, INCOMPLETE_DOMAIN, INCOMPLETE_UUID},
    member::{Member, MemberError},
};
use shardline_admin::{
    dialect::Dialect,
    error::OperationError,
    server::{Server, place},
};
use shardline_backup::archive::{
    dump::{copy_from_head, is_dumped},
    follow::position,
    invalid_views::{InvalidViews, resolve_placeholders},
    tools::{LoginFile, Tool},
};
use shardline_binlog::Position;
use shardline_model::{
    catalog::{Catalog, ServerAddress},
    sql::{quote_identifier, quote_string},
};
use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
    process::Stdio,
    time::{Duration, Instant},
};

const COPY_MAX: Duration = Duration::from_secs(7 * 86_400);
const PACKETS: &str = "--max-allowed-packet=1G";
/// Timeout for a server to restart after cloning.
const BACK_MAX: Duration = Duration::from_secs(300);
const PAUSE: Duration = Duration::from_millis(100);

/// Copies all data from `source` to the empty `target`, which gets later changes by replication.
/// Takes as long as reading all rows.
///
/// # Errors
/// A binary is missing, or a server returns an error. The target is then unusable.
pub async fn provision(
    source: &ServerAddress,
    mut target: Claim,
    catalog: &Catalog,
) -> Result<(), OperationError> {
    let (from, to) = (place(source), place(&target.address));
    tracing::info!(from, to, "provisioning server from a full copy");
    let server = Server::connect(&from, source, &target.account).await?;
    mark_incomplete(&mut target).await?;
    match target.dialect {
        Dialect::Mariadb => load(server, source, target, catalog).await,
        Dialect::Mysql => clone(source, target).await,
    }
}

/// Wipes a replica except for its accounts. The caller has saved what only this server has.
///
/// # Errors
/// A statement fails, or the claim is lost.
pub async fn empty(target: &mut Claim) -> Result<(), MemberError> {
    mark_incomplete(target).await?;
    if target.dialect == Dialect::Mysql {
        // The clone replaces all data anyway.
        return Ok(());
    }
    target.execute("SET SESSION foreign_key_checks = 0").await?;
    for name in target.texts("SHOW DATABASES").await?.into_iter().flatten() {
        if is_dumped(&name) {
            target.ask(&format!("DROP DATABASE {}", quote_identifier(&name)), COPY_MAX).await?;
        }
    }
    Ok(())
}

/// Writes a GTID that no primary has, so an interrupted copy is never mistaken for a valid replica.
/// Also disables binary logging for the claim's session.
async fn mark_incomplete(target: &mut Claim) -> Result<(), MemberError> {
    if target.status().await?.history.is_incomplete() {
        // Kill any client that is still loading an earlier copy.
        target.kill_clients().await?;
    } else {
        target.step_down().await?;
        target.stop_replicating().await?;
        let mark = match target.dialect {
            Dialect::Mariadb => format!(
                "SET SESSION gtid_domain_id = {INCOMPLETE_DOMAIN}; DROP DATABASE IF EXISTS _shardline_incomplete"
            ),
            Dialect::Mysql => format!(
                "SET GLOBAL super_read_only = OFF; SET gtid_next = '{INCOMPLETE_UUID}:1'; BEGIN; COMMIT; SET gtid_next = AUTOMATIC"
            ),
        };
        for sql in mark.split("; ") {
            target.execute(sql).await?;
        }
    }
    let seconds = COPY_MAX.as_secs();
    target.execute(&format!("SET SESSION sql_log_bin = 0, SESSION wait_timeout = {seconds}")).await
}

/// Provisions a MariaDB server: copies the accounts, then dumps and loads the data.
async fn load(
    mut server: Server,
    source: &ServerAddress,
    mut target: Claim,
    catalog: &Catalog,
) -> Result<(), OperationError> {
    let state = "SELECT @@gtid_binlog_state";
    let before = server.texts(state).await?.concat().concat();
    copy_accounts(&mut server, &mut target).await?;
    let (from, to, login) = (source.clone(), target.address.clone(), target.account.clone());
    let all = ["--single-transaction", "--master-data=2", "--routines", "--events"];
    let all = all.into_iter().chain(["--triggers", "--hex-blob", PACKETS, "--all-databases"]);
    let databases = server.texts("SHOW DATABASES").await?.into_iter().flatten();
    let (dumped, others): (Vec<_>, Vec<_>) = databases.partition(|name| is_dumped(name));
    let invalid_views = InvalidViews::find(&mut server, &dumped, catalog).await?;
    let others = others.iter().map(|name| format!("--ignore-database={name}"));
    let all: Vec<String> =
        all.map(str::to_owned).chain(others).chain(invalid_views.options()).collect();
    // The client starts only while we hold the claim, and a new holder kills all clients.
    let head = format!(
        "DELIMITER //\nIF NOT (IS_USED_LOCK({LOCK}) <=> {}) THEN SIGNAL SQLSTATE '45000' \
         SET MESSAGE_TEXT = 'the claim on it is lost'; END IF//\nDELIMITER ;\nSET SESSION sql_log_bin = 0;\n",
        target.connection_id().unwrap_or(0)
    );
    let piped = tokio::task::spawn_blocking(move || {
        let scratch = Scratch::new(&to);
        let from = LoginFile::write(&scratch.0.join("from"), &from, &login, Dialect::Mariadb)?;
        let to = LoginFile::write(&scratch.0.join("to"), &to, &login, Dialect::Mariadb)?;
        pipe(&scratch.0, &from, &to, &head, &all, &invalid_views.placeholders())
    });
    let broken = |error| OperationError::failed("broken", format!("worker task failed: {error}"));
    let at = piped.await.map_err(broken)??;
    let Position { file, offset } =
        at.ok_or_else(|| Tool::Dump.failed("its output has no binlog position"))?;
    let has = position(&mut server, &file, offset).await?.unwrap_or_default().to_string();
    let name = place(&target.address);
    let mut loaded = Server::connect(&name, &target.address, &target.account).await?;
    resolve_placeholders(&mut loaded, catalog).await?;
    // Copy accounts created during the dump. Replicas skip their statements if they recur.
    copy_accounts(&mut server, &mut target).await?;
    // The last GTID listed for a domain is its current position.
    let state = GtidHistory::parse(&before).map(|before| before.followed_by(&has));
    let state = state.filter(|state| !state.is_empty()).unwrap_or(has.clone());
    // Use one statement, so the server is never left with neither the marker nor its history.
    let (state, has) = (quote_string(&state), quote_string(&has));
    let placed = format!(
        "BEGIN NOT ATOMIC RESET MASTER; SET GLOBAL gtid_binlog_state = {state}; \
         SET GLOBAL gtid_slave_pos = {has}; END"
    );
    target.ask(&placed, BACK_MAX).await?;
    Ok(())
}

/// Copies the roles, and the accounts that the target does not have.
async fn copy_accounts(source: &mut Server, target: &mut Claim) -> Result<(), OperationError> {
    let roles = "SELECT user FROM mysql.user WHERE is_role = 'Y' AND user <> 'PUBLIC' LIMIT 10000";
    let roles: Vec<String> =
        source.texts(roles).await?.concat().iter().map(|role| quote_string(role)).collect();
    for role in &roles {
        // Only a role's administrator may grant it, and its creator is one.
        target.execute(&format!("CREATE OR REPLACE ROLE {role}")).await?;
    }
    for role in &roles {
        for sql in source.texts(&format!("SHOW GRANTS FOR {role}")).await?.concat() {
            target.execute(&sql).await?;
        }
    }
    let all = "SELECT user, host FROM mysql.user WHERE is_role = 'N' AND user <> '' LIMIT 10000";
    let there = target.texts(all).await?;
    for row in source.texts(all).await?.into_iter().filter(|row| !there.contains(row)) {
        let [user, host] = row.as_slice() else { continue };
        let name = format!("{}@{}", quote_string(user), quote_string(host));
        let made = source.texts(&format!("SHOW CREATE USER {name}")).await?;
        let grants = source.texts(&format!("SHOW GRANTS FOR {name}")).await?;
        for sql in made.into_iter().chain(grants).flatten() {
            target.execute(&sql).await?;
        }
    }
    let holders = "SELECT role, user, host, admin_option FROM mysql.roles_mapping \
                   WHERE host <> '' LIMIT 10000";
    for row in source.texts(holders).await? {
        let [role, user, host, is_admin] = row.as_slice() else { continue };
        let (role, user, host) = (quote_string(role), quote_string(user), quote_string(host));
        let option = if is_admin == "Y" { " WITH ADMIN OPTION" } else { "" };
        target.execute(&format!("GRANT {role} TO {user}@{host}{option}")).await?;
    }
    Ok(())
}

/// Provisions a MySQL server with the clone plugin. The target's process manager restarts it.
async fn clone(source: &ServerAddress, mut target: Claim) -> Result<(), OperationError> {
    let (name, account) = (place(&target.address), target.account.clone());
    target.execute("SET GLOBAL super_read_only = OFF").await?;
    let donor = quote_string(&place(source));
    target.execute(&format!("SET GLOBAL clone_valid_donor_list = {donor}")).await?;
    let secure = if account.roots.is_some() { "" } else { " REQUIRE NO SSL" };
    let sql = format!(
        "CLONE INSTANCE FROM {}@{}:{} IDENTIFIED BY {}{secure}",
        quote_string(&account.user),
        quote_string(&source.host),
        source.port,
        quote_string(&account.password)
    );
    // The server restarts during the statement, so check the outcome afterwards.
    let cloned = target.ask(&sql, COPY_MAX).await;
    let deadline = Instant::now() + BACK_MAX;
    let mut member = Member::new(target.address.clone(), account.clone());
    loop {
        let has = member.status().await.map(|status| status.history);
        match (has, &cloned) {
            (Ok(has), _) if !has.is_empty() && !has.is_incomplete() => return Ok(()),
            (_, Err(error)) if Instant::now() >= deadline => {
                let reason = error.to_string().replace(&account.password, "...");
                return Err(OperationError::failed("clone", reason)
                    .hint("both servers need the plugin mysql_clone.so"));
            }
            (_, Ok(_)) if Instant::now() >= deadline => {
                return Err(OperationError::timed_out(
                    "clone",
                    format!("{name} did not come back after cloning"),
                ));
            }
            _ => tokio::time::sleep(PAUSE).await,
        }
    }
}

/// A temporary directory for credentials files and tool logs. Removed on drop.
struct Scratch(PathBuf);

impl Scratch {
    fn new(target: &ServerAddress) -> Self {
        let name = format!("shardline-provision-{}-{}", std::process::id(), place(target));
        let path = std::env::temp_dir().join(name);
        if let Err(error) = fs::create_dir_all(&path) {
            // The first write into the directory reports the error.
            tracing::warn!(path = %path.display(), %error, "cannot create scratch directory");
        }
        Self(path)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.0));
    }
}

/// Pipes `head`, a dump and `tail` into `to`. Returns the dump's binlog coordinates, if present.
fn pipe(
    scratch: &Path,
    from: &LoginFile,
    to: &LoginFile,
    head: &str,
    arguments: &[String],
    tail: &str,
) -> Result<Option<Position>, OperationError> {
    let said = |name: &str| {
        let path = scratch.join(name);
        let made = File::create(&path);
        let file = made.map_err(|error| OperationError::failed("files", error.to_string()))?;
        Ok::<_, OperationError>((path, file))
    };
    let ((dump_said, dump_log), (client_said, client_log)) = (said("dump")?, said("client")?);
    let mut dump = Tool::Dump.command()?;
    dump.arg(from.argument()).args(arguments).stdin(Stdio::null());
    let mut dump = Tool::Dump.start(dump.stdout(Stdio::piped()).stderr(dump_log))?;
    let mut client = Tool::Client.command()?;
    // Without `--comments`, the client drops the text between two comments of a trigger's body.
    client
        .arg(to.argument())
        .args(["--binary-mode", "--comments", "--skip-reconnect", PACKETS])
        .stdin(Stdio::piped());
    let mut client = Tool::Client.start(client.stdout(Stdio::null()).stderr(client_log))?;
    let copied = dump.stdout.take().zip(client.stdin.take()).map(|(out, mut stdin)| {
        stdin.write_all(head.as_bytes())?;
        let at = copy_from_head(out, &mut stdin)?;
        stdin.write_all(tail.as_bytes()).map(|()| at)
    });
    let waited = |ended: io::Result<std::process::ExitStatus>, tool: Tool| {
        ended.map_err(|error| tool.failed(&error.to_string()))
    };
    let (loaded, dumped) = (client.wait(), dump.wait());
    // The server's error is more useful than a broken pipe.
    Tool::Client.ended(waited(loaded, Tool::Client)?, &client_said)?;
    Tool::Dump.ended(waited(dumped, Tool::Dump)?, &dump_said)?;
    let copied =
        copied.unwrap_or_else(|| Err(io::Error::other("cannot capture the tool's output")));
    copied.map_err(|error| Tool::Dump.failed(&error.to_string()))
}
