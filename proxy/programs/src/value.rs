//! The values that stored programs and row-by-row writes pass from one statement to the next.

mod charset;
mod collation;
mod data_type;
mod instant;
mod json_type;
mod literal;
mod null;
mod operands;
mod result_format;
#[cfg(test)]
mod tests;
mod typed;

pub use collation::Collation;
pub use data_type::{DataType, EXACT_MEMBERS, Storage, variable_type};
pub use instant::Instant;
pub use literal::Value;
pub(crate) use null::null_like;
pub use result_format::ResultFormat;
pub(crate) use typed::origin;
pub use typed::{TypedValue, kept_by_cursor};
