//! Inspection: health checks that report problems with a severity and a fix. The caller collects
//! [`facts::Facts`]; nothing here does I/O. To add a check, add an entry to a table in [`checks`].

pub mod certificate;
pub mod facts;

pub mod check;
pub mod checks;

pub mod document;
pub mod report;

pub use check::{Check, Fix, Language, Level, LocalizedText, RawFinding};
pub use facts::Facts;
pub use report::{Finding, Report};
