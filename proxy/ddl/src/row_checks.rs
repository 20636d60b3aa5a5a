//! Cross-shard queries for existing rows that would not fit a new definition. They run before any
//! shard changes, while other sessions cannot write the table.

use crate::{
    key_changes::KeyChanges,
    mapping::keeps_values,
    spec::{RowCheck, full_name, name_of},
};
use shardline_error::SqlError;
use shardline_model::{catalog::Column, sql::quote_identifier};
use shardline_syntax::ddl::Key;

impl KeyChanges<'_> {
    /// Returns the column whose values the new column `name` gets.
    pub fn predecessor(&self, name: &str) -> Option<(&Column, &Column)> {
        let mut pairs = self.old.table.columns.iter().filter_map(|it| self.pair(&it.name));
        pairs.find(|(_, to)| to.name.eq_ignore_ascii_case(name))
    }

    /// Returns the check for duplicates of a new unique key; `None` if the statement computes the
    /// key's values.
    pub fn duplicates(&self, key: &Key) -> Option<RowCheck> {
        let (mut values, mut present) = (Vec::new(), Vec::new());
        for (name, prefix) in &key.parts {
            let (from, to) = self.predecessor(name)?;
            let is_kept = to.covers(from) || keeps_values(from, to, self.is_strict);
            if !is_kept || !self.keeps_nulls(from, to) || self.is_regenerated(from, to) {
                return None;
            }
            let mut column = quote_identifier(&from.name);
            if let Some(collation) =
                to.collation.as_ref().filter(|_| to.collation != from.collation)
            {
                let charset = collation.split('_').next()?;
                column = format!("(CONVERT({column} USING {charset}) COLLATE {collation})");
            }
            present.push(format!("{column} IS NOT NULL"));
            values.push(if *prefix == 0 { column } else { format!("LEFT({column},{prefix})") });
        }
        let (table, name) = (name_of(self.old.table), key.name.clone());
        let shown: Vec<String> = values.iter().map(|value| format!("MIN({value})")).collect();
        let query = format!(
            "SELECT CONCAT_WS('-',{}) FROM {} WHERE {} GROUP BY {} HAVING COUNT(*)>1 LIMIT 1",
            shown.join(","),
            full_name(&table),
            present.join(" AND "),
            values.join(",")
        );
        let error = move |value: &str| {
            let text = format!("Duplicate entry '{value}' for key '{name}'");
            SqlError::of_program(1062, b"23000", &text)
        };
        Some(RowCheck { tables: vec![table], query, error: Box::new(error) })
    }

    /// Returns the check for duplicates of an AUTO_INCREMENT column that becomes unique or is
    /// converted. It has no global index that would find them.
    ///
    /// # Errors
    /// The statement computes the column's values.
    pub fn duplicate_ids(&self) -> Result<Option<RowCheck>, SqlError> {
        let (old, new) = (self.old.table, self.new.table);
        let id = new.auto_increment.filter(|_| new.relies_on_generated_ids());
        let Some((from, to)) = id.and_then(|at| self.predecessor(&new.columns[at].name)) else {
            return Ok(None);
        };
        let was_unique = old.unique_keys.iter().any(|key| key.columns == [from.name.as_str()]);
        if was_unique && keeps_values(from, to, self.is_strict) {
            return Ok(None);
        }
        let keys = self.new.shown.keys();
        let key = keys.iter().find(|key| key.is_unique && key.parts == [(to.name.clone(), 0)]);
        key.and_then(|key| self.duplicates(key)).map(Some).ok_or_else(|| {
            SqlError::not_supported(
                format!(
                    "the converted values of '{}' cannot be checked for duplicates across shards",
                    to.name
                ),
                "convert the column in a separate statement, and use a strict SQL mode",
            )
        })
    }

    /// Returns the check that a column which gets AUTO_INCREMENT has a value in every row, since
    /// each shard would otherwise number its own rows. `keeps_zero` is `NO_AUTO_VALUE_ON_ZERO`.
    pub fn unnumbered_rows(&self, keeps_zero: bool) -> Option<RowCheck> {
        let (old, new) = (self.old.table, self.new.table);
        let (from, _) = self.predecessor(&new.columns[new.auto_increment?].name)?;
        if old.sharding().is_none() || old.auto_increment == old.column_index(&from.name) {
            return None;
        }
        let (table, column) = (name_of(old), quote_identifier(&from.name));
        let zero = if keeps_zero { String::new() } else { format!(" OR {column}=0") };
        let query =
            format!("SELECT 1 FROM {} WHERE {column} IS NULL{zero} LIMIT 1", full_name(&table));
        let error = move |_: &str| {
            SqlError::not_supported(
                format!("each shard would generate its own values where {column} is NULL or 0"),
                "give those rows values with UPDATE first",
            )
        };
        Some(RowCheck { tables: vec![table], query, error: Box::new(error) })
    }
}
