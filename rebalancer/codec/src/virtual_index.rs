//! Indexes on expressions that depend on the time zone, such as a virtual `DATE(timestamp)`. Their
//! entries have the values of the writing session. A write in another zone does not find them.

use crate::{definition::TableSchema, generated::ZONE_FUNCTIONS};
use shardline_binlog::undo::Generated;
use shardline_model::sql::quote_identifier;
use shardline_syntax::ddl::{Element, ShownTable};

/// Such an index.
#[derive(Clone, Debug)]
pub struct VirtualIndex {
    /// Its name.
    pub name: String,
    /// The quoted column or the expression of each part.
    pub parts: Vec<String>,
}

/// Returns those of a table.
pub fn zone_dependent_indexes(table: &TableSchema) -> Vec<VirtualIndex> {
    let reads = |expression: &str, columns: &[String]| {
        let mut names = columns.iter().map(String::as_str).chain(ZONE_FUNCTIONS);
        names.any(|name| expression.contains(name))
    };
    let timestamps = table.columns.iter().filter(|it| it.data_type == "timestamp");
    let mut local = Vec::from_iter(timestamps.map(|it| quote_identifier(&it.name)));
    let mut computed = Vec::new();
    for column in table.columns.iter().filter(|it| it.generated == Generated::Virtual) {
        if column.data_type == "timestamp" || reads(&column.expression, &local) {
            local.push(quote_identifier(&column.name));
            computed.push(&column.name);
        }
    }

    let shown = ShownTable::parse(&table.create);
    let indexes = shown.elements.iter().filter_map(Element::index).filter_map(|index| {
        let mut expressions = index.expressions.iter().map(|span| &table.create[span.clone()]);
        let is_local = index.columns().any(|name| computed.contains(&name))
            || expressions.clone().any(|it| reads(it, &local));
        let parts = index.columns().map(|name| match name.as_str() {
            "" => expressions.next().unwrap_or_default().to_owned(),
            name => quote_identifier(name),
        });
        is_local.then(|| VirtualIndex { name: index.name.clone(), parts: parts.collect() })
    });
    indexes.collect()
}
