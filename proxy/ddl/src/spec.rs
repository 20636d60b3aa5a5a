//! A schema change as a session prepares it, before it enters the catalog.

use shardline_error::SqlError;
use shardline_model::{
    binlog::{BINLOG_VERSION, Logged},
    catalog::{Catalog, Table},
    change::Change,
    id::{Incarnation, TableId},
    schema::{
        ApplyDetection, NewSchemaChange, SchemaFill, SchemaObject, SchemaSettings, SchemaWork,
    },
    shadow::Shadow,
    sql::quote_qualified,
    swap::{Swap, conflict::RelatedTables},
};
use shardline_router::plan::TableName;
use std::{
    collections::BTreeSet,
    time::{SystemTime, UNIX_EPOCH},
};

/// Maximum length of the statement summary, in bytes.
const SUMMARY_BYTES_MAX: usize = 400;

/// A prepared schema change, without its owner and session settings.
pub struct SchemaChangeSpec {
    /// The objects that it alters or depends on.
    pub objects: BTreeSet<SchemaObject>,
    /// The tables whose definitions change.
    pub tables: BTreeSet<TableId>,
    /// Whether statements on the tables keep running.
    pub online: bool,
    /// The statement for the shards.
    pub forward: Vec<u8>,
    /// What the job list shows instead of that.
    pub summary: Option<String>,
    /// The statement that undoes it, if there is one.
    pub back: Option<String>,
    /// How to detect whether a shard has applied it.
    pub told: ApplyDetection,
    /// Idempotent statements to run afterwards.
    pub also: Vec<String>,
    /// Rows to backfill.
    pub fills: Vec<SchemaFill>,
    /// Whether the shards must not check foreign keys, because parent rows are on other shards.
    pub is_unchecked: bool,
    /// The user variables that it reads, as `@name` and a literal.
    pub user_variables: Vec<(String, String)>,
    /// What the proxy must check of the existing rows first.
    pub checks: Vec<RowCheck>,
    /// A table that was empty, and must still be so once the change has locked it.
    pub assumes_empty: Option<TableId>,
    /// The tables that it was prepared with. They must be the same when it runs.
    pub assumes_unchanged: Option<RelatedTables>,
    /// A statement without effect, which waits for the transactions that use a changed function.
    pub drain: Option<String>,
    /// Steps that run instead of `forward` and `back`.
    pub swap: Option<Swap>,
    /// The shadow table that is filled instead of running `forward`.
    pub shadow: Option<Shadow>,
    /// A table that other sessions may only read meanwhile.
    pub blocks_writes: Option<TableName>,
    /// A trial of `forward` on copies of the rows, while `blocks_writes` applies.
    pub trial: Option<Trial>,
    /// What the cluster binlog gets.
    pub logged: Option<Logged>,
    /// Whether a replica of the cluster binlog would compute other rows from that statement.
    pub is_inexact: bool,
    /// The catalog changes.
    pub changes: Vec<Change>,
    /// Prerequisite tables, created first by separate schema changes.
    pub first: Vec<(TableName, SchemaChangeSpec)>,
    /// Tables to drop once the change is complete.
    pub behind: Vec<TableName>,
}

impl SchemaChangeSpec {
    /// Converts the change into the form that the catalog accepts.
    pub fn asked_by(
        self,
        owner: Incarnation,
        mut settings: SchemaSettings,
        catalog: &Catalog,
    ) -> NewSchemaChange {
        settings.variables.extend(self.user_variables);
        if self.is_unchecked {
            settings.variables.push(("foreign_key_checks".to_owned(), "0".to_owned()));
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let SchemaChangeSpec {
            objects,
            tables,
            online,
            forward,
            back,
            told,
            also,
            fills,
            changes,
            swap,
            shadow,
            logged,
            is_inexact,
            summary,
            ..
        } = self;
        let logged = if is_inexact { logged.map(Logged::inexact) } else { logged };
        let mut summary = summary.unwrap_or_else(|| String::from_utf8_lossy(&forward).into_owned());
        let cut = summary.floor_char_boundary(SUMMARY_BYTES_MAX);
        summary.truncate(cut);
        let mut fills = fills.into_iter();
        let (fill, more_fills) = (fills.next(), fills.collect());
        let work = SchemaWork {
            forward,
            back,
            told,
            settings,
            also,
            fill,
            more_fills,
            swap,
            shadow,
            logged: logged.filter(|_| catalog.version >= BINLOG_VERSION),
            changes,
        };
        let created_unix_s = now.as_secs();
        NewSchemaChange { objects, tables, online, work, owner, summary, created_unix_s }
    }
}

/// Returns the schema object for a table.
pub fn object(table: &TableName) -> SchemaObject {
    SchemaObject::Table(table.database.clone(), table.table.clone())
}

/// The table of an ALTER TABLE that is tried on copies first.
pub struct Trial {
    /// Its name.
    pub table: TableName,
    /// Its name after the statement.
    pub new_name: TableName,
    /// The columns to copy.
    pub columns: Vec<String>,
    /// Whether the statement reads the rows. If not, one row is copied.
    pub reads_rows: bool,
    /// The columns of its system-time period, if old versions of the rows are copied too.
    pub period: Vec<String>,
}

/// A condition on the existing rows that no single shard can check.
pub struct RowCheck {
    /// The tables that it reads.
    pub tables: Vec<TableName>,
    /// A query that returns a value if the condition does not hold.
    pub query: String,
    /// Builds the error for that value.
    pub error: Box<dyn Fn(&str) -> SqlError + Send + Sync>,
}

/// Starts a change of one table, which has the id `id` if it exists.
pub fn of_table(table: &TableName, id: Option<TableId>, sql: &[u8]) -> SchemaChangeSpec {
    let wanted = of_objects(BTreeSet::from([object(table)]), sql);
    SchemaChangeSpec { tables: id.into_iter().collect(), ..wanted }
}

/// Starts a change that reserves `objects`.
pub fn of_objects(objects: BTreeSet<SchemaObject>, sql: &[u8]) -> SchemaChangeSpec {
    SchemaChangeSpec {
        objects,
        tables: BTreeSet::new(),
        online: false,
        forward: sql.to_vec(),
        summary: None,
        back: None,
        told: ApplyDetection::ByDefinition,
        also: Vec::new(),
        fills: Vec::new(),
        is_unchecked: false,
        user_variables: Vec::new(),
        checks: Vec::new(),
        assumes_empty: None,
        assumes_unchanged: None,
        drain: None,
        swap: None,
        shadow: None,
        blocks_writes: None,
        trial: None,
        logged: None,
        is_inexact: false,
        changes: Vec::new(),
        first: Vec::new(),
        behind: Vec::new(),
    }
}

/// Returns the change that restarts a table's AUTO_INCREMENT sequence.
pub fn restarted(table: &TableName, next: u64) -> Change {
    Change::RestartSequence { database: table.database.clone(), name: table.table.clone(), next }
}

/// Returns the quoted, qualified name.
pub fn full_name(table: &TableName) -> String {
    quote_qualified(&table.database, &table.table)
}

/// Returns a table's name.
pub fn name_of(table: &Table) -> TableName {
    TableName { database: table.database.clone(), table: table.name.clone() }
}
