//! Samples a slow statement with its values, for authorized users and for EXPLAIN on the servers.

use crate::session::{Session, parameters, statements::sql_prepare::with_values};
use shardline_router::literal_text;
use shardline_wire::{command::Command, statement::Execute};
use std::{borrow::Cow, sync::Arc};

/// Longer statements are not sampled.
const BYTES_MAX: usize = 4_096;

/// Returns the SQL of a completed command; `None` if it is too long or not UTF-8.
pub(crate) fn of(session: &Session, command: &[u8]) -> Option<Arc<str>> {
    // Other statements may contain passwords.
    if command.len() > BYTES_MAX || session.wide.is_some() || !session.exec.observed.has_only_rows()
    {
        return None;
    }
    let text = match Command::decode(command).ok()? {
        Command::Query(sql) => Cow::Borrowed(sql),
        Command::StmtExecute { statement_id, payload } => {
            Cow::Owned(executed(session, statement_id, payload)?)
        }
        _ => return None,
    };
    let text = std::str::from_utf8(&text).ok().filter(|text| text.len() <= BYTES_MAX)?;
    Some(text.into())
}

/// Returns a prepared statement's SQL with the values of its last execution inlined.
fn executed(session: &Session, id: u32, payload: &[u8]) -> Option<Vec<u8>> {
    let prepared = session.statements.get(id)?;
    if prepared.had_long || prepared.sql.len() > BYTES_MAX {
        return None;
    }
    let types = prepared.types.as_deref();
    let execute = Execute::decode(payload, prepared.parameters, types, &prepared.long).ok()?;
    let types = types.unwrap_or_default();
    let literals = parameters::literals(types, &execute.values, session.exec.mode().utf8);
    let texts = literals.iter().map(|value| literal_text(value, session.exec.mode()));
    with_values(&prepared.sql, session.exec.mode(), &texts.collect::<Vec<_>>()).ok()
}
