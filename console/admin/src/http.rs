//! The HTTP client for webhooks and trace collectors.

use reqwest::Client;
use shardline_base::chain;
use std::time::Duration;

/// Returns a client that trusts the machine's CA certificates. On a machine without any it trusts
/// none, so `http://` addresses still work.
pub fn client(timeout: Duration) -> Result<Client, String> {
    let builder = || Client::builder().timeout(timeout);
    let built = builder().build().or_else(|error| {
        tracing::warn!(error = chain(&error), "no CA certificates found; HTTPS requests will fail");
        builder().tls_certs_only([]).build()
    });
    built.map_err(|error| format!("cannot create an HTTP client: {}", chain(&error)))
}
