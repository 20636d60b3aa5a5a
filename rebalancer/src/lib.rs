//! Moves data between shards: plans the moves, and transfers rows between two servers while both
//! serve traffic. Modules are listed in reading order.

pub mod plan;

pub mod error;
pub mod session;
pub mod spec;

mod key;
mod units;

mod surviving_copy;
mod table;

mod batch;

mod binlog_stream;
mod logged_statement;
mod route;

mod apply_worker;
mod checkpoint;
mod copy;
mod dispatch;
mod estimate;
mod in_flight;
mod lock_retry;
mod open_transactions;

mod parameters;
pub mod progress;
pub mod state;

pub mod flow;
pub mod preflight;
mod purge;
mod repair;
mod shadow;
pub mod verify;
mod weights;
mod zoned_rows;

pub mod cutover_preparation;
pub mod driver;
pub mod fault;
pub mod mover;
pub mod workflow;

pub use error::{MoveError, Side};
pub use flow::{FlowSettings, FlowState};
pub use mover::{CutoverRecords, Mover};
pub use progress::Progress;
pub use shardline_replicate::throttle::{
    ClientLatency, JobThrottle, LoadReport, Throttle, ThrottleStatus,
};
pub use spec::{MoveSpec, MovedRows, TableSpec};
pub use state::Direction;
