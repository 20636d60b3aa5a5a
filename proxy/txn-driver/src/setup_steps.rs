//! The steps that set up one shard over one control connection: create the tables, create the
//! incarnation's account, and register the incarnation.

use crate::{
    account::{self, Account, account_name, grant_for, missing_privileges},
    control::{CONTROL_TIMEOUT, ControlConnection, ControlError},
    restricted::{self, Restriction},
    setup::{IncarnationCredentials, SetupError},
};
use shardline_backend::{RECONNECT_LOCK, TextResult};
use shardline_meta_client::generation::{Generation, NEWEST_INCARNATION};
use shardline_model::{er, id::Incarnation, sql::quote_string, time_zone_log};
use shardline_txn::sql::{self, SCHEMA_VERSION, SETUP};
use std::time::{Duration, Instant};

/// Maximum number of incarnation accounts on a server, and of hosts per incarnation.
pub(super) const ACCOUNTS_MAX: usize = 10_000;

/// The binlog format is STATEMENT, but the isolation level requires row logging.
const NEEDS_ROWS: u16 = er::BINLOG_STMT_MODE_AND_ROW_ENGINE;
/// Reads the semi-sync status and replica count, under their MySQL and MariaDB names.
const ACKNOWLEDGING: &str = "SHOW GLOBAL STATUS WHERE variable_name IN \
     ('Rpl_semi_sync_source_status', 'Rpl_semi_sync_source_clients', \
     'Rpl_semi_sync_master_status', 'Rpl_semi_sync_master_clients')";
/// Commits two logged row changes that undo each other: the row 1 becomes 0, and then 1 again.
const LOGGED_NO_OP: &str = "INSERT INTO _shardline.schema_version VALUES (1), (0) \
     ON DUPLICATE KEY UPDATE version = 1 - version";
/// Polling interval while waiting for a replica.
const LISTENERS_PAUSE: Duration = Duration::from_millis(20);
/// Transient errors, unrelated to privileges: lock waits, deadlocks, a full or stopping server.
const PASSING: [u16; 6] = [
    er::LOCK_WAIT_TIMEOUT,
    er::LOCK_DEADLOCK,
    er::CON_COUNT_ERROR,
    er::SERVER_SHUTDOWN,
    er::QUERY_INTERRUPTED,
    er::CONNECTION_KILLED,
];

/// Why a setup step failed.
pub(super) enum StepError {
    /// The server does not permit the step for the configured account.
    Refused(String),
    /// Setup cannot continue at this time.
    Ended(SetupError),
}

/// The setup of one shard over one connection.
pub(super) struct SetupSteps<'a> {
    pub(super) connection: &'a mut ControlConnection,
    pub(super) mine: &'a IncarnationCredentials,
}

/// What sessions can do on a shard that is set up.
pub(super) struct SetupOutcome {
    /// The account's privileged role, if it is restricted.
    pub(super) role: Option<String>,
    /// Why the shard cannot take part in distributed transactions.
    pub(super) obstacle: Option<String>,
    pub(super) can_log_time_zone: bool,
}

impl SetupSteps<'_> {
    /// Runs all steps.
    pub(super) async fn run(mut self) -> Result<SetupOutcome, StepError> {
        // Retried DDL that waits for a replica would pile up, and lock out that replica's rebuild.
        let version = match wait_for_replica(self.connection).await {
            Ok(_) => create_tables(self.connection).await,
            Err(error) => Err(error),
        };
        let version =
            version.map_err(|error| self.refusal("create the _shardline tables", error))?;
        let newest = first(self.ask(NEWEST_INCARNATION, "read the incarnations").await?);
        if Generation::of(self.mine.incarnation.0).is_replaced_by(newest.as_deref()) {
            return Err(StepError::Ended(SetupError::Fenced(self.mine.incarnation)));
        }
        let can_log_time_zone = self.create_time_zone_log().await?;
        let (role, missing) = self.create_account().await?;
        self.register().await?;
        let obstacle = if version > SCHEMA_VERSION {
            Some(format!(
                "the _shardline tables have version {version}, from a newer Shardline, but this \
                 proxy supports version {SCHEMA_VERSION}; upgrade this proxy"
            ))
        } else {
            (!missing.is_empty()).then(|| {
                format!(
                    "the backend account lacks {}, which is needed to fence a failed proxy and \
                     undo its transactions; grant the missing privileges",
                    missing.join(", ")
                )
            })
        };
        Ok(SetupOutcome { role, obstacle, can_log_time_zone })
    }

    /// Returns whether the server needs the [`time_zone_log`], and has it now.
    async fn create_time_zone_log(&mut self) -> Result<bool, StepError> {
        const WHAT: &str = "create the procedure that logs time zones";
        if self.connection.server_version().contains("MariaDB") {
            return Ok(false);
        }
        if self.connection.query(time_zone_log::CHECK_SETUP).await.is_ok() {
            return Ok(true);
        }

        for sql in time_zone_log::setup() {
            match self.ask(&sql, WHAT).await {
                Ok(_) => {}
                // Another proxy may have been faster.
                Err(StepError::Refused(reason)) => {
                    let exists = self.connection.query(time_zone_log::CHECK_SETUP).await.is_ok();
                    if !exists {
                        tracing::warn!(reason, "replicas may compute other generated columns");
                    }
                    return Ok(exists);
                }
                Err(ended) => return Err(ended),
            }
        }
        Ok(true)
    }

    /// Creates the account. Returns its privileged role, and the privileges that fencing needs and
    /// the configured account lacks.
    async fn create_account(&mut self) -> Result<(Option<String>, Vec<&'static str>), StepError> {
        let incarnation = self.mine.incarnation;
        let what = format!("create account {}", account_name(incarnation));
        let current = self.ask("SELECT CURRENT_USER()", &what).await?;
        let current = first(current).as_deref().and_then(Account::parse);
        let current = current.ok_or_else(|| {
            StepError::Refused("cannot determine the backend account from CURRENT_USER()".into())
        })?;
        let login = self.ask("SHOW CREATE USER CURRENT_USER()", &what).await?;
        let login = account::AccountClauses::parse(&first(login).unwrap_or_default());
        let mut grants = self.own_grants(&what).await?;
        grants.retain(|grant| !grant.contains(restricted::ROLE_PREFIX));
        let account = Account::of(incarnation, &current.host);
        let create = login.sql("CREATE", &account, &self.mine.password);
        match run_account_statement(self.connection, &create).await {
            Ok(_) => {}
            Err(error) if error.number() == Some(er::CANNOT_USER) => {
                let alter = login.sql("ALTER", &account, &self.mine.password);
                let altered = run_account_statement(self.connection, &alter).await;
                altered.map_err(|error| self.refusal(&what, error))?;
            }
            Err(error) => return Err(self.refusal(&what, error)),
        }
        let (role, given) = match self.restrict(&grants, &current, &account).await? {
            Some((role, given)) => (Some(role), given),
            None => {
                let given = grants.iter().filter_map(|grant| grant_for(grant, &current, &account));
                (None, given.chain(login.default_roles(&account)).collect())
            }
        };
        for sql in given {
            if let Err(error) = run_account_statement(self.connection, &sql).await {
                let error = self.refusal(&format!("{what} and grant its privileges"), error);
                // Sessions must not log in with partial privileges. If the drop fails, the
                // remaining account still has no privilege that the configured account lacks.
                let drop = format!("DROP USER {}", account.quoted());
                let _ = run_account_statement(self.connection, &drop).await;
                return Err(error);
            }
        }
        let found = accounts(self.connection, incarnation).await;
        found.map_err(|error| self.refusal("read mysql.user", error))?;
        Ok((role, missing_privileges(&grants, &current)))
    }

    /// Creates the privileged role and grants it to `account`. Returns its name and the account's
    /// own grants, or None if the account cannot be restricted on this server.
    async fn restrict(
        &mut self,
        grants: &[String],
        configured: &Account,
        account: &Account,
    ) -> Result<Option<(String, Vec<String>)>, StepError> {
        let what = "create a role";
        let partial = self.ask("SHOW GLOBAL VARIABLES LIKE 'partial_revokes'", what).await?;
        let has_partial_revokes = texts(partial).concat().contains(&Some("ON".to_owned()));
        let plan = restricted::plan(grants, configured, account, has_partial_revokes);
        let Some(Restriction { role, role_sql, account_sql }) = plan else {
            tracing::warn!(
                "cannot restrict the privileges of session connections: the backend account gets \
                 its privileges through roles"
            );
            return Ok(None);
        };
        for sql in &role_sql {
            match run_account_statement(self.connection, sql)
                .await
                .map_err(|error| self.refusal(what, error))
            {
                Ok(_) => {}
                Err(StepError::Refused(reason)) => {
                    tracing::warn!(
                        reason,
                        "session connections keep all privileges of the backend account"
                    );
                    return Ok(None);
                }
                Err(ended) => return Err(ended),
            }
        }
        Ok(Some((role, account_sql)))
    }

    /// Reads the configured account's direct grants. MySQL would include the privileges of active
    /// roles, so they are deactivated meanwhile.
    async fn own_grants(&mut self, what: &str) -> Result<Vec<String>, StepError> {
        let roles = first(self.ask("SELECT CURRENT_ROLE()", what).await?);
        // MySQL returns NONE or quoted names with hosts; MariaDB returns NULL or one bare name.
        let roles = roles.filter(|roles| roles.contains('@'));
        if roles.is_some() {
            self.ask("SET ROLE NONE", what).await?;
        }
        let grants = self.ask("SHOW GRANTS FOR CURRENT_USER()", what).await?;
        if let Some(roles) = roles {
            self.ask(&format!("SET ROLE {roles}"), what).await?;
        }
        Ok(texts(grants).into_iter().flatten().flatten().collect())
    }

    /// Inserts the incarnation's row and reads its dead mark. This must follow the creation of the
    /// account, so that either fencing finds the account or this read finds the mark.
    async fn register(&mut self) -> Result<(), StepError> {
        let incarnation = self.mine.incarnation;
        let what = "register the proxy's incarnation";
        self.ask(&sql::register(incarnation), what).await?;
        let read = format!("SELECT dead FROM _shardline.incarnation WHERE id = {}", incarnation.0);
        match first(self.ask(&read, what).await?).as_deref() {
            Some("0") => Ok(()),
            Some(_) => {
                // Best effort: the error below already keeps this incarnation from logging in.
                if let Ok(accounts) = accounts(self.connection, incarnation).await {
                    for account in accounts {
                        let lock = format!("ALTER USER {} ACCOUNT LOCK", account.quoted());
                        let _ = run_account_statement(self.connection, &lock).await;
                    }
                }
                Err(StepError::Ended(SetupError::Fenced(incarnation)))
            }
            None => Err(StepError::Ended(SetupError::Failed(
                "the incarnation's row is missing from _shardline.incarnation".into(),
            ))),
        }
    }

    async fn ask(&mut self, sql: &str, what: &str) -> Result<TextResult, StepError> {
        let asked = self.connection.query(sql).await;
        asked.map_err(|error| self.refusal(what, error))
    }

    /// Classifies a failed step. Redacts the password, since server errors may quote the SQL.
    fn refusal(&self, what: &str, error: ControlError) -> StepError {
        let text = error.to_string().replace(&self.mine.password, "...");
        match error.number() {
            Some(NEEDS_ROWS) => {
                StepError::Refused("binlog_format is STATEMENT but must be ROW".into())
            }
            Some(number) if !PASSING.contains(&number) => StepError::Refused(format!(
                "the backend account cannot {what} ({text}); it needs CREATE USER, and all its \
                 privileges WITH GRANT OPTION"
            )),
            Some(_) | None => {
                StepError::Ended(SetupError::Failed(format!("cannot {what}: {text}")))
            }
        }
    }
}

/// Runs an account statement, first waiting for a semi-sync replica if commits need one. While such
/// a statement commits, MySQL blocks all logins and MariaDB blocks privilege lookups. No replica
/// could then connect, or be configured, to acknowledge it, and the server would hang.
pub(super) async fn run_account_statement(
    connection: &mut ControlConnection,
    sql: &str,
) -> Result<TextResult, ControlError> {
    // A replica that hangs is still connected. Only a commit shows that it acknowledges.
    if wait_for_replica(connection).await? == SemiSync::Connected {
        connection.query(LOGGED_NO_OP).await?;
    }
    connection.query(sql).await
}

/// Whether a primary's commits wait for a replica, and have one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SemiSync {
    Off,
    NoReplica,
    Connected,
}

async fn wait_for_replica(connection: &mut ControlConnection) -> Result<SemiSync, ControlError> {
    let deadline = Instant::now() + CONTROL_TIMEOUT;
    let holder = format!("SELECT IS_USED_LOCK('{RECONNECT_LOCK}')");
    loop {
        let state = semi_sync(connection).await?;
        if state != SemiSync::NoReplica && first(connection.query(&holder).await?).is_none() {
            return Ok(state);
        }
        if Instant::now() >= deadline {
            return Err(ControlError::Unreachable(
                "no semisynchronous replica is connected to acknowledge commits".into(),
            ));
        }
        tokio::time::sleep(LISTENERS_PAUSE).await;
    }
}

async fn semi_sync(connection: &mut ControlConnection) -> Result<SemiSync, ControlError> {
    let status = texts(connection.query(ACKNOWLEDGING).await?);
    let says = |name: &str, value: &str| {
        status.iter().any(|row| {
            let [Some(known), Some(found)] = row.as_slice() else { return false };
            known.ends_with(name) && found == value
        })
    };
    if !says("_status", "ON") {
        return Ok(SemiSync::Off);
    }
    // A supervisor that ends waiting commits counts as a client, but does not register as a replica.
    let has_none = says("_clients", "0")
        || one_of(connection, &crate::ready::REPLICAS).await.is_ok_and(|it| it.is_empty());
    Ok(if has_none { SemiSync::NoReplica } else { SemiSync::Connected })
}

/// Creates the `_shardline` tables, or applies their missing versions, and returns the resulting
/// version. Every statement is idempotent and may run concurrently.
pub(super) async fn create_tables(connection: &mut ControlConnection) -> Result<u32, ControlError> {
    let version = match connection.query(sql::READ_VERSION).await {
        Ok(rows) => first(rows).and_then(|text| text.parse().ok()).unwrap_or(0),
        Err(error) if matches!(error.number(), Some(er::BAD_DB_ERROR | er::NO_SUCH_TABLE)) => 0,
        Err(error) => return Err(error),
    };
    for statements in SETUP.iter().skip(version as usize) {
        for statement in *statements {
            connection.query(statement).await?;
        }
    }
    Ok(version.max(SCHEMA_VERSION))
}

/// Lists an incarnation's accounts on a server.
pub(super) async fn accounts(
    connection: &mut ControlConnection,
    incarnation: Incarnation,
) -> Result<Vec<Account>, ControlError> {
    let user = quote_string(&account_name(incarnation));
    let sql = format!("SELECT host FROM mysql.user WHERE user = {user} LIMIT {ACCOUNTS_MAX}");
    let hosts = texts(connection.query(&sql).await?).into_iter().flatten().flatten();
    Ok(hosts.map(|host| Account::of(incarnation, &host)).collect())
}

/// Runs the first statement, or the second if the first is a syntax error on this server.
pub(super) async fn one_of(
    connection: &mut ControlConnection,
    statements: &[&str; 2],
) -> Result<Vec<Vec<Option<String>>>, ControlError> {
    let [usual, other] = statements;
    match connection.query(usual).await {
        Err(error) if error.number() == Some(er::PARSE_ERROR) => {
            Ok(texts(connection.query(other).await?))
        }
        answer => Ok(texts(answer?)),
    }
}

fn first(result: TextResult) -> Option<String> {
    texts(result).into_iter().next()?.into_iter().next().flatten()
}

/// The rows of a result as strings; `None` is NULL.
pub fn texts(result: TextResult) -> Vec<Vec<Option<String>>> {
    let text = |value: bytes::Bytes| String::from_utf8_lossy(&value).into_owned();
    let row =
        |row: Vec<Option<bytes::Bytes>>| row.into_iter().map(|value| value.map(text)).collect();
    result.rows.into_iter().map(row).collect()
}
