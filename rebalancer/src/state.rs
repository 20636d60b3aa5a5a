//! SQL for the `_shardline` tables that hold a move's state. A flow's state is on its receiver, so
//! that one transaction writes both rows and state. Markers are on the sender.
//!
//! These rows contain the name of the owning driver. Every write checks that name, and changes
//! nothing once another driver has claimed the flow.

use crate::{checkpoint, error::MoveError, session::Session};
use shardline_binlog::{literal, position::Position};

/// Schema version of the state tables.
pub(crate) const VERSION: u32 = 1;

/// Idempotent statements that create the state tables.
pub(crate) const SETUP: [&str; 8] = [
    "CREATE DATABASE IF NOT EXISTS _shardline",
    "CREATE TABLE IF NOT EXISTS _shardline.move_schema_version (\
         version INT UNSIGNED NOT NULL PRIMARY KEY) ENGINE=InnoDB",
    "CREATE TABLE IF NOT EXISTS _shardline.move_mark (\
         move_id VARBINARY(64) NOT NULL, \
         place INT UNSIGNED NOT NULL, \
         owner VARBINARY(64) NOT NULL, \
         mark BIGINT UNSIGNED NOT NULL, \
         PRIMARY KEY (move_id, place)) ENGINE=InnoDB",
    "CREATE TABLE IF NOT EXISTS _shardline.move_flow (\
         move_id VARBINARY(64) NOT NULL, \
         direction TINYINT UNSIGNED NOT NULL, \
         owner VARBINARY(64) NOT NULL, \
         since BIGINT UNSIGNED NOT NULL, \
         switched BIGINT UNSIGNED NULL, \
         lanes INT UNSIGNED NOT NULL, \
         sender VARBINARY(255) NOT NULL, \
         log_file VARBINARY(255) NOT NULL, \
         log_offset BIGINT UNSIGNED NOT NULL, \
         back_server VARBINARY(255) NOT NULL DEFAULT '', \
         back_file VARBINARY(255) NOT NULL DEFAULT '', \
         back_offset BIGINT UNSIGNED NOT NULL DEFAULT 0, \
         PRIMARY KEY (move_id, direction)) ENGINE=InnoDB",
    "CREATE TABLE IF NOT EXISTS _shardline.move_lane (\
         move_id VARBINARY(64) NOT NULL, \
         direction TINYINT UNSIGNED NOT NULL, \
         lane INT UNSIGNED NOT NULL, \
         owner VARBINARY(64) NOT NULL, \
         log_file VARBINARY(255) NOT NULL, \
         log_offset BIGINT UNSIGNED NOT NULL, \
         PRIMARY KEY (move_id, direction, lane)) ENGINE=InnoDB",
    "CREATE TABLE IF NOT EXISTS _shardline.move_table (\
         move_id VARBINARY(64) NOT NULL, \
         number INT UNSIGNED NOT NULL, \
         owner VARBINARY(64) NOT NULL, \
         done TINYINT UNSIGNED NOT NULL, \
         copied_rows BIGINT UNSIGNED NOT NULL, \
         copied_bytes BIGINT UNSIGNED NOT NULL, \
         key_after LONGBLOB NOT NULL, \
         PRIMARY KEY (move_id, number)) ENGINE=InnoDB",
    "CREATE TABLE IF NOT EXISTS _shardline.move_purge (\
         move_id VARBINARY(64) NOT NULL PRIMARY KEY, \
         owner VARBINARY(64) NOT NULL, \
         step BIGINT UNSIGNED NOT NULL) ENGINE=InnoDB",
    "INSERT IGNORE INTO _shardline.move_schema_version VALUES (1)",
];

/// Creates the state tables, unless they exist.
pub(crate) async fn create_tables(session: &mut Session) -> Result<(), MoveError> {
    let sql = format!("{}; {}", SETUP.join("; "), checkpoint::TABLE);
    session.run("creating the move state tables", sql.as_bytes()).await.map(drop)
}

/// Finds the table that [`INVALIDATE_POSITIONS`] changes.
pub const HAS_FLOWS: &str = "SELECT 1 FROM information_schema.tables \
     WHERE table_schema = '_shardline' AND table_name = 'move_flow'";
/// Makes every flow resume by GTID. A recovered server may have its original's name, but has another binlog.
pub const INVALIDATE_POSITIONS: &str =
    "UPDATE _shardline.move_flow SET sender = '(before the recovery)', back_server = sender";

/// Selects the latest schema version installed on a server.
pub(crate) const VERSIONS: &str = "SELECT MAX(version) FROM _shardline.move_schema_version";

/// The direction in which rows are replicated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Direction {
    /// From the source to the target.
    Forward,
    /// From the target back to the source, after the cutover.
    Reverse,
}

impl Direction {
    pub(crate) fn number(self) -> u8 {
        match self {
            Direction::Forward => 1,
            Direction::Reverse => 2,
        }
    }
}

/// Identifies one flow of a move and its driver, and builds the SQL for its state.
#[derive(Clone, Debug)]
pub(crate) struct FlowStateSql {
    /// The move id.
    pub(crate) id: String,
    /// The driver's name.
    pub(crate) owner: String,
    /// The flow's direction.
    pub(crate) direction: Direction,
}

fn quoted(text: &str) -> String {
    literal::binary(text.as_bytes())
}

impl FlowStateSql {
    fn flow(&self) -> String {
        format!("move_id = {} AND direction = {}", quoted(&self.id), self.direction.number())
    }

    fn owned(&self) -> String {
        format!("owner = {}", quoted(&self.owner))
    }

    /// Writes a marker: row events that follow it in the binlog are newer.
    pub(crate) fn mark(&self, place: u32, mark: u64) -> String {
        format!(
            "REPLACE INTO _shardline.move_mark (move_id, place, owner, mark) \
             VALUES ({}, {place}, {}, {mark})",
            quoted(&self.id),
            quoted(&self.owner)
        )
    }

    /// Selects the latest marker written for `place`.
    pub(crate) fn read_mark(&self, place: u32) -> String {
        format!(
            "SELECT mark FROM _shardline.move_mark WHERE move_id = {} AND place = {place}",
            quoted(&self.id)
        )
    }

    /// Selects the flow's row.
    pub(crate) fn read_flow(&self) -> String {
        format!(
            "SELECT since, switched, lanes, sender, log_file, log_offset, back_server, back_file, back_offset \
             FROM _shardline.move_flow WHERE {}",
            self.flow()
        )
    }

    /// Selects each apply worker's binlog position.
    pub(crate) fn read_lanes(&self) -> String {
        let flow = self.flow();
        format!(
            "SELECT lane, log_file, log_offset FROM _shardline.move_lane WHERE {flow} ORDER BY lane"
        )
    }

    /// Selects each table's copy progress.
    pub(crate) fn read_tables(&self) -> String {
        format!(
            "SELECT number, done, copied_rows, copied_bytes, key_after FROM _shardline.move_table \
             WHERE move_id = {} ORDER BY number",
            quoted(&self.id)
        )
    }

    /// Creates a flow that starts at binlog position `at`, replacing any existing state.
    pub(crate) fn begin(
        &self,
        since: u64,
        lanes: usize,
        sender: &str,
        at: &Position,
    ) -> Vec<String> {
        let (id, owner, number) = (quoted(&self.id), quoted(&self.owner), self.direction.number());
        let (file, offset) = (quoted(&at.file), at.offset);
        let mut all = vec![
            format!("DELETE FROM _shardline.move_lane WHERE {}", self.flow()),
            format!(
                "REPLACE INTO _shardline.move_flow \
                 (move_id, direction, owner, since, lanes, sender, log_file, log_offset) \
                 VALUES ({id}, {number}, {owner}, {since}, {lanes}, {}, {file}, {offset})",
                quoted(sender)
            ),
        ];
        let rows: Vec<String> = (0..lanes)
            .map(|lane| format!("({id}, {number}, {lane}, {owner}, {file}, {offset})"))
            .collect();
        all.push(format!(
            "INSERT INTO _shardline.move_lane (move_id, direction, lane, owner, log_file, log_offset) VALUES {}",
            rows.join(", ")
        ));
        all
    }

    /// Creates the copy progress rows for `tables` tables.
    pub(crate) fn begin_tables(&self, tables: usize) -> String {
        let (id, owner) = (quoted(&self.id), quoted(&self.owner));
        let rows: Vec<String> =
            (0..tables).map(|number| format!("({id}, {number}, {owner}, 0, 0, 0, '')")).collect();
        format!("INSERT IGNORE INTO _shardline.move_table VALUES {}", rows.join(", "))
    }

    /// Makes this driver the owner of all existing rows of the flow.
    pub(crate) fn claim(&self) -> Vec<String> {
        let (flow, owner, id) = (self.flow(), self.owned(), quoted(&self.id));
        vec![
            format!("UPDATE _shardline.move_flow SET {owner} WHERE {flow}"),
            format!("UPDATE _shardline.move_lane SET {owner} WHERE {flow}"),
            format!("UPDATE _shardline.move_table SET {owner} WHERE move_id = {id}"),
        ]
    }

    /// Saves the position up to which the binlog is applied on the receiver.
    pub(crate) fn save_position(&self, at: &Position) -> String {
        format!(
            "UPDATE _shardline.move_flow SET log_file = {}, log_offset = {} WHERE {} AND {}",
            quoted(&at.file),
            at.offset,
            self.flow(),
            self.owned()
        )
    }

    /// Makes the flow and its apply workers continue at a position of another server.
    pub(crate) fn change_sender(&self, sender: &str, at: &Position) -> Vec<String> {
        let (flow, owned, file) = (self.flow(), self.owned(), quoted(&at.file));
        let rest =
            format!("log_file = {file}, log_offset = {} WHERE {flow} AND {owned}", at.offset);
        vec![
            format!("UPDATE _shardline.move_flow SET sender = {}, {rest}", quoted(sender)),
            format!("UPDATE _shardline.move_lane SET {rest}"),
        ]
    }

    /// Locks the flow's row; selects nothing after a cutover, or if another driver has taken over.
    pub(crate) fn lock_flow(&self) -> String {
        format!(
            "SELECT 1 FROM _shardline.move_flow WHERE {} AND switched IS NULL AND {} FOR UPDATE",
            self.flow(),
            self.owned()
        )
    }

    /// Saves the position up to which an apply worker has applied its changes.
    pub(crate) fn save_lane(&self, lane: usize, at: &Position) -> String {
        format!(
            "UPDATE _shardline.move_lane SET log_file = {}, log_offset = {} WHERE {} AND lane = {lane} AND {}",
            quoted(&at.file),
            at.offset,
            self.flow(),
            self.owned()
        )
    }

    /// Saves the key up to which a table is copied, inclusive.
    pub(crate) fn save_table(
        &self,
        number: usize,
        done: bool,
        rows: u64,
        bytes: u64,
        key: &[String],
    ) -> String {
        format!(
            "UPDATE _shardline.move_table SET done = {}, copied_rows = {rows}, copied_bytes = {bytes}, \
             key_after = {} WHERE move_id = {} AND number = {number} AND {}",
            u8::from(done),
            quoted(&key.join("\n")),
            quoted(&self.id),
            self.owned()
        )
    }

    /// Records the cutover at `epoch` that ends the flow, and where the opposite flow starts.
    pub(crate) fn save_switch(&self, epoch: u64, server: &str, back: &Position) -> String {
        format!(
            "UPDATE _shardline.move_flow SET switched = {epoch}, back_server = {}, back_file = {}, \
             back_offset = {} WHERE {} AND {}",
            quoted(server),
            quoted(&back.file),
            back.offset,
            self.flow(),
            self.owned()
        )
    }

    /// Clears a cutover record that never reached the catalog, so that the flow can resume.
    pub(crate) fn unsave_switch(&self) -> String {
        format!(
            "UPDATE _shardline.move_flow SET switched = NULL, owner = {} WHERE {}",
            quoted(&self.owner),
            self.flow()
        )
    }

    /// Creates or claims the row that tags purge transactions as the move's own.
    pub(crate) fn begin_purge(&self) -> String {
        format!(
            "INSERT INTO _shardline.move_purge (move_id, owner, step) VALUES ({}, {owner}, 0) \
             ON DUPLICATE KEY UPDATE owner = {owner}, step = step + 1",
            quoted(&self.id),
            owner = quoted(&self.owner)
        )
    }

    /// Tags a purge transaction; matches no row if another driver has taken over.
    pub(crate) fn step_purge(&self) -> String {
        format!(
            "UPDATE _shardline.move_purge SET step = step + 1 WHERE move_id = {} AND {}",
            quoted(&self.id),
            self.owned()
        )
    }

    /// Deletes all state of the move from a server.
    pub(crate) fn forget(&self) -> Vec<String> {
        ["move_mark", "move_flow", "move_lane", "move_table", "move_purge", "move_checkpoint"]
            .map(|table| {
                format!("DELETE FROM _shardline.{table} WHERE move_id = {}", quoted(&self.id))
            })
            .into()
    }
}

/// Parses a key saved by [`FlowStateSql::save_table`].
pub(crate) fn key_of(text: &str) -> Vec<String> {
    text.split('\n').filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_write_asks_for_the_owner() {
        let names =
            FlowStateSql { id: "m".into(), owner: "o".into(), direction: Direction::Forward };
        let at = Position { file: "b.1".into(), offset: 4 };
        for sql in [
            names.save_position(&at),
            names.save_lane(1, &at),
            names.save_table(0, true, 1, 2, &["1".into()]),
            names.save_switch(7, "s", &at),
            names.step_purge(),
        ] {
            assert!(sql.ends_with("AND owner = _binary x'6f'"), "{sql}");
        }
    }

    #[test]
    fn keys_survive() {
        let key = vec!["1".to_owned(), "_utf8mb4 x'61'".to_owned()];
        assert_eq!(key_of(&key.join("\n")), key);
        assert!(key_of("").is_empty());
    }

    #[test]
    fn the_tables_do_not_change_without_a_new_version() {
        let layout = super::SETUP.join("\n") + "\n";
        shardline_formats::layout::check("move-tables", super::VERSION, &layout);
    }
}
