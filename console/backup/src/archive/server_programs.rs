//! Prepares the programs that a recovered server runs itself: triggers, and those from before the cluster.

use crate::logical::{objects, session::Session};
use shardline_admin::{error::OperationError, server::Server};
use shardline_model::{
    catalog::{Catalog, ServerAddress},
    sql::quote_identifier,
};
use shardline_mysql::account::Account;
use std::collections::BTreeSet;

const DEFINERS: [&str; 3] = [
    "triggers",
    "views WHERE security_type = 'DEFINER'",
    "routines WHERE security_type = 'DEFINER'",
];

/// An archive has no server accounts. Creates each missing definer, as one that cannot log in.
pub(super) async fn create_definers(server: &mut Server) -> Result<(), OperationError> {
    let mut missing = BTreeSet::new();
    for objects in DEFINERS {
        let query = format!("SELECT DISTINCT definer FROM information_schema.{objects}");
        missing.extend(server.texts(&query).await?.concat());
    }
    for account in server.texts("SELECT user, host FROM mysql.user").await? {
        missing.remove(&account.join("@"));
    }
    for (user, host) in missing.iter().filter_map(|it| it.rsplit_once('@')) {
        let (account, create) = match [user, host].map(quote_identifier) {
            [role, _] if host.is_empty() => (role.clone(), format!("CREATE ROLE {role}")),
            names => (names.join("@"), format!("CREATE USER {} ACCOUNT LOCK", names.join("@"))),
        };
        server.run(&create).await?;
        let privileges = "SELECT, INSERT, UPDATE, DELETE, EXECUTE, TRIGGER";
        server.run(&format!("GRANT {privileges} ON *.* TO {account}")).await?;
    }
    Ok(())
}

/// A physical dump and a binlog have a server's own events enabled.
pub(super) async fn disable_events(
    address: &ServerAddress,
    login: &Account,
    catalog: &Catalog,
) -> Result<(), OperationError> {
    let mut server = Session::on_server(address, login).await?;
    let list =
        "SELECT event_schema, event_name FROM information_schema.events WHERE status = 'ENABLED'";
    let enabled = server.texts(list).await?;
    let databases = Vec::from_iter(BTreeSet::from_iter(enabled.iter().map(|row| row[0].clone())));
    let is_enabled =
        |_: &str, database: &str, name: &str| enabled.iter().any(|row| row == &[database, name]);
    for event in
        objects::read_verbatim(&mut server, catalog, &["EVENT"], &databases, is_enabled).await?
    {
        if let Some(error) = objects::create_one(&mut server, &event.with_status("DISABLE")).await?
        {
            return Err(error);
        }
    }
    Ok(())
}
