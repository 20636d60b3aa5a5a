//! The global variables that a replica's applier needs.
//!
//! `innodb_strict_mode` is off until promotion: the binary log does not say that a session had turned it
//! off, so the replica would stop at a table that its primary has accepted. Row images are full, because
//! a compensation reads them after a failover.

use crate::{claim::Claim, member::MemberError};

/// Starts `init_slave` while the configured value is ON. That records the value where a restart
/// resets both. It does not suffice by itself, because parallel workers do not run it.
const MARKER: &str = "SET innodb_strict_mode = 0;";

impl Claim {
    pub(super) async fn configure_applier(&mut self) -> Result<(), MemberError> {
        self.execute_translated(&format!(
            "SET GLOBAL init_slave = CONCAT(IF(@@global.innodb_strict_mode, '{MARKER}', ''), \
             IFNULL(@@init_slave, '')), GLOBAL innodb_strict_mode = 0, GLOBAL binlog_row_image = 'FULL'"
        ))
        .await
    }

    pub(super) async fn restore_strict_mode(&mut self) -> Result<(), MemberError> {
        self.execute_translated(&format!(
            "SET GLOBAL innodb_strict_mode = @@global.innodb_strict_mode OR \
             INSTR(IFNULL(@@init_slave, ''), '{MARKER}') = 1, \
             GLOBAL init_slave = TRIM(LEADING '{MARKER}' FROM IFNULL(@@init_slave, ''))"
        ))
        .await
    }
}
