//! Prepares the programs that a recovered server runs itself: triggers, and those from before the cluster.

use shardline_admin::{error::OperationError, server::Server};
use shardline_model::sql::{quote_identifier, quote_qualified};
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
pub(super) async fn disable_events(server: &mut Server) -> Result<(), OperationError> {
    let list =
        "SELECT event_schema, event_name FROM information_schema.events WHERE status = 'ENABLED'";
    for row in server.texts(list).await? {
        server.run(&format!("ALTER EVENT {} DISABLE", quote_qualified(&row[0], &row[1]))).await?;
    }
    Ok(())
}
