//! What the proxy builds for its clients rather than relays: result sets, the diagnostics area and
//! result checksums. No I/O.

pub mod answer;
pub mod binary_row;
pub mod checksum;
pub mod diagnostics;
