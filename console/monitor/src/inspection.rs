//! The inspection: what is not as it should be, how bad that is, and what mends it. Whoever asks the servers
//! fills [`facts::Facts`]; everything here is pure. A new check is one entry in a table of [`checks`].

pub mod certificate;
pub mod facts;

pub mod check;
pub mod checks;

pub mod document;
pub mod report;

pub use check::{Check, Fix, Found, Language, Level, Words};
pub use facts::Facts;
pub use report::{Finding, Report};
