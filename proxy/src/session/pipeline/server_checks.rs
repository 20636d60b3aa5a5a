//! Turns the servers' foreign key checks and triggers off for a statement that the proxy has them for.

use crate::execute::Executor;
use shardline_backend::state::SqlLiteral;
use shardline_error::SqlError;
use shardline_router::reserved::ROW_BY_ROW;

const FOREIGN_KEY_CHECKS: &str = "foreign_key_checks";

/// What the servers do for a write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ServerChecks {
    /// All that the session asks for.
    #[default]
    All,
    /// They fire its triggers. It changes no foreign key, whose parents they could not find.
    Triggers,
    /// They only write its rows.
    None,
}

/// The session's own values of the variables that [`ServerChecks::apply`] has set.
#[must_use]
pub(super) struct OwnChecks {
    foreign_key_checks: Option<SqlLiteral>,
    mark: SqlLiteral,
}

impl ServerChecks {
    /// Sets the variables that the statement's connections get.
    pub(super) fn apply(self, exec: &mut Executor) -> Result<Option<OwnChecks>, SqlError> {
        if self == Self::All {
            return Ok(None);
        }
        let own = OwnChecks {
            foreign_key_checks: exec.state().variable(FOREIGN_KEY_CHECKS).cloned(),
            mark: exec.state().user_variable(ROW_BY_ROW).cloned().unwrap_or_else(SqlLiteral::null),
        };

        let mut set = exec.state_mut().set_variable(FOREIGN_KEY_CHECKS, SqlLiteral::integer(0));
        if self == Self::None {
            set = set.and_then(|()| {
                exec.state_mut().set_user_variable(ROW_BY_ROW, SqlLiteral::integer(1))
            });
        }
        if let Err(error) = set {
            own.restore(exec);
            return Err(error.into());
        }
        Ok(Some(own))
    }
}

impl OwnChecks {
    /// The values were stored before, so they fit.
    pub(super) fn restore(self, exec: &mut Executor) {
        drop(exec.state_mut().set_user_variable(ROW_BY_ROW, self.mark));
        match self.foreign_key_checks {
            Some(value) => drop(exec.state_mut().set_variable(FOREIGN_KEY_CHECKS, value)),
            None => exec.state_mut().set_variable_default(FOREIGN_KEY_CHECKS),
        }
    }
}
