//! Builds the schema changes that move a table into the recycle bin, and back out of it.

use crate::{
    index_change,
    spec::{self, SchemaChangeSpec},
};
use shardline_error::SqlError;
use shardline_model::{
    binlog::Logged,
    catalog::{Catalog, Table},
    change::Change,
    er,
    global_index::GlobalIndex,
    recycle::{RECYCLED_MAX, RecycleChange, RecycledTable},
    retention_clock::RetentionClock,
    schema::ApplyDetection,
    sql::{quote_identifier, quote_qualified},
    swap::{Attachments, INTERNAL_DATABASE, Swap, SwapStep, conflict::RelatedTables},
    version::Requires,
};
use shardline_router::plan::TableName;
use shardline_syntax::{ddl::ShownTable, trigger::missing_columns};
use std::{collections::BTreeSet, sync::Arc};

/// What the servers have of a table.
#[derive(Debug)]
pub struct StoredTable {
    /// Its SHOW CREATE TABLE output, from the opening parenthesis on.
    pub definition: String,
    /// Its constraints and triggers.
    pub attachments: Attachments,
    /// Whether `definition` has a default or a member that the server prints otherwise.
    pub is_corrected: bool,
}

/// Like [`Attachments::around`]. A column that a trigger names, and that the table has lost, gets a
/// stand-in while the triggers are created.
fn around(
    before: &Attachments,
    mut between: Vec<SwapStep>,
    after: &Attachments,
    (table, definition): (&str, &str),
) -> Vec<SwapStep> {
    let shown = ShownTable::parse(definition);
    let missing =
        after.triggers.iter().flat_map(|it| missing_columns(&it.create, &it.sql_mode, &shown));
    let missing = BTreeSet::from_iter(missing.map(|name| quote_identifier(&name)));
    between.extend(missing.iter().map(|name| SwapStep {
        sql: format!("ALTER TABLE {table} ADD {name} TINYINT"),
        tolerated: vec![er::DUP_FIELDNAME],
    }));
    let mut steps = before.around(between, after);
    for name in missing {
        steps.extend([
            SwapStep::settings(),
            SwapStep::new(format!("ALTER TABLE {table} DROP {name}")),
        ]);
    }
    steps
}

/// Whether the bin is enabled and has room.
pub fn is_available(catalog: &Catalog) -> bool {
    let bin = &catalog.recycle_bin;
    bin.policy.keep_hours > 0 && bin.tables.len() < RECYCLED_MAX && catalog.has_all_details()
}

/// Makes a DROP TABLE or TRUNCATE keep the table's rows in the bin.
pub fn keep_rows(
    wanted: &mut SchemaChangeSpec,
    (catalog, table): (&Catalog, &Arc<Table>),
    StoredTable { definition, attachments, is_corrected }: StoredTable,
    unix_s: u64,
) {
    let shown = ShownTable::parse(&definition);
    let definition =
        shown.without(|element| attachments.own.iter().any(|it| it.line == shown.line(element)));
    let was_truncated = !wanted.changes.iter().any(|it| matches!(it, Change::DropTable { .. }));
    let stored_as = format!("recycled_{}_{}", table.id.0, catalog.epoch.0);
    let [bin, empty] = [stored_as.clone(), format!("{stored_as}_empty")]
        .map(|name| quote_qualified(INTERNAL_DATABASE, &name));
    let name = quote_qualified(&table.database, &table.name);
    let schema = SwapStep::new(format!("CREATE DATABASE IF NOT EXISTS {INTERNAL_DATABASE}"));
    let drop_empty = SwapStep::new(format!("DROP TABLE IF EXISTS {empty}"));
    let (forward, back, left) = if was_truncated {
        // With LIKE, MariaDB rounds a FLOAT default to 6 digits, and computes a constant one again.
        let needs_text = shown.float_defaults().next().is_some() || is_corrected;
        let model = if needs_text { definition.clone() } else { format!("LIKE {name}") };
        let create = SwapStep::new(format!("CREATE TABLE IF NOT EXISTS {empty} {model}"));
        let (swap, swap_back) =
            ([(&*name, &*bin), (&empty, &name)], [(&*name, &*empty), (&bin, &name)]);
        (
            vec![schema, create, SwapStep::rename(&swap), drop_empty.clone()],
            vec![drop_empty.clone(), SwapStep::rename(&swap_back), drop_empty],
            attachments.clone(),
        )
    } else {
        // As after DROP TABLE with foreign_key_checks = 0, other tables go on referencing the name.
        let referencing = attachments.referencing.clone();
        (
            vec![schema, SwapStep::rename(&[(&name, &bin)])],
            vec![SwapStep::rename(&[(&bin, &name)])],
            Attachments { referencing, ..Attachments::default() },
        )
    };
    let forward = around(&attachments, forward, &left, (&name, &definition));
    let back = around(&attachments, back, &attachments, (&name, &definition));
    wanted.swap = Some(Swap { forward, back });
    wanted.back = Some("DO 0".to_owned());
    wanted.tables.extend(catalog.children_of(table).iter().map(|(child, _)| child.id));
    wanted.assumes_unchanged = Some(RelatedTables::of(catalog, table));
    let entry = RecycledTable {
        id: 0,
        stored_as,
        table: table.clone(),
        group: table.group(catalog).cloned(),
        indexes: catalog.global_indexes_of(table.id).cloned().collect(),
        definition,
        attachments: Attachments { referencing: Vec::new(), ..attachments },
        shards: catalog.shards.keys().copied().filter(|it| !catalog.is_joining(*it)).collect(),
        was_truncated,
        since_unix_s: RetentionClock::of(catalog).latest(unix_s),
        is_purging: false,
    };
    wanted.changes.push(Change::Recycle(Requires, RecycleChange::Put(Arc::new(entry))));
}

/// Builds the change that restores an entry as the table `name` of its former database.
///
/// # Errors
/// The name, or that of a trigger or foreign key, is taken; or the catalog rejects the table.
pub fn restore(
    catalog: &Catalog,
    entry: &RecycledTable,
    name: &str,
) -> Result<SchemaChangeSpec, SqlError> {
    let database = &entry.table.database;
    let own = if name == entry.table.name { entry.attachments.clone() } else { Default::default() };
    let names = |table: &Table| {
        let triggers = table.triggers().iter().map(|it| ("trigger", it.name.clone()));
        let keys = table.foreign_keys().iter().map(|it| ("foreign key", it.name.clone()));
        triggers.chain(keys).collect::<Vec<_>>()
    };
    if catalog.table(database, name).is_some() {
        return Err(SqlError::table_exists(name));
    }
    let mut taken = catalog.tables().filter(|it| it.database == *database).flat_map(|it| names(it));
    if name == entry.table.name
        && let Some((kind, taken)) = taken.find(|it| names(&entry.table).contains(it))
    {
        let reason = format!("another table has a {kind} named '{taken}' now");
        return Err(SqlError::not_supported(reason, "restore the table under another name"));
    }
    let target = TableName { database: database.clone(), table: name.to_owned() };
    let (full, bin) = (spec::full_name(&target), entry.sql_name());
    // A shard that was added after the drop gets an empty table.
    let create = SwapStep::new(format!("CREATE TABLE IF NOT EXISTS {full} {}", entry.definition));
    let forward = around(
        &own,
        vec![SwapStep::rename(&[(&bin, &full)]), create],
        &own,
        (&full, &entry.definition),
    );
    let back = own.around(vec![SwapStep::rename(&[(&full, &bin)])], &Attachments::default());
    let change = Change::Recycle(Requires, RecycleChange::Restore(entry.id, name.to_owned()));
    let mut trial = catalog.clone();
    trial.apply(&change).map_err(|error| SqlError::invalid_sharding(error.to_string()))?;
    let summary = format!("UNDROP TABLE {full}");
    // The catalog keeps a cutover from starting while a statement with REFERENCES runs.
    let constraints = Vec::from_iter(own.own.iter().map(|it| it.line.as_str())).join(", ");
    let statement = format!("{summary} {constraints}");
    let mut wanted = SchemaChangeSpec {
        summary: Some(summary),
        swap: Some(Swap { forward, back }),
        back: Some("DO 0".to_owned()),
        told: ApplyDetection::Again(Vec::new()),
        changes: vec![change],
        logged: Some(Logged::incident(
            &target.database,
            &target.table,
            "it was restored from the recycle bin",
        )),
        ..spec::of_table(&target, None, statement.as_bytes())
    };
    let table = trial.table(database, name).cloned();
    let table = table.ok_or_else(|| SqlError::no_such_table(database, name))?;
    for index in entry.indexes.iter().filter(|index| !index.filling) {
        index_change::attach(&mut wanted, &mut trial, &table, GlobalIndex::clone(index), false)?;
    }
    for change in &mut wanted.changes {
        if let Change::AddGlobalIndex { of, .. } = change {
            *of = index_change::LAST_MADE;
        }
    }
    wanted.changes.extend(table.auto_increment.map(|_| spec::restarted(&target, 1)));
    Ok(wanted)
}
