//! Applies `sql_safe_updates` to a write that runs row by row. No server would: each step names a key.

use crate::session::Session;
use shardline_error::{SqlError, failure::Failure};
use shardline_router::write_statement::Change;

/// Fails if the mode is on, and a server would find a target's rows by neither a key nor LIMIT.
pub(super) async fn check(
    session: &mut Session,
    change: &Change,
    sql: &[u8],
) -> Result<(), Failure> {
    let mode = session.exec.state().variable("sql_safe_updates").map(|it| it.plain_text());
    let has_limit = change.order_and_limit.to_ascii_uppercase().windows(5).any(|it| it == b"LIMIT");
    if has_limit || !mode.is_some_and(|mode| shardline_wire::variable::is_on(&*mode)) {
        return Ok(());
    }
    let plan = session.query_any_shard(&[b"EXPLAIN ", sql].concat()).await?;
    let is_scanned = plan.rows.iter().any(|row| {
        let cell = |name: &str| {
            let at = plan.columns.iter().position(|column| column.name == name.as_bytes())?;
            row.get(at)?.as_deref()
        };
        let mut names = change.targets.iter().map(|it| it.alias.as_ref().unwrap_or(&it.table.name));
        matches!(cell("type"), Some(b"ALL" | b"index"))
            && (cell("id"), cell("possible_keys")) == (Some(b"1"), None)
            && names.any(|name| cell("table") == Some(name.as_bytes()))
    });
    let text = "You are using safe update mode and you tried to update a table without a WHERE \
                that uses a KEY column";
    if is_scanned { Err(SqlError::of_program(1175, b"HY000", text).into()) } else { Ok(()) }
}
