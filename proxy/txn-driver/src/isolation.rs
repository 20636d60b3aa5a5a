//! Transaction isolation levels.

/// An isolation level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// REPEATABLE READ.
    RepeatableRead,
    /// READ COMMITTED.
    ReadCommitted,
    /// READ UNCOMMITTED.
    ReadUncommitted,
    /// SERIALIZABLE.
    Serializable,
}

impl Isolation {
    pub(crate) const ALL: [Self; 4] =
        [Self::RepeatableRead, Self::ReadCommitted, Self::ReadUncommitted, Self::Serializable];

    /// Returns the level that an upper-case text names, or that a variable's number stands for.
    pub fn of(text: &str) -> Self {
        match text {
            _ if text.ends_with("UNCOMMITTED") || text == "0" => Self::ReadUncommitted,
            _ if text.ends_with("COMMITTED") || text == "1" => Self::ReadCommitted,
            _ if text.ends_with("SERIALIZABLE") || text == "3" => Self::Serializable,
            _ => Self::RepeatableRead,
        }
    }
}
