//! Parses the arguments of SQL procedures, which mirror the CLI options.

use crate::{PlanRequest, ThrottleRequest, UntilRequest};
use shardline_admin::error::OperationError;

/// Parses a job id.
pub(super) fn number(text: &str) -> Result<u64, OperationError> {
    text.parse().map_err(|_| OperationError::usage(format!("{text:?} is not a valid job id")))
}

/// Extracts the `'until=...'` argument, and returns it with the remaining arguments.
pub(super) fn until(words: &[String]) -> Result<(UntilRequest, Vec<String>), OperationError> {
    let mut until = UntilRequest::default();
    let mut others = Vec::new();
    for word in words {
        match word.strip_prefix("until=") {
            Some("ready") => until = UntilRequest::Ready,
            Some("moved") => until = UntilRequest::Moved,
            Some("finished") => until = UntilRequest::Finished,
            Some(_) => return Err(OperationError::usage("until must be ready, moved or finished")),
            None => others.push(word.clone()),
        }
    }
    Ok((until, others))
}

/// Parses a goal from arguments such as `'all'`, `'drain=s1'`, `'slots=0-99'` and `'to=s4'`.
pub(super) fn goal(words: &[String]) -> Result<PlanRequest, OperationError> {
    let mut request = PlanRequest::default();
    for word in words {
        let (key, value) = word.split_once('=').unwrap_or((word, ""));
        let value = value.to_owned();
        match key.trim() {
            "all" => request.all = true,
            "to" => request.to = value.split(',').map(|name| name.trim().to_owned()).collect(),
            "drain" => request.drain = Some(value),
            "by" => request.by = Some(measure(&value)?),
            "table" => request.tables.push(value),
            "slots" => request.slots = Some(value),
            "range" => request.range = Some(value),
            "value" => request.values.push(value),
            "isolate" => request.isolate = Some(value),
            "split" => request.split = Some(value),
            "merge" => request.merge = Some(value),
            _ => {
                return Err(OperationError::usage(format!("unknown argument {word:?}")).hint(
                    "arguments are 'all', 'drain=SHARD', 'to=SHARD,..', 'table=db.t', 'by=rows', 'slots=0-99', \
                     'range=A..B', 'value=V', 'isolate=KEY', 'split=KEY', 'merge=KEY', 'until=finished'",
                ));
            }
        }
    }
    Ok(request)
}

fn measure(text: &str) -> Result<shardline_rebalancer::plan::Measure, OperationError> {
    use shardline_rebalancer::plan::Measure;
    match text {
        "slots" => Ok(Measure::Slots),
        "rows" => Ok(Measure::Rows),
        "bytes" => Ok(Measure::Bytes),
        "load" => Ok(Measure::Load),
        _ => Err(OperationError::usage("by must be slots, rows, bytes or load")),
    }
}

/// Parses the fields of a [`ThrottleRequest`], such as `'max_mbps=50'` and `'window=01:00-05:00'`.
pub(super) fn throttle(words: &[String]) -> Result<ThrottleRequest, OperationError> {
    let mut request = ThrottleRequest::default();
    let wrong = |word: &str| OperationError::usage(format!("invalid argument {word:?}"));
    for word in words {
        let limit = |value: &str| value.parse::<u32>().map(Some).map_err(|_| wrong(word));
        match word.split_once('=') {
            Some(("max_mbps", value)) => request.max_mbps = limit(value)?,
            Some(("lag_max_ms", value)) => request.lag_max_ms = limit(value)?,
            Some(("p99_max_ms", value)) => request.p99_max_ms = limit(value)?,
            Some(("min_mbps", value)) => request.min_mbps = limit(value)?,
            Some(("finish_by", value)) => request.finish_by = Some(value.to_owned()),
            Some(("window", value)) => request.window = Some(value.to_owned()),
            Some(_) | None => return Err(wrong(word)),
        }
    }
    Ok(request)
}
