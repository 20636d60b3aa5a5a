//! How a command ends: the exit codes and the one line that says why.
//!
//! The last line on standard error and the exit code always agree.

use crate::terminal::escaped;
use shardline_model::version::NewerFormat;
use std::{fmt, process::ExitCode};

/// Why a command did not succeed. The numbers are the process' exit codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The work was tried and failed.
    Failed,
    /// What was looked at has findings.
    Findings,
    /// The command line or a configuration file is wrong.
    Usage,
    /// Something needed is missing or cannot be reached: a program, a server, a login.
    Unavailable,
    /// The state of things forbids it: a folder of someone else's, another cluster is running.
    Precondition,
    /// A bounded wait ended.
    TimedOut,
    /// The person went away; the work goes on.
    Detached,
}

impl Reason {
    /// The exit code.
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
    /// Decides the exit code.
    pub reason: Reason,
    /// What happened, in one sentence.
    pub message: String,
    /// What to do, when we know.
    pub hint: Option<String>,
}

impl Failure {
    /// A failure without a hint.
    pub fn new(reason: Reason, message: impl fmt::Display) -> Self {
        Self { reason, message: message.to_string(), hint: None }
    }

    /// The same failure with a hint.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Prints the failure on standard error and gives the exit code.
    pub fn report(&self) -> ExitCode {
        eprintln!("{}", escaped(&self.to_string()));
        ExitCode::from(self.reason.code())
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.reason == Reason::Findings { "found" } else { "error" };
        write!(f, "{kind}: {}", self.message)?;
        match &self.hint {
            Some(hint) => write!(f, "\n  hint: {hint}"),
            None => Ok(()),
        }
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self::new(Reason::Failed, format!("{error:#}"))
    }
}

impl From<NewerFormat> for Failure {
    fn from(error: NewerFormat) -> Self {
        Self::new(Reason::Precondition, error)
    }
}
