//! The request context passed to API handlers, and their response type.

use crate::{Api, endpoint, identity::Identity};
use axum::{
    Json,
    body::Bytes,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use shardline_admin::error::OperationError;
use shardline_model::access::Scope;
use shardline_operations::{Operations, statistics::live::StatementVisibility};
use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

/// Maximum length of a state recorded in the audit log, in bytes.
const NOTED_BYTES_MAX: usize = 2_048;
/// JSON fields that are masked in the audit log.
const SECRETS: [&str; 10] = [
    "password",
    "old",
    "new",
    "secret",
    "link",
    "csrf",
    "url",
    // A `cluster.yaml` may contain passwords, and the values it references are mostly passwords.
    "yaml",
    "variables",
    "password_files",
];

/// One API request.
pub struct Call {
    /// State shared by all requests.
    pub(super) api: Arc<Api>,
    /// The `operationId` of the endpoint.
    pub operation: &'static str,
    /// The caller. An anonymous caller of a public endpoint has no scopes.
    pub identity: Identity,
    /// The caller's IP address.
    pub source: IpAddr,
    /// The secret from the caller's session cookie, if any.
    pub(super) session_key: Option<String>,
    /// Path parameters, by name.
    pub path: BTreeMap<&'static str, String>,
    pub(super) query: BTreeMap<String, String>,
    /// The request body.
    pub body: Bytes,
    pub(super) notes: Mutex<AuditDetails>,
}

/// Details of a change that its handler supplies for the audit log.
#[derive(Debug, Default)]
pub(super) struct AuditDetails {
    pub(super) target: Option<String>,
    pub(super) before: Option<String>,
    pub(super) after: Option<String>,
}

/// A handler's response.
#[derive(Debug)]
pub enum Reply {
    /// A status code and a JSON body.
    Json(StatusCode, Value),
    /// Any other response, such as an event stream.
    Other(Response),
}

impl Reply {
    /// Builds a 200 response with a JSON body.
    ///
    /// # Errors
    /// The value cannot be serialized.
    pub fn of(value: &impl Serialize) -> Result<Self, OperationError> {
        Self::with(StatusCode::OK, value)
    }

    /// Builds a 202 response, for a request that started a job.
    ///
    /// # Errors
    /// The value cannot be serialized.
    pub fn accepted(value: &impl Serialize) -> Result<Self, OperationError> {
        Self::with(StatusCode::ACCEPTED, value)
    }

    fn with(status: StatusCode, value: &impl Serialize) -> Result<Self, OperationError> {
        let value = serde_json::to_value(value)
            .map_err(|error| OperationError::failed("answer", error.to_string()))?;
        Ok(Self::Json(status, value))
    }
}

impl IntoResponse for Reply {
    fn into_response(self) -> Response {
        match self {
            Reply::Json(status, value) => (status, Json(value)).into_response(),
            Reply::Other(response) => response,
        }
    }
}

impl Call {
    /// Returns the cluster operations of this process.
    pub fn operations(&self) -> Arc<Operations> {
        self.api.operations.clone()
    }

    /// Returns a path parameter.
    ///
    /// # Errors
    /// The endpoint's path has no such parameter, which is a bug.
    pub fn part(&self, name: &str) -> Result<&str, OperationError> {
        let part = self.path.get(name).map(String::as_str);
        part.ok_or_else(|| OperationError::failed("path", format!("no path parameter {name}")))
    }

    /// Returns a numeric path parameter.
    ///
    /// # Errors
    /// The value is not a number.
    pub fn number(&self, name: &str) -> Result<u64, OperationError> {
        let text = self.part(name)?;
        text.parse().map_err(|_| OperationError::usage(format!("{text:?} is not a number")))
    }

    /// Returns a query parameter; `None` if it is absent or empty.
    pub fn query(&self, name: &str) -> Option<&str> {
        self.query.get(name).map(String::as_str).filter(|text| !text.is_empty())
    }

    /// Returns a query parameter as a number from 1 to `max`, or `usual` if it is absent.
    ///
    /// # Errors
    /// The value is not a number or is out of range.
    pub fn query_number(&self, name: &str, usual: u64, max: u64) -> Result<u64, OperationError> {
        let Some(text) = self.query(name) else { return Ok(usual) };
        let number = text.parse().ok().filter(|number| (1..=max).contains(number));
        number.ok_or_else(|| {
            OperationError::usage(format!("{name} must be a number from 1 to {max}, not {text:?}"))
        })
    }

    /// Returns a query parameter as a number; `None` if it is absent.
    ///
    /// # Errors
    /// The value is not a number.
    pub fn optional_number(&self, name: &str) -> Result<Option<u64>, OperationError> {
        let wrong = |_| OperationError::usage(format!("{name} must be a number"));
        self.query(name).map(|text| text.parse().map_err(wrong)).transpose()
    }

    /// Parses the JSON body. An empty body yields the default value.
    ///
    /// # Errors
    /// The body does not deserialize as `T`.
    pub fn body<T: DeserializeOwned + Default>(&self) -> Result<T, OperationError> {
        if self.body.is_empty() || *self.body == *b"null" {
            return Ok(T::default());
        }
        serde_json::from_slice(&self.body)
            .map_err(|error| OperationError::usage(format!("invalid request body: {error}")))
    }

    /// Whether the caller has a scope.
    pub fn may(&self, scope: Scope) -> bool {
        self.identity.scopes.contains(&scope)
    }

    /// Returns how much statement detail the caller may see.
    pub fn statement_visibility(&self) -> StatementVisibility {
        match (self.may(Scope::Statements), self.may(Scope::Values)) {
            (true, true) => StatementVisibility::Values,
            (true, false) => StatementVisibility::Texts,
            (false, _) => StatementVisibility::Counts,
        }
    }

    /// Sets the target of the change for the audit log.
    pub fn audit_target(&self, target: &str) {
        self.notes.lock().target = Some(target.to_owned());
    }

    /// Records the state before the change for the audit log.
    pub fn audit_before(&self, state: &impl Serialize) {
        self.notes.lock().before =
            serde_json::to_value(state).ok().map(|state| format_for_audit(&state));
    }

    /// Records the state after the change for the audit log.
    pub fn audit_after(&self, state: &impl Serialize) {
        self.notes.lock().after =
            serde_json::to_value(state).ok().map(|state| format_for_audit(&state));
    }
}

/// Parses a query string.
pub(super) fn parameters(query: Option<&str>) -> Result<BTreeMap<String, String>, OperationError> {
    let mut all = BTreeMap::new();
    for pair in query.unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let wrong = || OperationError::usage(format!("invalid query parameter {pair:?}"));
        let value = endpoint::percent_decode(&value.replace('+', " ")).ok_or_else(wrong)?;
        all.insert(endpoint::percent_decode(name).ok_or_else(wrong)?, value);
    }
    Ok(all)
}

/// Formats a state for the audit log, with secrets masked and the length capped.
pub(super) fn format_for_audit(state: &Value) -> String {
    let text = mask_secrets(state).to_string();
    if text.len() <= NOTED_BYTES_MAX {
        return text;
    }
    let cut = text.floor_char_boundary(NOTED_BYTES_MAX);
    format!("{}... ({} bytes)", &text[..cut], text.len())
}

fn mask_secrets(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let field = |(name, value): (&String, &Value)| {
                let hidden = SECRETS.contains(&name.as_str()) && !value.is_null();
                let value = if hidden { Value::from("***") } else { mask_secrets(value) };
                (name.clone(), value)
            };
            Value::Object(fields.iter().map(field).collect())
        }
        Value::Array(items) => Value::Array(items.iter().map(mask_secrets).collect()),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => value.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn secrets_are_not_noted() {
        let body = json!({"name": "li", "password": "hush", "more": [{"secret": "hush"}]});
        let text = format_for_audit(&body);
        assert!(!text.contains("hush") && text.contains("li"), "{text}");
        assert!(format_for_audit(&json!("x".repeat(9_000))).len() < 2_100);
    }

    #[test]
    fn queries_are_taken_apart() {
        let all = parameters(Some("a=1&b=x%20y+z&&c")).expect("understood");
        assert_eq!((all["a"].as_str(), all["b"].as_str(), all["c"].as_str()), ("1", "x y z", ""));
        assert!(parameters(Some("a=%f")).is_err());
    }
}
