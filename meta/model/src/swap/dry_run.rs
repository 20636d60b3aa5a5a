//! Tries a table's foreign keys on empty copies, before a swap drops them. With `foreign_key_checks`
//! off, a server keeps keys that it would reject as new ones; the swap could then be neither
//! completed nor undone.

use super::{DefinitionSource, INTERNAL_DATABASE};
use crate::{
    catalog::{Catalog, Table},
    details::ForeignKey,
    er,
    sql::{quote_identifier, quote_qualified},
};

/// The errors for a key that does not fit its parent, or whose parent is a view.
const REJECTIONS: [u16; 10] = [
    er::CANT_CREATE_TABLE,
    er::CANNOT_ADD_FOREIGN,
    er::WRONG_OBJECT,
    er::FOREIGN_KEY_ON_PARTITIONED,
    er::FK_NO_INDEX_PARENT,
    er::FK_CANNOT_OPEN_PARENT,
    er::FK_INCORRECT_OPTION,
    er::FK_NO_COLUMN_PARENT,
    er::FK_INCOMPATIBLE_COLUMNS,
    er::FK_NO_UNIQUE_INDEX_PARENT,
];

/// A foreign key with its tables.
pub struct Reference<'a> {
    child: &'a Table,
    key: &'a ForeignKey,
    parent: &'a Table,
}

impl Reference<'_> {
    /// Whether it refers to an integer primary key of its own type, which every server accepts.
    fn is_plain(&self) -> bool {
        let Self { child, key, parent } = self;
        parent.unique_keys.iter().any(|it| it.name == "PRIMARY" && it.columns == key.parent_columns)
            && key.columns.iter().zip(&key.parent_columns).all(|(own, other)| {
                child.column(own).zip(parent.column(other)).is_some_and(|(own, other)| {
                    own.column_type == other.column_type && own.type_name().ends_with("int")
                })
            })
    }
}

/// The keys from and to a table that need a dry run.
pub fn references<'a>(catalog: &'a Catalog, table: &'a Table) -> Vec<Reference<'a>> {
    let own = table.foreign_keys().iter().map(|key| (table, key));
    let others = catalog.children_of(table).into_iter().map(|(child, key)| (&**child, key));
    let all = own.chain(others).filter_map(|(child, key)| {
        Some(Reference {
            child,
            key,
            parent: catalog.table(&key.parent_database, &key.parent_table)?,
        })
    });
    all.filter(|it| !it.is_plain()).collect()
}

/// Describes the first key that the server rejects. `owner` is the table of the swap.
///
/// # Errors
/// A statement fails for another reason.
pub async fn rejected_key<S: DefinitionSource>(
    mut source: S,
    owner: &Table,
    references: &[Reference<'_>],
) -> Result<Option<String>, S::Error> {
    // The lock ends with the connection. The next dry run drops what a crash has left.
    let prefix = format!("{INTERNAL_DATABASE}.key_{}", owner.id.0);
    source.texts(&format!("DO GET_LOCK('{prefix}', 31536000)")).await?;
    let drop = format!("DROP TABLE IF EXISTS {prefix}_child, {prefix}_parent");
    source.texts(&drop).await?;
    let list =
        |names: &[String]| Vec::from_iter(names.iter().map(|it| quote_identifier(it))).join(", ");
    let copy = |role: &str, table: &Table| {
        format!(
            "/*M! SET STATEMENT innodb_strict_mode = 0 FOR */ CREATE TABLE {prefix}_{role} LIKE {}",
            quote_qualified(&table.database, &table.name)
        )
    };
    for Reference { child, key, parent } in references {
        let add = format!(
            "ALTER TABLE {prefix}_child ADD FOREIGN KEY ({}) REFERENCES {prefix}_parent ({})",
            list(&key.columns),
            list(&key.parent_columns)
        );
        // No key can use a hash index, but MariaDB would make a B-tree of it in the copy.
        let hashes = format!(
            "SHOW INDEX FROM {} WHERE Index_type = 'HASH' AND Seq_in_index = 1 AND Key_name <> 'PRIMARY'",
            quote_qualified(&parent.database, &parent.name)
        );
        let mut steps = vec![copy("child", child), copy("parent", parent)];
        for name in source.texts(&hashes).await?.iter().filter_map(|row| row.get(2)) {
            steps.push(format!("DROP INDEX {} ON {prefix}_parent", quote_identifier(name)));
        }
        steps.push(add);
        for sql in steps {
            let Err(error) = source.texts(&sql).await else { continue };
            source.texts(&drop).await?;
            return match S::error_number(&error).is_some_and(|it| REJECTIONS.contains(&it)) {
                true => Ok(Some(format!(
                    "the parent of foreign key '{}' has no matching index or column type",
                    key.name
                ))),
                false => Err(error),
            };
        }
        source.texts(&drop).await?;
    }
    Ok(None)
}
