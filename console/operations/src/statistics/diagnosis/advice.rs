//! Advice on one statement, from its tokens and its plan. No I/O.

use crate::statistics::live::{DigestView, PlanView, ServerPlanView};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_model::{
    catalog::{Catalog, Table},
    sql::{quote_identifier, quote_qualified},
};
use shardline_router::{
    lexer::{Lexer, SqlMode, TokenKind},
    named_tables::NamedTables,
    view::SessionView,
};

/// A full scan of fewer rows needs no index.
const SCANNED_ROWS_MIN: u64 = 1_000;
const INDEX_COLUMNS_MAX: usize = 3;

/// The kind of a piece of advice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AdviceKind {
    /// The shards scan the whole table.
    MissingIndex,
    /// A global index would find the shards that have matching rows.
    GlobalIndex,
    /// The statement does not name the shard key.
    ShardKey,
    /// The statement copies a whole table to a compute node.
    TableCopy,
}

/// One way to make a statement cheaper.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StatementAdvice {
    /// The kind of advice.
    pub kind: AdviceKind,
    /// The table's database.
    pub database: String,
    /// The table that it concerns.
    pub table: String,
    /// The finding and the remedy.
    pub text: String,
    /// The statement or command to run, if there is one.
    pub command: Option<String>,
}

fn cell<'a>(plan: &ServerPlanView, row: &'a [Option<String>], column: &str) -> Option<&'a str> {
    row.get(plan.columns.iter().position(|name| name.eq_ignore_ascii_case(column))?)?.as_deref()
}

fn rows_of(plan: &ServerPlanView, row: &[Option<String>]) -> Option<u64> {
    cell(plan, row, "rows")?.parse().ok()
}

/// Adds up the shards' estimates. Within one SELECT, each table is read once per row before it.
pub(super) fn rows_examined(plan: &PlanView) -> Option<u64> {
    let mut total = None;
    for server in &plan.servers {
        let (mut select, mut product) = (None, 1_u64);
        for (row, rows) in server.rows.iter().filter_map(|row| Some((row, rows_of(server, row)?))) {
            let is_same = std::mem::replace(&mut select, cell(server, row, "id")) == select;
            product = if is_same { product.saturating_mul(rows) } else { rows };
            total = Some(product.saturating_add(total.unwrap_or(0)));
        }
    }
    total
}

/// Returns the table's columns that the conditions compare with a value: by equality, then by range.
fn compared_columns<'t>(sql: &str, table: &'t Table) -> (Vec<&'t str>, Vec<&'t str>) {
    use TokenKind::{Equal, Greater, GreaterEqual, Less, LessEqual};
    let (mut equal, mut ranged) = (Vec::new(), Vec::new());
    let Ok(tokens) = Lexer::tokenize(sql.as_bytes(), SqlMode::default()) else {
        return (equal, ranged);
    };
    for at in (0..tokens.len()).skip_while(|at| !tokens.is_keyword(*at, "WHERE")) {
        let column = tokens
            .identifier(at)
            .and_then(|it| table.columns.iter().find(|one| one.name.eq_ignore_ascii_case(&it)));
        let Some(name) = column
            .map(|it| it.name.as_str())
            .filter(|it| !equal.contains(it) && !ranged.contains(it))
        else {
            continue;
        };
        let has_value = tokens.kind(at + 2).is_some_and(TokenKind::is_literal);
        match tokens.kind(at + 1) {
            Some(Equal) if has_value => equal.push(name),
            Some(Less | LessEqual | Greater | GreaterEqual) if has_value => ranged.push(name),
            _ if tokens.is_keyword(at + 1, "IN") => equal.push(name),
            _ if tokens.is_keyword(at + 1, "BETWEEN") => ranged.push(name),
            _ => {}
        }
    }
    (equal, ranged)
}

/// Whether a shard scans all rows of `table` although no index could be used.
fn is_scanned(plan: &PlanView, table: &Table, is_only_table: bool) -> bool {
    plan.servers.iter().any(|server| {
        server.rows.iter().any(|row| {
            (is_only_table || cell(server, row, "table") == Some(&table.name))
                && matches!(cell(server, row, "type"), Some("ALL" | "index"))
                && cell(server, row, "possible_keys").is_none()
                && rows_of(server, row).is_some_and(|rows| rows >= SCANNED_ROWS_MIN)
        })
    })
}

/// Advises on a statement whose plan reaches `shards` shards.
pub(super) fn advise(
    sql: &str,
    digest: &DigestView,
    (plan, shards): (&PlanView, usize),
    catalog: &Catalog,
) -> Vec<StatementAdvice> {
    let view = SessionView { database: digest.database.as_deref(), ..SessionView::default() };
    let names = NamedTables::of(sql.as_bytes(), &view).unwrap_or_default().tables;
    let mut tables =
        Vec::from_iter(names.iter().filter_map(|it| catalog.table(&it.database, &it.table)));
    tables.sort_by_key(|table| table.id);
    tables.dedup_by_key(|table| table.id);
    let mut all = Vec::new();
    for table in &tables {
        let (name, quoted) = (&table.name, quote_qualified(&table.database, &table.name));
        let mut add = |kind, text, command| {
            all.push(StatementAdvice {
                kind,
                database: table.database.clone(),
                table: name.clone(),
                text,
                command,
            });
        };
        let (equal, ranged) = compared_columns(sql, table);
        let indexed = equal
            .iter()
            .chain(ranged.first())
            .take(INDEX_COLUMNS_MAX)
            .map(|it| quote_identifier(it));
        let indexed = Vec::from_iter(indexed).join(", ");
        if !indexed.is_empty() && is_scanned(plan, table, tables.len() == 1) {
            let text = format!("The shards scan all of {name}, because no index covers {indexed}.");
            add(
                AdviceKind::MissingIndex,
                text,
                Some(format!("ALTER TABLE {quoted} ADD INDEX ({indexed})")),
            );
        }
        let key = table.key_column_names();
        if shards < 2 || key.is_empty() || key.iter().all(|column| equal.contains(column)) {
            continue;
        }
        let has_index = |column: &&&str| {
            catalog
                .global_indexes_of(table.id)
                .any(|it| it.columns.first().is_some_and(|first| first == **column))
        };
        if let Some(column) = equal.first().filter(|_| !equal.iter().any(|it| has_index(&it))) {
            let text = format!(
                "The statement runs on all shards. If few rows of {name} match {column}, a global index finds their shards."
            );
            let (index, column) =
                (quote_identifier(&format!("by_{column}")), quote_identifier(column));
            add(
                AdviceKind::GlobalIndex,
                text,
                Some(format!("CREATE INDEX {index} ON {quoted} ({column}) GLOBAL")),
            );
        }
        let text = format!(
            "No condition names the shard key of {name} ({}). Add one, or compare other shard keys.",
            key.join(", ")
        );
        let command = format!(
            "shardline table keys '{}'",
            format!("{}.{name}", table.database).replace('\'', "'\\''")
        );
        add(AdviceKind::ShardKey, text, Some(command));
        if digest.table_copies > 0 && equal.is_empty() && ranged.is_empty() {
            let text = format!(
                "The statement copies a whole table, probably {name}, to one server. Narrow it with a condition, or colocate the tables."
            );
            add(AdviceKind::TableCopy, text, None);
        }
    }
    all
}
