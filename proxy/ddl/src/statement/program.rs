//! Creates and drops routines and triggers as schema changes, so that all shards get them or none.

use super::{change, job_wait};
use crate::{
    DdlExecutor,
    information_schema::TextRow,
    shard::definition::texts,
    spec::{SchemaChangeSpec, full_name, object, of_objects},
};
use futures_util::future::try_join_all;
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{
    catalog::Catalog,
    er,
    function::fold_name,
    schema::{ApplyDetection, SchemaObject},
};
use shardline_router::plan::TableName;

/// The keyword of a trigger.
pub const TRIGGER: &str = "TRIGGER";
const FUNCTION: &str = "FUNCTION";

/// A routine or a trigger, as the shards have it.
#[derive(PartialEq)]
pub struct Program<'a> {
    kind: &'a str,
    name: &'a TableName,
    /// Each serving shard's `SHOW CREATE`, or the number of its error.
    shown: Vec<Result<Vec<TextRow>, u16>>,
    /// Whether a trigger may call it. On MySQL, that can get NULL for a missing function.
    is_named_by_trigger: bool,
}

impl<'a> Program<'a> {
    /// Waits for another change of the program, and reads it. `kind` is its keyword.
    pub async fn read(
        exec: &mut impl DdlExecutor,
        kind: &'a str,
        name: &'a TableName,
    ) -> Result<Self, Failure> {
        wait_until_free(exec, &SchemaObject::program(&name.database, &name.table)).await?;
        let catalog = Catalog::clone(&exec.catalog());
        let (control, sql) = (
            &exec.cluster().distributed.control,
            format!("SHOW CREATE {kind} {}", full_name(name)),
        );
        let shards = catalog.shards.values().filter(|shard| !catalog.is_joining(shard.id));
        let reads = shards.map(|shard| async {
            match control.query(shard.id, &sql).await {
                Ok(rows) => Ok(Ok(texts(rows))),
                Err(error) => error
                    .number()
                    .map(Err)
                    .ok_or_else(|| SqlError::shard_unreachable(&shard.name, &error.to_string())),
            }
        });
        let is_named_by_trigger = kind == FUNCTION
            && catalog
                .tables()
                .flat_map(|it| it.triggers())
                .any(|it| fold_name(&it.body).contains(&fold_name(&name.table)));
        Ok(Self {
            kind,
            name,
            is_named_by_trigger,
            shown: try_join_all(Vec::from_iter(reads)).await?,
        })
    }

    /// Whether any shard has it.
    pub fn exists(&self) -> bool {
        self.shown.iter().any(Result::is_ok)
    }

    /// Fails as a server does for a name that is taken.
    pub fn require_absent(&self) -> Result<(), SqlError> {
        if self.exists() { Err(self.exists_error()) } else { Ok(()) }
    }

    fn exists_error(&self) -> SqlError {
        let (kind, TableName { database, table: name }) = (self.kind, self.name);
        let (number, state, text) = match kind {
            TRIGGER => (
                er::TRG_ALREADY_EXISTS,
                b"HY000",
                format!("Trigger '{database}.{name}' already exists"),
            ),
            _ => (er::SP_ALREADY_EXISTS, b"42000", format!("{kind} {name} already exists")),
        };
        SqlError::from_server(number, *state, text.into_bytes())
    }

    /// The error of a server that does not have it.
    pub fn missing_error(&self) -> SqlError {
        let (kind, TableName { database, table: name }) = (self.kind, self.name);
        let (number, state, text) = match kind {
            TRIGGER => (er::TRG_DOES_NOT_EXIST, b"HY000", "Trigger does not exist".to_owned()),
            _ => (
                er::SP_DOES_NOT_EXIST,
                b"42000",
                format!("{kind} {database}.{name} does not exist"),
            ),
        };
        SqlError::from_server(number, *state, text.into_bytes())
    }

    fn change(&self, verb: &str, sql: &[u8], repeated: &SqlError) -> SchemaChangeSpec {
        let object = SchemaObject::program(&self.name.database, &self.name.table);
        let has_callers = self.kind == FUNCTION && (self.exists() || self.is_named_by_trigger);
        SchemaChangeSpec {
            online: !has_callers,
            drain: has_callers.then(|| format!("ALTER FUNCTION {}", full_name(self.name))),
            // Not every reader of the job list may see a body.
            summary: Some(format!("{verb} {} {}", self.kind, full_name(self.name))),
            told: ApplyDetection::Again(vec![repeated.number]),
            ..of_objects([object].into(), sql)
        }
    }

    /// The statement that drops it.
    pub fn drop_sql(&self, if_exists: bool) -> String {
        let condition = if if_exists { "IF EXISTS " } else { "" };
        format!("DROP {} {condition}{}", self.kind, full_name(self.name))
    }

    /// The change that runs a `CREATE`. A replacement cannot be undone.
    pub fn creation(&self, sql: &[u8]) -> SchemaChangeSpec {
        let back = (!self.exists()).then(|| self.drop_sql(true));
        SchemaChangeSpec { back, ..self.change("CREATE", sql, &self.exists_error()) }
    }

    /// The change that drops it, also if only some shards have it.
    pub fn removal(&self, if_exists: bool) -> Result<SchemaChangeSpec, SqlError> {
        let missing = self.missing_error();
        let lacking = self.shown.iter().filter(|it| **it == Err(missing.number)).count();
        if lacking == self.shown.len() && !if_exists {
            return Err(missing);
        }
        Ok(self.change("DROP", self.drop_sql(if_exists || lacking > 0).as_bytes(), &missing))
    }
}

/// Waits for the schema change of an object, unless that builds a shadow table.
pub async fn wait_until_free(
    exec: &mut impl DdlExecutor,
    object: &SchemaObject,
) -> Result<(), Failure> {
    let blocker = |catalog: &Catalog| {
        catalog.schema_change_of(object).filter(|it| it.copy.is_none()).map(|it| it.job)
    };
    match job_wait::wait_behind(exec, change::schema_deadline(exec), blocker).await? {
        true => Ok(()),
        false => Err(SqlError::blocked_by("another schema change (see SHOW JOBS)").into()),
    }
}

/// Makes a trigger's change hold its table, which outlasts this proxy. While the table's rows move,
/// that is impossible and not needed: the proxies fire its triggers.
pub fn hold_table(wanted: &mut SchemaChangeSpec, catalog: &Catalog, table: &TableName) {
    if catalog.check_table_not_moving(&table.database, &table.table).is_ok() {
        wanted.online = false;
        wanted.tables.extend(catalog.table(&table.database, &table.table).map(|it| it.id));
        if catalog.schema_change_of(&object(table)).is_none_or(|it| it.copy.is_none()) {
            wanted.objects.insert(object(table));
        }
    }
}

/// Applies a change. Returns false after a conflict: the caller must read the program again.
pub async fn apply(exec: &mut impl DdlExecutor, wanted: SchemaChangeSpec) -> Result<bool, Failure> {
    let deadline = change::schema_deadline(exec);
    Box::pin(change::apply(exec, wanted, deadline)).await
}
