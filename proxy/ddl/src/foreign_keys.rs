//! The foreign keys of a new table, including those that reference it already. They decide where a
//! single table goes. Before cluster version 4, parent and child must also be on one shard. No I/O.

use shardline_error::SqlError;
use shardline_model::{
    catalog::{Catalog, TableKind},
    details::{self, ReferentialAction::Restrict},
    table_definition::TableSharding,
};
use shardline_router::{plan::TableName, utf8_literal};

/// One foreign key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignKey {
    name: String,
    /// Database and name of the child table; `parent` likewise.
    child: (String, String),
    parent: (String, String),
    /// Pairs of referencing and referenced columns.
    columns: Vec<(String, String)>,
}

impl ForeignKey {
    /// Replaces the dry-run copy's name, and its database in unqualified names, with the table's.
    pub fn of_copy(mut self, copy: &TableName, table: &TableName) -> Self {
        for (database, name) in [&mut self.child, &mut self.parent] {
            if *database == copy.database {
                database.clone_from(&table.database);
                if *name == copy.table {
                    name.clone_from(&table.table);
                }
            }
        }
        // The server may have derived the constraint name from the copy's name.
        self.name = self.name.replace(&copy.table, &table.table);
        self
    }
}

/// The query for a table's foreign keys. Given both names, a server opens only that table.
pub fn own_sql(table: &TableName) -> String {
    usage_sql("table_schema", "table_name", table)
}

/// The query for the foreign keys that reference a table.
pub fn leading_sql(table: &TableName, mariadb: bool) -> String {
    if !mariadb {
        return usage_sql("referenced_table_schema", "referenced_table_name", table);
    }
    // MariaDB opens every table for the standard view. InnoDB's list uses the filename encoding.
    let encoded = |name: &str| {
        format!("CONVERT(CONVERT({} USING filename) USING binary)", utf8_literal(name))
    };
    let decoded = |part: i32| {
        let part = format!("SUBSTRING_INDEX(f.for_name, '/', {part})");
        format!("CONVERT(CONVERT(CONVERT({part} USING binary) USING filename) USING utf8mb4)")
    };
    format!(
        "SELECT CONVERT(SUBSTRING(f.id, LOCATE('/', f.id) + 1) USING utf8mb4), {}, {}, {}, {}, \
         CONVERT(c.for_col_name USING utf8mb4), CONVERT(c.ref_col_name USING utf8mb4) \
         FROM information_schema.innodb_sys_foreign f \
         JOIN information_schema.innodb_sys_foreign_cols c ON c.id = f.id \
         WHERE f.ref_name = CONCAT({}, '/', {}) ORDER BY f.id, c.pos",
        decoded(1),
        decoded(-1),
        utf8_literal(&table.database),
        utf8_literal(&table.table),
        encoded(&table.database),
        encoded(&table.table),
    )
}

fn usage_sql(schema: &str, name: &str, table: &TableName) -> String {
    let fields = "constraint_name, table_schema, table_name, referenced_table_schema, \
                  referenced_table_name, column_name, referenced_column_name";
    let fields: Vec<String> =
        fields.split(", ").map(|field| format!("CONVERT({field} USING utf8mb4)")).collect();
    format!(
        "SELECT {} FROM information_schema.key_column_usage \
         WHERE referenced_table_name IS NOT NULL AND {schema} = {} AND {name} = {} \
         ORDER BY table_schema, table_name, constraint_name, ordinal_position",
        fields.join(", "),
        utf8_literal(&table.database),
        utf8_literal(&table.table)
    )
}

/// Parses the rows of a foreign key query.
pub fn keys(rows: Vec<Vec<Option<String>>>) -> Vec<ForeignKey> {
    let mut found: Vec<ForeignKey> = Vec::new();
    for row in rows {
        let values: Option<Vec<String>> = row.into_iter().collect();
        let Some(Ok([name, database, table, to_database, to_table, column, to_column])) =
            values.map(<[String; 7]>::try_from)
        else {
            continue;
        };
        let (child, parent) = ((database, table), (to_database, to_table));
        match found.last_mut() {
            Some(last) if last.name == name && last.child == child => {
                last.columns.push((column, to_column));
            }
            _ => found.push(ForeignKey { name, child, parent, columns: vec![(column, to_column)] }),
        }
    }
    found
}

/// Places a new table that has no explicit placement with its foreign key parents or children.
pub fn beside(
    sharding: TableSharding,
    keys: &[ForeignKey],
    catalog: &Catalog,
    table: &TableName,
) -> TableSharding {
    if sharding != (TableSharding::Single { shard: None }) {
        return sharding;
    }
    let ends = keys.iter().flat_map(|key| [&key.child, &key.parent]);
    let others = ends.filter(|end| **end != (table.database.clone(), table.table.clone()));
    let shard = others.filter_map(|(database, name)| match catalog.table(database, name)?.kind {
        TableKind::Single { shard } => Some(shard),
        TableKind::Sharded(_) | TableKind::Broadcast => None,
    });
    let home = catalog.databases.get(&table.database).map(|database| database.home);
    TableSharding::Single { shard: shard.into_iter().next().filter(|shard| Some(*shard) != home) }
}

/// Checks that the shards can enforce these foreign keys, in which `copy` stands for `table`.
///
/// # Errors
/// A foreign key may reference rows on another shard.
pub fn check(
    keys: &[ForeignKey],
    catalog: &Catalog,
    copy: &TableName,
    table: &TableName,
) -> Result<(), SqlError> {
    // An unqualified name refers to the table's own database.
    let find = |(database, name): &(String, String)| {
        let beside = *database == copy.database;
        let is_copy = beside && *name == copy.table;
        let name = if is_copy { &table.table } else { name };
        catalog.table(if beside { &table.database } else { database }, name)
    };
    for key in keys {
        // A table that does not exist yet is checked when it is created.
        let (Some(child), Some(parent)) = (find(&key.child), find(&key.parent)) else { continue };
        let (columns, parent_columns) = key.columns.iter().cloned().unzip();
        let (parent_database, parent_table) = key.parent.clone();
        let (name, on_delete, on_update) = (key.name.clone(), Restrict, Restrict);
        let declared = details::ForeignKey {
            name,
            columns,
            parent_database,
            parent_table,
            parent_columns,
            on_delete,
            on_update,
        };
        if !declared.is_colocated(child, parent) {
            return Err(SqlError::not_supported(
                format!(
                    "foreign key '{}' of table '{}' may reference rows of '{}' on other shards, \
                     so it cannot be enforced",
                    key.name, child.name, parent.name
                ),
                "finish the upgrade with `shardline cluster finalize`, or COLOCATE the tables",
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_become_keys() {
        let row = |values: [&str; 7]| values.map(|value| Some(value.to_owned())).to_vec();
        let rows = vec![
            row(["f", "d", "c", "d", "p", "a", "x"]),
            row(["f", "d", "c", "d", "p", "b", "y"]),
            row(["g", "d", "c", "d", "q", "b", "y"]),
        ];
        let keys = keys(rows);
        assert_eq!(keys.len(), 2);
        assert_eq!(keys[0].columns.len(), 2);
        assert_eq!(keys[1].parent, ("d".to_owned(), "q".to_owned()));
    }
}
