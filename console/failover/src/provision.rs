//! Provisions an empty server from a running one, for when the primary's binlog may not have all
//! of its data. MariaDB uses dump and load; MySQL uses the clone plugin.

use crate::{
    SupervisorError,
    blocked_copy::break_deadlocks,
    claim::{Claim, LOCK},
    gtid::{GtidHistory, INCOMPLETE_DOMAIN, INCOMPLETE_UUID},
    member::{Member, MemberError},
};
use shardline_admin::{
    dialect::Dialect,
    error::OperationError,
    server::{Server, place},
};
use shardline_backup::{
    archive::{clone::uncloned_table, follow::position},
    server_dump::{
        DumpPosition,
        checksum::{difference_note, differing_tables},
        dump,
        environment::dump_reference_data,
        is_dumped,
        sink::Sink,
        views::resolve_placeholders,
    },
};
use shardline_binlog::Position;
use shardline_meta_client::MetaClient;
use shardline_model::{
    catalog::{Catalog, ServerAddress, Shard},
    differing_replicas,
    sql::{quote_identifier, quote_string},
};
use shardline_mysql::{account::endpoint, connection::Connection};
use std::time::{Duration, Instant};

const COPY_MAX: Duration = Duration::from_secs(7 * 86_400);
/// Timeout for one statement of a dump.
const STATEMENT_MAX: Duration = Duration::from_secs(3_600);
/// Timeout for a server to restart after cloning.
const BACK_MAX: Duration = Duration::from_secs(300);
/// Returns a row if the last clone has failed. Error 3707 only says that something must restart the server.
const CLONE_FAILED: &str =
    "SELECT 1 FROM performance_schema.clone_status WHERE state = 'Failed' AND error_no <> 3707";
const PAUSE: Duration = Duration::from_millis(100);

/// Finds a table that a freshly installed server does not have.
pub const USER_TABLES: &str = "SELECT 1 FROM information_schema.tables WHERE table_schema NOT IN \
     ('mysql', 'sys', 'information_schema', 'performance_schema', '_shardline') LIMIT 1";

/// Finds a table for which a clone would log an errant `TRUNCATE`, and be rebuilt again.
pub(crate) const MEMORY_TABLE: &str = "SELECT table_schema, table_name FROM information_schema.tables \
     WHERE engine = 'MEMORY' AND table_type = 'BASE TABLE' LIMIT 1";

/// Whether a replica is empty, and must get a copy. A binlog that starts at its first file proves
/// nothing: the rows may be older, loaded with `sql_log_bin = 0`, or computed under unlogged settings.
///
/// # Errors
/// A query fails.
pub async fn needs_copy(primary: &mut Member, replica: &mut Member) -> Result<bool, MemberError> {
    Ok(replica.status().await?.history.is_empty()
        && !replica.is_busy(USER_TABLES).await?
        && primary.is_busy(USER_TABLES).await?)
}

/// Copies all data from the shard's primary to the empty `target`, which gets later changes by
/// replication. Takes as long as reading all rows.
///
/// # Errors
/// A server returns an error. The target is then unusable.
pub async fn provision(
    shard: &Shard,
    mut target: Claim,
    meta: &MetaClient,
) -> Result<(), OperationError> {
    let source = &shard.primary;
    let (from, to) = (place(source), place(&target.address));
    tracing::info!(from, to, "provisioning server from a full copy");
    let mut server = Server::connect(&from, source, &target.account).await?;
    if target.dialect == Dialect::Mysql {
        require_clonable(&mut server).await?;
    }
    mark_incomplete(&mut target).await?;
    let primary = Member::new(source.clone(), target.account.clone());
    let copy = async {
        match target.dialect {
            Dialect::Mariadb => load(server, shard, target, meta).await,
            Dialect::Mysql => clone(source, target).await,
        }
    };
    tokio::select! {
        copied = copy => copied,
        never = break_deadlocks(primary) => match never {},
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
    if target.status().await?.is_being_replaced() {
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
    shard: &Shard,
    mut target: Claim,
    meta: &MetaClient,
) -> Result<(), OperationError> {
    let (source, catalog) = (&shard.primary, &Catalog::clone(&meta.catalog()));
    let state = "SELECT @@gtid_binlog_state";
    let before = server.texts(state).await?.concat().concat();
    copy_accounts(&mut server, &mut target).await?;
    let mut loader = open_loader(&target).await?;
    dump_reference_data(source, &target.account, &mut loader).await?;
    let dumped = dump(source, &target.account, catalog, &mut loader).await?;
    verify(&mut loader, shard, &target.address, meta).await?;
    let DumpPosition::At(Position { file, offset }) = dumped else {
        return Err(OperationError::precondition("dialect", "cannot seed MariaDB from MySQL"));
    };
    let has = position(&mut server, &file, offset).await?.unwrap_or_default().to_string();
    resolve_placeholders(&target.address, &target.account, catalog).await?;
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

/// Keeps a copy that differs from being promoted. A refusal would leave the shard without a replica.
async fn verify(
    loader: &mut Connection,
    shard: &Shard,
    target: &ServerAddress,
    meta: &MetaClient,
) -> Result<(), OperationError> {
    let tables = differing_tables(loader).await?;
    for table in &tables {
        tracing::warn!(server = place(target), "{}", difference_note(table));
    }
    for change in
        differing_replicas::record(&meta.catalog(), shard, &place(target), !tables.is_empty())
    {
        meta.propose(change).await.map_err(SupervisorError::from)?;
    }
    Ok(())
}

/// Opens the session that loads a dump. It starts only while the claim is held, and a new holder
/// kills all clients.
async fn open_loader(target: &Claim) -> Result<Connection, OperationError> {
    let opened = Connection::open(&endpoint(&target.address, &target.account)).await;
    let mut loader = opened.map_err(|error| OperationError::failed("load", error.to_string()))?;
    loader.timeout = STATEMENT_MAX;
    let start = format!(
        "IF NOT (IS_USED_LOCK({LOCK}) <=> {}) THEN SIGNAL SQLSTATE '45000' \
         SET MESSAGE_TEXT = 'the claim on it is lost'; END IF; SET SESSION sql_log_bin = 0",
        target.connection_id().unwrap_or(0)
    );
    loader.execute(start.as_bytes()).await?;
    Ok(loader)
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

/// Whether a copy of the server gives a usable replica. MySQL's clone needs InnoDB tables.
///
/// # Errors
/// A query fails.
pub async fn can_copy(source: &mut Server) -> Result<bool, OperationError> {
    let version = source.texts("SELECT VERSION()").await?.concat().concat();
    Ok(Dialect::of(&version) == Dialect::Mariadb
        || (uncloned_table(source).await?.is_none()
            && source.texts(MEMORY_TABLE).await?.is_empty()))
}

/// Fails unless a clone of a MySQL server would have all of its rows.
pub(crate) async fn require_clonable(source: &mut Server) -> Result<(), OperationError> {
    let Some(table) = uncloned_table(source).await? else { return Ok(()) };
    let message = format!("a clone would lack the rows of {table}, which is not InnoDB");
    Err(OperationError::precondition("clone", message)
        .hint("convert it with ALTER TABLE ... ENGINE = InnoDB"))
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
        let has_failed = has.is_ok() && member.is_busy(CLONE_FAILED).await.unwrap_or(false);
        match (has, &cloned) {
            (Ok(has), _) if !has.is_incomplete() => return Ok(()),
            (_, Err(error)) if has_failed || Instant::now() >= deadline => {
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
