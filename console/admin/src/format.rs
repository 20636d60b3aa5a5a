//! The version mark of the JSON files that Shardline writes: a top-level field `format`.
//!
//! It is checked before the rest is parsed, so that a file of a later release is refused as newer
//! and never as damaged. `docs/formats.md` lists the formats.

use serde::{Deserialize, Serialize};
use shardline_model::version::NewerFormat;
use std::fmt::Display;

/// The version of both kinds of plan file.
pub const PLAN_FORMAT: u32 = 2;

/// A value as it is written to a file: `format`, then its own fields.
#[derive(Debug, Serialize)]
pub struct Marked<'a, T> {
    /// The version of the file's format.
    pub format: u32,
    /// The content, a struct.
    #[serde(flatten)]
    pub value: &'a T,
}

/// Checks the `format` field of a JSON document. `what` names the document in the error.
///
/// A document without the field is of the first release. One that is not JSON passes too: the
/// parser of its content has the better message.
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
