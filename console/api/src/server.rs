//! A process's HTTP port: health checks, metrics, the API and the web console. On loopback it may
//! be plain HTTP. Elsewhere it needs TLS, and metrics then require a token; health checks never do.

use crate::{
    self as api, Api,
    listener::{self, AdminListener},
    web,
};
use axum::{
    Router,
    extract::State,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
    routing::get,
    serve::ListenerExt,
};
use sd_notify::NotifyState;
use shardline_base::{Shutdown, Telemetry};
use shardline_model::access::Scope;
use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

/// Whether the process accepts new work. Clones share the flag.
#[derive(Clone, Debug, Default)]
pub struct Readiness {
    ready: Arc<AtomicBool>,
}

impl Readiness {
    /// Sets the readiness flag and notifies systemd, if it is listening.
    pub fn set(&self, ready: bool) {
        self.ready.store(ready, Ordering::Release);
        let state = if ready { NotifyState::Ready } else { NotifyState::Stopping };
        if let Err(error) = sd_notify::notify(&[state]) {
            tracing::warn!(%error, "cannot notify systemd");
        }
    }

    /// Returns whether the process accepts new work.
    pub fn get(&self) -> bool {
        self.ready.load(Ordering::Acquire)
    }
}

#[derive(Clone)]
struct AdminState {
    readiness: Readiness,
    telemetry: Telemetry,
    api: Option<Arc<Api>>,
    open_metrics: bool,
}

/// Serves `/healthz`, `/readyz`, `/metrics` and, with `api`, the API and console until shutdown.
pub async fn serve(
    listener: AdminListener,
    readiness: Readiness,
    telemetry: Telemetry,
    api: Option<Arc<Api>>,
    shutdown: Shutdown,
) -> std::io::Result<()> {
    let shared =
        AdminState { readiness, telemetry, api: api.clone(), open_metrics: !listener.has_tls() };
    let routes = Router::new()
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(ready))
        .route("/metrics", get(metrics))
        .with_state(shared)
        .merge(api.map(|api| api.routes().merge(web::routes())).unwrap_or_default());
    let routes = api::secured(routes).into_make_service_with_connect_info::<SocketAddr>();
    let stop = async move { shutdown.triggered().await };
    match listener {
        AdminListener::Plain(listener) => {
            axum::serve(listener, routes).with_graceful_shutdown(stop).await
        }
        AdminListener::Tls(listener, acceptor) => {
            // The no-op `tap_io` makes the peer address available to handlers.
            let listener = listener::TlsListener::new(listener, acceptor)?.tap_io(|_| {});
            axum::serve(listener, routes).with_graceful_shutdown(stop).await
        }
    }
}

async fn ready(State(shared): State<AdminState>) -> (StatusCode, &'static str) {
    if shared.readiness.get() {
        (StatusCode::OK, "ready\n")
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "not ready\n")
    }
}

async fn metrics(State(shared): State<AdminState>, headers: HeaderMap) -> Response {
    let known = |api: &Arc<Api>| api.permits(&headers, Scope::Read);
    if !shared.open_metrics && !shared.api.as_ref().is_some_and(known) {
        let challenge = [(header::WWW_AUTHENTICATE, "Bearer")];
        return (StatusCode::UNAUTHORIZED, challenge, "a token with the read scope is required\n")
            .into_response();
    }
    let kind = [(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];
    (kind, shared.telemetry.render()).into_response()
}
