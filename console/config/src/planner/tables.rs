//! Plans the resharding of existing tables that do not match their rule. Rules apply only to tables
//! created later, so existing tables need separate steps, which move rows.

use super::full_name;
use crate::step::{ApplyMode, Step, StepKind};
use shardline_model::{
    catalog::{Catalog, Table, TableKind, TableRule},
    placement::Placement,
    rule::matches,
    sql::quote_identifier,
};
use shardline_router::{
    clause::of_table::clause_text,
    plan::{ShardingClause, TableName},
    rule::parse,
};
use std::collections::HashMap;

type Rule<'a> = (&'a TableRule, ShardingClause);

pub(super) fn plan(
    catalog: &Catalog,
    rules: &[TableRule],
    steps: &mut Vec<Step>,
) -> Result<(), String> {
    let mut exact: HashMap<(&str, &str), Rule<'_>> = HashMap::new();
    let mut patterns: Vec<Rule<'_>> = Vec::new();
    for rule in rules {
        let clause = parse(&rule.clause).map_err(|refusal| {
            format!("invalid rule for {}.{}: {}", rule.database, rule.table, refusal.reason)
        })?;
        match rule.database.contains('*') || rule.table.contains('*') {
            true => patterns.push((rule, clause)),
            false => {
                exact.entry((&rule.database, &rule.table)).or_insert((rule, clause));
            }
        }
    }
    for table in catalog.tables().filter(|table| is_at_rest(catalog, table)) {
        let fits = |(rule, _): &&Rule<'_>| {
            matches(&rule.database, &table.database) && matches(&rule.table, &table.name)
        };
        let rule = exact.get(&(table.database.as_str(), table.name.as_str()));
        let Some((rule, clause)) = rule.or_else(|| patterns.iter().find(fits)) else { continue };
        if !matches_clause(catalog, table, clause) {
            steps.push(step(catalog, table, rule));
        }
    }
    Ok(())
}

/// Returns a rule for each table whose sharding was declared in DDL: it has no rule of its own, and
/// would be created differently without one.
pub(crate) fn implied_rules(catalog: &Catalog) -> Vec<TableRule> {
    let implied = |table: &Table| {
        let fits = |rule: &&TableRule| {
            matches(&rule.database, &table.database) && matches(&rule.table, &table.name)
        };
        let home = catalog.databases.get(&table.database)?.home;
        let is_covered = match catalog.rules.iter().find(fits) {
            Some(rule) => {
                (&rule.database, &rule.table) == (&table.database, &table.name)
                    || follows_rule(catalog, table, rule)
            }
            None => table.kind == TableKind::Single { shard: home },
        };
        if is_covered
            || !is_at_rest(catalog, table)
            || table.database.contains('*')
            || table.name.contains('*')
        {
            return None;
        }
        let clause = match &table.kind {
            TableKind::Single { shard } => {
                format!("SINGLE ON {}", quote_identifier(&catalog.shard_name(*shard)))
            }
            TableKind::Sharded(_) | TableKind::Broadcast => clause_text(table, catalog)?,
        };
        Some(TableRule { database: table.database.clone(), table: table.name.clone(), clause })
    };
    catalog.tables().filter_map(|table| implied(table)).collect()
}

/// Returns whether a table is sharded as its rule says, and is not being resharded.
pub(super) fn follows_rule(catalog: &Catalog, table: &Table, rule: &TableRule) -> bool {
    is_at_rest(catalog, table)
        && parse(&rule.clause).is_ok_and(|clause| matches_clause(catalog, table, &clause))
}

/// Returns whether a table is not a view, not a global index and not being resharded.
fn is_at_rest(catalog: &Catalog, table: &Table) -> bool {
    !table.is_view()
        && !catalog.is_global_index(table.id)
        && !catalog.reshards.values().any(|reshard| reshard.table == table.id)
}

fn step(catalog: &Catalog, table: &Table, rule: &TableRule) -> Step {
    let now = shardline_router::clause::of_table::readable_clause(table, catalog)
        .unwrap_or_else(|| "SINGLE".to_owned());
    let command = format!(
        "ALTER TABLE {}.{} {} ASYNC",
        quote_identifier(&table.database),
        quote_identifier(&table.name),
        rule.clause
    );
    let name = full_name(&table.database, &table.name);
    Step::new(StepKind::Table, name, Some(now), Some(rule.clause.clone())).by(
        ApplyMode::Move,
        command,
        "reversible until the job is finished: shardline rebalance rollback",
    )
}

/// Returns whether a table is sharded as `clause` specifies. Unit ownership is ignored: a rule sets
/// only the initial placement, and rebalancing changes it.
fn matches_clause(catalog: &Catalog, table: &Table, clause: &ShardingClause) -> bool {
    let method = |placement: &Placement| match placement {
        Placement::Hash(_) => "hash",
        Placement::Range(_) => "range",
        Placement::List(_) => "list",
    };
    let spread = |wanted: &str, columns: &[String], colocate: Option<&TableName>| {
        let Some(group) = table.group(catalog) else { return false };
        let own = table.key_column_names();
        let same_columns = own.len() == columns.len()
            && own.iter().zip(columns).all(|(own, wanted)| own.eq_ignore_ascii_case(wanted));
        let other = colocate.and_then(|other| {
            let database =
                if other.database.is_empty() { &table.database } else { &other.database };
            catalog.table(database, &other.table)
        });
        let together = other.and_then(|other| other.group(catalog));
        method(&group.placement) == wanted
            && same_columns
            && (other.is_none() || together.is_some_and(|together| together.id == group.id))
    };
    match clause {
        ShardingClause::Broadcast => table.kind == TableKind::Broadcast,
        ShardingClause::Single { shard } => match &table.kind {
            TableKind::Single { shard: own } => shard.as_ref().is_none_or(|name| {
                catalog.shard_named(name).is_some_and(|wanted| wanted.id == *own)
            }),
            TableKind::Sharded(_) | TableKind::Broadcast => false,
        },
        ShardingClause::Hash { columns, colocate } => spread("hash", columns, colocate.as_ref()),
        ShardingClause::Range { columns, colocate, .. } => {
            spread("range", columns, colocate.as_ref())
        }
        ShardingClause::List { columns, colocate, .. } => {
            spread("list", columns, colocate.as_ref())
        }
    }
}
