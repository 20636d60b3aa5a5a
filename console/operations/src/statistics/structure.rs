//! A table's columns and indexes.

use super::Statistics;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::error::OperationError;
use shardline_model::{details::ROW_ID, sql::quote_qualified};

/// A column of a table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ColumnView {
    /// Column name.
    pub name: String,
    /// Data type.
    #[serde(rename = "type")]
    pub column_type: String,
    /// Whether it allows NULL.
    pub nullable: bool,
    /// Its default, as SQL.
    pub default: Option<String>,
    /// Whether it is part of the shard key.
    pub is_shard_key: bool,
}

/// An index of a table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IndexView {
    /// Index name.
    pub name: String,
    /// Its columns, in order.
    pub columns: Vec<String>,
    /// Whether it is unique.
    pub unique: bool,
    /// Whether a global index maps its values to shards.
    pub global: bool,
}

/// The columns and indexes of a table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StructureView {
    /// Columns, in order.
    pub columns: Vec<ColumnView>,
    /// Indexes.
    pub indexes: Vec<IndexView>,
}

impl Statistics {
    /// Returns a table's columns from the catalog, and its indexes from any shard.
    ///
    /// # Errors
    /// The table does not exist, or no shard responds.
    pub async fn structure(
        &self,
        database: &str,
        name: &str,
    ) -> Result<StructureView, OperationError> {
        let table = self.control.catalog().table(database, name).cloned();
        let table = table
            .ok_or_else(|| OperationError::not_found("table", format!("{database}.{name}")))?;
        let (sql, shards) = (
            format!("SHOW INDEX FROM {}", quote_qualified(database, name)),
            self.control.catalog().shard_ids(),
        );
        let mut rows = Err("the cluster has no shard".to_owned());
        for shard in shards {
            rows = self.inside()?.query_shard(shard, &sql).await.map_err(|error| error.to_string());
            if rows.is_ok() {
                break;
            }
        }
        let (catalog, key, mut indexes) =
            (self.control.catalog(), table.key_column_names(), Vec::<IndexView>::new());
        for row in rows.map_err(|why| OperationError::unavailable("server", why))? {
            let [_, non_unique, Some(name), _, column, ..] = &row[..] else { continue };
            if indexes.last().is_none_or(|last| last.name != *name) {
                let global = catalog.global_index(&table, name);
                let unique = non_unique.as_deref() == Some("0")
                    || global.is_some_and(|it| it.enforces_uniqueness());
                indexes.push(IndexView {
                    name: name.clone(),
                    columns: Vec::new(),
                    unique,
                    global: global.is_some(),
                });
            }
            indexes.last_mut().into_iter().for_each(|index| index.columns.extend(column.clone()));
        }
        indexes.retain(|index| !index.columns.iter().any(|column| column == ROW_ID));
        let columns = table.columns.iter().filter(|it| it.name != ROW_ID).map(|it| ColumnView {
            name: it.name.clone(),
            column_type: it.column_type.clone(),
            nullable: it.nullable,
            default: it.default.clone(),
            is_shard_key: key.contains(&it.name.as_str()),
        });
        Ok(StructureView { columns: columns.collect(), indexes })
    }
}
