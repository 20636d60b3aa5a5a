//! From what a file wants and what the catalog has to the steps between them. Pure: nothing is asked, nothing is
//! done, and the same two always give the same steps.
//!
//! What the file does not name is left alone unless `prune` is set, and a section that is not in the file at all
//! says nothing. Nothing here moves rows: such steps are listed with the command that does it.

mod servers;
mod tables;

#[cfg(test)]
mod properties;
#[cfg(test)]
mod tests;

use crate::{
    ClusterFile, Limits, SettingsSpec, SharedSettings,
    export::lines,
    seed,
    step::{By, Kind, Step},
};
use shardline_model::{
    catalog::{Catalog, TableRule},
    rights::Rights,
    rule::matches,
    sql::quote_identifier,
    supervision::FailoverPolicy,
};
use shardline_mysql::password::has_password;
use shardline_router::rule::parse;
use std::collections::{BTreeMap, BTreeSet};

/// What is wanted.
#[derive(Clone, Copy, Debug)]
pub struct Wish<'a> {
    /// The file.
    pub file: &'a ClusterFile,
    /// What the file does not name goes.
    pub prune: bool,
    /// The file is an export: sections that it does not have are empty.
    pub whole: bool,
    /// The shards' servers are run by whoever makes the steps.
    pub local: bool,
}

impl Wish<'_> {
    /// Whether what a section does not name goes.
    fn prunes(&self, section_is_empty: bool) -> bool {
        self.prune && (self.whole || !section_is_empty)
    }
}

/// The steps from a catalog to a wish, in the order in which they are made.
///
/// # Errors
/// What is wanted makes no sense.
pub fn plan(catalog: &Catalog, wish: &Wish<'_>) -> Result<Vec<Step>, String> {
    let rules = rules(catalog, wish)?;
    let mut steps = Vec::new();
    if let Some(name) = wish.file.cluster.as_ref().filter(|name| **name != catalog.cluster) {
        let before = Some(catalog.cluster.clone());
        steps.push(Step::new(Kind::Cluster, "name", before, Some(name.clone())));
    }
    let policy = catalog.supervision.policy;
    let wanted = wish.file.policies.failover.map(FailoverPolicy::from);
    if let Some(wanted) = wanted.filter(|wanted| *wanted != policy) {
        let (before, after) = (Some(policy.name().to_owned()), Some(wanted.name().to_owned()));
        steps.push(Step::new(Kind::Failover, "policy", before, after));
    }
    of_settings(catalog, wish, &mut steps);
    of_users(catalog, wish, &mut steps);
    servers::plan(catalog, wish, &mut steps)?;
    of_databases(catalog, wish, &mut steps);
    of_rules(catalog, &rules, &mut steps);
    tables::plan(catalog, &rules, &mut steps)?;
    steps.sort_by_key(|step| step.kind);
    Ok(steps)
}

/// Limits and settings as they are to be.
pub fn shared(catalog: &Catalog, wish: &Wish<'_>) -> SharedSettings {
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

fn of_settings(catalog: &Catalog, wish: &Wish<'_>, steps: &mut Vec<Step>) {
    let (now, then) = (SharedSettings::of(catalog).texts(), shared(catalog, wish).texts());
    for (kind, name) in now.keys().chain(then.keys()).collect::<BTreeSet<_>>() {
        let key = (*kind, name.clone());
        let (before, after) = (now.get(&key).cloned(), then.get(&key).cloned());
        if before != after {
            let mut step = Step::new(*kind, name.clone(), before, after);
            step.reversible.push_str("; each proxy follows when it starts again");
            steps.push(step);
        }
    }
}

fn of_users(catalog: &Catalog, wish: &Wish<'_>, steps: &mut Vec<Step>) {
    let users = &wish.file.users;
    let password = |text: &str| if text.is_empty() { "no password" } else { "another password" };
    for (name, spec) in users {
        let wanted = spec.value.rights.as_ref().map(|rights| &rights.0);
        let all = Rights::all();
        let wanted = wanted.or_else(|| wish.whole.then_some(&all));
        let Some(user) = catalog.users.get(name) else {
            let step =
                Step::new(Kind::User, name, None, Some(wanted.map(shown).unwrap_or_default()));
            let command = "write its password into the file: password: ${NAME}, or \"\" for none";
            steps.push(match &spec.value.password {
                Some(_) => step,
                None if spec.value.role == Some(true) => step,
                None => step.by(By::Hand, command, "any time"),
            });
            continue;
        };
        let other = spec.value.password.as_ref().filter(|one| !has_password(user, one));
        let (mut before, mut after) = (Vec::new(), Vec::new());
        if let Some(other) = other {
            let has = if user.native_verifier.is_empty() { "no password" } else { "a password" };
            before.push(has.to_owned());
            after.push(password(other).to_owned());
        }
        if let Some(wanted) = wanted.filter(|wanted| **wanted != user.rights) {
            before.push(shown(&user.rights));
            after.push(shown(wanted));
        }
        let admission = spec.value.admission(&user.admission, wish.whole);
        if admission != user.admission {
            before.push(user.admission.to_string());
            after.push(admission.to_string());
        }
        if before.is_empty() {
            continue;
        }
        let step = Step::new(Kind::User, name, Some(before.join("; ")), Some(after.join("; ")));
        steps.push(match other {
            Some(_) => step.destroying("by setting the password before again: it is not kept"),
            None => step,
        });
    }
    // Somebody must be able to log in.
    if wish.prune && !users.is_empty() {
        for name in catalog.users.keys().filter(|name| !users.contains_key(*name)) {
            let step = Step::new(Kind::User, name, Some(String::new()), None);
            steps.push(step.destroying("by adding it again with a password: none is kept"));
        }
    }
}

/// Rights in one line.
fn shown(rights: &Rights) -> String {
    lines(rights).join("; ")
}

fn of_databases(catalog: &Catalog, wish: &Wish<'_>, steps: &mut Vec<Step>) {
    let wanted = &wish.file.databases;
    for name in seed::plain_databases(wish.file) {
        if !catalog.databases.contains_key(&name) {
            let step = Step::new(Kind::Database, &name, None, Some(String::new()));
            let command = format!("DROP DATABASE {}", quote_identifier(&name));
            steps.push(Step { reversible: format!("any time: {command}"), ..step });
        }
    }
    if !wish.prunes(wanted.is_empty()) {
        return;
    }
    for (name, database) in &catalog.databases {
        if !wanted.keys().any(|pattern| matches(pattern, name)) {
            let before = Some(format!("{} tables", database.tables.len()));
            let command = format!("DROP DATABASE {}", quote_identifier(name));
            let step = Step::new(Kind::Database, name, before, None);
            steps.push(step.destroying("").by(By::Hand, command, "not at all: its rows are gone"));
        }
    }
}

/// All rules as they are to be. A rule that says the same in other words stays as it is.
///
/// # Errors
/// A clause of the file makes no sense.
pub fn rules(catalog: &Catalog, wish: &Wish<'_>) -> Result<Vec<TableRule>, String> {
    let now = by_name(&catalog.rules);
    let mut rules = seed::rules(wish.file)?;
    for rule in &mut rules {
        let same = now.get(&key(rule)).filter(|old| says_the_same(&old.clause, &rule.clause));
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

fn of_rules(catalog: &Catalog, rules: &[TableRule], steps: &mut Vec<Step>) {
    let (now, then) = (by_name(&catalog.rules), by_name(rules));
    for name in now.keys().chain(then.keys()).collect::<BTreeSet<_>>() {
        let clause = |rule: Option<&&TableRule>| rule.map(|rule| rule.clause.clone());
        let (before, after) = (clause(now.get(name)), clause(then.get(name)));
        if before != after {
            steps.push(Step::new(Kind::Rule, full_name(name.0, name.1), before, after));
        }
    }
}

/// `database.table`, in backticks where a dot would not say which part is which.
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

/// The first rule of each name: no other is ever asked.
fn by_name(rules: &[TableRule]) -> BTreeMap<(&str, &str), &TableRule> {
    let mut all = BTreeMap::new();
    for rule in rules {
        all.entry(key(rule)).or_insert(rule);
    }
    all
}

fn says_the_same(one: &str, other: &str) -> bool {
    one == other || matches!((parse(one), parse(other)), (Ok(one), Ok(other)) if one == other)
}
