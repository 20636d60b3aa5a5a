//! Prepares ALTER TABLE. A global index that cannot be kept is rebuilt within the same schema
//! change, so the table is never without it.

use super::{
    change::{SchemaChangeSpec, object},
    check_database, constant_defaults,
    dry_run::{self, AlterDryRun},
    global_index,
    online::Alteration,
    prepare::{PreparedDdl, asked_number, first_shard, known, of_table, restarted},
    rename, replacement,
    unsharded::UnshardedAlter,
    values,
};
use crate::{
    DdlExecutor, alter,
    clauses::{self, AlterClauses},
    information_schema::Definition,
    key_changes::{KeyChanges, Widening, renaming_back},
    mapping::Shape,
    row_id,
    shard::{collations, definition::texts, table_cache},
    spec::{RowCheck, full_name, name_of},
    unique,
};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{
    catalog::{Catalog, Table, TableKind},
    change::Change,
    details::ForeignKey,
    er,
    global_index::GlobalIndex,
    key::KeyType,
    sql::quote_identifier,
};
use shardline_programs::value::Value;
use shardline_router::{lexer::SqlMode, plan::TableName};
use shardline_syntax::ddl::{AlterTable, Key, ShownTable};

/// A key that needs a new global index, and the index that it had.
type NewIndex<'a> = (Key, Option<&'a GlobalIndex>);

/// A table before and after the statement.
struct Altered<'a> {
    catalog: &'a Catalog,
    old: &'a Table,
    new: &'a Table,
    /// The SHOW CREATE TABLE output.
    before: &'a ShownTable<'a>,
    after: &'a ShownTable<'a>,
}

pub(super) async fn prepare(
    exec: &mut impl DdlExecutor,
    catalog: &Catalog,
    table: &TableName,
    renamed: Option<&TableName>,
    sql: &[u8],
) -> Result<PreparedDdl, Failure> {
    check_database(&table.database)?;
    let old = catalog.table_by_id(known(catalog, table)?);
    let old = old.ok_or_else(|| SqlError::no_such_table(&table.database, &table.table))?;
    let now = renamed.unwrap_or(table);
    check_database(&now.database)?;
    if now != table && catalog.table(&now.database, &now.table).is_some() {
        return Err(SqlError::table_exists(&now.table).into());
    }
    let (sql, until) = clauses::without_async(sql, exec.mode());
    let mode = exec.mode();
    let parse =
        |sql: &[u8]| AlterTable::parse(sql, mode).ok_or_else(|| dry_run::not_found("ALTER TABLE"));
    let written = parse(sql)?;
    alter::check_keeps_row_id(&written, old)?;
    let sql = alter::for_shards(&written, sql, catalog, old, exec.state().checks_foreign_keys());
    Box::pin(super::history_partitions::check_shards_agree(exec, catalog, (table, now), &sql))
        .await?;
    let (sql, tried) =
        Box::pin(super::implicit_indexes::dry_run_alter(exec, catalog, (table, now), sql)).await?;
    let AlterDryRun { mut definition, difference, texts: (before, after) } = tried;
    // An imported table may lack the key that a sharded one gets. Its restated clause adds it.
    if written.specs.is_empty()
        && old.sharding().is_some()
        && catalog.has_all_details()
        && row_id::is_needed(&before)
    {
        return Ok(PreparedDdl::RowId(Box::new(Table::clone(old))));
    }
    constant_defaults::check_replayable(exec, &definition.columns, &after).await?;
    super::replay_safety::check_vector_defaults(exec, &after).await?;
    let result = (&definition.columns[..], &*after);
    Box::pin(constant_defaults::check_kept(exec, (catalog, old), &written, result)).await?;
    let numbered = definition.auto_increment.map(|at| &*definition.columns[at].name);
    let sql = match mode.is_mariadb() {
        true => sql,
        false => super::row_order::with_copy_algorithm((&sql, &parse(&sql)?), numbered),
    };
    let counted = super::row_order::with_counter(
        exec.cluster(),
        (catalog, old),
        (&sql, &parse(&sql)?),
        numbered,
    )
    .await?;
    // A replica of the cluster binlog has another counter.
    let (is_inexact, sql) = (counted != sql, &counted);
    let clauses = AlterClauses::of(&parse(sql)?);
    let (before, after) = (ShownTable::parse(&before), ShownTable::parse(&after));
    let columns = definition.columns.clone();
    let (database, name) = (now.database.clone(), now.table.clone());
    let auto_increment = definition.auto_increment;
    let mut new = Table { columns, database, name, auto_increment, ..Table::clone(old) };
    if before.members(&old.database) != after.members(&old.database) {
        crate::sharding::check_members(catalog, old, &after)?;
    }
    let is_traceable = clauses.is_traceable_by_name(old, &new);
    let key_columns = old.key_column_names().into_iter();
    let key_columns = key_columns.filter_map(|name| clauses.successor(&new, name));
    let key_columns: Vec<usize> = key_columns.filter_map(|it| new.column_index(&it.name)).collect();
    let shard_key: Vec<&str> =
        key_columns.iter().map(|at| &*definition.columns[*at].name).collect();
    match before.session_dependent_virtual_column(&old.key_column_names()) {
        Some(_) => crate::sharding::check_key(&shard_key, after.text)?,
        None => crate::sharding::check_new_key(&shard_key, after.text)?,
    }
    let id = definition.auto_increment.map(|at| definition.columns[at].name.as_str());
    let keys = unique::global_keys(after.text, id, &shard_key);
    let added: Vec<Key> = keys.iter().filter(|key| key.name != "PRIMARY").cloned().collect();
    if now == table
        && until.is_none()
        && is_traceable
        && !added.is_empty()
        && unique::adds_alone(&before, &after, &added)
    {
        return Ok(PreparedDdl::Unique(table.clone(), added));
    }
    definition.unique_keys.retain(|key| added.iter().all(|it| it.name != key.name));
    new.unique_keys.clone_from(&definition.unique_keys);
    if let TableKind::Sharded(sharding) = &mut new.kind {
        sharding.key_columns = key_columns.into_iter().collect();
    }
    let mode = texts(exec.query_shard(first_shard(catalog)?, "SELECT @@sql_mode").await?);
    let sql_mode = mode.into_iter().flatten().flatten().collect::<String>();
    let recomputes_keys = (!difference.only_speed || clauses.algorithm.as_deref() == Some("COPY"))
        && values::recomputes_keys(exec, catalog, (old, now), sql).await?;
    let changes = KeyChanges {
        recomputes_keys,
        catalog,
        old: Shape { table: old, shown: &before },
        new: Shape { table: &new, shown: &after },
        clauses: &clauses,
        is_strict: sql_mode.contains("STRICT_") && !clauses.may_remove_rows,
    };
    // An undo that would restore the definition but not the values must never run.
    let keeps_values = difference.only_speed || !changes.may_lose_values();
    let back =
        difference.back.filter(|_| is_traceable && clauses.deleted_rows.is_none() && keeps_values);
    let user_variables = values::user_variables(exec, after.text);
    let wanted =
        SchemaChangeSpec { back, user_variables, is_inexact, ..of_table(table, Some(old.id), sql) };
    let alteration = Alteration { changes, sql_mode, until };
    match complete(exec, &alteration, wanted, (definition, keys, difference.only_speed)).await {
        Err(Failure::Sql(refusal))
            if refusal.number == er::NOT_SUPPORTED_YET && until.is_none() =>
        {
            // No reshard could move such a table back.
            let is_movable = after.has_engine("InnoDB") && !after.is_versioned();
            let Some([from, to]) = changes.sharding_clauses().filter(|_| is_movable) else {
                return Err(refusal.into());
            };
            let (before, after) = ((table.clone(), from), (now.clone(), to));
            Ok(PreparedDdl::Unsharded(Box::new(UnshardedAlter { before, after, refusal })))
        }
        prepared => prepared,
    }
}

/// Adds the catalog changes and the method to `wanted`. `keys` are the shards' unique keys that
/// need a global index, and `only_speed` means that only plain indexes change.
async fn complete(
    exec: &mut impl DdlExecutor,
    alteration: &Alteration<'_>,
    mut wanted: SchemaChangeSpec,
    (definition, keys, only_speed): (Definition, Vec<Key>, bool),
) -> Result<PreparedDdl, Failure> {
    let changes = &alteration.changes;
    let (catalog, clauses, old, new) =
        (changes.catalog, changes.clauses, changes.old.table, changes.new.table);
    let (before, after, table, now) =
        (changes.old.shown, changes.new.shown, &name_of(old), &name_of(new));
    changes.check_shard_key()?;
    if alteration.until.is_none()
        && super::row_order::needs_row_id(exec.cluster(), changes, &mut wanted).await?
    {
        return Ok(PreparedDdl::RowId(Box::new(old.clone())));
    }
    let keeps_zero = alteration.sql_mode.contains("NO_AUTO_VALUE_ON_ZERO");
    wanted.checks.extend(changes.unnumbered_rows(keeps_zero));
    wanted.checks.extend(changes.duplicate_ids()?);
    values::check_new_columns(exec.cluster(), changes, &mut wanted).await?;
    let mut restart = asked_number(now, definition.auto_increment, &wanted.forward, exec.mode());
    if old.auto_increment.is_none() && definition.auto_increment.is_some() {
        // AUTO_INCREMENT continues after the highest existing value.
        restart.get_or_insert_with(|| restarted(now, 1));
    }
    let altered = Altered { catalog, old, new, before, after };
    let (built, widened) =
        altered.drop_changed_indexes(&mut wanted, alteration, keys, exec.mode())?;
    if !widened.is_empty() {
        return Ok(PreparedDdl::Widen(widened));
    }
    if now != table {
        if wanted.back.is_none() && super::existing::is_unregistered(exec.cluster(), now).await? {
            return Err(SqlError::table_exists(&now.table).into());
        }
        wanted.objects.insert(object(now));
        wanted.changes.push(rename(table, now));
    }
    wanted.changes.push(replacement(now, definition));
    let key_types = altered.build_indexes(&mut wanted, changes, built)?;
    collations::prepare(exec.cluster(), &key_types).await?;
    altered.add_foreign_keys(
        &mut wanted,
        changes,
        exec.state().checks_foreign_keys(),
        only_speed,
    )?;
    let only_adds_keys = old.columns == altered.new.columns
        && old.unique_keys.iter().all(|key| altered.new.unique_keys.contains(key));
    let changes_no_result = (only_speed
        && clauses.is_traceable_by_name(old, new)
        && !clauses.may_remove_rows)
        || (clauses.is_storage_only && before.has_engine("InnoDB") && after.has_engine("InnoDB"))
        || (clauses.algorithm.as_deref() == Some("NOCOPY")
            && only_adds_keys
            && wanted.back.is_some()
            && now == table);
    wanted.online = changes_no_result
        && !(exec.mode().is_mariadb() && table_cache::has_opener_default(old))
        && restart.is_none()
        && wanted.behind.is_empty()
        && wanted.first.is_empty()
        && wanted.changes.iter().all(|change| renaming_back(change).is_none());
    wanted.changes.extend(restart);
    alteration.choose(exec, &mut wanted).await?;
    // Statements use an index table through its base table.
    if let Some(base) =
        catalog.global_indexes.get(&old.id).and_then(|it| catalog.table_by_id(it.of))
    {
        wanted.objects.insert(object(&name_of(base)));
        wanted.tables.extend(wanted.shadow.is_none().then_some(base.id));
    }
    Ok(PreparedDdl::Change(Box::new(wanted)))
}

impl Altered<'_> {
    /// Drops the global indexes that do not fit the new definition. `keys` are the unique keys of
    /// the shards that need one. Returns the keys to build an index for, and the index tables to
    /// widen.
    fn drop_changed_indexes(
        &self,
        wanted: &mut SchemaChangeSpec,
        Alteration { changes, until, .. }: &Alteration<'_>,
        mut keys: Vec<Key>,
        mode: SqlMode,
    ) -> Result<(Vec<NewIndex<'_>>, Vec<Widening>), SqlError> {
        let find = |table: &ShownTable<'_>, name: &str| {
            table.keys().into_iter().find(|key| key.name.eq_ignore_ascii_case(name))
        };
        let (mut built, mut widened, mut renamed) = (Vec::new(), Vec::new(), Vec::new());
        for index in self.catalog.global_indexes_of(self.old.id) {
            global_index::check_cascades(self.catalog, &name_of(self.old), self.after.text)?;
            let key = match find(self.before, &index.name) {
                // The shards get their index after the backfill.
                None => continue,
                Some(_) if index.is_primary() => {
                    let at = keys.iter().position(|key| key.name == index.name);
                    // After a reshard the index may be needless, but an online change drops none.
                    let is_online = until.is_some() || changes.clauses.locks("NONE");
                    let kept = find(self.after, &index.name).filter(|_| is_online);
                    at.map(|at| keys.remove(at)).or(kept)
                }
                Some(_) => {
                    let key = changes
                        .clauses
                        .index_name(&index.name)
                        .and_then(|name| find(self.after, name));
                    key.filter(|key| !key.is_unique).map(|key| unique::declared(index, key))
                }
            };
            // MariaDB does not drop a part of a unique key, but the shards have a plain one.
            let is_dropped = |name: &&String| changes.clauses.successor(self.new, name).is_none();
            if let Some(name) = index.columns.iter().find(is_dropped)
                && key.as_ref().is_some_and(|key| key.parts.len() < index.columns.len())
                && (index.unique && !index.is_primary() && mode.is_mariadb())
            {
                return Err(SqlError::no_such_key_column(name));
            }
            if let Some(key) = &key
                && let Some(widening) = changes.keep(index, key)
            {
                widened.extend(widening);
                renamed.extend(
                    (key.name != index.name).then(|| (index.name.clone(), key.name.clone())),
                );
                continue;
            }
            wanted.changes.push(Change::DropGlobalIndex { table: index.table });
            if let Some(own) = self.catalog.table_by_id(index.table) {
                wanted.objects.insert(object(&name_of(own)));
                wanted.tables.insert(own.id);
                wanted.behind.push(name_of(own));
            }
            built.extend(key.map(|key| (key, Some(index.as_ref()))));
        }
        built.extend(keys.into_iter().map(|key| (key, None)));
        wanted.changes.extend(changes.renaming(renamed));
        Ok((built, widened))
    }

    /// Adds the new global indexes to the change, and returns their key types.
    fn build_indexes(
        &self,
        wanted: &mut SchemaChangeSpec,
        changes: &KeyChanges<'_>,
        keys: Vec<NewIndex<'_>>,
    ) -> Result<Vec<KeyType>, SqlError> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let mut trial = self.catalog.clone();
        for change in &wanted.changes {
            trial.apply(change).map_err(|error| SqlError::invalid_sharding(error.to_string()))?;
        }
        for (key, before) in keys {
            if wanted.back.is_none()
                && key.is_unique
                && !before.is_some_and(|before| self.stays_unique(changes, before, &key))
                && !self.is_empty_key(changes, &key)
            {
                wanted.checks.push(changes.duplicates(&key).ok_or_else(|| SqlError::not_supported(
                    format!(
                        "unique key '{}' must be checked across shards, and this statement could not be undone if it found duplicates",
                        key.name
                    ),
                    if changes.recomputes_keys {
                        "its generated columns are from another time zone: use that zone, or drop the key and add it afterwards"
                    } else {
                        "drop, rename or convert columns in a separate statement, and use a strict SQL mode without IGNORE"
                    },
                ))?);
            }
            let index = global_index::described(self.new, &key, &self.new.key_column_names())?;
            if key.line.starts_with("UNIQUE ") {
                let (table, name) = (full_name(&name_of(self.new)), quote_identifier(&key.name));
                wanted.also.push(format!(
                    "ALTER TABLE {table} DROP INDEX {name}, ADD {}",
                    unique::plain_line(&index, Some(&key.line))
                ));
            }
            global_index::attach(wanted, &mut trial, self.new, index, false)?;
        }
        let added =
            trial.groups.values().filter(|group| !self.catalog.groups.contains_key(&group.id));
        Ok(added.flat_map(|group| group.key_types.clone()).collect())
    }

    /// Whether every value of a unique index stays as it is, so that no duplicate can arise.
    fn stays_unique(&self, changes: &KeyChanges<'_>, before: &GlobalIndex, key: &Key) -> bool {
        let fits = |(at, (name, prefix)): (usize, &(String, u32))| {
            let Some((old, new)) = changes.predecessor(name) else {
                return false;
            };
            let types = KeyType::of_column(old).ok().zip(KeyType::of_column(new).ok());
            let is_same = (&old.column_type, &old.collation) == (&new.column_type, &new.collation);
            *prefix == before.part(at).prefix()
                && old.name.eq_ignore_ascii_case(&before.columns[at])
                && changes.keeps_nulls(old, new)
                && !changes.is_regenerated(old, new)
                && (is_same || types.is_some_and(|(old, new)| old.fits_into(&new)))
        };
        key.parts.len() == before.columns.len() && key.parts.iter().enumerate().all(fits)
    }

    /// Whether a key has a column that the statement adds, and that is NULL in all existing rows.
    fn is_empty_key(&self, changes: &KeyChanges<'_>, key: &Key) -> bool {
        key.parts.iter().filter_map(|(name, _)| self.new.column_index(name)).any(|at| {
            let column = &self.new.columns[at];
            let is_null = column.nullable
                && !column.generated
                && column.default.as_deref().is_none_or(|it| it == "NULL");
            is_null && changes.predecessor(&column.name).is_none()
        })
    }

    /// Keeps the shards from looking for parent rows that other shards have. The proxy looks instead.
    fn add_foreign_keys(
        &self,
        wanted: &mut SchemaChangeSpec,
        changes: &KeyChanges<'_>,
        checks: bool,
        only_speed: bool,
    ) -> Result<(), SqlError> {
        let keys = self.after.foreign_keys(&self.old.database);
        let is_apart = |key: &ForeignKey| {
            let parent = self
                .catalog
                .parent_of(key)
                .map(|it| if it.id == self.old.id { self.new } else { it.as_ref() });
            parent.is_some_and(|parent| !key.is_colocated(self.new, parent))
        };
        wanted.is_unchecked = !only_speed && keys.iter().any(is_apart);
        let existed = |key: &ForeignKey| {
            self.old.foreign_keys().iter().any(|old| {
                let is_renamed = old.columns.iter().any(|name| self.new.column(name).is_none());
                old.name == key.name
                    && old.parent_table == key.parent_table
                    && (old.columns == key.columns || is_renamed)
            })
        };
        // One shard must not find an orphan after the others have changed for good.
        let is_irreversible = wanted.back.is_none() && self.old.sharding().is_some();
        let checks_first = wanted.is_unchecked || (checks && is_irreversible);
        for key in keys.iter().filter(|key| !existed(key)) {
            // A compensation must not remove a parent row that the new key has accepted.
            let parent = self.catalog.parent_of(key);
            wanted.tables.extend(parent.map(|parent| parent.id));
            if checks && checks_first {
                let parent = parent.ok_or_else(|| {
                    SqlError::no_such_table(&key.parent_database, &key.parent_table)
                })?;
                let error = shardline_rowwise::no_parent(key, self.new);
                wanted.checks.extend(self.orphans_sql(changes, key, parent).map(|query| {
                    RowCheck {
                        tables: vec![name_of(self.old), name_of(parent)],
                        query,
                        error: Box::new(move |_| error.clone()),
                    }
                }));
            }
        }
        Ok(())
    }

    /// Builds the query for existing rows without a parent; `None` if the key is NULL in all rows.
    fn orphans_sql(
        &self,
        changes: &KeyChanges<'_>,
        key: &ForeignKey,
        parent: &Table,
    ) -> Option<String> {
        let value = |name: &String| {
            let at = self.new.column_index(name)?;
            let pair = changes.predecessor(name);
            let mut generated = self.after.constraints(&self.new.database).generated.into_iter();
            if pair.is_none_or(|(old, new)| changes.is_regenerated(old, new))
                && let Some((_, expression)) = generated.find(|(column, _)| column == name)
            {
                return Some(Value::cast(format!("({expression})"), &self.new.columns[at]));
            }
            match pair {
                Some((old, new)) => {
                    let mut value = quote_identifier(&old.name);
                    if !changes.keeps_nulls(old, new) {
                        value = format!("IFNULL({value},{})", Value::implicit_default(new).sql());
                    }
                    Some(if new.covers(old) { value } else { Value::cast(value, new) })
                }
                None if self.new.columns[at].nullable => {
                    self.new.columns[at].default.clone().filter(|it| it != "NULL")
                }
                None => {
                    Some(self.new.columns[at].default.clone().unwrap_or_else(|| "0".to_owned()))
                }
            }
        };
        let values: Vec<String> = key.columns.iter().map(value).collect::<Option<_>>()?;
        let join = |each: &dyn Fn(usize) -> String, between: &str| {
            (0..values.len()).map(each).collect::<Vec<_>>().join(between)
        };
        let referenced = |at: usize| format!("p.{}", quote_identifier(&key.parent_columns[at]));
        Some(format!(
            "SELECT 1 FROM (SELECT DISTINCT {} FROM {} WHERE {}) c LEFT JOIN {} p ON {} WHERE {}<=>NULL LIMIT 1",
            join(&|at| format!("{} AS k{at}", values[at]), ","),
            full_name(&name_of(self.old)),
            join(&|at| format!("{} IS NOT NULL", values[at]), " AND "),
            full_name(&name_of(parent)),
            join(&|at| format!("{}=c.k{at}", referenced(at)), " AND "),
            referenced(0),
        ))
    }
}
