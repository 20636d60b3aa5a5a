//! Reads single rows for a comparison. MySQL does not keep the spaces and the member order of a JSON
//! text from MariaDB, so those are compared as documents.

use crate::{error::Result, server::Server};
use serde_json::Value;
use shardline_binlog::{Family, undo::Generated};
use shardline_codec::{Query, definition::TableSchema};
use shardline_model::sql::quote_identifier;
use shardline_replicate::{chunk::KeyedTable, key::Key, verify::row_hash};
use std::collections::BTreeMap;

/// A value as a document, or else its bytes.
type Content = Option<std::result::Result<Value, Vec<u8>>>;

/// How the rows of one table are compared.
pub(super) struct RowContents {
    table: KeyedTable,
    /// The hash of all compared columns. Rows with equal hashes are equal.
    pub(super) hash: String,
    /// The hash of the columns that are no documents, and then the documents.
    selected: Vec<String>,
}

impl RowContents {
    /// `schema` is the target's.
    pub(super) fn new(
        table: KeyedTable,
        mut schema: TableSchema,
        origin: Family,
        target: Family,
    ) -> Self {
        let mut documents = Vec::new();
        for column in &mut schema.columns {
            // The families compute some functions differently. MySQL allows no volatile one.
            let may_be_json = ["json", "longtext"].contains(&&*column.data_type);
            if origin != target && column.generated == Generated::Virtual && !may_be_json {
                column.generated = Generated::Stored;
            }
            // JSON counts as text, which it is on MariaDB.
            if column.data_type == "json" && origin != target {
                column.data_type = "longtext".to_owned();
                documents.push(quote_identifier(&column.name));
            }
        }
        let hash = row_hash(&schema);
        schema.columns.retain(|it| !documents.contains(&quote_identifier(&it.name)));
        // A hash of digits must not be read as a number.
        let others = format!("CONCAT('#', {})", row_hash(&schema));
        Self { table, hash, selected: [vec![others], documents].concat() }
    }

    /// Whether rows with different hashes may be equal.
    pub(super) fn has_documents(&self) -> bool {
        self.selected.len() > 1
    }

    /// Returns the rows with each key. A damaged copy may have several.
    pub(super) async fn read(
        &self,
        server: &mut Server,
        keys: &[Key],
        locking: &str,
    ) -> Result<BTreeMap<Key, Vec<Content>>> {
        let KeyedTable { from, key, .. } = &self.table;
        let columns = [key.selected(), self.selected.clone()].concat().join(", ");
        let sql = format!("SELECT {columns} FROM {from} WHERE {} {locking}", key.any_of(keys));
        let mut rows = BTreeMap::<_, Vec<_>>::new();
        for row in Query::query(server, sql.as_bytes()).await? {
            let values = row[row.len() - self.selected.len()..].iter();
            let parse = |bytes: &[u8]| serde_json::from_slice(bytes).map_err(|_| bytes.to_vec());
            rows.entry(key.of_row(&row))
                .or_default()
                .extend(values.map(|it| it.as_deref().map(parse)));
        }
        Ok(rows)
    }
}
