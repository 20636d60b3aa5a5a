//! Computes the steps that take the catalog to the state declared in `cluster.yaml`. No I/O; the
//! same inputs always give the same steps.
//!
//! Objects missing from the file are left alone unless `prune` is set, and an absent section is
//! ignored. Nothing here moves rows: such steps are listed with the command that performs them.

pub mod confirmations;
mod rotations;
mod servers;
mod tables;
pub(crate) use tables::implied_rules;

pub use rotations::{rotated_tables, rotations};

#[cfg(test)]
mod property_tests;
/// Checks that the tables name only shards that exist, or that `steps` add.
fn check_shards(catalog: &Catalog, wish: &DesiredState<'_>, steps: &[Step]) -> Result<(), String> {
    let is_added =
        |name: &str| steps.iter().any(|step| step.kind == StepKind::Shard && step.name == name);
    for (database, spec) in &wish.file.databases {
        for (name, table) in &spec.value.tables {
            let table = &table.value;
            let units =
                table.ranges.iter().map(|it| &it.on).chain(table.lists.iter().map(|it| &it.on));
            let mut named = units.chain(&table.default).chain(&table.single);
            let is_stored = |shard: &str| {
                catalog.rules.iter().any(|rule| {
                    key(rule) == (database.as_str(), name.as_str()) && rule.clause.contains(shard)
                })
            };
            if let Some(shard) = named
                .find(|it| catalog.shard_named(it).is_none() && !is_added(it) && !is_stored(it))
            {
                return Err(format!(
                    "table {} names the unknown shard {shard}",
                    full_name(database, name)
                ));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;

use crate::{
    ClusterFile, Limits, SettingsSpec, SharedSettings,
    notation::lines,
    password_hash::PasswordHash,
    records::Records,
    seed,
    step::{ApplyMode, Step, StepKind},
};
use shardline_model::{
    catalog::{Catalog, TableRule},
    privileges::AccountPrivileges,
    rule::matches,
    sql::quote_identifier,
    supervision::FailoverPolicy,
};
use shardline_mysql::password::has_password;
use shardline_router::rule::parse;
use std::collections::{BTreeMap, BTreeSet};

/// The desired state and the options for planning toward it.
#[derive(Clone, Copy, Debug)]
pub struct DesiredState<'a> {
    /// The parsed `cluster.yaml`.
    pub file: &'a ClusterFile,
    /// Whether to delete objects that are not in the file.
    pub prune: bool,
    /// Whether the file is a full export, so that an absent section counts as empty.
    pub whole: bool,
    /// Whether the process that applies the steps also runs the shards' servers.
    pub local: bool,
}

impl DesiredState<'_> {
    /// Returns whether objects missing from a section are deleted.
    fn prunes(&self, section_is_empty: bool) -> bool {
        self.prune && (self.whole || !section_is_empty)
    }
}

/// Returns the steps from `catalog` to the desired state, in execution order.
///
/// # Errors
/// The file contains an invalid rule or address.
pub fn plan(catalog: &Catalog, wish: &DesiredState<'_>) -> Result<Vec<Step>, String> {
    let rules = rules(catalog, wish)?;
    let mut steps = Vec::new();
    if let Some(name) = wish.file.cluster.as_ref().filter(|name| **name != catalog.cluster) {
        let before = Some(catalog.cluster.clone());
        steps.push(Step::new(StepKind::Cluster, "name", before, Some(name.clone())));
    }
    let policy = catalog.supervision.policy;
    let wanted = wish.file.policies.failover.map(FailoverPolicy::from);
    if let Some(wanted) = wanted.filter(|wanted| *wanted != policy) {
        let (before, after) = (Some(policy.name().to_owned()), Some(wanted.name().to_owned()));
        steps.push(Step::new(StepKind::Failover, "policy", before, after));
    }
    plan_settings(catalog, wish, &mut steps);
    steps.extend(records(catalog, wish)?.differences(catalog)?.into_iter().map(|(step, _)| step));
    plan_users(catalog, wish, &mut steps);
    servers::plan(catalog, wish, &mut steps)?;
    check_shards(catalog, wish, &steps)?;
    plan_databases(catalog, wish, &mut steps);
    plan_rules(catalog, &rules, &mut steps);
    rotations::plan(catalog, wish, &rules, &mut steps)?;
    let described = if wish.file.exported { seed::rules(wish.file)? } else { Vec::new() };
    tables::plan(catalog, &[described, rules].concat(), &mut steps)?;
    steps.sort_by_key(|step| step.kind);
    Ok(steps)
}

/// Returns the desired limits and settings.
pub fn shared(catalog: &Catalog, wish: &DesiredState<'_>) -> SharedSettings {
    let wanted = seed::shared(wish.file);
    let mut then = SharedSettings::of(catalog).with(&wanted);
    if wish.prunes(wanted.limits == Limits::default()) {
        then.limits = wanted.limits;
    }
    if wish.prunes(wanted.settings == SettingsSpec::default()) {
        then.settings = wanted.settings;
    }
    then
}

/// Returns the desired policies, statement rules, alarm thresholds and receivers.
///
/// # Errors
/// The file contains an invalid one.
pub fn records(catalog: &Catalog, wish: &DesiredState<'_>) -> Result<Records, String> {
    // Exports of earlier releases have none of these sections, and say nothing about them.
    let has_section = |kind: &str| match kind {
        shardline_policy::POLICIES => wish.whole && wish.file.statement_rules.is_some(),
        shardline_policy::RULES => wish.file.statement_rules.is_some(),
        _ => wish.file.alarms.is_some(),
    };
    Ok(Records::of_file(wish.file)?.pruning(catalog, |kind| wish.prune && has_section(kind)))
}

fn plan_settings(catalog: &Catalog, wish: &DesiredState<'_>, steps: &mut Vec<Step>) {
    let (now, then) = (SharedSettings::of(catalog).texts(), shared(catalog, wish).texts());
    for (kind, name) in now.keys().chain(then.keys()).collect::<BTreeSet<_>>() {
        let key = (*kind, name.clone());
        let (before, after) = (now.get(&key).cloned(), then.get(&key).cloned());
        if before != after {
            steps.push(Step::new(*kind, name.clone(), before, after));
        }
    }
}

fn plan_users(catalog: &Catalog, wish: &DesiredState<'_>, steps: &mut Vec<Step>) {
    let users = &wish.file.users;
    let password = |text: &str| if text.is_empty() { "no password" } else { "another password" };
    for (name, spec) in users {
        let wanted = spec.value.rights.as_ref().map(|rights| &rights.0);
        let all = AccountPrivileges::all();
        let wanted = wanted.or_else(|| wish.whole.then_some(&all));
        let Some(user) = catalog.users.get(name) else {
            let step = Step::new(
                StepKind::User,
                name,
                None,
                Some(wanted.map(format_privileges).unwrap_or_default()),
            );
            let command = "add a password to the file: password: ${NAME}, or \"\" for none";
            steps.push(match &spec.value.password {
                Some(_) => step,
                None if spec.value.role == Some(true) || spec.value.password_hash.is_some() => step,
                None => step.by(ApplyMode::Hand, command, "reversible at any time"),
            });
            continue;
        };
        let other = match (&spec.value.password, &spec.value.password_hash) {
            (Some(text), _) => (!has_password(user, text)).then(|| password(text)),
            (None, hash) => hash
                .as_ref()
                .filter(|it| **it != PasswordHash::of(user))
                .map(|_| "another password"),
        };
        let (mut before, mut after) = (Vec::new(), Vec::new());
        if let Some(other) = other {
            let has = if user.native_verifier.is_empty() { "no password" } else { "a password" };
            before.push(has.to_owned());
            after.push(other.to_owned());
        }
        if let Some(wanted) = wanted.filter(|wanted| **wanted != user.rights) {
            before.push(format_privileges(&user.rights));
            after.push(format_privileges(wanted));
        }
        let admission = spec.value.admission(&user.admission, wish.whole);
        if admission != user.admission {
            before.push(user.admission.to_string());
            after.push(admission.to_string());
        }
        if before.is_empty() {
            continue;
        }
        let step = Step::new(StepKind::User, name, Some(before.join("; ")), Some(after.join("; ")));
        steps.push(match other {
            Some(_) => step.destroying(
                "reversible only by setting the old password again, which is not stored",
            ),
            None => step,
        });
    }
    // Never prune all accounts: at least one must be able to log in.
    if wish.prune && !users.is_empty() {
        for name in catalog.users.keys().filter(|name| !users.contains_key(*name)) {
            let step = Step::new(StepKind::User, name, Some(String::new()), None);
            steps.push(step.destroying(
                "reversible only by adding the user again; the password is not stored",
            ));
        }
    }
}

fn format_privileges(rights: &AccountPrivileges) -> String {
    lines(rights).join("; ")
}

fn plan_databases(catalog: &Catalog, wish: &DesiredState<'_>, steps: &mut Vec<Step>) {
    let wanted = &wish.file.databases;
    for name in seed::plain_databases(wish.file) {
        if !catalog.databases.contains_key(&name) {
            let step = Step::new(StepKind::Database, &name, None, Some(String::new()));
            let command = format!("DROP DATABASE {}", quote_identifier(&name));
            steps.push(Step { reversible: format!("reversible with {command}"), ..step });
        }
    }
    if !wish.prunes(wanted.is_empty()) {
        return;
    }
    for (name, database) in &catalog.databases {
        if !wanted.keys().any(|pattern| matches(pattern, name)) {
            let before = Some(format!("{} tables", database.tables.len()));
            let command = format!("DROP DATABASE {}", quote_identifier(name));
            let step = Step::new(StepKind::Database, name, before, None);
            steps.push(step.destroying("").by(
                ApplyMode::Hand,
                command,
                "irreversible: all its rows are deleted",
            ));
        }
    }
}

/// Returns all desired rules. An existing rule that is equivalent keeps its current text.
///
/// # Errors
/// The file contains an invalid rule.
pub fn rules(catalog: &Catalog, wish: &DesiredState<'_>) -> Result<Vec<TableRule>, String> {
    let now = by_name(&catalog.rules);
    let mut rules = seed::rules(wish.file)?;
    if wish.file.exported {
        let implied = implied_rules(catalog);
        let implied = by_name(&implied);
        rules.retain(|rule| {
            implied.get(&key(rule)).is_none_or(|it| !is_equivalent(&it.clause, &rule.clause))
        });
    }
    for rule in &mut rules {
        let same = now.get(&key(rule)).filter(|old| is_equivalent(&old.clause, &rule.clause));
        if let Some(old) = same {
            rule.clause.clone_from(&old.clause);
        }
    }
    if !wish.prunes(wish.file.databases.is_empty()) {
        let named = by_name(&rules);
        let others = now.values().filter(|old| !named.contains_key(&key(old)));
        let others: Vec<TableRule> = others.map(|old| TableRule::clone(old)).collect();
        rules.extend(others);
    }
    seed::order(&mut rules);
    Ok(rules)
}

fn plan_rules(catalog: &Catalog, rules: &[TableRule], steps: &mut Vec<Step>) {
    let (now, then) = (by_name(&catalog.rules), by_name(rules));
    for name in now.keys().chain(then.keys()).collect::<BTreeSet<_>>() {
        let clause = |rule: Option<&&TableRule>| rule.map(|rule| rule.clause.clone());
        let (before, after) = (clause(now.get(name)), clause(then.get(name)));
        if before != after {
            steps.push(Step::new(StepKind::Rule, full_name(name.0, name.1), before, after));
        }
    }
}

/// Formats `database.table`, quoting a part that contains a dot or a backtick.
pub fn full_name(database: &str, table: &str) -> String {
    let part = |text: &str| match text.contains(['.', '`']) {
        true => quote_identifier(text),
        false => text.to_owned(),
    };
    format!("{}.{}", part(database), part(table))
}

fn key(rule: &TableRule) -> (&str, &str) {
    (&rule.database, &rule.table)
}

/// Indexes rules by name. Only the first rule for a name is kept, since only it can match.
fn by_name(rules: &[TableRule]) -> BTreeMap<(&str, &str), &TableRule> {
    let mut all = BTreeMap::new();
    for rule in rules {
        all.entry(key(rule)).or_insert(rule);
    }
    all
}

fn is_equivalent(one: &str, other: &str) -> bool {
    one == other || matches!((parse(one), parse(other)), (Ok(one), Ok(other)) if one == other)
}
