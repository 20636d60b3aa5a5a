//! MySQL cannot skip CHECK constraints, and a row may satisfy one only with the settings of the session that
//! wrote it. A restore then keeps the rows, and leaves that constraint unenforced.

use super::{manifest::Manifest, session::Session, target::Target};
use shardline_admin::error::OperationError;
use shardline_model::sql::{quote_identifier, quote_qualified};
use shardline_syntax::ddl::ShownTable;

/// Workers that meet the same constraint alter it one at a time. At once, one can get error 3822.
static LIFTING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// The constraint that an ER_CHECK_CONSTRAINT_VIOLATED names.
pub(crate) fn violated_check(error: &str) -> Option<&str> {
    let message = error.split_once("ERROR 3819 ")?.1;
    Some(message.split_once("Check constraint '")?.1.split_once("' is violated")?.0)
}

/// Runs an INSERT into the table with this quoted name, and stops enforcing each constraint that rejects it.
pub(super) async fn insert(
    session: &mut Session,
    table: &str,
    sql: &[u8],
) -> Result<(), OperationError> {
    let mut lifted = Vec::new();
    while let Err(error) = session.run_with_retries(sql).await {
        let name = violated_check(&error.message).map(quote_identifier);
        let name = name.filter(|it| !lifted.contains(it)).ok_or(error)?;
        let alter = format!("ALTER TABLE {table} ALTER CHECK {name} NOT ENFORCED");
        let _turn = LIFTING.lock().await;
        let alter = session.keeping_defaults(&alter).await?;
        session.run_with_retries(alter.as_bytes()).await?;
        lifted.push(name);
    }
    Ok(())
}

/// Returns a note for each restored table that enforces fewer constraints than it did.
pub(super) async fn notes(
    target: &Target,
    manifest: &Manifest,
) -> Result<Vec<String>, OperationError> {
    let unenforced = |table: ShownTable<'_>| {
        Vec::from_iter(table.checks().filter(|it| !it.1).map(|it| it.0.to_owned()))
    };
    let mut session = Session::open(&target.login).await?;
    let mut notes = Vec::new();
    for table in &manifest.tables {
        if table.definition().checks().next().is_none() {
            continue;
        }
        let create = session.show_create(&quote_qualified(&table.database, &table.name)).await?;
        let names = unenforced(ShownTable::parse(&create));
        if names.len() > unenforced(table.definition()).len() {
            notes.push(format!(
                "{} has CHECK constraints that are not enforced ({}), because its rows need other session \
                 settings; run ALTER TABLE .. ALTER CHECK .. ENFORCED with the application's",
                table.full_name(),
                names.join(", ")
            ));
        }
    }
    Ok(notes)
}
