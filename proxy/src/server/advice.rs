//! Shard key advisor. Replans a table's observed statements against hypothetical catalogs, each of
//! which shards the table by one candidate column.

use crate::session::statements::show::plan_alone;
use shardline_ddl::statement::admin::check_reshard;
use shardline_error::SqlError;
use shardline_model::{
    catalog::{Catalog, Table},
    change::{Change, ChangeError},
    key::KeyType,
    placement::Placement,
    table_definition::{ColocateWith, ShardingFunction, TableDefinition, TableSharding},
};
use shardline_router::{
    clause::{self, of_table::clause_of},
    plan::{Plan, TableName},
    privileges::PrivilegeRequirement,
    router::{Router, RouterConfig, Scratch},
    view::SessionView,
};
use shardline_stats::DigestStat;
use std::sync::Arc;

/// Maximum number of digests to replan; the most frequently called come first.
const DIGESTS_MAX: usize = 200;
/// Maximum number of candidate columns.
const COLUMNS_MAX: usize = 64;
/// Maximum number of tables tried as colocation partners.
const NEIGHBOURS_MAX: usize = 8;

/// The evaluation of one column as a candidate shard key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardKeyCandidate {
    /// The column name.
    pub column: String,
    /// The sharding clause.
    pub clause: String,
    /// Total calls of the table's statements.
    pub calls: u64,
    /// Calls that would be routed to a single shard.
    pub on_one_shard: u64,
    /// Why the table cannot be sharded this way as it is; `None` if it can.
    pub problem: Option<String>,
}

/// An observed statement, with a sample value in place of each placeholder.
struct SampleStatement<'a> {
    database: Option<&'a str>,
    sql: String,
    calls: u64,
}

/// Plans against one catalog. It has its own router, so hypothetical plans are never shared.
struct Planner {
    router: Router,
    catalog: Arc<Catalog>,
    scratch: Scratch,
}

impl Planner {
    fn new(catalog: Catalog) -> Self {
        let router = Router::new(RouterConfig::default());
        Self { router, catalog: Arc::new(catalog), scratch: Scratch::new() }
    }

    /// Returns a statement's plan and the privileges it needs.
    fn plan(&mut self, seen: &SampleStatement<'_>) -> Option<(Plan, Vec<PrivilegeRequirement>)> {
        let view = SessionView { database: seen.database, ..SessionView::default() };
        let sql = seen.sql.as_bytes();
        let template = self.router.prepare(sql, &view, &self.catalog, &mut self.scratch).ok();
        let template = template.filter(|template| template.rewrite().is_none())?;
        let literals = self.scratch.literals();
        let plan = plan_alone(&template, sql, literals, &self.catalog, &Default::default()).ok()?;
        Some((plan, template.needs(sql, &view, &self.catalog).to_vec()))
    }

    /// Whether a statement reads or writes rows of a table.
    fn is_about(&mut self, seen: &SampleStatement<'_>, table: &Table) -> bool {
        let is_it = |need: &PrivilegeRequirement| {
            matches!(need, PrivilegeRequirement::Table { name, .. }
                if name.database == table.database && name.table == table.name)
        };
        self.plan(seen).is_some_and(|(plan, needs)| {
            !matches!(plan, Plan::Ddl(_) | Plan::Session(_)) && needs.iter().any(is_it)
        })
    }

    fn is_on_one_shard(&mut self, seen: &SampleStatement<'_>) -> bool {
        match self.plan(seen) {
            Some((Plan::Single(_), _)) => true,
            Some((Plan::Write(write), _)) => write.alone().is_some(),
            Some((Plan::Scatter(scatter), _)) => scatter.parts.len() <= 1,
            Some(_) | None => false,
        }
    }
}

/// Replaces a digest's placeholders with sample values. `text` is the value for strings.
fn with_values(digest: &str, text: &str) -> String {
    let mut out = String::with_capacity(digest.len() + 16);
    let mut rest = digest;
    while let Some(at) = rest.find(['?', '`', '"']) {
        out.push_str(&rest[..at]);
        let found = &rest[at..];
        let quote = found.chars().next().filter(|first| *first != '?');
        if let Some(quote) = quote {
            // A quoted identifier.
            let end = found[1..].find(quote).map_or(found.len(), |end| end + 2);
            out.push_str(&found[..end]);
            rest = &found[end..];
            continue;
        }
        let (value, length) = match (out.as_bytes(), found.as_bytes().get(1)) {
            ([.., b'x', b'\''], _) => ("01", 1),
            ([.., b'b', b'\''], _) => ("1", 1),
            ([.., b'\''], _) => (text, 1),
            (_, Some(b'd')) => ("1.5", 2),
            (_, Some(b'f')) => ("1e0", 2),
            (_, Some(b'p')) => ("1", 2),
            _ => ("1", 1),
        };
        out.push_str(value);
        rest = &found[length..];
    }
    out + rest
}

/// Returns the hypothetical catalog, its sharding clause, and any obstacle to resharding.
fn trial_catalog(
    catalog: &Catalog,
    table: &Table,
    column: &str,
    beside: Option<&Table>,
) -> Result<(Catalog, String, Option<String>), ChangeError> {
    let mut trial = catalog.clone();
    let (database, name) = (table.database.clone(), table.name.clone());
    trial.apply(&Change::DropTable { database: database.clone(), name: name.clone() })?;
    let definition = TableDefinition {
        database,
        name,
        columns: table.columns.clone(),
        unique_keys: table.unique_keys.clone(),
        auto_increment: table.auto_increment,
        view: None,
        definer: None,
    };
    let colocate = beside.map(|beside| ColocateWith {
        database: beside.database.clone(),
        table: beside.name.clone(),
    });
    let (columns, function) = (vec![column.to_owned()], ShardingFunction::Hash);
    let sharding = TableSharding::Sharded { columns, function, colocate };
    trial.apply(&Change::CreateTable { table: definition, sharding })?;
    let made = trial.table(&table.database, &table.name);
    let Some(made) = made.and_then(|made| clause_of(made, &trial)) else {
        return Ok((trial, String::new(), None));
    };
    let name = TableName { database: table.database.clone(), table: table.name.clone() };
    let refused = check_reshard(catalog, &name, &made).err();
    let problem = refused.map(|error| String::from_utf8_lossy(&error.message).into_owned());
    Ok((trial, clause::render(&made, &table.database), problem))
}

/// Returns one table from each hash colocation group whose key is compatible with `key_type`.
fn colocation_partners<'a>(
    catalog: &'a Catalog,
    table: &Table,
    key_type: &KeyType,
) -> Vec<&'a Arc<Table>> {
    let groups = catalog.groups.values().filter(|group| {
        matches!(group.placement, Placement::Hash(_))
            && matches!(&group.key_types[..], [one] if one.colocates_with(key_type))
    });
    let member = |group: &shardline_model::catalog::ColocationGroup| {
        let id = group.id;
        let is_in = |other: &&Arc<Table>| {
            other.id != table.id && other.sharding().is_some_and(|sharding| sharding.group == id)
        };
        catalog.tables().filter(is_in).min_by_key(|other| other.id)
    };
    groups.filter_map(|group| member(group)).take(NEIGHBOURS_MAX).collect()
}

/// Returns the best result for each eligible column, standalone or colocated with another table.
pub(crate) fn evaluate_shard_keys(
    catalog: &Catalog,
    table: &Table,
    mut digests: Vec<DigestStat>,
) -> Result<Vec<ShardKeyCandidate>, SqlError> {
    if table.is_view() {
        return Err(SqlError::is_a_view(&table.database, &table.name));
    }
    digests.sort_by_key(|digest| std::cmp::Reverse(digest.calls));
    let mut now = Planner::new(catalog.clone());
    let seen_as = |digest: &'_ DigestStat, text: &str| with_values(&digest.text, text);
    let is_about = |digest: &DigestStat| {
        let (database, sql) = (digest.database.as_deref(), seen_as(digest, "1"));
        now.is_about(&SampleStatement { database, sql, calls: digest.calls }, table)
    };
    digests.retain(is_about);
    digests.truncate(DIGESTS_MAX);
    let calls = digests.iter().map(|digest| digest.calls).sum();
    let mut trials = Vec::new();
    for column in table.columns.iter().take(COLUMNS_MAX) {
        let Ok(key_type) = KeyType::of_column(column) else { continue };
        // The sample literal must be a valid value of the column's type.
        let text = if matches!(key_type, KeyType::Date | KeyType::DateTime { .. }) {
            "2000-01-01"
        } else {
            "1"
        };
        let seen: Vec<SampleStatement<'_>> = digests
            .iter()
            .map(|digest| {
                let (database, sql) = (digest.database.as_deref(), seen_as(digest, text));
                SampleStatement { database, sql, calls: digest.calls }
            })
            .collect();
        let others = colocation_partners(catalog, table, &key_type);
        let alone_first = std::iter::once(None).chain(others.into_iter().map(|one| Some(&**one)));
        let mut best: Option<ShardKeyCandidate> = None;
        for beside in alone_first {
            if best.as_ref().is_some_and(|best| best.on_one_shard == calls) {
                break;
            }
            // Fails if, for example, a unique key does not include the column.
            let Ok((trial, clause, problem)) = trial_catalog(catalog, table, &column.name, beside)
            else {
                continue;
            };
            let mut planner = Planner::new(trial);
            let on_one = seen.iter().filter(|seen| planner.is_on_one_shard(seen));
            let on_one_shard = on_one.map(|seen| seen.calls).sum();
            if best.as_ref().is_none_or(|best| on_one_shard > best.on_one_shard) {
                let column = column.name.clone();
                best = Some(ShardKeyCandidate { column, clause, calls, on_one_shard, problem });
            }
        }
        trials.extend(best);
    }
    Ok(trials)
}

#[cfg(test)]
mod tests {
    use super::with_values;

    #[test]
    fn marks_become_values() {
        let digest =
            "SELECT `a?` , x'?' FROM t WHERE a = ? AND b = '?' AND c IN (?p, ?d, ?f) AND d = b'?'";
        let sql = "SELECT `a?` , x'01' FROM t WHERE a = 1 AND b = 'x' AND c IN (1, 1.5, 1e0) AND d = b'1'";
        assert_eq!(with_values(digest, "x"), sql);
    }
}
