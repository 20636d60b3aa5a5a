//! What an ALTER TABLE does to the columns of the shard key and of the global indexes. An index
//! whose values stay as they are is kept, and its table is widened first if necessary.

use crate::{
    clauses::AlterClauses,
    index_table,
    mapping::{Shape, is_shortened, keeps_values},
    spec::name_of,
};
use shardline_error::SqlError;
use shardline_model::{
    catalog::{Catalog, Column, Table},
    change::Change,
    global_index::{GlobalIndex, IndexPart},
    key::KeyType,
    placement::Placement,
    renames::{KEY_CHANGES_VERSION, Renames},
    version::Requires,
};
use shardline_router::plan::{ShardingClause, TableName};
use shardline_syntax::ddl::Key;

/// A table before and after an ALTER TABLE.
#[derive(Clone, Copy, Debug)]
pub struct KeyChanges<'a> {
    /// The catalog before the statement.
    pub catalog: &'a Catalog,
    /// The table before it.
    pub old: Shape<'a>,
    /// The table after it.
    pub new: Shape<'a>,
    /// The statement's clauses.
    pub clauses: &'a AlterClauses,
    /// Whether the statement fails if a value does not fit its new type.
    pub is_strict: bool,
    /// Whether a rebuild may change generated keys, because their expressions now give other values.
    pub recomputes_keys: bool,
}

/// The ALTER TABLE clauses that widen an index table.
pub type Widening = (TableName, String);

impl KeyChanges<'_> {
    pub(crate) fn pair(&self, name: &str) -> Option<(&Column, &Column)> {
        self.old.table.column(name).zip(self.clauses.successor(self.new.table, name))
    }

    /// Whether a generated column may get other values, by its own definition or by its inputs.
    pub fn is_regenerated(&self, from: &Column, to: &Column) -> bool {
        if !from.generated && !to.generated {
            return false;
        }
        let definition = self.old.shown.columns().find(|it| it.name == from.name);
        let reads = definition.into_iter().flat_map(|it| &it.reads);
        // Only a CHECK constraint can name this or a later generated column.
        let position = |it: &Column| self.old.table.column_index(&it.name);
        let mut inputs = reads
            .filter_map(|name| self.old.table.column(name))
            .filter(|it| !it.generated || position(it) < position(from));
        let is_redefined = |from: &Column, to: &Column| {
            self.old.shown.column_line(&from.name) != self.new.shown.column_line(&to.name)
        };
        // JSON functions see an input's type, and DEFAULT() its default.
        let line = self.old.shown.column_line(&from.name).unwrap_or_default();
        let reads_definitions = line.contains("json") || line.contains("default(");
        self.recomputes_keys
            || is_redefined(from, to)
            || from.collation != to.collation
            || inputs.any(|input| {
                self.pair(&input.name).is_none_or(|(from, to)| {
                    !self.reads_alike(from, to) || (reads_definitions && is_redefined(from, to))
                })
            })
    }

    /// Whether expressions get the same value from a column. A wider DECIMAL prints differently.
    fn reads_alike(&self, from: &Column, to: &Column) -> bool {
        let is_unpadded = |it: &Column| {
            ["int", "varchar", "text"].iter().any(|name| it.type_name().ends_with(name))
                && !it.column_type.contains("zerofill")
        };
        let is_resized = is_unpadded(from)
            && is_unpadded(to)
            && !is_shortened(from, to)
            && keeps_values(from, to, self.is_strict);
        (from.column_type == to.column_type || is_resized)
            && (&from.name, &from.collation) == (&to.name, &to.collation)
            && self.keeps_nulls(from, to)
            && !self.is_regenerated(from, to)
    }

    /// Whether the catalog can follow the statement's new names.
    fn may_rename(&self) -> bool {
        let old = self.old.table;
        let is_free = |name: &str| {
            old.column(name).is_none()
                || self.clauses.renames.iter().any(|(from, _)| from.eq_ignore_ascii_case(name))
        };
        let mut renames = self.clauses.renames.iter().filter(|it| old.column(&it.0).is_some());
        self.catalog.version >= KEY_CHANGES_VERSION && renames.all(|(_, to)| is_free(to))
    }

    /// Whether a column keeps its name, or the catalog can follow it to the new one.
    fn follows(&self, from: &str, to: &str) -> bool {
        from.eq_ignore_ascii_case(to) || self.may_rename()
    }

    /// Checks that every row keeps its shard key value.
    ///
    /// # Errors
    /// A column of the shard key is dropped, or its values may change.
    pub fn check_shard_key(&self) -> Result<(), SqlError> {
        let old = self.old.table;
        for name in old.key_column_names() {
            let Some((from, to)) = self.pair(name) else {
                return Err(SqlError::invalid_sharding(format!(
                    "cannot drop column '{name}', which is in the shard key of table '{}'; choose \
                     another key with ALTER TABLE .. SHARD BY first",
                    old.name
                )));
            };
            if !self.follows(&from.name, &to.name) {
                return Err(SqlError::invalid_sharding(format!(
                    "cannot rename shard key column '{name}' to '{}'; finalize any upgrade, and \
                     drop a column with that name in a separate statement",
                    to.name
                )));
            }
            // The catalog rejects types that are not valid for a shard key.
            let is_valid = KeyType::of_shard_key(to).is_ok();
            let is_converted = is_valid && !fits(from, to) && !self.keeps_keys(from, to);
            // NULL is on the shard of 0 and '', but not on that of these types' implicit defaults.
            let moves_nulls = !self.keeps_nulls(from, to)
                && ["date", "datetime", "time", "timestamp", "enum"].contains(&to.type_name());
            if is_converted || moves_nulls || self.is_regenerated(from, to) {
                return Err(SqlError::not_supported(
                    format!(
                        "this change may alter the values of shard key column '{name}' and leave \
                         rows on the wrong shard"
                    ),
                    "shard the table by another key or make it SINGLE, alter it, and shard it again",
                ));
            }
        }
        Ok(())
    }

    /// Whether each value stays as it is or fails the statement, and compares as before.
    fn keeps_keys(&self, from: &Column, to: &Column) -> bool {
        let types = KeyType::of_shard_key(from).ok().zip(KeyType::of_shard_key(to).ok());
        let compares_alike = match types {
            Some((from, to)) => from.colocates_with(&to),
            None => from.collation.is_some() && from.collation == to.collation,
        };
        compares_alike && keeps_values(from, to, self.is_strict)
    }

    /// Whether a NULL stays or fails the statement, instead of becoming a value.
    pub fn keeps_nulls(&self, from: &Column, to: &Column) -> bool {
        to.nullable || !from.nullable || (self.is_strict && to.type_name() != "timestamp")
    }

    /// Returns what the table of `index` needs if it can serve `key` after the statement: nothing,
    /// or a widening. `None` if the index must be rebuilt.
    pub fn keep(&self, index: &GlobalIndex, key: &Key) -> Option<Option<Widening>> {
        if self.clauses.deleted_rows.is_some() {
            return None;
        }
        let may_change = self.catalog.version >= KEY_CHANGES_VERSION;
        for (at, (name, _)) in index.pairs().enumerate() {
            let ((from, to), prefix) = (self.pair(name)?, index.part(at).prefix());
            let is_same = (&from.column_type, &from.collation) == (&to.column_type, &to.collation);
            let is_stored_alike = at >= index.columns.len()
                || IndexPart::of(from, prefix) == IndexPart::of(to, prefix);
            let stays = self.follows(&from.name, &to.name)
                && self.keeps_nulls(from, to)
                && (is_same || (may_change && is_stored_alike && self.keeps_keys(from, to)))
                && (from.nullable || !to.nullable || at < index.columns.len());
            if !stays || self.is_regenerated(from, to) {
                return None;
            }
        }
        let renames = Renames { columns: self.renamed_columns(), ..Renames::default() };
        let now = renames.global_index(index);
        let parts = now.columns.iter().enumerate().map(|(at, name)| (name, now.part(at).prefix()));
        let is_same_key = key.parts.iter().map(|(name, prefix)| (name, *prefix)).eq(parts)
            && (key.name == index.name || self.may_rename())
            && renames.table(self.old.table).primary_key() == self.new.table.primary_key();
        let own = self.catalog.table_by_id(index.table).filter(|_| is_same_key)?;
        let mut clauses = Vec::new();
        for (stored, (needed, _)) in own.columns.iter().zip(now.entry(self.new.table, "")?) {
            if !stored.covers(&needed) {
                let recoded = Column { collation: needed.collation.clone(), ..stored.clone() };
                let mut types = [&needed, &recoded].into_iter();
                let wide = types.find(|it| it.covers(stored) && it.covers(&needed))?;
                clauses.push(format!("MODIFY {}", index_table::column_sql(wide)));
            }
        }
        Some((!clauses.is_empty()).then(|| (name_of(own), clauses.join(", "))))
    }

    fn renamed_columns(&self) -> Vec<(String, String)> {
        let pairs = self.old.table.columns.iter().filter_map(|column| self.pair(&column.name));
        let renamed = pairs.filter(|(from, to)| from.name != to.name);
        renamed.map(|(from, to)| (from.name.clone(), to.name.clone())).collect()
    }

    /// Returns the catalog change for the new names of columns and of these global indexes, which
    /// precedes the new definition. `None` if neither the shard key nor an index is affected.
    pub fn renaming(&self, global_indexes: Vec<(String, String)>) -> Option<Change> {
        let old = self.old.table;
        let renames = Renames { columns: self.renamed_columns(), global_indexes };
        let mut indexes = self.catalog.global_indexes_of(old.id);
        let matters = renames.table(old).key_column_names() != old.key_column_names()
            || indexes.any(|index| renames.global_index(index) != **index);
        (matters && self.may_rename()).then(|| {
            Change::RenameInTable(Requires, old.database.clone(), old.name.clone(), renames)
        })
    }

    /// Returns the clauses that shard the table as it is, before and after the statement. `None`
    /// unless it is hashed, keeps its key columns and can stay in its colocation group.
    pub fn sharding_clauses(&self) -> Option<[ShardingClause; 2]> {
        let (old, new) = (self.old.table, self.new.table);
        let group = old.group(self.catalog).filter(|_| !self.catalog.is_global_index(old.id))?;
        let other = self.catalog.tables().find(|other| {
            other.id != old.id && other.sharding().is_some_and(|it| it.group == group.id)
        });
        let types = new.key_types().ok().filter(|it| it.len() == group.key_types.len())?;
        let may_stay = other.is_none()
            || types.iter().zip(&group.key_types).all(|(new, known)| new.colocates_with(known));
        let clause = |table: &Table| ShardingClause::Hash {
            columns: table.key_column_names().into_iter().map(str::to_owned).collect(),
            colocate: other.map(|other| name_of(other)),
        };
        (matches!(group.placement, Placement::Hash(_)) && may_stay).then(|| [old, new].map(clause))
    }

    /// Whether the statement only adds to the definition, so that its undo only drops.
    pub fn is_additive(&self) -> bool {
        let new = self.new.shown.lines(|_| true);
        self.old.shown.lines(|_| true).iter().all(|line| new.contains(line))
    }

    /// Whether undoing the statement could leave other values than the rows had.
    pub fn may_lose_values(&self) -> bool {
        let mut pairs = self.old.table.columns.iter().filter_map(|it| self.pair(&it.name));
        // A rebuild computes generated columns again, in the session's time zone.
        let has_timestamp = self.old.table.columns.iter().any(|it| it.type_name() == "timestamp");
        pairs.any(|(from, to)| match from.generated {
            true => has_timestamp,
            false => {
                is_shortened(from, to)
                    || merges_characters(from, to)
                    || !(keeps_values(from, to, self.is_strict) && self.keeps_nulls(from, to))
            }
        })
    }
}

/// Whether a conversion between the columns' character sets may give two characters the same code.
fn merges_characters(from: &Column, to: &Column) -> bool {
    const WITH_DUPLICATES: [&str; 7] =
        ["armscii8", "big5", "cp932", "eucjpms", "sjis", "tis620", "ujis"];
    let charsets =
        [from, to].map(|it| it.collation.as_deref().and_then(|name| name.split('_').next()));
    charsets[0] != charsets[1] && charsets.iter().flatten().any(|it| WITH_DUPLICATES.contains(it))
}

/// Returns the change that undoes a [`KeyChanges::renaming`]; `None` for any other change.
pub fn renaming_back(change: &Change) -> Option<Change> {
    let Change::RenameInTable(_, database, table, renames) = change else { return None };
    let back = |pairs: &[(String, String)]| {
        pairs.iter().map(|(old, new)| (new.clone(), old.clone())).collect()
    };
    let renames =
        Renames { columns: back(&renames.columns), global_indexes: back(&renames.global_indexes) };
    Some(Change::RenameInTable(Requires, database.clone(), table.clone(), renames))
}

/// Whether a shard key column keeps the key of each value in any SQL mode.
fn fits(from: &Column, to: &Column) -> bool {
    match KeyType::of_column(from).ok().zip(KeyType::of_column(to).ok()) {
        Some((from, to)) => from.fits_into(&to),
        None => to.covers(from),
    }
}
