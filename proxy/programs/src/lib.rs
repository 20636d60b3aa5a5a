//! Stored programs: procedures, functions, triggers and events. The [`Interpreter`] runs them in a
//! session, which it reaches only through [`Host`].

pub mod cache;
pub mod calls;
pub mod event;
pub mod frame;
mod host;
pub mod interpreter;
pub mod place;
pub mod pushdown;
mod running;
pub mod tokens;
pub mod trigger;
pub mod value;

pub use host::{Host, SessionStatus, StepError};
pub use interpreter::Interpreter;
pub use running::RunningPrograms;
