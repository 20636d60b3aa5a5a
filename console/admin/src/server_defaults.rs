//! The global values that a server gives its sessions, and their transfer to a server that takes its
//! place or joins it.

use crate::{error::OperationError, server::Server};
use shardline_model::{
    result_settings::{ChangedSetting, DYNAMIC, ResultSettings, STATIC},
    sql::quote_standard_string,
};

/// The session variables whose global values belong to one server or to its role, as do those of the binlog.
const OF_ONE_SERVER: [&str; 9] = [
    "character_set_database",
    "collation_database",
    "gtid_domain_id",
    "gtid_owned",
    "innodb_strict_mode",
    "server_id",
    "sql_slave_skip_counter",
    "transaction_read_only",
    "tx_read_only",
];
/// With this, the accounts that proxies create could not log in.
const OLD_PASSWORDS: &str = "old_passwords";
const MARIADB_SESSION_VARIABLES: &str = "SELECT LOWER(variable_name) FROM information_schema.system_variables WHERE variable_scope = 'SESSION'";
const MYSQL_SESSION_VARIABLES: &str = "SELECT variable_name FROM performance_schema.variables_by_thread \
     WHERE thread_id = PS_CURRENT_THREAD_ID()";

/// Reads the sessions' defaults, and the other variables that affect results.
///
/// # Errors
/// A query fails.
pub async fn read(server: &mut Server) -> Result<ResultSettings, OperationError> {
    let is_mariadb = server.texts("SELECT VERSION()").await?.concat().concat().contains("MariaDB");
    let mut names = if is_mariadb {
        server.texts(MARIADB_SESSION_VARIABLES).await?.concat()
    } else if server.texts("SELECT @@performance_schema").await?.concat() == ["1"] {
        server.texts(MYSQL_SESSION_VARIABLES).await?.concat()
    } else {
        // MySQL has no other list of them.
        Vec::new()
    };
    names.extend(DYNAMIC.into_iter().chain(STATIC).map(str::to_owned));
    names.retain(|it| !OF_ONE_SERVER.contains(&it.as_str()) && !it.starts_with("binlog_"));

    let mut rows = server.texts("SHOW GLOBAL VARIABLES").await?;
    rows.retain(|row| row.first().is_some_and(|name| names.contains(name)));
    Ok(ResultSettings::of_rows(rows))
}

/// Gives a server the `wanted` values as far as it accepts them, until it restarts. Callers compare
/// them afterwards.
///
/// # Errors
/// A query fails.
pub async fn adopt(server: &mut Server, wanted: &ResultSettings) -> Result<(), OperationError> {
    let own = read(server).await?;
    let changes = wanted.changes(&own).filter(|it| it.name != OLD_PASSWORDS);
    for ChangedSetting { name, old, .. } in Vec::from_iter(changes) {
        let is_number = old.parse::<f64>().is_ok();
        let value = if is_number { old.to_owned() } else { quote_standard_string(old) };
        if let Err(error) = server.run(&format!("SET GLOBAL {name} = {value}")).await {
            tracing::warn!(name, %error, "cannot set a global variable");
        }
    }
    Ok(())
}
