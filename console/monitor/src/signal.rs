//! What an alarm rule or the event detector has observed.

/// A subject for which a rule's condition currently holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Signal {
    /// The affected object.
    pub subject: String,
    /// The observed names and values.
    pub evidence: String,
}

impl Signal {
    /// Creates a signal.
    pub fn new(subject: impl Into<String>, evidence: impl Into<String>) -> Self {
        Self { subject: subject.into(), evidence: evidence.into() }
    }
}

/// What happened between two checks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Events {
    /// Servers that were restarted, by an operator or after a crash.
    pub restarts: Vec<Signal>,
    /// Shards whose primary changed.
    pub new_primaries: Vec<Signal>,
}
