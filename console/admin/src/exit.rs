//! Exit codes and the error message of a failed command.
//!
//! The last line on standard error and the exit code always agree.

use crate::terminal::escape_control_characters;
use shardline_model::version::NewerFormat;
use std::{fmt, process::ExitCode};

/// Why a command failed. Each reason has its own exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitReason {
    /// The operation was attempted and failed.
    Failed,
    /// A check or comparison reported findings.
    Findings,
    /// The command line or a configuration file is invalid.
    Usage,
    /// Something required is missing or unreachable: a binary, a server or a login.
    Unavailable,
    /// The current state forbids it, such as a foreign directory or a cluster already running.
    Precondition,
    /// A timeout expired.
    TimedOut,
    /// The user stopped watching; the operation continues.
    Detached,
}

impl ExitReason {
    /// Returns the process exit code.
    pub fn code(self) -> u8 {
        match self {
            Self::Failed => 1,
            Self::Findings => 2,
            Self::Usage => 3,
            Self::Unavailable => 4,
            Self::Precondition => 5,
            Self::TimedOut => 6,
            Self::Detached => 130,
        }
    }
}

/// A command's failure: what happened, and what to do about it.
#[derive(Debug)]
pub struct Failure {
    /// Determines the exit code.
    pub reason: ExitReason,
    /// What happened, in one sentence.
    pub message: String,
    /// What to do about it, if known.
    pub hint: Option<String>,
}

impl Failure {
    /// Creates a failure without a hint.
    pub fn new(reason: ExitReason, message: impl fmt::Display) -> Self {
        Self { reason, message: message.to_string(), hint: None }
    }

    /// Adds a hint to the failure.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Prints the failure to standard error and returns the exit code.
    pub fn report(&self) -> ExitCode {
        eprintln!("{}", escape_control_characters(&self.to_string()));
        ExitCode::from(self.reason.code())
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.reason == ExitReason::Findings { "found" } else { "error" };
        write!(f, "{kind}: {}", self.message)?;
        match &self.hint {
            Some(hint) => write!(f, "\n  hint: {hint}"),
            None => Ok(()),
        }
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self::new(ExitReason::Failed, format!("{error:#}"))
    }
}

impl From<NewerFormat> for Failure {
    fn from(error: NewerFormat) -> Self {
        Self::new(ExitReason::Precondition, error)
    }
}
