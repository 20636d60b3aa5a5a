//! Unit tests that span several modules.

mod disk;
mod format;
mod migration;
mod storage;
