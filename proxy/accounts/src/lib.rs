//! The cluster's SQL accounts, without a session: who may log in, what a privilege allows, and what
//! an account statement changes in the catalog. No I/O.

pub mod check;
pub mod editor;
pub mod grants;
pub mod login;
pub mod user_table;
pub mod visibility;
