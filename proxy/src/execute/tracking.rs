//! Session state tracking for state that the proxy sets itself. Servers report their own changes.
//! Also sends the notes and result sets that the proxy produces.

use super::{Executor, Position, settings::boolean};
use bytes::Bytes;
use shardline_error::failure::Failure;
use shardline_results::{
    answer::{Protocol, Table},
    diagnostics::Level,
};
use shardline_wire::session_track::SessionChange;

impl Executor {
    /// Reports the default database in the next OK packet.
    pub(crate) fn track_database(&mut self) {
        if self.flag("session_track_schema") != Some(false) {
            let name = self.state().database().unwrap_or_default().to_owned();
            self.client.tracked().push(SessionChange::Schema(name.into()));
        }
        self.track_state_change();
    }

    /// Reports `autocommit` in the next OK packet, if the session tracks it.
    pub(crate) fn track_autocommit(&mut self, on: bool) {
        let list =
            self.state().variable("session_track_system_variables").map(|one| one.plain_text());
        let is_listed =
            |name: &str| name.trim() == "*" || name.trim().eq_ignore_ascii_case("autocommit");
        if list.is_none_or(|list| list.split(',').any(is_listed)) {
            let value = Bytes::from_static(if on { b"ON" } else { b"OFF" });
            let name = Bytes::from_static(b"autocommit");
            self.client.tracked().insert(0, SessionChange::SystemVariable { name, value });
        }
        self.track_state_change();
    }

    fn track_state_change(&mut self) {
        let change = SessionChange::StateChanged(true);
        if self.flag("session_track_state_change") == Some(true)
            && !self.client.tracked().contains(&change)
        {
            self.client.tracked().push(change);
        }
    }

    /// A boolean session variable; None while it has the server's default.
    fn flag(&self, name: &str) -> Option<bool> {
        boolean(self.state().variable(name)?.as_str())
    }
}

impl Executor {
    /// Adds a note as a server would, unless `sql_notes` is off.
    pub(crate) fn push_note(&mut self, number: u16, text: impl Into<Vec<u8>>) {
        if self.state().variable("sql_notes").and_then(|one| boolean(one.as_str())) != Some(false) {
            self.diagnostics.push(Level::Note, number, text);
        }
    }

    /// Queues a result set built by the proxy.
    pub(crate) fn answer_table(
        &mut self,
        table: &Table,
        protocol: Protocol,
        position: Position,
    ) -> Result<(), Failure> {
        let packets = table.packets(protocol, self.client.capabilities(), self.status(position));
        self.client.queue_all(&packets);
        self.values_mut().found_rows = table.rows.len() as u64;
        self.values_mut().row_count = -1;
        Ok(())
    }
}
