//! The error type of cluster operations: a machine-readable code, a message and a hint.

use crate::exit::{ExitReason, Failure};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_meta_client::{Rejection, RejectionKind};
use std::fmt;

/// The category of an error, which determines the HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Problem {
    /// The caller is not authenticated.
    Unauthenticated,
    /// The caller lacks permission.
    Forbidden,
    /// The named object does not exist.
    NotFound,
    /// The path requires a different HTTP method.
    Method,
    /// The request is invalid.
    Usage,
    /// The cluster has changed since the plan was created.
    Stale,
    /// The operation is not possible in the current state.
    Precondition,
    /// The catalog version does not match `If-Match`.
    Mismatch,
    /// Too many attempts.
    TooMany,
    /// A required service is unreachable.
    Unavailable,
    /// The operation was attempted and failed.
    Failed,
    /// The operation timed out.
    TimedOut,
}

impl Problem {
    /// Returns the HTTP status code.
    pub fn http_status(self) -> u16 {
        match self {
            Problem::Unauthenticated => 401,
            Problem::Forbidden => 403,
            Problem::NotFound => 404,
            Problem::Method => 405,
            Problem::Mismatch => 412,
            Problem::TooMany => 429,
            Problem::Usage => 400,
            Problem::Stale | Problem::Precondition => 409,
            Problem::Unavailable => 503,
            Problem::Failed => 500,
            Problem::TimedOut => 504,
        }
    }

    fn reason(self) -> ExitReason {
        match self {
            Problem::NotFound | Problem::Failed => ExitReason::Failed,
            Problem::Usage | Problem::Method => ExitReason::Usage,
            Problem::Stale | Problem::Precondition | Problem::Mismatch => ExitReason::Precondition,
            Problem::Unavailable
            | Problem::Unauthenticated
            | Problem::Forbidden
            | Problem::TooMany => ExitReason::Unavailable,
            Problem::TimedOut => ExitReason::TimedOut,
        }
    }
}

/// An error from a cluster operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OperationError {
    /// Error category.
    pub problem: Problem,
    /// Machine-readable error code.
    pub code: String,
    /// Human-readable error message.
    pub message: String,
    /// Suggested action, if one is known.
    pub hint: Option<String>,
    /// Seconds to wait before retrying.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_after_s: Option<u64>,
}

impl std::error::Error for OperationError {}

impl fmt::Display for OperationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl OperationError {
    /// The number of the server's error that the message quotes.
    pub fn server_number(&self) -> Option<u16> {
        self.message.split_once("ERROR ")?.1.split(' ').next()?.parse().ok()
    }

    /// Creates an error without a hint.
    pub fn new(problem: Problem, code: &str, message: impl Into<String>) -> Self {
        Self {
            problem,
            code: code.to_owned(),
            message: message.into(),
            hint: None,
            retry_after_s: None,
        }
    }

    /// Adds a hint.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Creates an error for a missing object: `what` is its kind, such as "shard".
    pub fn not_found(what: &str, name: impl fmt::Display) -> Self {
        Self::new(Problem::NotFound, "not_found", format!("{what} {name} not found"))
    }

    /// Creates an error for an invalid request.
    pub fn usage(message: impl Into<String>) -> Self {
        Self::new(Problem::Usage, "usage", message)
    }

    /// Creates an error for an unreachable service.
    pub fn unavailable(code: &str, message: impl Into<String>) -> Self {
        Self::new(Problem::Unavailable, code, message)
    }

    /// Creates an error for an operation that the current state does not allow.
    pub fn precondition(code: &str, message: impl Into<String>) -> Self {
        Self::new(Problem::Precondition, code, message)
    }

    /// Creates an error for an operation that was attempted and failed.
    pub fn failed(code: &str, message: impl Into<String>) -> Self {
        Self::new(Problem::Failed, code, message)
    }

    /// Creates a timeout error.
    pub fn timed_out(code: &str, message: impl Into<String>) -> Self {
        Self::new(Problem::TimedOut, code, message)
    }

    /// Converts the metadata service's rejection of a catalog change.
    pub fn rejected(why: &Rejection) -> Self {
        let (problem, code) = match why.kind {
            RejectionKind::Unknown => (Problem::NotFound, "not_found"),
            RejectionKind::Exists => (Problem::Precondition, "exists"),
            RejectionKind::Shard => (Problem::Precondition, "shard"),
            RejectionKind::TooMany => (Problem::Precondition, "limit"),
            RejectionKind::Invalid => (Problem::Precondition, "invalid"),
            RejectionKind::Moved => (Problem::Precondition, "changed_meanwhile"),
        };
        Self::new(problem, code, why.reason.clone())
    }
}

impl From<OperationError> for Failure {
    fn from(error: OperationError) -> Self {
        let failure = Failure::new(error.problem.reason(), &error.message);
        match error.hint {
            Some(hint) => failure.hint(hint),
            None => failure,
        }
    }
}

impl From<shardline_model::version::NewerFormat> for OperationError {
    fn from(error: shardline_model::version::NewerFormat) -> Self {
        Self::precondition("format", error.to_string())
    }
}
