//! Finds the rows that a restore leaves without a parent. A foreign key between a restored table and
//! any other joins rows of two points in time.

use super::{manifest::Manifest, session::Session, target::Target};
use shardline_admin::error::OperationError;
use shardline_model::{
    catalog::{Catalog, Table},
    details::ForeignKey,
    sql::{quote_identifier, quote_qualified},
};
use std::collections::BTreeSet;

/// Returns a note for each such foreign key that has orphans, or that cannot be checked.
pub(super) async fn find(
    target: &Target,
    manifest: &Manifest,
    replaced: &[String],
) -> Result<Vec<String>, OperationError> {
    let restored: BTreeSet<_> = manifest.tables.iter().map(|it| (&it.database, &it.name)).collect();
    let is_restored = |database: &String, table: &String| {
        replaced.contains(database) || restored.contains(&(database, table))
    };
    let (catalog, mut notes) = (target.catalog().await?, Vec::new());
    for child in catalog.tables() {
        for key in child.foreign_keys() {
            let ForeignKey { name, parent_database, parent_table, .. } = key;
            if is_restored(&child.database, &child.name)
                == is_restored(parent_database, parent_table)
            {
                continue;
            }
            let (rows, mut session) =
                (rows_sql(&catalog, child, key), Session::open(&target.login).await?);
            let count = match session.texts(&format!("SELECT COUNT(*) {rows}")).await {
                Ok(count) => count.concat().concat(),
                Err(error) => format!("an unknown number ({})", error.message),
            };
            session.close().await;
            if count != "0" {
                notes.push(format!(
                    "orphan rows in {}.{}, whose foreign key {name} references \
                     {parent_database}.{parent_table}: {count}; list them with: SELECT c.* {rows}",
                    child.database, child.name
                ));
            }
        }
    }
    Ok(notes)
}

/// The FROM and WHERE clauses for the orphans of a foreign key.
fn rows_sql(catalog: &Catalog, child: &Table, key: &ForeignKey) -> String {
    let own = key.columns.iter().map(|it| format!("c.{}", quote_identifier(it)));
    let mut conditions: Vec<_> = own.clone().map(|it| format!("{it} IS NOT NULL")).collect();
    if let Some(parent) = catalog.parent_of(key) {
        let pairs = own.zip(&key.parent_columns);
        let equal: Vec<_> =
            pairs.map(|(c, p)| format!("p.{} = {c}", quote_identifier(p))).collect();
        let (parent, equal) =
            (quote_qualified(&parent.database, &parent.name), equal.join(" AND "));
        conditions.push(format!("NOT EXISTS (SELECT 1 FROM {parent} p WHERE {equal})"));
    }
    let child = quote_qualified(&child.database, &child.name);
    format!("FROM {child} c WHERE {}", conditions.join(" AND "))
}
