//! The command line's client of the HTTP API.

use reqwest::{
    Certificate, Client, Method, RequestBuilder,
    header::{CONTENT_LENGTH, CONTENT_TYPE},
    redirect::Policy,
};
use serde::{Serialize, de::DeserializeOwned};
use shardline_admin::exit::{ExitReason, Failure};
use shardline_api::ProblemDocument;
use shardline_base::chain;
use shardline_local::directory::{CONSOLE_TOKEN, ClusterDir};
use std::{
    error::Error,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

/// Maximum response size, in bytes.
const ANSWER_BYTES_MAX: usize = 64 << 20;
/// Timeout for the TCP connection and for the TLS handshake.
const CONNECT_MAX: Duration = Duration::from_secs(5);
/// Response timeout. It is long because adding a shard copies data before it responds.
const ANSWER_MAX: Duration = Duration::from_secs(6 * 3_600 + 600);

/// Environment variable that holds the API token.
const TOKEN: &str = "SHARDLINE_TOKEN";

/// The API address and credentials.
#[derive(Clone, Debug, Default)]
pub struct ApiTarget {
    /// `HOST:PORT` or `https://HOST:PORT`; `None` means the cluster in the local directory.
    pub address: Option<String>,
    /// File that contains the API token.
    pub token_file: Option<PathBuf>,
    /// PEM file with the CA certificates, for an API that uses TLS.
    pub authority: Option<PathBuf>,
}

/// A client for one API address.
#[derive(Clone)]
pub struct ApiClient {
    /// Scheme, host and port.
    url: String,
    token: Option<String>,
    http: Client,
}

impl ApiClient {
    /// Creates a client for the given address, or else for the cluster running in `dir`.
    ///
    /// # Errors
    /// No cluster is running in `dir`, or a file cannot be read.
    pub fn find(place: &ApiTarget, dir: &Path) -> Result<Self, Failure> {
        let token = match &place.token_file {
            Some(path) => Some(read(path)?),
            None => std::env::var(TOKEN).ok().filter(|token| !token.is_empty()),
        };
        if let Some(address) = &place.address {
            let is_secure = address.starts_with("https://");
            let roots = if is_secure { authority(place.authority.as_deref())? } else { Vec::new() };
            let scheme = if is_secure || address.starts_with("http://") { "" } else { "http://" };
            return Self::new(format!("{scheme}{address}"), token, roots);
        }
        let folder = ClusterDir::open(dir)?;
        let running = match &folder {
            Some(folder) if folder.lock()?.is_none() => folder.run_state()?,
            _ => None,
        };
        let none = || {
            let message = format!("no cluster is running in {}", dir.display());
            Failure::new(ExitReason::Unavailable, message)
                .hint("start one with `shardline up`, or select another with --dir or --api")
        };
        let run = running.ok_or_else(none)?;
        let token = match (token, folder) {
            (None, Some(folder)) => Some(read(&folder.path(CONSOLE_TOKEN))?),
            (token, _) => token,
        };
        Self::new(format!("http://127.0.0.1:{}", run.console_port), token, Vec::new())
    }

    /// The token goes to `url` and nowhere else, so proxies and redirects are off.
    fn new(url: String, token: Option<String>, roots: Vec<Certificate>) -> Result<Self, Failure> {
        let builder = Client::builder().no_proxy().redirect(Policy::none()).tls_certs_only(roots);
        let http = builder.connect_timeout(CONNECT_MAX).pool_max_idle_per_host(0).build();
        let http = http.map_err(|error| Failure::new(ExitReason::Usage, chain(&error)))?;
        Ok(Self { url: url.trim_end_matches('/').to_owned(), token, http })
    }

    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let request = self.http.request(method, format!("{}{path}", self.url));
        self.token.iter().fold(request, RequestBuilder::bearer_auth)
    }

    fn unreachable(&self, error: reqwest::Error) -> Failure {
        if error.is_timeout() && !error.is_connect() {
            return Failure::new(ExitReason::TimedOut, format!("no response from {}", self.url));
        }
        let cause =
            std::iter::successors(Some(&error as &dyn Error), |error| (*error).source()).last();
        let message = format!("cannot reach the API at {}: {}", self.url, cause.unwrap_or(&error));
        Failure::new(ExitReason::Unavailable, message)
            .hint("check that the cluster is running: shardline status")
    }

    /// Returns the base URL, for a browser.
    pub fn url(&self) -> String {
        self.url.clone()
    }

    /// Sends a GET request.
    ///
    /// # Errors
    /// The server is unreachable or rejects the request.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        self.call("GET", path, Vec::new()).await
    }

    /// Sends a POST request.
    ///
    /// # Errors
    /// The server is unreachable or rejects the request.
    pub async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, Failure> {
        let body =
            serde_json::to_vec(body).map_err(|error| Failure::new(ExitReason::Failed, error))?;
        self.call("POST", path, body).await
    }

    /// Prints streamed events, one per line, until the stream ends or the user interrupts it.
    ///
    /// # Errors
    /// The server is unreachable or rejects the request.
    pub async fn stream(&self, path: &str) -> Result<(), Failure> {
        let lost = |error| self.unreachable(error);
        let mut response = self.request(Method::GET, path).send().await.map_err(lost)?;
        if !response.status().is_success() {
            let message = format!("GET {path}: HTTP {}", response.status());
            return Err(Failure::new(ExitReason::Unavailable, message));
        }
        let (mut name, mut pending) = (String::new(), Vec::new());
        while let Some(chunk) = response.chunk().await.map_err(lost)? {
            pending.extend_from_slice(&chunk);
            if pending.len() > ANSWER_BYTES_MAX {
                let message = format!("GET {path}: an event exceeds 64 MiB");
                return Err(Failure::new(ExitReason::Failed, message));
            }
            let whole = pending.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
            for line in String::from_utf8_lossy(pending.drain(..whole).as_slice()).lines() {
                if let Some(event) = line.strip_prefix("event: ") {
                    name = event.to_owned();
                } else if let Some(data) = line.strip_prefix("data: ") {
                    println!("{{\"event\":\"{name}\",\"data\":{data}}}");
                }
            }
        }
        Ok(())
    }

    /// Sends a request with any method and an already serialized JSON body.
    ///
    /// # Errors
    /// The server is unreachable or rejects the request.
    pub async fn call<T: DeserializeOwned>(
        &self,
        method: &str,
        path: &str,
        body: Vec<u8>,
    ) -> Result<T, Failure> {
        let verb = method.parse().map_err(|error| Failure::new(ExitReason::Usage, error))?;
        let request = self.request(verb, path).header(CONTENT_TYPE, "application/json");
        let request = request.header(CONTENT_LENGTH, body.len()).body(body).timeout(ANSWER_MAX);
        let lost = |error| self.unreachable(error);
        let mut response = request.send().await.map_err(lost)?;
        let (status, mut body) = (response.status().as_u16(), Vec::new());
        while let Some(chunk) = response.chunk().await.map_err(lost)? {
            body.extend_from_slice(&chunk);
            if body.len() > ANSWER_BYTES_MAX {
                let message = format!("{method} {path}: the response exceeds 64 MiB");
                return Err(Failure::new(ExitReason::Failed, message));
            }
        }
        if !(200..300).contains(&status) {
            return Err(match serde_json::from_slice::<ProblemDocument>(&body) {
                Ok(problem) => problem.error.into(),
                Err(_) => {
                    let text = String::from_utf8_lossy(&body);
                    let message = format!("{method} {path}: HTTP {status} {}", text.trim());
                    Failure::new(ExitReason::Failed, message)
                }
            });
        }
        serde_json::from_slice(&body).map_err(|error| {
            Failure::new(ExitReason::Failed, format!("{method} {path}: invalid response: {error}"))
        })
    }
}

fn read(path: &Path) -> Result<String, Failure> {
    let text = fs::read_to_string(path).map_err(|error| {
        let message = format!("cannot read the token in {}: {error}", path.display());
        Failure::new(ExitReason::Unavailable, message)
    })?;
    Ok(text.trim().to_owned())
}

fn authority(path: Option<&Path>) -> Result<Vec<Certificate>, Failure> {
    let path = path.ok_or_else(|| {
        Failure::new(ExitReason::Usage, "an https:// API address requires a CA certificate")
            .hint("pass --api-ca FILE")
    })?;
    let failed = |error: String| {
        Failure::new(ExitReason::Usage, format!("invalid CA file {}: {error}", path.display()))
    };
    let pem = fs::read(path).map_err(|error| failed(error.to_string()))?;
    let roots = Certificate::from_pem_bundle(&pem).map_err(|error| failed(chain(&error)))?;
    if roots.is_empty() {
        Err(failed("the file contains no certificate".to_owned()))
    } else {
        Ok(roots)
    }
}
