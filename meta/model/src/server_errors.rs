//! Classes of the servers' error numbers.

use crate::er;

/// Whether an error says nothing about the statement's objects: too many connections, a lack of memory,
/// files or threads, a shutdown, a lock wait timeout, a deadlock, a kill or a time limit.
pub fn is_transient(number: u16) -> bool {
    matches!(
        number,
        er::EE_OUT_OF_FILERESOURCES
            | er::OUTOFMEMORY
            | er::CON_COUNT_ERROR
            | er::OUT_OF_RESOURCES
            | er::SERVER_SHUTDOWN
            | er::CANT_CREATE_THREAD
            | er::LOCK_WAIT_TIMEOUT
            | er::LOCK_DEADLOCK
            | er::QUERY_INTERRUPTED
            | er::CONNECTION_KILLED
            | er::STATEMENT_TIMEOUT
            | er::QUERY_TIMEOUT
    )
}
