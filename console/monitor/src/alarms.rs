//! Alarms: what somebody must know of now. [`rules`] say what that is, [`board`] when an alarm begins and ends,
//! [`receiver`] tells others. All of it is pure but for the sending; who looks and who keeps alarms is in
//! `shardline_operations::alarms`.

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
