//! Lets a flow resume on a new primary of its sender. Binlog positions are valid on one server only,
//! so the flow also stores a GTID state up to which it is applied. That checkpoint is a row on the
//! sender: a promoted replica has every transaction that its own copy of the row names.

use crate::{
    binlog_stream::{self, Stream},
    error::{MoveError, Side},
    flow::{self, Flow, FlowRecord, endpoint},
    session::Session,
    state,
};
use shardline_binlog::{literal, position::Position};
use shardline_model::er;

/// Creates the table. `needs_repair` is set from a failover until a verification has passed.
pub(crate) const TABLE: &str = "CREATE TABLE IF NOT EXISTS _shardline.move_checkpoint (\
    move_id VARBINARY(64) NOT NULL PRIMARY KEY, \
    gtids LONGBLOB NOT NULL, \
    needs_repair TINYINT UNSIGNED NOT NULL) ENGINE=InnoDB";

const WHAT: &str = "saving the move's GTID checkpoint";

/// Creates the table, which is missing if an earlier release prepared the move.
pub(crate) async fn create_table(session: &mut Session) -> Result<(), MoveError> {
    match session.one(WHAT, TABLE).await {
        Err(MoveError::Refused { error, .. }) if error.code == er::BAD_DB_ERROR => {
            state::create_tables(session).await
        }
        created => created.map(drop),
    }
}

/// A point in the sender's binlog.
#[derive(Debug)]
pub(crate) struct Checkpoint {
    /// A GTID state that ends at or before `position`.
    gtids: String,
    pub(crate) position: Position,
}

impl Checkpoint {
    /// Reads the current end of a server's binlog.
    pub(crate) async fn take(session: &mut Session, side: Side) -> Result<Self, MoveError> {
        let gtids = binlog_stream::gtid_state(session).await?;
        Ok(Self { gtids, position: binlog_stream::end_of_log(session, side).await? })
    }

    /// Records that the move needs no change from before this point.
    pub(crate) async fn save(&self, sender: &mut Session, move_id: &str) -> Result<(), MoveError> {
        let [id, gtids] = [move_id, &self.gtids].map(|text| literal::binary(text.as_bytes()));
        let sql = format!(
            "INSERT INTO _shardline.move_checkpoint VALUES ({id}, {gtids}, 0) \
             ON DUPLICATE KEY UPDATE gtids = {gtids}"
        );
        sender.one(WHAT, &sql).await.map(drop)
    }
}

/// Records whether the receiver may have changes that the sender lost in a failover.
pub(crate) async fn set_needs_repair(
    sender: &mut Session,
    move_id: &str,
    needs_repair: bool,
) -> Result<(), MoveError> {
    let (id, flag) = (literal::binary(move_id.as_bytes()), u8::from(needs_repair));
    let sql =
        format!("UPDATE _shardline.move_checkpoint SET needs_repair = {flag} WHERE move_id = {id}");
    sender.one(WHAT, &sql).await.map(drop)
}

/// If the sender is not the server in `record`, points the flow's saved state at the checkpoint in the
/// new binlog. Returns whether the receiver needs a repair, after this or an earlier failover.
///
/// # Errors
/// [`MoveError::OtherServer`] if the new server has no checkpoint, or lacks the binlog since then.
pub(crate) async fn follow_sender(
    flow: &Flow,
    record: &FlowRecord,
    sender: &mut Session,
    receiver: &mut Session,
) -> Result<bool, MoveError> {
    let (side, id) = (flow::sender(flow.names.direction), &flow.names.id);
    let sql = format!(
        "SELECT gtids, needs_repair FROM _shardline.move_checkpoint WHERE move_id = {}",
        literal::binary(id.as_bytes())
    );
    let saved = sender.one("reading the move's GTID checkpoint", &sql).await?;
    let found = binlog_stream::server_name(sender, side).await?;
    if found == record.sender {
        return Ok(saved.text(1).as_deref() == Some("1"));
    }
    let lost =
        MoveError::OtherServer { side, expected: record.sender.clone(), found: found.clone() };
    let Some(gtids) = saved.text(0).filter(|gtids| !gtids.is_empty()) else { return Err(lost) };
    set_needs_repair(sender, id, true).await?;
    // At least one transaction follows the checkpoint: the one that saved it.
    let position = match Stream::position_after(side, endpoint(&flow.spec, side), &gtids).await {
        Ok(position) => position,
        Err(error) if error.is_retryable() => return Err(error),
        Err(error) => {
            tracing::warn!(%id, %error, "cannot find the move's GTID checkpoint in the new binlog");
            return Err(lost);
        }
    };
    tracing::info!(%id, %side, %gtids, %position, "resuming the move on a new primary");
    flow::transaction(receiver, WHAT, &flow.names.change_sender(&found, &position)).await?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_table_does_not_change_without_a_new_version() {
        shardline_formats::layout::check("move-checkpoint", 1, &format!("{}\n", super::TABLE));
    }
}
