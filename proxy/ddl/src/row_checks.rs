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
