//! The arguments of procedures in SQL: words like those of the command line.

use crate::{PlanRequest, ThrottleRequest, UntilRequest};
use shardline_admin::error::OperationError;

/// A job's number.
pub(super) fn number(text: &str) -> Result<u64, OperationError> {
    text.parse().map_err(|_| OperationError::usage(format!("{text:?} is no number of a job")))
}

/// `'until=finished'` among the arguments, and the others.
pub(super) fn until(words: &[String]) -> Result<(UntilRequest, Vec<String>), OperationError> {
    let mut until = UntilRequest::default();
    let mut others = Vec::new();
    for word in words {
        match word.strip_prefix("until=") {
            Some("ready") => until = UntilRequest::Ready,
            Some("moved") => until = UntilRequest::Moved,
            Some("finished") => until = UntilRequest::Finished,
            Some(_) => return Err(OperationError::usage("until is ready, moved or finished")),
            None => others.push(word.clone()),
        }
    }
    Ok((until, others))
}

/// A goal of arguments like `'all'`, `'drain=s1'`, `'table=shop.orders'`, `'slots=0-99'`, `'to=s4'`.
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
                return Err(OperationError::usage(format!("{word:?} is not understood")).hint(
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
        _ => Err(OperationError::usage("by is slots, rows, bytes or load")),
    }
}

/// `'max_mbps=50'`, `'lag_max_ms=1000'`, `'p99_max_ms=20'`, `'window=01:00-05:00'`.
pub(super) fn throttle(words: &[String]) -> Result<ThrottleRequest, OperationError> {
    let mut request = ThrottleRequest::default();
    let wrong = |word: &str| OperationError::usage(format!("{word:?} is not understood"));
    for word in words {
        let limit = |value: &str| value.parse::<u32>().map(Some).map_err(|_| wrong(word));
        match word.split_once('=') {
            Some(("max_mbps", value)) => request.max_mbps = limit(value)?,
            Some(("lag_max_ms", value)) => request.lag_max_ms = limit(value)?,
            Some(("p99_max_ms", value)) => request.p99_max_ms = limit(value)?,
            Some(("window", value)) => request.window = Some(value.to_owned()),
            Some(_) | None => return Err(wrong(word)),
        }
    }
    Ok(request)
}
