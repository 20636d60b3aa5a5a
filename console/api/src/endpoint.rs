//! Describes one API endpoint: its id, path, access rule, equivalent CLI command and handler.
//! Routing, documentation and tests all use the endpoint table, so nothing can bypass it.

use crate::call::{Call, Reply};
use axum::http::Method;
use percent_encoding::percent_decode_str;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use shardline_admin::error::OperationError;
use shardline_model::access::Scope;
use std::{collections::BTreeMap, future::Future, pin::Pin, sync::Arc};

/// The future that a handler returns.
pub type HandlerFuture = Pin<Box<dyn Future<Output = Result<Reply, OperationError>> + Send>>;
/// The function that handles a request.
pub type Handler = Arc<dyn Fn(Arc<Call>) -> HandlerFuture + Send + Sync>;
/// Generates the JSON Schema of a request or response body.
pub type SchemaOf = fn(&mut SchemaGenerator) -> Schema;

/// The access rule of an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessRule {
    /// No authentication required; used for login.
    Anyone,
    /// Any authenticated caller.
    Authenticated,
    /// Callers with at least one of these scopes.
    Any(&'static [Scope]),
}

/// A query parameter of an endpoint.
#[derive(Clone, Copy, Debug)]
pub struct QueryParameter {
    /// Parameter name.
    pub name: &'static str,
    /// `string` or `integer`.
    pub kind: &'static str,
    /// Description for the API reference.
    pub text: &'static str,
}

/// One API endpoint.
#[derive(Clone)]
pub struct Endpoint {
    /// The `operationId`.
    pub id: &'static str,
    /// GET or POST.
    pub method: Method,
    /// Path under `/api/v1`, with parameters such as `{name}`. It may end in `:verb`.
    pub path: &'static str,
    /// Access rule.
    pub rule: AccessRule,
    /// Equivalent CLI command.
    pub cli: &'static str,
    /// One-line summary for the API reference.
    pub summary: &'static str,
    /// Accepted query parameters.
    pub query: &'static [QueryParameter],
    /// Schema of the request body, if there is one.
    pub takes: Option<SchemaOf>,
    /// Schema of the response body.
    pub answers: SchemaOf,
    /// HTTP status on success.
    pub status: u16,
    /// Whether requests are recorded in the audit log.
    pub audited: bool,
    /// Whether the endpoint is exempt from two-person approval.
    pub alone: bool,
    /// Whether the endpoint honors the `Idempotency-Key` header.
    pub keyed: bool,
    /// Whether the endpoint is available before the cluster is ready.
    pub early: bool,
    /// Whether the response is an event stream.
    pub streams: bool,
    /// Request handler.
    pub handler: Handler,
}

impl std::fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {} {}", self.id, self.method, self.path)
    }
}

impl Endpoint {
    /// Defines a GET endpoint.
    pub fn get<A: JsonSchema, F>(
        id: &'static str,
        path: &'static str,
        rule: AccessRule,
        handler: fn(Arc<Call>) -> F,
    ) -> Self
    where
        F: Future<Output = Result<Reply, OperationError>> + Send + 'static,
    {
        Self {
            id,
            method: Method::GET,
            path,
            rule,
            cli: "",
            summary: "",
            query: &[],
            takes: None,
            answers: |schemas| schemas.subschema_for::<A>(),
            status: 200,
            audited: false,
            alone: false,
            keyed: false,
            early: false,
            streams: false,
            handler: Arc::new(move |call| Box::pin(handler(call))),
        }
    }

    /// Defines a POST endpoint, audited by default.
    pub fn post<T: JsonSchema, A: JsonSchema, F>(
        id: &'static str,
        path: &'static str,
        rule: AccessRule,
        handler: fn(Arc<Call>) -> F,
    ) -> Self
    where
        F: Future<Output = Result<Reply, OperationError>> + Send + 'static,
    {
        Self {
            method: Method::POST,
            takes: Some(|schemas| schemas.subschema_for::<T>()),
            audited: true,
            ..Self::get::<A, F>(id, path, rule, handler)
        }
    }

    /// Sets the equivalent CLI command.
    pub fn cli(mut self, cli: &'static str) -> Self {
        self.cli = cli;
        self
    }

    /// Sets the one-line summary.
    pub fn does(mut self, summary: &'static str) -> Self {
        self.summary = summary;
        self
    }

    /// Sets the accepted query parameters.
    pub fn query(mut self, query: &'static [QueryParameter]) -> Self {
        self.query = query;
        self
    }

    /// Marks the endpoint as starting a job: it returns 202 and honors `Idempotency-Key`.
    pub fn starts_job(mut self) -> Self {
        (self.status, self.keyed) = (202, true);
        self
    }

    /// Makes the endpoint honor `Idempotency-Key`.
    pub fn keyed(mut self) -> Self {
        self.keyed = true;
        self
    }

    /// Excludes a POST endpoint from automatic auditing, typically because it changes nothing.
    pub fn unaudited(mut self) -> Self {
        self.audited = false;
        self
    }

    /// Exempts the endpoint from two-person approval.
    pub fn alone(mut self) -> Self {
        self.alone = true;
        self
    }

    /// Whether the endpoint requires two-person approval when that is enabled.
    pub fn needs_approval(&self) -> bool {
        let changes = |scope: &Scope| matches!(scope, Scope::Change | Scope::Access);
        let rule = matches!(self.rule, AccessRule::Any(scopes) if scopes.iter().any(changes));
        self.audited && !self.alone && rule
    }

    /// Makes the endpoint available before the cluster is ready.
    pub fn early(mut self) -> Self {
        self.early = true;
        self
    }

    /// Marks the response as an event stream.
    pub fn streams(mut self) -> Self {
        self.streams = true;
        self
    }

    /// Returns the path parameters if `path` matches this endpoint.
    pub fn matches(&self, path: &str) -> Option<BTreeMap<&'static str, String>> {
        let (mine, verb) = match self.path.rsplit_once(':') {
            Some((mine, verb)) => (mine, Some(verb)),
            None => (self.path, None),
        };
        let path = match verb {
            Some(verb) => path.strip_suffix(verb)?.strip_suffix(':')?,
            None => path,
        };
        let (mut mine, mut parts) = (mine.split('/'), path.split('/'));
        let mut values = BTreeMap::new();
        loop {
            match (mine.next(), parts.next()) {
                (None, None) => return Some(values),
                (Some(mine), Some(part)) => match name_of(mine) {
                    Some(name) if !part.is_empty() => {
                        values.insert(name, percent_decode(part)?);
                    }
                    None if mine == part => {}
                    Some(_) | None => return None,
                },
                (Some(_), None) | (None, Some(_)) => return None,
            }
        }
    }

    /// Returns the names of the path parameters.
    pub fn parameters(&self) -> impl Iterator<Item = &'static str> {
        let path = self.path.rsplit_once(':').map_or(self.path, |(path, _)| path);
        path.split('/').filter_map(name_of)
    }
}

fn name_of(part: &'static str) -> Option<&'static str> {
    part.strip_prefix('{')?.strip_suffix('}')
}

/// Percent-decodes a path segment or a query component.
pub(super) fn percent_decode(text: &str) -> Option<String> {
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    let is_valid = text.split('%').skip(1).all(is_escape);
    percent_decode_str(text).decode_utf8().ok().filter(|_| is_valid).map(String::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoint(path: &'static str) -> Endpoint {
        async fn nothing(_: Arc<Call>) -> Result<Reply, OperationError> {
            Err(OperationError::usage("nothing"))
        }
        Endpoint::get::<String, _>("x", path, AccessRule::Authenticated, nothing)
    }

    #[test]
    fn paths_and_verbs() {
        let drain = endpoint("/shards/{name}:drain");
        let found = drain.matches("/shards/s%201:drain").expect("found");
        assert_eq!(found.get("name").map(String::as_str), Some("s 1"));
        for wrong in ["/shards/s1", "/shards/:drain", "/shards/a/b:drain", "/shards/%zz:drain"] {
            assert!(drain.matches(wrong).is_none(), "{wrong}");
        }
        assert!(endpoint("/shards:add").matches("/shards:add").is_some());
        let table = endpoint("/databases/{db}/tables/{table}");
        assert_eq!(table.parameters().collect::<Vec<_>>(), ["db", "table"]);
        let found = table.matches("/databases/a/tables/b%2Fc").expect("found");
        assert_eq!(found.get("table").map(String::as_str), Some("b/c"));
    }
}
