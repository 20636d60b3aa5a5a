//! Test support for stored formats; never linked into `shardline`. See `docs/internals/formats.md`.
//!
//! - [`Walker`] derives the layout of a type from its `Deserialize` implementation, and builds
//!   sample values that contain every enum variant.
//! - [`layout`] compares a layout with the one recorded for its format version.
//! - [`fixture`] reads what released builds wrote.
//! - [`schema`] flattens a JSON Schema to one line for each field.

pub mod fixture;
pub mod layout;
pub mod schema;

mod registry;
mod walker;

pub use walker::Walker;

use std::path::Path;

fn package_dir() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}
