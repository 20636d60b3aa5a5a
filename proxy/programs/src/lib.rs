//! The parts of stored programs that need no session: the state of a running program, and the
//! statements that define and show events.

pub mod event;
pub mod frame;
pub mod value;
