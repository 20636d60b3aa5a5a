//! An in-memory S3 bucket on loopback, whose objects a test can inspect and backdate.
//! `tests/clients/object_storage.rs` covers the protocol against a real server.

use anyhow::Result;
use axum::{
    Router,
    body::Bytes,
    extract::{DefaultBodyLimit, State},
    http::{Method, StatusCode, Uri},
    response::IntoResponse,
};
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc};

type Objects = Arc<Mutex<BTreeMap<String, Bytes>>>;

/// The bucket `b`. It lives as long as the test's runtime.
pub(super) struct Bucket {
    endpoint: String,
    pub(super) objects: Objects,
}

impl Bucket {
    pub(super) async fn start() -> Result<Self> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let (endpoint, objects) =
            (format!("http://{}", listener.local_addr()?), Objects::default());
        let router = Router::new().fallback(respond).layer(DefaultBodyLimit::disable());
        tokio::spawn(axum::serve(listener, router.with_state(objects.clone())).into_future());
        Ok(Self { endpoint, objects })
    }

    /// The environment in which a process uses this bucket and nothing else.
    pub(super) fn variables(&self) -> [(&str, &str); 8] {
        [
            ("AWS_ENDPOINT", &self.endpoint),
            ("AWS_ENDPOINT_URL", &self.endpoint),
            ("AWS_ENDPOINT_URL_S3", &self.endpoint),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_REGION", "test"),
            ("AWS_ACCESS_KEY_ID", "test"),
            ("AWS_SECRET_ACCESS_KEY", "test"),
            ("NO_PROXY", "127.0.0.1"),
        ]
    }
}

async fn respond(
    State(objects): State<Objects>,
    method: Method,
    uri: Uri,
    body: Bytes,
) -> impl IntoResponse {
    let (mut objects, key) = (objects.lock(), uri.path().strip_prefix("/b/").unwrap_or_default());
    let reply = match method {
        Method::PUT => {
            objects.insert(key.to_owned(), body);
            Some(Bytes::new())
        }
        Method::DELETE => objects.remove(key).map(|_| Bytes::new()),
        Method::POST => {
            let mut xml = "<DeleteResult>".to_owned();
            let body = String::from_utf8_lossy(&body);
            for (key, _) in body.split("<Key>").filter_map(|rest| rest.split_once("</Key>")) {
                objects.remove(key);
                xml += &format!("<Deleted><Key>{key}</Key></Deleted>");
            }
            Some((xml + "</DeleteResult>").into())
        }
        _ if key.is_empty() => {
            let mut xml = "<ListBucketResult>".to_owned();
            for (key, bytes) in objects.iter() {
                xml += &format!(
                    "<Contents><Key>{key}</Key><Size>{}</Size>\
                     <LastModified>2020-01-01T00:00:00Z</LastModified></Contents>",
                    bytes.len()
                );
            }
            Some((xml + "</ListBucketResult>").into())
        }
        _ => objects.get(key).cloned(),
    };
    let status = if reply.is_some() { StatusCode::OK } else { StatusCode::NOT_FOUND };
    let headers = [("ETag", "\"1\""), ("Last-Modified", "Wed, 01 Jan 2020 00:00:00 GMT")];
    (status, headers, reply.unwrap_or_default())
}
