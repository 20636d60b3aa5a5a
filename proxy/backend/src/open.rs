//! Opens a pool's connections, with the current session login and to the current primary.

use crate::{
    BackendError, ConnClass, TextLimits, config::BackendAccount, connect::connect,
    connection::BackendConnection, failover_wait::read_only, half_open::ServerThread,
    logins::Login, pool::ShardPool, pool_set::KillKind,
};
use shardline_base::chain;
use shardline_model::{
    catalog::ServerAddress,
    er,
    sql::{kill_connection, kill_query},
};
use std::{sync::Weak, time::Instant};

impl ShardPool {
    /// Opens a connection outside the pool limit, for probes and KILL.
    pub(crate) async fn connect_control(&self) -> Result<BackendConnection, BackendError> {
        self.connect(ConnClass::default(), &self.config().account).await
    }

    /// Opens a control connection to one of the shard's replicas.
    pub(crate) async fn connect_replica(
        &self,
        address: &ServerAddress,
    ) -> Result<BackendConnection, BackendError> {
        let config = self.config();
        connect(self.shard(), self.name(), address, &config, ConnClass::default(), &config.account)
            .await
    }

    pub(crate) async fn kill(&self, thread_id: u32, kind: KillKind) -> Result<(), BackendError> {
        let mut control = self.connect_control().await?;
        let sql = match kind {
            KillKind::Query => kill_query(thread_id),
            KillKind::Connection => kill_connection(thread_id),
        };
        control.query_ok(sql.as_bytes()).await?;
        control.close();
        Ok(())
    }

    async fn connect(
        &self,
        class: ConnClass,
        account: &BackendAccount,
    ) -> Result<BackendConnection, BackendError> {
        let (address, replicated, term) = {
            let core = self.core().lock();
            if let Some(reason) =
                core.handover.is_some().then(|| core.unavailable_reason()).flatten()
            {
                return Err(self.down(reason, &core.address));
            }
            (core.address.clone(), !core.replicas.is_empty(), core.term)
        };
        let config = self.config();
        let connected = connect(self.shard(), self.name(), &address, &config, class, account);
        let mut connection = connected.await?;
        connection.collations = config.collations.clone();
        connection.count_statements(self.statements.clone());
        let cuttable = self
            .cuts
            .register(connection.wire().stream())
            .map_err(|error| self.no_login(error.to_string()))?;
        connection.set_cuttable(cuttable);
        connection.server_thread =
            Some(ServerThread { id: connection.thread_id(), term, opened: Instant::now() });
        // The connection can be aborted from here on, but an earlier primary change missed it.
        if self.core().lock().term != term {
            return Err(
                self.no_login("the primary was replaced during the connection attempt".to_owned())
            );
        }
        if !replicated {
            if let Some(gate) = config.gate.clone().filter(|_| self.shard() == self.home()) {
                gate.admit(self.shard()).await.map_err(|reason| self.no_login(reason))?;
            }
            return Ok(connection);
        }
        match read_only(&mut connection).await? {
            None => Ok(connection),
            Some(reason) => Err(self.no_login(reason)),
        }
    }

    /// Opens a connection for clients' statements.
    pub(super) async fn connect_session(
        &self,
        class: ConnClass,
    ) -> Result<BackendConnection, BackendError> {
        let mut connection = self.log_in(class).await?;
        let logged = connection.query_rows(LOGS_ROWS, TextLimits::default()).await?;
        connection.logs_rows = !logged.rows.is_empty();
        if let Some(gate) = self.config().gate.clone() {
            gate.admit_clients(self.home()).await.map_err(|reason| self.no_login(reason))?;
        }
        Ok(connection)
    }

    /// Connects with the current login. If the server does not know the login, or it has expired
    /// in the meantime, retries with a new one.
    async fn log_in(&self, class: ConnClass) -> Result<BackendConnection, BackendError> {
        let logins = self.logins.read().as_ref().and_then(Weak::upgrade);
        let Some(logins) = logins else {
            return self.connect(class, &self.config().account).await;
        };
        let mut last = "the proxy's backend account changed during every login attempt".to_owned();
        for _ in 0..LOGINS_MAX {
            let login = logins.login(self.home()).await.map_err(|reason| self.no_login(reason))?;
            match self.connect(class, &login.account).await {
                Ok(mut connection) if logins.is_current(&login) => {
                    connection.set_login(login);
                    return Ok(connection);
                }
                Ok(connection) => connection.close(),
                Err(error) if is_unknown_login(&login, &error) => {
                    logins.refused(self.home(), &login);
                    last = chain(&error);
                }
                Err(error) => return Err(error),
            }
        }
        Err(self.no_login(last))
    }

    fn no_login(&self, reason: String) -> BackendError {
        let (name, address) = (self.name().clone(), self.address().into());
        BackendError::Connect { name, address, reason, server: None, at_login: false }
    }
}

/// Returns a row if the connection's changes can be compensated from the binlog.
const LOGS_ROWS: &[u8] = b"SELECT 1 FROM DUAL WHERE @@sql_log_bin AND @@binlog_format = 'ROW' \
    AND @@binlog_row_image = 'FULL' /*!80003 AND @@binlog_row_value_options = '' */";

/// Maximum login attempts for one connection.
const LOGINS_MAX: usize = 3;

/// Whether the server may lack an incarnation's account: the server was replaced, or the proxy
/// connects from another host. Never true for the configured account. Servers report a missing
/// account in several ways, to prevent user enumeration.
fn is_unknown_login(login: &Login, error: &BackendError) -> bool {
    let refused = match error {
        BackendError::Connect { at_login, server: Some(server), .. } => {
            *at_login && NOT_KNOWN.contains(&server.code)
        }
        BackendError::Connect { at_login, server: None, .. } => *at_login,
        BackendError::UnknownShard { .. }
        | BackendError::Down { .. }
        | BackendError::QueueFull { .. }
        | BackendError::CheckoutTimeout { .. }
        | BackendError::Broken { .. }
        | BackendError::Answer { .. }
        | BackendError::Unexpected { .. }
        | BackendError::Server { .. }
        | BackendError::Restore { .. }
        | BackendError::NotRestorable { .. } => false,
    };
    refused && login.incarnation.is_some()
}

/// "Access denied" and "Plugin is not loaded": MySQL assigns an unknown user name an arbitrary
/// authentication plugin, possibly a disabled one.
const NOT_KNOWN: [u16; 2] = [er::ACCESS_DENIED_ERROR, er::PLUGIN_IS_NOT_LOADED];
