//! Exports the catalog as a `cluster.yaml`. Planning the export against the same catalog yields no
//! steps. Passwords are omitted by default; an account declared without one keeps its own.

use crate::{
    SharedSettings,
    file::API_VERSION,
    notation::{address, lines, quoted, scalar},
    password_hash::PasswordHash,
    planner::implied_rules,
    records,
    rotation::Rotations,
    step::StepKind,
};
use shardline_model::{
    catalog::{Catalog, TableRule, User},
    key::Literal,
    privileges,
    roles::{LoginPolicy, Requirement},
};
use shardline_router::{
    clause::literal_value,
    plan::{ListClauseUnit, RangeClauseUnit, ShardingClause, TableName},
    rule,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
};

/// Comment on the first line of an export.
const HEAD: &str =
    "# Exported from the catalog. Passwords are omitted: existing accounts keep theirs.";

/// Comment on the first line of an export with secrets.
const HEAD_WITH_SECRETS: &str =
    "# Exported from the catalog, with password hashes and receiver URLs. Keep it secret.";

/// How much an export contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Extent {
    /// What was declared as configuration. The history stores this.
    Declared,
    /// Also the sharding that was declared in DDL, and the replicas on this machine.
    Complete,
    /// Also password hashes and the URLs of receivers.
    WithSecrets,
}

/// Renders the catalog as YAML. If `local`, the shards are exported as a count, not by address.
///
/// # Errors
/// A sharding rule cannot be expressed in `cluster.yaml`.
pub fn text(catalog: &Catalog, local: bool, extent: Extent) -> Result<String, String> {
    let secrets = extent == Extent::WithSecrets;
    let head = if secrets { HEAD_WITH_SECRETS } else { HEAD };
    let mut text = format!("{head}\napiVersion: {API_VERSION}\n");
    let mut line = |line: String| {
        text.push_str(&line);
        text.push('\n');
    };
    if !catalog.cluster.is_empty() {
        line(format!("cluster: {}", scalar(&catalog.cluster)));
    }
    match local {
        true => line(format!("shards: {}", catalog.data_shard_count())),
        false => shards(catalog, &mut line),
    }
    let mut implied = Vec::new();
    if extent >= Extent::Complete {
        let with_replicas =
            catalog.shards.values().filter(|shard| local && !shard.replicas.is_empty());
        let counts = Vec::from_iter(
            with_replicas.map(|it| format!("{}: {}", scalar(&it.name), it.replicas.len())),
        );
        if !counts.is_empty() {
            line(format!("local:\n  replicas_of: {{{}}}", counts.join(", ")));
        }
        implied = implied_rules(catalog);
        implied.retain(|rule| {
            let checked = entry(&rule.clause).map_err(|why| {
                format!("# Not exported: the sharding of {:?}: {why:?}", rule.table)
            });
            checked.map_err(&mut line).is_ok()
        });
        if !implied.is_empty() || !catalog.rules.is_empty() {
            line("exported: true".to_owned());
        }
    }
    databases(catalog, &implied, &mut line)?;
    if !catalog.users.is_empty() {
        line("users:".to_owned());
        for (name, user) in &catalog.users {
            line(format!("  {}: {{{}}}", scalar(name), account(user, secrets)));
        }
    }
    let shared = SharedSettings::of(catalog).texts();
    for (kind, section) in [(StepKind::Limit, "limits"), (StepKind::Setting, "settings")] {
        let mut its = shared.iter().filter(|((one, _), _)| *one == kind).peekable();
        if its.peek().is_some() {
            line(format!("{section}:"));
        }
        // Values are numbers, booleans, keywords or certificates; only certificates need quotes.
        let value = |text: &str| if text.contains('\n') { quoted(text) } else { text.to_owned() };
        its.for_each(|((_, name), text)| line(format!("  {name}: {}", value(text))));
    }
    line(format!("policies:\n  failover: {}", scalar(catalog.supervision.policy.name())));
    Ok(text + &records::export(catalog, secrets))
}

/// Renders an account's fields. Its password's hash is a secret.
fn account(user: &User, secrets: bool) -> String {
    let mut fields = Vec::new();
    let LoginPolicy { is_role, is_locked, requires, limits, password_lifetime_days } =
        &user.admission;
    fields.extend(
        (secrets && !is_role)
            .then(|| format!("password_hash: {}", quoted(&PasswordHash::of(user).text()))),
    );
    for (name, limit) in [
        ("connections_max", limits.connections_max.into()),
        ("statement_ms_max", limits.statement_ms_max),
        ("rows_max", limits.rows_max),
    ] {
        fields.extend((limit > 0).then(|| format!("{name}: {limit}")));
    }
    fields.extend(password_lifetime_days.map(|days| format!("password_lifetime_days: {days}")));
    fields.extend(is_role.then(|| "role: true".to_owned()));
    fields.extend(is_locked.then(|| "locked: true".to_owned()));
    if *requires != Requirement::Nothing {
        fields.push(format!("require: {}", scalar(&requires.text())));
    }
    if user.rights != privileges::EVERYTHING {
        let lines: Vec<String> = lines(&user.rights).iter().map(|line| scalar(line)).collect();
        fields.push(format!("rights: [{}]", lines.join(", ")));
    }
    fields.join(", ")
}

fn shards(catalog: &Catalog, line: &mut impl FnMut(String)) {
    if catalog.shards.is_empty() {
        return;
    }
    line("shards:".to_owned());
    for shard in catalog.shards.values() {
        let mut fields = vec![format!("primary: {}", scalar(&address(&shard.primary)))];
        if !shard.replicas.is_empty() {
            let replicas: Vec<String> =
                shard.replicas.iter().map(|one| scalar(&address(one))).collect();
            fields.push(format!("replicas: [{}]", replicas.join(", ")));
        }
        if let Some(socket) = &shard.primary.socket {
            fields.push(format!("socket: {}", scalar(&socket.replace('$', "$$"))));
        }
        if catalog.is_compute_node(shard.id) {
            fields.push("compute: true".to_owned());
        }
        line(format!("  {}: {{{}}}", scalar(&shard.name), fields.join(", ")));
    }
}

fn databases(
    catalog: &Catalog,
    implied: &[TableRule],
    line: &mut impl FnMut(String),
) -> Result<(), String> {
    let mut rules: BTreeMap<&str, BTreeMap<&str, &TableRule>> = BTreeMap::new();
    for rule in catalog.rules.iter().chain(implied) {
        rules.entry(&rule.database).or_default().entry(&rule.table).or_insert(rule);
    }
    let names: BTreeSet<&str> =
        catalog.databases.keys().map(String::as_str).chain(rules.keys().copied()).collect();
    if !names.is_empty() {
        line("databases:".to_owned());
    }
    let rotations = Rotations::of(catalog);
    for name in names {
        let Some(tables) = rules.get(name) else {
            line(format!("  {}: {{}}", scalar(name)));
            continue;
        };
        line(format!("  {}:", scalar(name)));
        if !name.contains('*') && !catalog.databases.contains_key(name) {
            // The database has rules but does not exist yet.
            line("    create: false".to_owned());
        }
        line("    tables:".to_owned());
        for (table, rule) in tables {
            let entry = entry(&rule.clause).map_err(|why| {
                format!("cannot export the rule for {name}.{table} to cluster.yaml: {why}")
            })?;
            let entry = match (rotations.get(name, table), entry.strip_suffix('}')) {
                (None, _) => entry,
                (Some(rule), Some(open)) if !open.contains('\n') => {
                    format!("{open}, rotation: {rule}}}")
                }
                (Some(rule), _) => format!("{entry}\n        rotation: {rule}"),
            };
            line(format!("      {}:{entry}", scalar(table)));
        }
    }
    Ok(())
}

/// Converts a sharding clause to the YAML that follows the table's name.
fn entry(clause: &str) -> Result<String, String> {
    let parsed = rule::parse(clause).map_err(|refusal| refusal.reason.clone())?;
    Ok(match &parsed {
        ShardingClause::Broadcast => " {broadcast: true}".to_owned(),
        ShardingClause::Single { shard: Some(shard) } => format!(" {{single: {}}}", scalar(shard)),
        ShardingClause::Single { shard: None } => {
            return Err("its SINGLE clause names no shard".to_owned());
        }
        ShardingClause::Hash { columns, colocate } => {
            sharded("hash", columns, colocate.as_ref(), String::new())?
        }
        ShardingClause::Range { columns, units, colocate } => {
            let units = units.iter().map(range_unit).collect::<Result<Vec<_>, _>>()?;
            sharded("range", columns, colocate.as_ref(), list("ranges", &units))?
        }
        ShardingClause::List { columns, units, default, colocate } => {
            let units = units.iter().map(list_unit).collect::<Result<Vec<_>, _>>()?;
            let mut more = list("lists", &units);
            if let Some(shard) = default {
                write!(more, "\n        default: {}", scalar(shard)).map_err(|e| e.to_string())?;
            }
            sharded("list", columns, colocate.as_ref(), more)?
        }
    })
}

/// Renders a `shard_by` entry, on one line if it has no ranges or lists.
fn sharded(
    function: &str,
    columns: &[String],
    colocate: Option<&TableName>,
    more: String,
) -> Result<String, String> {
    if let Some(column) = columns.iter().find(|name| name.contains(',') || name.trim() != **name) {
        return Err(format!("column name {column:?} cannot be written in shard_by"));
    }
    let shard_by = scalar(&format!("{function}({})", columns.join(", ")));
    match colocate {
        Some(other) if !other.database.is_empty() => {
            Err(format!("it is colocated with {}, which is in another database", other.table))
        }
        Some(other) => Ok(format!(" {{shard_by: {shard_by}, colocate: {}}}", scalar(&other.table))),
        None if more.is_empty() => Ok(format!(" {{shard_by: {shard_by}}}")),
        None => Ok(format!("\n        shard_by: {shard_by}{more}")),
    }
}

fn list(name: &str, units: &[String]) -> String {
    let mut text = String::new();
    if !units.is_empty() {
        text = format!("\n        {name}:");
        units.iter().for_each(|unit| text.push_str(&format!("\n          - {{{unit}}}")));
    }
    text
}

fn range_unit(unit: &RangeClauseUnit) -> Result<String, String> {
    let on = format!("on: {}", scalar(&unit.shard));
    match &unit.less_than {
        Some(key) => Ok(format!("less_than: {}, {on}", values(key)?)),
        None => Ok(on),
    }
}

fn list_unit(unit: &ListClauseUnit) -> Result<String, String> {
    let keys: Vec<String> = unit.values.iter().map(|key| values(key)).collect::<Result<_, _>>()?;
    Ok(format!("in: [{}], on: {}", keys.join(", "), scalar(&unit.shard)))
}

/// Renders a single-column key as a scalar and a composite key as a list.
fn values(key: &[String]) -> Result<String, String> {
    let value = |text: &String| match literal_value(text) {
        Some(Literal::Integer(number)) => Ok(number.to_string()),
        Some(Literal::Text(text)) => Ok(quoted(&text)),
        Some(
            Literal::Null
            | Literal::Decimal(_)
            | Literal::Float(_)
            | Literal::Encoded(_)
            | Literal::Bytes(_)
            | Literal::Temporal(_),
        )
        | None => Err(format!("{text} is neither an integer nor a string")),
    };
    let values = key.iter().map(value).collect::<Result<Vec<_>, _>>()?;
    Ok(match values.as_slice() {
        [one] => one.clone(),
        several => format!("[{}]", several.join(", ")),
    })
}
