//! GTID events and sets of MariaDB (`domain-server-sequence`) and MySQL (`uuid[:tag]:number`).

pub mod executed;
pub mod mariadb;
pub mod mysql;

pub use mariadb::{GtidPosition, MariadbGtid, MariadbGtidEvent};
pub use mysql::{GtidSet, GtidSource, MysqlGtidEvent, parse_uuid};
