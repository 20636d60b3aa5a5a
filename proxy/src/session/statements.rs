//! Statements that the proxy implements itself instead of forwarding them, one module per family.

mod accounts;
mod audit_log;
pub(super) mod binlog;
pub(crate) mod ddl;
mod event;
mod explain;
mod handler;
mod implicit_commit;
mod load;
pub(super) mod lock_tables;
mod maintain;
mod operations;
mod programs;
mod routine;
mod session_statement;
mod set;
mod set_values;
pub(crate) mod show;
mod show_schema;
pub(super) mod sql_prepare;
mod system_tables;
mod table_status;
mod temporary;
pub(crate) mod transactions;
pub(crate) mod trigger;
