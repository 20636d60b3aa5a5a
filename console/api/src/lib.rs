//! The JSON HTTP API at `/api/v1`, served on the console port. One table ([`handlers::all`]) lists
//! every endpoint with its access rule and CLI command, and one gate checks every request. Errors
//! follow RFC 9457, with a machine-readable `code` and a human-readable `hint`.

pub mod call;
pub mod endpoint;
pub mod identity;

pub mod attempts;
pub mod idempotency;
pub mod logins;
pub mod passwords;

mod approvals;
mod gate;
pub mod handlers;
mod headers;
pub mod listener;
pub mod openapi;
mod providers;
pub mod server;
mod translation;
pub mod web;

use attempts::LoginThrottle;
use axum::{
    Json, Router,
    extract::{ConnectInfo, Request, State},
    http::{HeaderValue, StatusCode, header},
    middleware,
    response::{IntoResponse, Response},
    routing::{any, get},
};
use endpoint::Endpoint;
use idempotency::IdempotencyKeys;
use logins::Logins;
use parking_lot::Mutex;
use passwords::Passwords;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use server::Readiness;
use shardline_admin::{error::OperationError, secret::SecretHash};
use shardline_base::Shutdown;
use shardline_operations::Operations;
use std::{net::SocketAddr, sync::Arc, time::Instant};
use tokio::sync::Semaphore;

/// Maximum number of concurrent event streams.
const STREAMS_MAX: usize = 64;

/// Settings of the API server.
#[derive(Clone)]
pub struct ApiSettings {
    /// Hash of the local token, which grants full access to anyone who can read its file.
    pub local_token: Option<SecretHash>,
    /// Whether the API accepts remote connections, in which case it uses TLS.
    pub beyond_loopback: bool,
    /// Shutdown signal that ends event streams.
    pub stop: Shutdown,
}

/// The API server state of one process.
pub struct Api {
    operations: Arc<Operations>,
    readiness: Readiness,
    settings: ApiSettings,
    endpoints: Vec<Endpoint>,
    passwords: Passwords,
    logins: Mutex<Logins>,
    attempts: Mutex<LoginThrottle>,
    keys: Mutex<IdempotencyKeys>,
    /// Limits the number of concurrent event streams.
    streams: Arc<Semaphore>,
    /// Limits the number of dumps that are read at once.
    advice_permits: Arc<Semaphore>,
}

impl std::fmt::Debug for Api {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Api").field("endpoints", &self.endpoints.len()).finish_non_exhaustive()
    }
}

impl Api {
    /// Creates the API for this process's operations.
    ///
    /// # Errors
    /// The random source failed.
    pub fn new(
        operations: Arc<Operations>,
        readiness: Readiness,
        settings: ApiSettings,
    ) -> Result<Arc<Self>, OperationError> {
        Ok(Arc::new(Self {
            operations,
            readiness,
            settings,
            endpoints: handlers::all(),
            passwords: Passwords::new()?,
            logins: Mutex::default(),
            attempts: Mutex::default(),
            keys: Mutex::default(),
            streams: Arc::new(Semaphore::new(STREAMS_MAX)),
            advice_permits: Arc::new(Semaphore::new(handlers::advice::CONCURRENT_MAX)),
        }))
    }

    /// Creates a single-use login link for the local user: the value after `/?login=`.
    ///
    /// # Errors
    /// The random source failed.
    pub fn login_link(&self) -> Result<String, OperationError> {
        self.logins.lock().link(Instant::now())
    }

    /// Returns the routes for `/api/v1` and `/openapi.json`.
    pub fn routes(self: Arc<Self>) -> Router {
        Router::new()
            .route("/api/v1/{*path}", any(answer))
            .route("/openapi.json", get(document))
            .with_state(self)
    }
}

/// Adds the browser security headers to every response of `routes`.
pub fn secured(routes: Router) -> Router {
    routes.layer(middleware::map_response(headers::secure))
}

async fn answer(
    State(api): State<Arc<Api>>,
    ConnectInfo(from): ConnectInfo<SocketAddr>,
    request: Request,
) -> Response {
    api.answer(from, request).await
}

async fn document(State(api): State<Arc<Api>>) -> Json<serde_json::Value> {
    Json(openapi::document(&api.endpoints))
}

/// An error response, in RFC 9457 format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProblemDocument {
    /// Always `about:blank`; `code` identifies the error.
    #[serde(rename = "type")]
    pub kind: String,
    /// Short error title, derived from `code`.
    pub title: String,
    /// HTTP status code.
    pub status: u16,
    /// Error message.
    pub detail: String,
    /// The underlying error.
    #[serde(flatten)]
    pub error: OperationError,
}

/// An operation error that converts to an HTTP response.
pub(crate) struct ErrorResponse(pub(crate) OperationError);

impl From<OperationError> for ErrorResponse {
    fn from(error: OperationError) -> Self {
        Self(error)
    }
}

impl IntoResponse for ErrorResponse {
    fn into_response(self) -> Response {
        let error = self.0;
        let status = error.problem.http_status();
        let retry_after_s = error.retry_after_s;
        let document = ProblemDocument {
            kind: "about:blank".to_owned(),
            title: error.code.replace('_', " "),
            status,
            detail: error.message.clone(),
            error,
        };
        let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let kind = [(header::CONTENT_TYPE, "application/problem+json")];
        let mut response = (status, kind, Json(document)).into_response();
        if let Some(wait_s) = retry_after_s {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(wait_s));
        }
        response
    }
}
