//! A client session's variables: those that its connections get, and those that the proxy evaluates.

use crate::state::{Names, SessionState, SqlLiteral, StateError};
use shardline_router::{lexer::SqlMode, template::SessionValues};
use std::time::{SystemTime, UNIX_EPOCH};

/// The variable that fixes NOW().
pub const TIMESTAMP: &str = "timestamp";
/// The variables that choose the AUTO_INCREMENT values.
pub const ID_SERIES: [&str; 2] = ["auto_increment_increment", "auto_increment_offset"];
/// The variables that would truncate or reformat the results of internal queries.
const OF_RESULTS: [&str; 2] = ["sql_select_limit", "sql_quote_show_create"];

/// The variables of one session.
pub struct Variables {
    state: SessionState,
    mode: SqlMode,
    values: SessionValues,
    /// Whether the proxy, not the client, has set `timestamp` for the running statement.
    has_pinned_timestamp: bool,
}

/// The session's values of the variables that [`Variables::lift_limits`] has reset.
#[must_use]
pub struct SavedResultLimits([Option<SqlLiteral>; OF_RESULTS.len()]);

impl Variables {
    /// Those of a session that is logging in.
    pub fn new(mode: SqlMode, values: SessionValues) -> Self {
        let state = SessionState::new(Names::utf8mb4(), None);
        Self { state, mode, values, has_pinned_timestamp: false }
    }

    /// What is applied to backend connections.
    #[inline]
    pub fn state(&self) -> &SessionState {
        &self.state
    }

    /// The same, for a change.
    #[inline]
    pub fn state_mut(&mut self) -> &mut SessionState {
        &mut self.state
    }

    /// The parsing options from `sql_mode` and the character sets.
    #[inline]
    pub fn mode(&self) -> SqlMode {
        self.mode
    }

    /// The same, for a change.
    pub fn mode_mut(&mut self) -> &mut SqlMode {
        &mut self.mode
    }

    /// The values of LAST_INSERT_ID(), FOUND_ROWS(), ROW_COUNT() and other session functions.
    #[inline]
    pub fn values(&self) -> &SessionValues {
        &self.values
    }

    /// The same, for a change.
    #[inline]
    pub fn values_mut(&mut self) -> &mut SessionValues {
        &mut self.values
    }

    /// Returns the increment and offset of AUTO_INCREMENT values, if the session has set one.
    #[inline]
    pub fn id_series(&self) -> Option<(u64, u64)> {
        let [step, offset] =
            ID_SERIES.map(|name| self.state.variable(name)?.plain_text().parse().ok());
        step.or(offset).map(|_| (step.unwrap_or(1).max(1), offset.unwrap_or(1)))
    }

    /// Pins `timestamp` to the current time until [`Self::unpin_timestamp`]. Returns false if the client
    /// or an enclosing statement has already set it.
    ///
    /// # Errors
    /// The session has too many variables.
    pub fn pin_timestamp(&mut self) -> Result<bool, StateError> {
        if self.state.variable(TIMESTAMP).is_some() {
            return Ok(false);
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now = format!("{}.{:06}", now.as_secs(), now.subsec_micros());
        self.state.set_variable(TIMESTAMP, SqlLiteral::from_trusted(&now))?;
        self.has_pinned_timestamp = true;
        Ok(true)
    }

    /// Lets NOW() advance again.
    pub fn unpin_timestamp(&mut self) {
        self.state.set_variable_default(TIMESTAMP);
        self.has_pinned_timestamp = false;
    }

    /// Whether the client has set `timestamp`.
    pub fn has_client_timestamp(&self) -> bool {
        !self.has_pinned_timestamp && self.state.variable(TIMESTAMP).is_some()
    }

    /// Resets the variables that affect results to their defaults, until [`Self::restore_limits`].
    pub fn lift_limits(&mut self) -> SavedResultLimits {
        SavedResultLimits(OF_RESULTS.map(|name| {
            let value = self.state.variable(name).cloned()?;
            self.state.set_variable_default(name);
            Some(value)
        }))
    }

    /// Reverts [`Self::lift_limits`].
    pub fn restore_limits(&mut self, lifted: SavedResultLimits) {
        for (name, value) in OF_RESULTS.into_iter().zip(lifted.0).filter(|it| it.1.is_some()) {
            self.state.restore_variable(name, value);
        }
    }
}
