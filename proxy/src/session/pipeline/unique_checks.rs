//! Keeps `unique_checks` on for the writes of a transaction on MariaDB. Without it and
//! `foreign_key_checks`, an INSERT into an empty table is a bulk load. An error in that silently rolls
//! back the whole branch, and the other branches would commit without it.

use crate::execute::Executor;
use shardline_backend::state::SqlLiteral;

const NAME: &str = "unique_checks";

/// Whether the session has turned them off.
pub(super) fn are_off(exec: &Executor) -> bool {
    let is_off = |value: &SqlLiteral| {
        ["0", "OFF"].iter().any(|it| value.plain_text().eq_ignore_ascii_case(it))
    };
    exec.state().variable(NAME).is_some_and(is_off) && exec.mode().is_mariadb()
}

/// Sets the variable, which the session has already, so that it fits.
pub(super) fn set(exec: &mut Executor, is_on: bool) {
    let _ = exec.state_mut().set_variable(NAME, SqlLiteral::integer(is_on.into()));
}
