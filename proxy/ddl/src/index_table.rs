//! The SQL that creates and backfills the table of a global index.

use shardline_model::{
    catalog::{Catalog, Column, Table, TableKind},
    global_index::GlobalIndex,
    predicate,
    schema::SchemaFill,
    sql::{quote_identifier, quote_qualified},
};

/// The LIMIT of a backfill's query. Open schema changes store it, so it may not be raised.
pub const PAGE: usize = 500;

/// Returns the definition of an index table's column.
pub fn column_sql(column: &Column) -> String {
    let collation = column.collation.as_ref().map(|name| format!(" COLLATE {name}"));
    // Without a default, a server may give a TIMESTAMP column ON UPDATE.
    let rest = match (column.nullable, column.column_type.starts_with("timestamp")) {
        (true, _) => "NULL",
        (false, true) => "NOT NULL DEFAULT '2000-01-01 12:00:00'",
        (false, false) => "NOT NULL",
    };
    let name = quote_identifier(&column.name);
    format!("{name} {}{} {rest}", column.column_type, collation.unwrap_or_default())
}

/// Returns the CREATE TABLE for an index of `table`; `None` if that lacks one of its columns.
pub fn create_sql(name: &str, table: &Table, index: &GlobalIndex) -> Option<String> {
    let columns: Vec<String> = index.entry(table, "")?.iter().map(|it| column_sql(&it.0)).collect();
    let key: Vec<String> = index.primary_key().iter().map(|name| quote_identifier(name)).collect();
    let name = quote_qualified(&table.database, name);
    Some(format!(
        "CREATE TABLE {name} ({}, PRIMARY KEY ({})) ENGINE=InnoDB",
        columns.join(", "),
        key.join(", ")
    ))
}

/// Returns the backfill of an index of `table`, whose own table is `own`.
pub fn fill(
    catalog: &Catalog,
    table: &Table,
    own: &Table,
    index: &GlobalIndex,
) -> Option<SchemaFill> {
    let (types, entry) = (own.key_types().ok()?, index.entry(table, "")?);
    let keys: Vec<String> = entry.iter().take(types.len()).map(|it| it.1.clone()).collect();
    let owner = predicate::owner_sql(&own.group(catalog)?.placement, &types, &keys);
    let values: Vec<String> =
        entry.iter().map(|(column, value)| literal_sql(column, value)).collect();
    let names: Vec<String> =
        entry.iter().map(|(column, _)| quote_identifier(&column.name)).collect();
    let equal = names.iter().zip(&values).take(index.keyed_column_count());
    let equal: Vec<String> = equal.map(|(name, value)| format!("'{name}=',{value}")).collect();
    let order: Vec<String> =
        table.primary_key().iter().map(|name| quote_identifier(name)).collect();
    let last = values.get(index.columns.len()..index.columns.len() + order.len())?;
    let present =
        index.columns.iter().map(|name| format!("{} IS NOT NULL", quote_identifier(name)));
    let rows = format!(
        "SELECT {owner},CONCAT('(',{},')'),CONCAT('(',{},')'),CONCAT('(',{},')') FROM {} FORCE INDEX (PRIMARY) \
         WHERE {} AND ({{after}}) ORDER BY {} LIMIT {PAGE} LOCK IN SHARE MODE",
        values.join(",',',"),
        last.join(",',',"),
        equal.join(",' AND ',"),
        quote_qualified(&table.database, &table.name),
        present.collect::<Vec<_>>().join(" AND "),
        order.join(","),
    );
    let from = match &table.kind {
        TableKind::Sharded(_) => table.group(catalog)?.placement.shards(),
        TableKind::Single { shard } => [*shard].into(),
        TableKind::Broadcast => catalog.open_shards().into_iter().take(1).collect(),
    };
    let name = quote_qualified(&own.database, &own.name);
    Some(SchemaFill {
        from,
        rows,
        order: format!("({})", order.join(",")),
        insert: format!("INSERT INTO {name} ({}) VALUES ", names.join(",")),
        delete: format!("DELETE FROM {name} WHERE "),
        key: index.name.clone(),
    })
}

/// Returns an SQL expression that renders a value of the column's type as an SQL literal.
fn literal_sql(column: &Column, value: &str) -> String {
    let literal = match column.type_name() {
        "binary" | "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" => {
            format!("'x''',HEX({value}),''''")
        }
        "char" | "varchar" | "tinytext" | "text" | "mediumtext" | "longtext" => {
            let charset = column
                .collation
                .as_deref()
                .and_then(|it| it.split('_').next())
                .unwrap_or("utf8mb4");
            format!("'_{charset} x''',HEX(CONVERT({value} USING {charset})),''''")
        }
        "date" | "datetime" | "time" | "timestamp" | "uuid" | "inet4" | "inet6" => {
            format!("'''',{value},''''")
        }
        "enum" | "set" | "bit" => format!("CAST({value} AS UNSIGNED)"),
        "float" | "double" => format!("{value}*1e0"),
        _ => value.to_owned(),
    };
    if column.nullable { format!("IFNULL(CONCAT({literal}),'NULL')") } else { literal }
}
