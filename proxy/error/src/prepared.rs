//! The errors of prepared statements.

use super::{RetryClass, SqlError};

impl SqlError {
    /// The session's prepared statements exceed the count or size limit.
    pub fn too_many_statements(limit: usize) -> Self {
        Self::new(
            1461,
            b"42000",
            "too_many_statements",
            RetryClass::Never,
            format!(
                "Can't create more than max_prepared_stmt_count statements (current value: \
                 {limit}) on one connection. Close statements that are no longer used"
            ),
        )
    }

    /// A prepared statement would mean something else, because this setting has changed.
    pub fn needs_reprepare(setting: &str) -> Self {
        Self::new(
            1615,
            b"HY000",
            "needs_reprepare",
            RetryClass::Never,
            format!(
                "Prepared statement needs to be re-prepared: {setting} has changed since. Prepare \
                 it again, or restore the setting"
            ),
        )
    }

    /// A statement that cannot be prepared.
    pub fn not_preparable() -> Self {
        Self::new(
            1295,
            b"HY000",
            "not_preparable",
            RetryClass::Never,
            "This command is not supported in the prepared statement protocol yet".into(),
        )
    }
}
