//! Suspends session variables that would truncate or reformat the results of internal queries.

use super::Executor;
use shardline_backend::state::SqlLiteral;

const OF_RESULTS: [&str; 2] = ["sql_select_limit", "sql_quote_show_create"];

/// The session's saved values of the suspended variables.
#[must_use]
pub(crate) struct SavedResultLimits([Option<SqlLiteral>; OF_RESULTS.len()]);

impl Executor {
    /// Resets the variables to their defaults until [`Session::restore_limits`].
    pub(crate) fn lift_limits(&mut self) -> SavedResultLimits {
        SavedResultLimits(OF_RESULTS.map(|name| {
            let value = self.state.variable(name).cloned()?;
            self.state.set_variable_default(name);
            Some(value)
        }))
    }

    pub(crate) fn restore_limits(&mut self, lifted: SavedResultLimits) {
        for (name, value) in OF_RESULTS.into_iter().zip(lifted.0) {
            // The value was stored before, so it fits.
            let _ = value.map(|value| self.state.set_variable(name, value));
        }
    }
}
