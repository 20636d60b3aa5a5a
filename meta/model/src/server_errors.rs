//! Classes of the servers' error numbers.

/// Whether an error says nothing about the statement's objects: too many connections, a lack of memory,
/// files or threads, a shutdown, a lock wait timeout, a deadlock, a kill or a time limit.
pub fn is_transient(number: u16) -> bool {
    matches!(
        number,
        23 | 1037 | 1040 | 1041 | 1053 | 1135 | 1205 | 1213 | 1317 | 1927 | 1969 | 3024
    )
}
