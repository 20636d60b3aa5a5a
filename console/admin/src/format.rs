//! Versioning of the JSON files that Shardline writes: a top-level `format` field.
//!
//! The field is checked before the rest is parsed, so a file from a later release is rejected as
//! newer, never as corrupt. `docs/internals/formats.md` lists the formats.

use serde::{Deserialize, Serialize};
use shardline_model::version::NewerFormat;
use std::fmt::Display;

/// Format version of both configuration and rebalance plan files.
pub const PLAN_FORMAT: u32 = 2;

/// Serializes a value with a `format` field before its own fields.
#[derive(Debug, Serialize)]
#[serde(rename = "Marked")]
pub struct Versioned<'a, T> {
    /// The version of the file's format.
    pub format: u32,
    /// The content, a struct.
    #[serde(flatten)]
    pub value: &'a T,
}

/// Checks the `format` field of a JSON document. `what` names the document in the error.
///
/// A document without the field comes from the first release. Invalid JSON also passes, because the
/// content's parser gives a better error.
///
/// # Errors
/// The document's version is newer than `supported`.
pub fn check(what: impl Display, json: &[u8], supported: u32) -> Result<(), NewerFormat> {
    #[derive(Deserialize)]
    struct Mark {
        format: u32,
    }
    let mark = serde_json::from_slice::<Mark>(json);
    mark.map_or(Ok(()), |mark| NewerFormat::check(what, mark.format, supported))
}
