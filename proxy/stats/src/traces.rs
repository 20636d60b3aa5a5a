//! Buffers traced statements until they are exported to a collector. A client marks a statement
//! with a W3C trace context comment: `/*traceparent='00-TRACE-SPAN-01'*/`.

use crate::slow::ShardTime;
use crossbeam::queue::SegQueue;
use std::{sync::Arc, time::Duration};

/// Maximum number of buffered statements; further ones are dropped.
const WAITING_MAX: usize = 4_096;
/// The comment must be within this many bytes of the start or end of the SQL text.
const LOOKED_AT: usize = 1_024;
const NAME: &[u8] = b"traceparent=";
/// Length of a `traceparent` value: `00-`, then fields of 32, 16 and 2 hex digits.
const VALUE_BYTES: usize = 55;

/// A statement's W3C trace context.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceParent {
    /// The trace id.
    pub trace: u128,
    /// The id of the client's span.
    pub span: u64,
}

impl TraceParent {
    /// Finds the trace context in SQL text; `None` if it is absent or not sampled.
    pub fn of(sql: &[u8]) -> Option<Self> {
        let last = sql.len().saturating_sub(LOOKED_AT);
        let parts = [&sql[last..], &sql[..last.min(LOOKED_AT)]];
        let found = parts.into_iter().find_map(|part| {
            let value = &part[memchr::memmem::find(part, NAME)? + NAME.len()..];
            let value = value.strip_prefix(b"'").unwrap_or(value);
            std::str::from_utf8(value.get(..VALUE_BYTES)?).ok()
        });
        Self::read(found?)
    }

    /// Parses a W3C `traceparent` value; `None` if it is invalid or not sampled.
    pub fn read(value: &str) -> Option<Self> {
        let mut fields = value.split('-');
        let (version, trace, span, flags) =
            (fields.next()?, fields.next()?, fields.next()?, fields.next()?);
        let is_whole = version == "00" && trace.len() == 32 && span.len() == 16;
        let number = |text| u64::from_str_radix(text, 16).ok().filter(|number| *number != 0);
        let is_kept = u8::from_str_radix(flags, 16).ok()? & 1 == 1;
        let trace = u128::from_str_radix(trace, 16).ok().filter(|trace| *trace != 0)?;
        let span = number(span)?;
        (is_whole && is_kept).then_some(Self { trace, span })
    }
}

/// A finished statement that belongs to a trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TracedStatement {
    /// The client's trace context.
    pub parent: TraceParent,
    /// Start time, since the Unix epoch.
    pub began: Duration,
    /// The statement's latency.
    pub took: Duration,
    /// The normalized SQL text, with placeholders for literals.
    pub text: Arc<str>,
    /// The database it ran in.
    pub database: Option<Arc<str>>,
    /// The session's connection id.
    pub session: u32,
    /// The error number, if the statement failed.
    pub error: Option<u16>,
    /// The shards it ran on.
    pub shards: Vec<ShardTime>,
}

/// The buffer of traced statements awaiting export.
#[derive(Debug, Default)]
pub(super) struct Traces {
    waiting: SegQueue<TracedStatement>,
}

impl Traces {
    pub(super) fn push(&self, statement: TracedStatement) {
        if self.waiting.len() < WAITING_MAX {
            self.waiting.push(statement);
        }
    }

    pub(super) fn take(&self) -> Vec<TracedStatement> {
        std::iter::from_fn(|| self.waiting.pop()).take(WAITING_MAX).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[test]
    fn a_comment_at_either_end_names_the_trace() {
        let parent = TraceParent {
            trace: 0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736,
            span: 0x00f0_67aa_0ba9_02b7,
        };
        let long = "x".repeat(5_000);
        for text in [
            format!("SELECT 1 /*route='/a',traceparent='{PARENT}'*/"),
            format!("/* traceparent={PARENT} */ SELECT '{long}'"),
            format!("SELECT '{long}' /*traceparent='{PARENT}'*/"),
        ] {
            assert_eq!(TraceParent::of(text.as_bytes()), Some(parent), "{text}");
        }
        assert_eq!(TraceParent::read(PARENT), Some(parent));
    }

    #[test]
    fn what_is_none_or_is_not_to_be_kept_is_left_out() {
        let unkept = PARENT.replace("-01", "-00");
        let nobody = "00-00000000000000000000000000000000-00f067aa0ba902b7-01";
        for value in [&unkept, nobody, &PARENT[..40], "00-é", "", "01-4bf9-00f0-01"] {
            let text = format!("SELECT 1 /*traceparent='{value}'*/");
            assert_eq!(TraceParent::of(text.as_bytes()), None, "{text}");
        }
        assert_eq!(TraceParent::of(b"SELECT 1"), None);
    }
}
