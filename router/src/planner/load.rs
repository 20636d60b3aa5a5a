//! Plans LOAD DATA LOCAL INFILE: the table, the columns and the file format. Every shard runs the
//! same statement on its own lines.

mod clauses;

use crate::{
    access_set::AccessSetForm,
    bind::{column_index, find_table, same_name},
    lexer::SqlMode,
    load::{Format, KeyColumn, KeySource, Load, LoadIdColumn, LoadRouting, LoadRows, LoadedColumn},
    plan::{AffectedRows, InsertId, Plan, Refusal, ShardStatement, StatementTraits, Write},
    planner::{
        Context, functions,
        insert::{
            self, ColumnDefault, ColumnSource,
            bind::{default_part, group_of},
        },
        kind_name, modify,
    },
    splice::Edit,
    template::{BindError, Editor, PlanForm},
};
use clauses::{Clauses, FieldTarget};
use shardline_model::{
    catalog::{Table, TableKind},
    er,
    id::ShardId,
    sql::quote_identifier,
};
use std::sync::Arc;

/// Template of a LOAD DATA statement.
#[derive(Debug)]
pub(crate) struct LoadForm {
    pub(crate) traits: StatementTraits,
    pub(crate) access: AccessSetForm,
    load: Arc<Load>,
    shards: Vec<ShardId>,
    affected: AffectedRows,
    insert_id: InsertId,
    /// Edits that turn the client's SQL into the statement sent to the shards.
    edits: Vec<Edit>,
    reason: String,
}

impl LoadForm {
    /// Builds the plan, which is the same for every execution.
    pub(crate) fn bind(&self, editor: &Editor<'_>) -> Result<Plan, BindError> {
        let pieces = editor.pieces().map_err(BindError::Refused)?;
        let sql = editor.splicer(&pieces, self.edits.clone(), true).text(0..pieces.len());
        let part = |shard: &ShardId| ShardStatement { shard: *shard, sql: sql.clone() };
        Ok(Plan::Write(Write {
            opens_no_snapshot: self.traits.opens_no_snapshot,
            affected: self.affected,
            insert_id: self.insert_id,
            reason: self.reason.clone(),
            load: Some(self.load.clone()),
            ..Write::step(self.shards.iter().map(part).collect())
        }))
    }
}

/// Plans LOAD DATA.
pub(crate) fn plan(context: &Context<'_>) -> Result<PlanForm, Refusal> {
    let clauses = clauses::read(context.pieces)?;
    let database = match (&clauses.database, context.view.database) {
        (Some(database), _) => database.as_str(),
        (None, Some(database)) => database,
        (None, None) => return Err(Refusal::no_database()),
    };
    let Some(table) = find_table(context.catalog, database, &clauses.table) else {
        return Err(Refusal::new(
            er::NO_SUCH_TABLE,
            format!("Table '{database}.{}' doesn't exist", clauses.table),
            "SHOW TABLES lists the database's tables",
        ));
    };
    context.refuse_index(Some(&table))?;
    if table.is_view() {
        return Err(Refusal::not_supported(
            format!("'{}' is a view, and LOAD DATA into a view is not supported", table.name),
            "use INSERT instead",
        ));
    }
    functions::refuse_variable_assignment(functions::assigns_variables(context.pieces))?;
    Ok(PlanForm::Load(Box::new(form(context, clauses, &table)?)))
}

fn form(context: &Context<'_>, clauses: Clauses, table: &Arc<Table>) -> Result<LoadForm, Refusal> {
    let fields = Fields::of(&clauses, table)?;
    let mut edits = Vec::new();
    if let Some((place, _)) = &clauses.skipped {
        edits.push(Edit { pieces: place.clone(), text: Vec::new() });
    }
    let by_server = matches!(table.kind, TableKind::Single { .. });
    let ids = table.auto_increment.filter(|_| !by_server).map(|column| fields.ids(context, column));
    let ids = ids.transpose()?;
    if let Some(LoadIdColumn { field: None, column, .. }) = &ids {
        edits.push(fields.list_with(column, &clauses));
    }
    let (mut home, mut differs) = (None, None);
    let is_generated =
        table.key_column_names().iter().any(|key| table.column(key).is_some_and(|it| it.generated));
    let (shards, affected) = match &table.kind {
        TableKind::Single { shard } => (vec![*shard], AffectedRows::Sum),
        TableKind::Broadcast => {
            let given: Vec<usize> = fields.given().collect();
            differs = insert::broadcast::check_copy(context, table, &given, false).err();
            (modify::all_shards(context.catalog), AffectedRows::Copies)
        }
        TableKind::Sharded(sharding) => {
            let group = group_of(sharding, context.catalog)?;
            let key = sharding.key_columns.iter().filter(|_| !is_generated);
            let key = key.map(|column| fields.key_column(*column, context.view.sql_mode));
            let types = table.key_types().map_err(|error| {
                Refusal::not_supported(
                    error.to_string(),
                    "redefine the table with a supported shard key",
                )
            })?;
            let shards = group.placement.shards().into_iter().collect();
            home = Some(LoadRouting {
                table: table.clone(),
                group: group.clone(),
                key: key.collect::<Result<_, _>>()?,
                types: types.into_iter().collect(),
                charset: clauses.charset.as_deref().map(str::to_ascii_lowercase),
            });
            (shards, AffectedRows::Sum)
        }
    };
    let reason =
        format!("loads the client's file into {} table {}", kind_name(&table.kind), table.name);
    let assigns_variables = fields.items.contains(&FieldTarget::Variable);
    let rows = fields.rows(&clauses);
    let has_ids = ids.as_ref().is_some_and(|ids| ids.only_generated && ids.field.is_some());
    // As an INSERT, it gives all copies of a broadcast table the same computed values.
    if let Some(refusal) = differs.take_if(|_| rows.is_err()) {
        return Err(refusal);
    }
    let needs_rows = context.is_indexed(Some(table))
        || is_generated
        || differs.is_some()
        || (has_ids && rows.is_ok());
    let rows = if needs_rows { Some(rows?) } else { rows.ok() };
    let format = Format { fields: fields.items.len(), ..clauses.format };
    let skipped = clauses.skipped.map_or(0, |(_, lines)| lines);
    Ok(LoadForm {
        traits: StatementTraits { writes: true, assigns_variables, ..StatementTraits::default() },
        access: AccessSetForm::of_tables([table.as_ref()]),
        load: Arc::new(Load {
            file: clauses.file,
            format,
            skipped,
            assigns_variables,
            rows,
            needs_rows,
            home,
            ids,
        }),
        shards,
        affected,
        insert_id: if by_server { InsertId::FromServer } else { InsertId::None },
        edits,
        reason,
    })
}

/// The mapping from a line's fields to columns.
struct Fields<'a> {
    table: &'a Table,
    items: Vec<FieldTarget>,
    assigned: &'a [String],
}

impl<'a> Fields<'a> {
    fn of(clauses: &'a Clauses, table: &'a Table) -> Result<Self, Refusal> {
        let items = match &clauses.list {
            Some((_, items)) => items.clone(),
            None => {
                let shown = table.columns.iter().filter(|column| !column.invisible);
                shown.map(|column| FieldTarget::Column(column.name.clone())).collect()
            }
        };
        let listed = items.iter().filter_map(|item| match item {
            FieldTarget::Column(name) => Some(name),
            FieldTarget::Variable => None,
        });
        let mut named = listed.chain(&clauses.assigned);
        if let Some(name) = named.find(|name| column_index(table, name).is_none()) {
            return Err(Refusal::new(
                er::BAD_FIELD_ERROR,
                format!("Unknown column '{name}' in 'field list'"),
                format!("SHOW COLUMNS FROM `{}` lists the columns", table.name),
            ));
        }
        let is = |item: &FieldTarget, name: &str| matches!(item, FieldTarget::Column(one) if same_name(one, name));
        let twice = items.iter().enumerate().find_map(|(at, item)| match item {
            FieldTarget::Column(name) => {
                items[..at].iter().any(|item| is(item, name)).then_some(name)
            }
            FieldTarget::Variable => None,
        });
        if let Some(name) = twice {
            return Err(Refusal::new(
                er::FIELD_SPECIFIED_TWICE,
                format!("Column '{name}' specified twice"),
                "assign unwanted fields to a user variable",
            ));
        }
        Ok(Self { table, items, assigned: &clauses.assigned })
    }

    /// The index of the field assigned to `column`.
    fn field(&self, column: usize) -> Option<usize> {
        self.items.iter().position(|item| match item {
            FieldTarget::Column(name) => column_index(self.table, name) == Some(column),
            FieldTarget::Variable => false,
        })
    }

    fn is_assigned(&self, column: usize) -> bool {
        self.assigned.iter().any(|name| column_index(self.table, name) == Some(column))
    }

    /// Describes how to convert lines to INSERTs, so that global indexes are maintained.
    fn rows(&self, clauses: &Clauses) -> Result<LoadRows, Refusal> {
        let column = |item: &FieldTarget| match item {
            FieldTarget::Column(name) => column_index(self.table, name),
            FieldTarget::Variable => None,
        };
        let columns: Option<Vec<usize>> = self.items.iter().map(column).collect();
        let Some(columns) = columns.filter(|_| self.assigned.is_empty()) else {
            return Err(Refusal::not_supported(
                format!(
                    "LOAD DATA with SET or user variables is not supported for table '{}', which \
                     has global indexes or a generated shard key",
                    self.table.name
                ),
                "put the values in the file, and add their columns to the column list",
            ));
        };
        let names = Vec::from_iter(
            columns.iter().map(|at| quote_identifier(&self.table.columns[*at].name)),
        );
        // With LOCAL, a duplicate key never aborts the load.
        let verb = if clauses.replaces { "REPLACE" } else { "INSERT IGNORE" };
        let table = format!(
            "{}.{}",
            quote_identifier(&self.table.database),
            quote_identifier(&self.table.name)
        );
        Ok(LoadRows {
            head: format!("{verb} INTO {table} ({}) VALUES ", names.join(",")),
            columns: columns.into_iter().map(|at| LoadedColumn::of(self.table, at)).collect(),
            charset: clauses.charset.clone(),
        })
    }

    /// The columns assigned by a field or by SET.
    fn given(&self) -> impl Iterator<Item = usize> + '_ {
        let columns = 0..self.table.columns.len();
        columns.filter(|column| self.field(*column).is_some() || self.is_assigned(*column))
    }

    fn refuse_assigned(&self, column: usize, what: &str) -> Result<(), Refusal> {
        if !self.is_assigned(column) {
            return Ok(());
        }
        let name = &self.table.columns[column].name;
        Err(Refusal::not_supported(
            format!(
                "LOAD DATA cannot assign {what} '{name}' with SET: its value must be known \
                 before the line is sent to a shard"
            ),
            "put the value in the file, and add the column to the column list",
        ))
    }

    /// Describes how the cluster's sequence fills the AUTO_INCREMENT column.
    fn ids(&self, context: &Context<'_>, column: usize) -> Result<LoadIdColumn, Refusal> {
        self.refuse_assigned(column, "AUTO_INCREMENT column")?;
        let field = self.field(column);
        let definition = &self.table.columns[column];
        if field.is_none() && self.items.is_empty() {
            return Err(Refusal::not_supported("no column is loaded", "add a column list"));
        }
        Ok(LoadIdColumn {
            table: self.table.id,
            column: definition.name.clone(),
            field,
            only_generated: !context.view.allow_explicit_ids
                && self.table.relies_on_generated_ids(),
            mode: context.view.sql_mode,
        })
    }

    fn key_column(&self, column: usize, mode: SqlMode) -> Result<KeyColumn, Refusal> {
        self.refuse_assigned(column, "shard key column")?;
        let definition = &self.table.columns[column];
        let name = definition.name.clone();
        let source = match self.field(column) {
            _ if self.table.auto_increment == Some(column) => KeySource::Id,
            Some(field) => KeySource::Field(field),
            None => {
                let default = definition.default.clone().map(|text| ColumnDefault { text });
                let place = ColumnSource { column, position: None, default };
                let key_type = shardline_model::key::KeyType::of_shard_key(definition);
                let key_type = key_type.map_err(|error| {
                    Refusal::not_supported(error.to_string(), "add the column to the column list")
                })?;
                KeySource::Default(default_part(&place, &key_type, definition, mode)?)
            }
        };
        Ok(KeyColumn { name, source })
    }

    /// The edit that prepends `column` to the column list.
    fn list_with(&self, column: &str, clauses: &Clauses) -> Edit {
        match &clauses.list {
            Some((place, _)) => {
                let at = place.start + 1;
                Edit { pieces: at..at, text: format!("{},", quote_identifier(column)).into_bytes() }
            }
            None => {
                let names = self.items.iter().filter_map(|item| match item {
                    FieldTarget::Column(name) => Some(quote_identifier(name)),
                    FieldTarget::Variable => None,
                });
                let names: Vec<String> =
                    std::iter::once(quote_identifier(column)).chain(names).collect();
                let at = clauses.list_at;
                Edit { pieces: at..at, text: format!("({})", names.join(",")).into_bytes() }
            }
        }
    }
}
