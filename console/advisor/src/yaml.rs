//! Writes a proposal as a `cluster.yaml`. Names from the input appear only as YAML strings, never
//! in comments.

use crate::advice::{Placement, TableAdvice};
use shardline_config::{file::API_VERSION, notation::scalar};

/// The first line of every proposal.
pub const YAML_HEAD: &str =
    "# Proposed by `shardline advise`. Tables without a rule are single tables.";

/// Renders the rules for `tables`, which are sorted by database.
pub(crate) fn render(tables: &[TableAdvice], shards: u32) -> String {
    let mut text = format!("{YAML_HEAD}\napiVersion: {API_VERSION}\nshards: {shards}\n");
    let mut ruled: Vec<_> = tables.iter().filter(|it| it.placement != Placement::Single).collect();
    // Each colocation group stands together, after the table that the others name.
    ruled.sort_by_key(|it| {
        let leader = it.colocate.as_ref().unwrap_or(&it.table);
        (&it.database, it.placement, leader, it.colocate.is_some())
    });
    if !ruled.is_empty() {
        text.push_str("databases:\n");
    }
    for database in ruled.chunk_by(|left, right| left.database == right.database) {
        text += &format!("  {}:\n", scalar(&database[0].database));
        if database[0].database != "*" {
            // The dump creates the database, with its own character set.
            text.push_str("    create: false\n");
        }
        text.push_str("    tables:\n");
        for table in database {
            let (name, reason) = (scalar(&table.table), table.reason.text());
            text += &format!("      {name}: {{{}}} # {reason}\n", rule(table));
        }
    }
    text
}

fn rule(table: &TableAdvice) -> String {
    let Some(key) = &table.shard_key else { return "broadcast: true".to_owned() };
    let shard_by = scalar(&format!("hash({key})"));
    match &table.colocate {
        Some(other) => format!("shard_by: {shard_by}, colocate: {}", scalar(other)),
        None => format!("shard_by: {shard_by}"),
    }
}
