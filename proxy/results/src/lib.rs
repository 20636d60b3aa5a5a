//! What the proxy builds for its clients rather than relays: result sets, the diagnostics area and
//! result checksums. Only `stream` has I/O.

pub mod answer;
pub mod binary_row;
pub mod checksum;
pub mod diagnostics;
pub mod held;
pub mod stream;
