//! Indexes on expressions that depend on the time zone, such as a virtual `DATE(timestamp)`. Their
//! entries have the values of the writing session. A write in another zone does not find them.

use crate::{
    definition::{ColumnSchema, TableSchema},
    generated::ZONE_FUNCTIONS,
};
use shardline_binlog::undo::Generated;
use shardline_model::{generated::reads_value, sql::quote_identifier};
use shardline_syntax::ddl::{Element, ShownTable};

/// The longest chain of virtual columns that is followed.
const DEPTH_MAX: usize = 8;

/// Such an index.
#[derive(Clone, Debug)]
pub struct VirtualIndex {
    /// Its name.
    pub name: String,
    /// The quoted column or the expression of each part.
    pub parts: Vec<String>,
}

/// Whether an expression reads a `TIMESTAMP` or the zone, also through `depth` generated columns.
fn reads_zone(table: &TableSchema, expression: &str, depth: usize) -> bool {
    let mut read = table.columns.iter().filter(|it| reads_value(expression, &it.name));
    ZONE_FUNCTIONS.iter().any(|name| expression.contains(name))
        || read.any(|it| {
            it.data_type == "timestamp"
                || (depth > 0
                    && it.generated == Generated::Virtual
                    && reads_zone(table, &it.expression, depth - 1))
        })
}

/// Returns the generated columns of one kind that depend on the time zone.
pub fn zone_dependent_columns(table: &TableSchema, kind: Generated) -> Vec<&ColumnSchema> {
    let columns = table.columns.iter().filter(|it| it.generated == kind);
    columns
        .filter(|it| it.data_type == "timestamp" || reads_zone(table, &it.expression, DEPTH_MAX))
        .collect()
}

/// Returns the indexes on those that are virtual, and on such expressions.
pub fn zone_dependent_indexes(table: &TableSchema) -> Vec<VirtualIndex> {
    let computed = zone_dependent_columns(table, Generated::Virtual);
    let shown = ShownTable::parse(&table.create);
    let indexes = shown.elements.iter().filter_map(Element::index).filter_map(|index| {
        let mut expressions = index.expressions.iter().map(|span| &table.create[span.clone()]);
        let is_local = index.columns().any(|name| computed.iter().any(|it| it.name == *name))
            || expressions.clone().any(|it| reads_zone(table, it, DEPTH_MAX));
        let parts = index.columns().map(|name| match name.as_str() {
            "" => expressions.next().unwrap_or_default().to_owned(),
            name => quote_identifier(name),
        });
        is_local.then(|| VirtualIndex { name: index.name.clone(), parts: parts.collect() })
    });
    indexes.collect()
}
