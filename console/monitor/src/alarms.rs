//! Alarms. [`rules`] defines the conditions, [`evaluator`] raises and resolves alarms, and [`receiver`]
//! sends notifications. `shardline_operations` collects the facts and stores the alarms.

pub mod alarm;
pub mod rule;
pub mod rules;

pub mod chat_bot;
pub mod evaluator;
pub mod events;
pub mod receiver;

pub use alarm::{Alarm, Silence};
pub use evaluator::{AlarmCommand, AlarmEvaluator};
pub use rule::{Rule, RuleSetting};
