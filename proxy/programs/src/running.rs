//! The state of the programs that one session is running.

use crate::interpreter::SubqueryReads;
use shardline_backend::state::SqlLiteral;
use shardline_error::SqlError;
use shardline_router::plan::TableName;

/// Above the 255 levels that `max_sp_recursion_depth` allows.
const NESTING_MAX: u16 = 300;

/// The `time_zone` that a trigger has set. The inner `None` is the default zone.
pub(crate) type NextZone = Option<Option<SqlLiteral>>;

/// A session's stack of programs.
#[derive(Debug, Default)]
pub struct RunningPrograms {
    /// The running procedures, innermost last.
    pub(crate) called: Vec<TableName>,
    /// The running functions.
    pub(crate) functions: Vec<TableName>,
    /// The tables whose triggers are running, which those must not write.
    pub(crate) triggering: Vec<TableName>,
    /// It applies once the write ends, whose timestamps are local times of the earlier zone.
    pub(crate) next_zone: NextZone,
    /// Whether it runs an event, whose result sets nobody reads.
    pub(crate) discards_results: bool,
    /// How many statements and procedure calls are running inside one another.
    pub(crate) nesting: u16,
    /// How many of the programs inside a trigger or a function, those included, have handlers for errors.
    pub(crate) handling: u16,
    /// Rows that the running CALL has changed.
    pub(crate) affected: u64,
    /// The default collation of string variables in the innermost procedure.
    pub(crate) text_collation: String,
    /// The account whose privileges apply in place of the client's.
    definer: Option<String>,
    /// `None` until the running statement evaluates an expression or interprets a function.
    subquery_reads: Option<SubqueryReads>,
}

impl RunningPrograms {
    /// The account whose privileges apply in place of the client's.
    #[inline]
    pub fn definer(&self) -> Option<&str> {
        self.definer.as_deref()
    }

    /// Returns the previous definer.
    pub fn replace_definer(&mut self, definer: Option<String>) -> Option<String> {
        std::mem::replace(&mut self.definer, definer)
    }

    /// Whether a trigger of the table is running.
    pub fn is_triggering(&self, table: &TableName) -> bool {
        self.triggering.contains(table)
    }

    /// Whether a trigger or a function is running, and may continue after an error.
    pub fn may_handle_errors(&self) -> bool {
        self.handling > 0
    }

    /// Whether nobody reads the result sets.
    pub fn discards_results(&self) -> bool {
        self.discards_results
    }

    /// The default collation of the innermost procedure's string variables.
    pub fn text_collation(&self) -> &str {
        &self.text_collation
    }

    /// Returns the zone that triggers have set since the last call.
    pub fn replace_next_zone(&mut self, zone: NextZone) -> NextZone {
        std::mem::replace(&mut self.next_zone, zone)
    }

    /// Has subqueries read in this way, unless an outer statement has decided. Returns its decision.
    pub fn begin_subqueries(&mut self, reads: SubqueryReads) -> Option<SubqueryReads> {
        let outer = self.subquery_reads;
        self.subquery_reads.get_or_insert(reads);
        outer
    }

    /// Reverts [`Self::begin_subqueries`].
    pub fn end_subqueries(&mut self, outer: Option<SubqueryReads>) {
        self.subquery_reads = outer;
    }

    /// Enters a nested statement or program. Returns the level for [`Self::unnest`].
    pub fn nest(&mut self) -> Result<u16, SqlError> {
        if self.nesting >= NESTING_MAX {
            return Err(SqlError::nested_too_deeply(NESTING_MAX));
        }
        self.nesting += 1;
        Ok(self.nesting - 1)
    }

    /// Returns to an outer level.
    pub fn unnest(&mut self, outer: u16) {
        self.nesting = outer;
    }
}
