//! Checks that both servers compare string keys as the catalog expects.

use super::Finding;
use crate::{error::MoveError, session::Session, spec::TableSpec};
use shardline_binlog::literal;
use shardline_model::{catalog::Column, key::KeyType};

const WHAT: &str = "checking the shard key's collation";

pub(super) async fn check(
    source: &mut Session,
    target: &mut Session,
    table: &TableSpec,
    types: &[KeyType],
) -> Result<Vec<Finding>, MoveError> {
    let mut findings = Vec::new();
    for (name, key_type) in table.key_columns.iter().zip(types).filter(|(_, one)| one.is_string()) {
        let column = real_column(source, table, name).await?;
        if !KeyType::of_shard_key(&column).is_ok_and(|real| real.colocates_with(key_type)) {
            let real = column.collation.unwrap_or_default();
            findings.push(Finding::blocking(
                "collation",
                table.full_name(),
                format!(
                    "the collation {real} of shard key column {name} differs from the one in the \
                     catalog"
                ),
                format!("run REPAIR TABLE {} through a proxy first", table.full_name()),
            ));
        } else if let Some(collation) = key_type.server_collation() {
            let sql = collation.fingerprint_sql();
            if source.one(WHAT, &sql).await?.text(0) != target.one(WHAT, &sql).await?.text(0) {
                findings.push(Finding::blocking(
                    "collation",
                    table.full_name(),
                    format!(
                        "the source and target have different sort weights for collation {}",
                        collation.name()
                    ),
                    "use the same server product for all shards",
                ));
            }
        }
    }
    Ok(findings)
}

async fn real_column(
    session: &mut Session,
    table: &TableSpec,
    name: &str,
) -> Result<Column, MoveError> {
    let text = |name: &str| literal::text("utf8mb4", name.as_bytes());
    let sql = format!(
        "SELECT column_type, collation_name FROM information_schema.columns \
         WHERE table_schema = {} AND table_name = {} AND column_name = {}",
        text(&table.database),
        text(&table.table),
        text(name)
    );
    let answer = session.one(WHAT, &sql).await?;
    Ok(Column {
        name: name.to_owned(),
        column_type: answer.text(0).unwrap_or_default(),
        collation: answer.text(1),
        nullable: false,
        default: None,
        generated: false,
        invisible: false,
    })
}
