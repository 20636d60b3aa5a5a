//! Which databases a server's `binlog_do_db` and `binlog_ignore_db` let into its binlog. No I/O.

/// The lists are those of `SHOW MASTER STATUS`.
pub fn is_logged(only: &str, ignored: &str, database: &str) -> bool {
    let lists = |list: &str| format!(",{list},").contains(&format!(",{database},"));
    if only.is_empty() { !lists(ignored) } else { lists(only) }
}
