//! The per-shard work of an online schema change. The server copies rows into the shadow table and
//! converts them, so no row passes through this process. The binlog supplies only the keys of
//! changed rows, which are copied again.

mod column_pair;
mod compare;
mod conversion;
mod definitions;
mod dropped_values;
mod foreign_keys;
mod generated;
mod link;
mod members;
mod replay;
mod sql;
mod swap;
mod verify;

pub(crate) use conversion::STAGE_NAME;
pub(crate) use dropped_values::exchange_dropped_values;
pub(crate) use link::ShardLink;

use crate::{
    JobThrottle,
    state::{Direction, FlowStateSql},
};
use shardline_model::{
    catalog::Table,
    schema::SchemaSettings,
    shadow::{RowMapping, Shadow, Version},
    sql::quote_qualified,
};
use std::sync::Arc;

/// What all shards of one schema change share.
pub(crate) struct ShadowJob {
    /// The SQL for its marker and its copy progress.
    pub(crate) names: FlowStateSql,
    pub(crate) shadow: Shadow,
    /// The settings of the session that asked for the change.
    pub(crate) settings: SchemaSettings,
    /// The table to change. Only its id and name are current.
    pub(crate) table: Arc<Table>,
    pub(crate) pace: Arc<JobThrottle>,
    /// Whether this process still owns the job.
    pub(crate) is_owner: Box<dyn Fn() -> bool + Send + Sync>,
}

impl ShadowJob {
    fn sql_name(&self) -> String {
        quote_qualified(&self.table.database, &self.table.name)
    }

    fn mapping(&self, direction: Direction) -> Option<&RowMapping> {
        match direction {
            Direction::Forward => Some(&self.shadow.forward),
            Direction::Reverse => self.shadow.reverse.as_ref(),
        }
    }

    /// Returns the table that receives rows in `direction`, and the name that the table in use gets
    /// at the cutover.
    fn versions(&self, direction: Direction) -> (String, String) {
        let (old, new) = (self.shadow.sql_name(Version::Old), self.shadow.sql_name(Version::New));
        match direction {
            Direction::Forward => (new, old),
            Direction::Reverse => (old, new),
        }
    }
}
