//! The endpoint of `shardline advise`. It reads only what the request contains: it connects to no
//! server, and stores nothing.

use crate::{
    call::{Call, Reply},
    endpoint::{AccessRule, Endpoint},
};
use schemars::JsonSchema;
use serde::Deserialize;
use shardline_admin::error::{OperationError, Problem};
use shardline_advisor::{
    Advice, AdviseError, Options, SHARDS_DEFAULT, Workload, advise, read_dump, read_slow_log,
};
use shardline_model::access::Scope;
use std::sync::Arc;

/// Maximum size of a dump or a log after decompression, in bytes.
const TEXT_BYTES_MAX: u64 = 256 << 20;
/// Maximum number of requests that are worked on at once.
pub(crate) const CONCURRENT_MAX: usize = 2;

const READ: AccessRule = AccessRule::Any(&[Scope::Read]);

/// A schema to advise on.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct AdviceRequest {
    /// A dump or a schema as SQL text. Give this or `dump_base64`.
    dump: Option<String>,
    /// A dump file in Base64. It may be compressed with gzip.
    dump_base64: Option<String>,
    /// A slow query log as text.
    slow_log: Option<String>,
    /// A slow query log file in Base64. It may be compressed with gzip.
    slow_log_base64: Option<String>,
    /// Advise on this database only. It also names the database of a dump that has no `USE`.
    database: Option<String>,
    /// Number of shards to write to the file, from 1 to 64; 3 by default.
    shards: Option<u32>,
    /// Shard the tables with at least this many rows. By default, relative sizes decide.
    rows_min: Option<u64>,
}

pub(super) fn table() -> Vec<Endpoint> {
    vec![
        Endpoint::post::<AdviceRequest, Advice, _>("advise", "/schema:advise", READ, handle)
            .cli("advise")
            .does("Propose a cluster.yaml for a dump, and list what will cost a cross-shard step")
            .unaudited(),
    ]
}

async fn handle(call: Arc<Call>) -> Result<Reply, OperationError> {
    let permit = call.api.advice_permits.clone().try_acquire_owned().map_err(|_| {
        let message = format!("{CONCURRENT_MAX} dumps are being read already");
        OperationError::new(Problem::TooMany, "busy", message).hint("retry shortly")
    })?;
    let work = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        Reply::of(&advice_for(call.body()?)?)
    });
    work.await.map_err(|error| OperationError::failed("broken_off", error.to_string()))?
}

fn advice_for(request: AdviceRequest) -> Result<Advice, OperationError> {
    let rejected =
        |field: &str, error: AdviseError| OperationError::usage(format!("{field}: {error}"));
    let dump = content("dump", request.dump, request.dump_base64)?
        .ok_or_else(|| OperationError::usage("the request needs dump or dump_base64"))?;
    let mut workload = Workload::default();
    if let Some(log) = content("slow_log", request.slow_log, request.slow_log_base64)? {
        read_slow_log(&mut log.as_slice(), &mut workload, TEXT_BYTES_MAX)
            .map_err(|error| rejected("slow_log", error))?;
    }
    let schema = read_dump(&mut dump.as_slice(), request.database.as_deref(), TEXT_BYTES_MAX)
        .map_err(|error| rejected("dump", error))?;
    let shards = request.shards.unwrap_or(SHARDS_DEFAULT);
    advise(&schema, &workload, Options { shards, rows_min: request.rows_min })
        .map_err(|error| OperationError::usage(error.to_string()))
}

/// Returns the bytes of a field that can be given as text or in Base64.
fn content(
    field: &str,
    text: Option<String>,
    base64: Option<String>,
) -> Result<Option<Vec<u8>>, OperationError> {
    match (text, base64) {
        (Some(_), Some(_)) => {
            Err(OperationError::usage(format!("give {field} or {field}_base64, not both")))
        }
        (None, Some(mut base64)) => {
            base64.retain(|character| !character.is_ascii_whitespace());
            let bytes = data_encoding::BASE64.decode(base64.as_bytes());
            let wrong =
                |error| OperationError::usage(format!("{field}_base64 is invalid: {error}"));
            bytes.map(Some).map_err(wrong)
        }
        (text, None) => Ok(text.map(String::into_bytes)),
    }
}
