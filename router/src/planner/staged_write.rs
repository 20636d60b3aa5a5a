//! Staged writes, for statements that cannot be pushed down. The statement runs on one server, on
//! copies of the rows, and the resulting changes are applied to the shards that own them.
//!
//! The changes are found by comparing the rows, by primary key, with a second copy taken before the
//! statement. The planner therefore does not need to know what the statement means.

mod conflicts;
mod index;
pub(crate) mod index_maintenance;

use super::{
    Context,
    compute::{ComputeForm, columns},
    modify,
};
use crate::{
    access_set::AccessSetForm,
    bind::{BoundStatement, primary_key, same_name},
    plan::{
        FetchColumn, FilledIds, IdSource, KeyColumn, Plan, Refusal, RowDelta, ShardStatement,
        StagedWrite, StatementTraits, TableName,
    },
    route::Values,
    template::{BindError, Editor},
};
use conflicts::ConflictsForm;
use index::TargetIndex;
use shardline_model::{
    catalog::{Catalog, Column, Table, TableKind},
    id::ShardId,
    predicate,
    sql::quote_identifier,
};
use sqlparser::ast::Statement;
use std::sync::Arc;

/// Template of a staged write.
#[derive(Debug)]
pub(crate) struct StagedWriteForm {
    compute: ComputeForm,
    targets: Vec<WriteTarget>,
    /// The global indexes of the target tables.
    indexes: Vec<TargetIndex>,
    /// The rows that inserted rows can conflict with; `None` if any can, or none are inserted.
    conflicts: Option<ConflictsForm>,
    pub(crate) traits: StatementTraits,
    pub(crate) access: AccessSetForm,
    reason: String,
    /// Whether the session allows explicit ids (`shardline_allow_explicit_ids`).
    allows_ids: bool,
}

/// A statement's staged-write fallback, or the reason why it cannot be staged.
pub(crate) type StagedFallback = Option<Box<Result<StagedWriteForm, Refusal>>>;

/// A table that a statement modifies.
#[derive(Clone, Debug)]
pub(crate) struct WriteTarget {
    pub(crate) table: Arc<Table>,
    pub(crate) how: WriteKind,
    /// The columns that it may assign in existing rows; `None` if it may also remove or split rows.
    pub(crate) assigned: Option<Vec<usize>>,
}

/// The kind of change that a statement makes to a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteKind {
    /// Plain INSERT. Existing rows are not needed: the shards reject duplicate keys.
    Insert {
        /// Whether explicit ids are refused.
        only_generated: bool,
        /// Whether the statement neither gives nor reads an id.
        ignores_ids: bool,
    },
    /// INSERT that handles duplicate keys: REPLACE, IGNORE or ON DUPLICATE KEY UPDATE.
    Upsert {
        /// Whether explicit ids are refused.
        only_generated: bool,
        /// Whether the statement neither gives nor reads an id.
        ignores_ids: bool,
        /// Whether conflicting rows are deleted (REPLACE).
        replaces: bool,
    },
    /// DELETE.
    Delete,
    /// UPDATE.
    Update,
    /// UPDATE IGNORE, which skips rows that would duplicate a key.
    UpdateIgnore,
}

impl WriteKind {
    /// Whether any row of the table may affect the result.
    pub(crate) fn needs_all(self) -> bool {
        match self {
            Self::Upsert { .. } | Self::UpdateIgnore => true,
            Self::Insert { .. } | Self::Delete | Self::Update => false,
        }
    }

    /// Whether the statement only inserts, without reading the target table.
    pub(crate) fn only_adds(self) -> bool {
        matches!(self, Self::Insert { .. })
    }

    fn inserts(self) -> Option<bool> {
        match self {
            Self::Insert { only_generated, .. } | Self::Upsert { only_generated, .. } => {
                Some(only_generated)
            }
            Self::Delete | Self::Update | Self::UpdateIgnore => None,
        }
    }
}

impl StagedWriteForm {
    /// Builds the form of a parsed statement.
    ///
    /// # Errors
    /// The statement cannot run as a staged write.
    pub(crate) fn of(
        context: &Context<'_>,
        statement: &Statement,
        facts: &BoundStatement,
        targets: Vec<WriteTarget>,
        traits: StatementTraits,
        reason: String,
    ) -> Result<Self, Refusal> {
        for target in &targets {
            check(target, facts)?;
        }
        let indexes = TargetIndex::of(context.catalog, &targets)?;
        let tables = targets.iter().map(|target| target.table.as_ref());
        let tables = tables.chain(indexes.iter().map(|index| index.own.as_ref()));
        let access = AccessSetForm::of_tables(tables);
        let mut compute = ComputeForm::of_write(context, statement, facts, traits, &targets)?;
        let upsert =
            targets.first().filter(|target| matches!(target.how, WriteKind::Upsert { .. }));
        let conflicts =
            upsert.and_then(|it| ConflictsForm::of(context.pieces, context.catalog, facts, it));
        let conflicts = conflicts.filter(|_| compute.leave_conflicts_out());
        Ok(Self {
            compute,
            targets,
            indexes,
            conflicts,
            traits,
            access,
            reason,
            allows_ids: context.view.allow_explicit_ids,
        })
    }

    /// Builds the plan for one execution.
    pub(crate) fn bind(
        &self,
        values: &Values<'_>,
        catalog: &Catalog,
        editor: &Editor<'_>,
        wide: bool,
    ) -> Result<Plan, BindError> {
        let compute = self.compute.bind_compute(values, catalog, editor, None);
        let compute = compute.map_err(BindError::Refused)?;
        let outcomes = self.targets.iter().enumerate();
        let outcomes =
            outcomes.map(|(number, target)| target.outcome(number, catalog, self.allows_ids));
        // Indexes go after all targets, whose positions number their copies.
        let indexes = self.indexes.iter();
        let indexes = indexes.map(|index| index.outcome(&self.targets[index.target], catalog));
        let outcomes = outcomes.chain(indexes).collect::<Result<Vec<_>, Refusal>>();
        Ok(Plan::StagedWrite(Box::new(StagedWrite {
            compute,
            conflicts: self.conflicts.as_ref().map(|it| it.bind(&self.compute, values, editor)),
            outcomes: outcomes.map_err(BindError::Refused)?,
            wide,
            reason: self.reason.clone(),
        })))
    }
}

/// Checks that the target has a primary key that can identify its changed rows.
fn check(target: &WriteTarget, facts: &BoundStatement) -> Result<(), Refusal> {
    let table = &target.table;
    let is_table = |id| table.id == id;
    let named = facts.instances.iter().filter_map(|instance| instance.table.as_ref());
    let named = named.chain(facts.called.iter().flat_map(|called| &called.tables));
    let named = named.filter(|table| is_table(table.id)).count();
    let Some(key) = primary_key(table) else {
        if target.how.only_adds() && named == 1 {
            return Ok(());
        }
        return Err(Refusal::not_supported(
            format!(
                "cannot identify the changed rows of '{}', which has no primary key",
                table.name
            ),
            "add a primary key to the table, or add a shard key value to the WHERE clause",
        )
        .unless_in_steps());
    };
    let inexact = |name: &&String| table.column(name).is_none_or(|column| column.generated);
    match key.columns.iter().find(inexact) {
        None => Ok(()),
        Some(name) => Err(Refusal::not_supported(
            format!(
                "primary key column '{name}' of table '{}' cannot be compared exactly",
                table.name
            ),
            "add a shard key value to the WHERE clause",
        )),
    }
}

impl WriteTarget {
    fn shards(&self, catalog: &Catalog) -> Vec<ShardId> {
        match &self.table.kind {
            TableKind::Broadcast => modify::all_shards(catalog),
            TableKind::Single { shard } => vec![*shard],
            TableKind::Sharded(_) => {
                let group = self.table.group(catalog);
                group
                    .map(|group| group.placement.shards().into_iter().collect())
                    .unwrap_or_default()
            }
        }
    }

    fn outcome(
        &self,
        number: usize,
        catalog: &Catalog,
        allows_ids: bool,
    ) -> Result<RowDelta, Refusal> {
        let table = self.table.as_ref();
        let columns = columns::all(table)?;
        let copies = StagedCopies::of(table, number, &columns);
        let changes = !self.how.only_adds();
        let is_compared = copies.key.is_some();
        let updates = changes
            && self.how != WriteKind::Delete
            && self.assigned.as_ref().is_none_or(|it| !it.is_empty());
        let keeps_keys = self.keeps_keys();
        let (gone, changed) = (copies.gone(catalog)?, copies.changed(catalog)?);
        let ids = self.ids(&copies, catalog, allows_ids);
        let mut new = copies.new_rows();
        if let Some(FilledIds { column, source: IdSource::Server { .. }, .. }) = &ids {
            new += &format!(" ORDER BY a.{}", quote_identifier(column));
        }
        Ok(RowDelta {
            table: TableName { database: table.database.clone(), table: table.name.clone() },
            id: table.id,
            recompute: table.depends_on_session().then(|| copies.restore()),
            shards: self.shards(catalog),
            key: self.key(&columns),
            ids,
            keep: is_compared.then(|| copies.copy(&copies.own, &copies.kept)),
            gone: gone.filter(|_| changes && !keeps_keys),
            changed: changed.filter(|_| updates),
            new: match self.how {
                WriteKind::Delete => None,
                WriteKind::Update | WriteKind::UpdateIgnore if keeps_keys => None,
                _ => Some(format!(
                    "SELECT {},{} {new}",
                    copies.owner(catalog, "a.")?,
                    copies.reads("a.", &columns)
                )),
            },
            index: None,
            partial: false,
            moves: !matches!(
                self.how,
                WriteKind::Delete | WriteKind::Upsert { replaces: true, .. }
            ),
            columns,
        })
    }

    /// Whether every existing row stays, with the same values in its [keys](is_key).
    fn keeps_keys(&self) -> bool {
        let mut keys =
            self.table.columns.iter().enumerate().filter(|it| is_key(&self.table, &it.1.name));
        self.assigned.as_ref().is_some_and(|assigned| {
            assigned.is_empty()
                || !keys.any(|(at, column)| {
                    assigned.contains(&at) || modify::may_change_by_itself(column)
                })
        })
    }

    fn key(&self, columns: &[FetchColumn]) -> Vec<KeyColumn> {
        let names = primary_key(&self.table).map(|key| key.columns.as_slice()).unwrap_or_default();
        key_columns(&self.table, names, columns)
    }

    fn ids(
        &self,
        copies: &StagedCopies<'_>,
        catalog: &Catalog,
        allows_ids: bool,
    ) -> Option<FilledIds> {
        let own = &copies.own;
        if self.how == WriteKind::Delete {
            return None;
        }
        let column = self.table.columns.get(self.table.auto_increment?)?;
        let name = quote_identifier(&column.name);
        let new = match self.how.inserts() {
            Some(_) => copies.new_rows(),
            None => format!(
                "FROM {own} a LEFT JOIN {} b USING ({name}) WHERE b.{name}<=>NULL",
                copies.kept
            ),
        };
        Some(FilledIds {
            column: column.name.clone(),
            count: format!("SELECT COUNT(*) {new}"),
            restore: copies.restore(),
            given: format!(
                "SELECT MAX(IF(a.{name}>={{first}} AND a.{name}<{{end}},NULL,a.{name})),\
                 COUNT(IF(a.{name}>={{first}} AND a.{name}<{{end}},1,NULL)) {new}"
            ),
            generates: self.how.inserts().is_some(),
            only_generated: self
                .how
                .inserts()
                .unwrap_or(!allows_ids && self.table.relies_on_generated_ids()),
            source: self.id_source(column, own, catalog),
        })
    }

    fn id_source(&self, column: &Column, own: &str, catalog: &Catalog) -> IdSource {
        let TableKind::Single { shard } = self.table.kind else { return IdSource::Sequence };
        let name = quote_identifier(&column.name);
        if catalog.global_indexes_of(self.table.id).next().is_some() {
            return IdSource::SequenceAboveCounter(shard);
        }

        let next = format!("SELECT GREATEST(COALESCE(MAX({name}),0),0)+1 FROM {own}");
        let may_defer = column.type_name().ends_with("int");
        // Only then is a row with another id a new one, and is its id the highest.
        let mut firsts = self.table.unique_keys.iter().filter_map(|key| key.columns.first());
        let leads_key = firsts.any(|first| same_name(first, &column.name));
        match self.how {
            WriteKind::Insert { ignores_ids: true, .. } if may_defer => {
                IdSource::Server { first: "SELECT 1".to_owned() }
            }
            WriteKind::Upsert { ignores_ids: true, .. } if may_defer && leads_key => {
                IdSource::Server { first: next }
            }
            _ => IdSource::Unreserved { next: ShardStatement { shard, sql: next.into_bytes() } },
        }
    }
}

/// SQL over the copy that the statement modifies, `a`, and the before image, `b`. It finds a missing
/// row by `<=>NULL`, because `IS NULL` is also true of a zero date in a `NOT NULL` column.
struct StagedCopies<'a> {
    table: &'a Table,
    own: String,
    kept: String,
    columns: &'a [FetchColumn],
    /// The join condition between the copies; `None` without a primary key (all rows are new).
    key: Option<String>,
    /// Condition that a row's key columns are unchanged; `same_rest` covers the other columns.
    same_key: String,
    same_rest: Option<String>,
}

impl<'a> StagedCopies<'a> {
    fn of(table: &'a Table, number: usize, columns: &'a [FetchColumn]) -> Self {
        let database = quote_identifier(&table.database);
        let kept = quote_identifier(&format!("_shardline_before_{number}"));
        let pair = |column: &FetchColumn| {
            let read = |prefix| columns::read(column, prefix);
            format!("{}<=>{}", read("a."), read("b."))
        };
        let same = |wanted: bool| {
            let chosen = columns.iter().filter(|column| is_key(table, &column.name) == wanted);
            let generated =
                table.columns.iter().filter(|it| it.generated && is_key(table, &it.name));
            let generated = generated.filter(|_| wanted).map(|it| quote_identifier(&it.name));
            let each: Vec<String> = chosen
                .map(pair)
                .chain(generated.map(|name| format!("a.{name}<=>b.{name}")))
                .collect();
            (!each.is_empty()).then(|| format!("({})", each.join(" AND ")))
        };
        let key = primary_key(table).map(|key| {
            let each = key.columns.iter().map(|name| {
                let name = quote_identifier(name);
                format!("a.{name}=b.{name}")
            });
            each.collect::<Vec<_>>().join(" AND ")
        });
        Self {
            table,
            own: format!("{database}.{}", quote_identifier(&table.name)),
            kept: format!("{database}.{kept}"),
            columns,
            key,
            same_key: same(true).unwrap_or_else(|| "TRUE".into()),
            same_rest: same(false),
        }
    }

    fn restore(&self) -> Vec<String> {
        let back = self.key.is_some().then(|| self.copy(&self.kept, &self.own));
        [format!("DELETE FROM {}", self.own)].into_iter().chain(back).collect()
    }

    fn copy(&self, from: &str, to: &str) -> String {
        let names =
            self.columns.iter().map(|c| quote_identifier(&c.name)).collect::<Vec<_>>().join(",");
        let value = |column: &FetchColumn| column.codec.copy(&quote_identifier(&column.name));
        let values = self.columns.iter().map(value).collect::<Vec<_>>().join(",");
        format!("INSERT INTO {to} ({names}) SELECT {values} FROM {from}")
    }

    fn reads(&self, prefix: &str, columns: &[FetchColumn]) -> String {
        let each = columns.iter().map(|column| columns::read(column, prefix));
        each.collect::<Vec<_>>().join(",")
    }

    fn owner(&self, catalog: &Catalog, prefix: &str) -> Result<String, Refusal> {
        owner(self.table, prefix, catalog)
    }

    /// Query for the primary keys of rows that were deleted or whose keys changed.
    fn gone(&self, catalog: &Catalog) -> Result<Option<String>, Refusal> {
        let Some(key) = &self.key else { return Ok(None) };
        let names = primary_key(self.table).map(|key| key.columns.as_slice()).unwrap_or_default();
        let of_key = |name: &String| self.columns.iter().find(|c| same_name(&c.name, name));
        let columns: Vec<FetchColumn> = names.iter().filter_map(of_key).cloned().collect();
        let (owner, reads) = (self.owner(catalog, "b.")?, self.reads("b.", &columns));
        let first = quote_identifier(names.first().map(String::as_str).unwrap_or_default());
        Ok(Some(format!(
            "SELECT {owner},{reads} FROM {} b LEFT JOIN {} a ON {key} WHERE a.{first}<=>NULL OR NOT {}",
            self.kept, self.own, self.same_key
        )))
    }

    /// Query for the updated rows whose keys are unchanged.
    fn changed(&self, catalog: &Catalog) -> Result<Option<String>, Refusal> {
        let (Some(key), Some(same_rest)) = (&self.key, &self.same_rest) else { return Ok(None) };
        let (owner, reads) = (self.owner(catalog, "a.")?, self.reads("a.", self.columns));
        Ok(Some(format!(
            "SELECT {owner},{reads} FROM {} b JOIN {} a ON {key} WHERE {} AND NOT {same_rest}",
            self.kept, self.own, self.same_key
        )))
    }

    /// The FROM and WHERE clauses for rows that were inserted or whose keys changed.
    fn new_rows(&self) -> String {
        let (own, kept) = (&self.own, &self.kept);
        let first = primary_key(self.table).and_then(|key| key.columns.first());
        match (&self.key, first) {
            (Some(key), Some(first)) => format!(
                "FROM {own} a LEFT JOIN {kept} b ON {key} WHERE b.{}<=>NULL OR NOT {}",
                quote_identifier(first),
                self.same_key
            ),
            _ => format!("FROM {own} a"),
        }
    }
}

/// Describes the named columns, which are among `columns`, for use in conditions.
fn key_columns(table: &Table, names: &[String], columns: &[FetchColumn]) -> Vec<KeyColumn> {
    let of = |name: &String| {
        let column = columns.iter().find(|column| same_name(&column.name, name))?.clone();
        let collation = table.column(name)?.collation.as_deref();
        let charset = collation.and_then(|name| name.split('_').next()).map(str::to_owned);
        Some(KeyColumn { column, charset })
    };
    names.iter().filter_map(of).collect()
}

/// SQL expression for the shard that owns a row whose columns are qualified by `prefix`.
fn owner(table: &Table, prefix: &str, catalog: &Catalog) -> Result<String, Refusal> {
    match &table.kind {
        TableKind::Broadcast => Ok("0".into()),
        TableKind::Single { shard } => Ok(shard.0.to_string()),
        TableKind::Sharded(_) => {
            let missing = || Refusal::not_supported("the table's placement is missing", "retry");
            let group = table.group(catalog).ok_or_else(missing)?;
            let types = table.key_types().map_err(|_| missing())?;
            let names = table.key_column_names();
            let names: Vec<String> =
                names.iter().map(|name| format!("{prefix}{}", quote_identifier(name))).collect();
            Ok(predicate::owner_sql(&group.placement, &types, &names))
        }
    }
}

/// Whether a column is part of a unique key or the shard key. A row in which such a column changes
/// is deleted and reinserted.
fn is_key(table: &Table, name: &str) -> bool {
    let mut keys = table.unique_keys.iter().flat_map(|key| &key.columns);
    keys.any(|key| same_name(key, name))
        || table.key_column_names().iter().any(|key| same_name(key, name))
}
