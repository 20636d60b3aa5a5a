//! Alarms. [`rules`] defines the conditions, [`board`] raises and resolves alarms, and [`receiver`]
//! sends notifications. `shardline_operations` collects the facts and stores the alarms.

pub mod alarm;
pub mod rule;
pub mod rules;

pub mod board;
pub mod events;
pub mod receiver;
pub mod robot;

pub use alarm::{Alarm, Silence};
pub use board::{Board, Command};
pub use rule::{Rule, RuleSetting, Signal};
