//! What has already been done for a statement that runs on behalf of another.

/// Where a statement comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A client or a stored program has written it. Only this origin has its privileges checked.
    #[default]
    User,
    /// The proxy has derived it from a checked statement, as by inlining that one's views.
    Derived,
    /// It applies rows whose constraints and triggers the proxy handles, so the servers must not.
    WriteStep,
}

/// What is known of the generated values that a write replaces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum OldValues {
    #[default]
    Unread,
    /// Some are from another time zone.
    Differing,
    /// A staged write may compute them again.
    Reproducible,
}

/// The context of one statement. The default is that of a client's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct StatementContext {
    pub(crate) origin: Origin,
    pub(crate) old_values: OldValues,
    /// The hash of the text whose system tables are already filtered.
    pub(crate) filtered_text: Option<u64>,
    /// Whether evaluating its uncorrelated subqueries first has been tried.
    pub(crate) has_tried_subqueries: bool,
    /// Whether a failure undoes only the current row of a write, as inside a trigger.
    pub(crate) keeps_earlier_rows: bool,
}

impl StatementContext {
    /// The context of a statement with this origin.
    pub(crate) fn of(origin: Origin) -> Self {
        Self { origin, ..Self::default() }
    }

    /// The context of a rewritten statement, once the privileges of this one are checked.
    pub(crate) fn checked(self) -> Self {
        if self.needs_privileges() { Self { origin: Origin::Derived, ..self } } else { self }
    }

    /// The context of a query for a part of this statement.
    pub(crate) fn for_part(self) -> Self {
        Self::of(self.origin)
    }

    pub(crate) fn needs_privileges(self) -> bool {
        self.origin == Origin::User
    }

    pub(crate) fn is_write_step(self) -> bool {
        self.origin == Origin::WriteStep
    }
}
