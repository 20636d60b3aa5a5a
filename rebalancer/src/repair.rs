//! Copies single rows again after a failover of the sender. The change stream may have applied
//! transactions of the old primary that never reached the new one.

use crate::{
    error::{MoveError, Side},
    session::{Session, WRITING},
    state::FlowStateSql,
    table::Table,
    zoned_rows,
};
use shardline_codec::generated::{UTC, set_time_zone};
use shardline_model::er;
use shardline_mysql::account::Endpoint;

const WHAT: &str = "repairing a row after a failover";

/// Writes rows on the receiver while the flow runs. It can overwrite a newer version that the stream
/// has just applied, so the caller must compare each row again.
pub(crate) struct RowRepair {
    receiver: Session,
    names: FlowStateSql,
}

impl RowRepair {
    pub(crate) async fn open(
        side: Side,
        endpoint: &Endpoint,
        names: FlowStateSql,
    ) -> Result<Self, MoveError> {
        Ok(Self { receiver: Session::open(side, endpoint, WRITING).await?, names })
    }

    /// Replaces the row with this primary key by the sender's. It stays absent if the sender has none,
    /// or if another row holds one of its unique values.
    pub(crate) async fn copy(
        &mut self,
        sender: &mut Session,
        table: &Table,
        key: &Vec<String>,
    ) -> Result<(), MoveError> {
        let Self { receiver, names } = self;
        let (name, key) = (&table.sql_name, table.rows.key.any_of([key]));
        let row = format!("FROM {name} WHERE {key} AND {}", table.rows.filter);
        let found = sender.one(WHAT, &format!("SELECT {} {row}", table.select_list())).await?;
        let tuples = zoned_rows::encode(sender, table, &found.rows).await?;
        // The purge row keeps other change streams from replicating this transaction.
        let packet = format!("BEGIN; {}; {}", names.lock_flow(), names.begin_purge());
        let answers = receiver.run(WHAT, packet.as_bytes()).await?;
        if answers.get(1).is_none_or(|flow| flow.rows.is_empty()) {
            return Err(MoveError::NotOwner { id: names.id.clone() });
        }
        receiver.log_time_zone().await?;
        receiver.one(WHAT, &table.delete_sql(&key)).await?;
        if let Some(tuple) = tuples.first() {
            receiver.one(WHAT, &set_time_zone(tuple.zone.as_deref().unwrap_or(UTC))).await?;
            receiver.log_time_zone().await?;
            let insert = [table.write_sql("INSERT").as_bytes(), &tuple.sql].concat();
            match receiver.run(WHAT, &insert).await {
                Err(MoveError::Refused { error, .. }) if error.code == er::DUP_ENTRY => {}
                inserted => drop(inserted?),
            }
        }
        receiver.one(WHAT, &format!("COMMIT; {}", set_time_zone(UTC))).await.map(drop)
    }
}
