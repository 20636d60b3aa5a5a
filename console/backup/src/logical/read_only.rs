//! MySQL's `READ ONLY` option of a database. A copy gets it last, since it rejects rows and DDL.

use super::{manifest::Manifest, session::Session, target::Target};
use shardline_admin::error::OperationError;
use shardline_model::sql::quote_identifier;

/// Ends the statement that sets the option.
pub(crate) const SET_SUFFIX: &str = "` READ ONLY = 1";

/// Whether the output of `SHOW CREATE DATABASE` has the option. It is a comment there.
pub(crate) fn is_in(create: &str) -> bool {
    create.ends_with("/* READ ONLY = 1 */")
}

/// The statement that sets or clears the option.
pub(crate) fn statement(database: &str, is_read_only: bool) -> String {
    format!("ALTER DATABASE {} READ ONLY = {}", quote_identifier(database), u8::from(is_read_only))
}

/// Returns the databases of a server that have the option.
///
/// # Errors
/// A query fails.
pub async fn databases(server: &mut Session) -> Result<Vec<String>, OperationError> {
    Ok(server.texts(shardline_codec::READ_ONLY_DATABASES).await?.concat())
}

/// Sets or clears the option.
///
/// # Errors
/// A statement fails.
pub async fn set(
    server: &mut Session,
    databases: &[String],
    is_read_only: bool,
) -> Result<(), OperationError> {
    for database in databases {
        server.run(&statement(database, is_read_only)).await?;
    }
    Ok(())
}

/// Makes the databases read-only that were. Nothing in them can change afterwards.
///
/// # Errors
/// A statement fails.
pub async fn restore_read_only(
    manifest: &Manifest,
    target: &Target,
    restored: &[String],
) -> Result<Vec<String>, OperationError> {
    let databases = manifest.databases.iter().filter(|it| is_in(&it.create));
    let names = databases.map(|it| it.name.clone()).filter(|it| restored.contains(it));
    let (names, mut session) = (Vec::from_iter(names), Session::open(&target.login).await?);
    if session.is_mariadb().await? {
        let note =
            |name| format!("database {name} is no longer read-only: MariaDB lacks the option");
        return Ok(names.iter().map(note).collect());
    }
    set(&mut session, &names, true).await.map(|()| Vec::new())
}
