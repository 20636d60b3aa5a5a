//! The sections of `cluster.yaml` whose entries are catalog records: policies, statement rules,
//! alarm thresholds and receivers. One mechanism plans, applies and exports all of them.

use crate::{
    ClusterFile,
    notation::scalar,
    step::{ApplyMode, Step, StepKind},
};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};
use shardline_admin::records::{RECEIVERS, RULE_SETTINGS};
use shardline_model::{catalog::Catalog, change::Change};
use shardline_monitor::alarms::{RuleSetting, receiver::Receiver, rules::find_rule};
use shardline_policy::{POLICIES, POLICY_VERSION, Policy, RULES, RULES_MAX, check_rule_name};
use std::collections::BTreeMap;

/// Each section's path in the file, and the kind of its records.
const SECTIONS: [(&str, &str); 4] = [
    ("policies", POLICIES),
    ("statement_rules", RULES),
    ("alarms.rules", RULE_SETTINGS),
    ("alarms.receivers", RECEIVERS),
];
/// The field of a receiver that may contain credentials.
const URL: &str = "url";

/// Alarm thresholds and receivers.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AlarmsSpec {
    /// Changes to the built-in rules, by rule id.
    pub rules: BTreeMap<String, RuleSetting>,
    /// Receivers by name. Write the URL as `${NAME}`; without one, a receiver keeps its URL.
    pub receivers: BTreeMap<String, Receiver>,
}

/// Records by kind and name. `null` means that there is none.
#[derive(Clone, Default, PartialEq)]
pub struct Records(BTreeMap<(&'static str, String), Value>);

impl std::fmt::Debug for Records {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// Returns the name of a record's step.
fn path(kind: &str, name: &str) -> String {
    let section = SECTIONS.iter().find(|(_, of)| *of == kind).map_or(kind, |(section, _)| section);
    format!("{section}.{name}")
}

/// Drops the fields that the file would omit, and the URL unless `secrets`.
fn written(value: &Value, secrets: bool) -> Value {
    let fields = value.as_object().into_iter().flatten();
    let is_written = |(name, value): &(&String, &Value)| {
        !value.is_null() && *name != "name" && (secrets || *name != URL)
    };
    Value::Object(
        fields.filter(is_written).map(|(name, value)| (name.clone(), value.clone())).collect(),
    )
}

impl Records {
    fn of_catalog(catalog: &Catalog) -> Self {
        let of_kind = |(_, kind): (_, &'static str)| {
            let records = catalog.records.get(kind).into_iter().flatten();
            records.filter_map(move |(name, it)| {
                Some(((kind, name.clone()), serde_json::from_str(&it.text).ok()?))
            })
        };
        Self(SECTIONS.into_iter().flat_map(of_kind).collect())
    }

    fn add_policy<P: Policy>(&mut self, policy: Option<&P>) -> Result<(), String> {
        let Some(policy) = policy else { return Ok(()) };
        policy.check().map_err(|why| format!("{}: {why}", path(POLICIES, P::NAME)))?;
        let value = if *policy == P::default() { Value::Null } else { json!(policy) };
        self.0.insert((POLICIES, P::NAME.to_owned()), value);
        Ok(())
    }

    /// Returns the records that a file declares.
    ///
    /// # Errors
    /// Names the invalid entry.
    pub fn of_file(file: &ClusterFile) -> Result<Self, String> {
        let mut all = Self::default();
        all.add_policy(file.policies.slow_sql.as_ref())?;
        all.add_policy(file.policies.statement_time.as_ref())?;
        all.add_policy(file.policies.passwords.as_ref())?;
        all.add_policy(file.policies.sql_audit.as_ref())?;
        all.add_policy(file.policies.console_login.as_ref())?;
        for (count, (name, rule)) in file.statement_rules.iter().flatten().enumerate() {
            let is_room = (count < RULES_MAX)
                .then_some(())
                .ok_or(format!("at most {RULES_MAX} rules are allowed"));
            let checked = is_room.and(check_rule_name(name)).and(rule.check());
            checked.map_err(|why| format!("{}: {why}", path(RULES, name)))?;
            all.0.insert((RULES, name.clone()), json!(rule));
        }
        for (id, setting) in file.alarms.iter().flat_map(|alarms| &alarms.rules) {
            let unknown = || format!("unknown alarm rule {id:?}; see `shardline alarm rule list`");
            let setting = setting.clone().beside(find_rule(id).ok_or_else(unknown)?);
            let value =
                if setting == RuleSetting::default() { Value::Null } else { json!(setting) };
            all.0.insert((RULE_SETTINGS, id.clone()), value);
        }
        for (name, receiver) in file.alarms.iter().flat_map(|alarms| &alarms.receivers) {
            let receiver = Receiver { name: name.clone(), ..receiver.clone() };
            if !receiver.url.is_empty() {
                receiver.check().map_err(|why| format!("{}: {why}", path(RECEIVERS, name)))?;
            }
            all.0.insert((RECEIVERS, name.clone()), json!(receiver));
        }
        Ok(all)
    }

    /// Adds the deletion of the catalog's other records of the kinds for which `prunes` holds.
    #[must_use]
    pub fn pruning(mut self, catalog: &Catalog, prunes: impl Fn(&str) -> bool) -> Self {
        for key in Self::of_catalog(catalog).0.into_keys().filter(|(kind, _)| prunes(kind)) {
            self.0.entry(key).or_insert(Value::Null);
        }
        self
    }

    /// Returns each difference from the catalog as a step, with its change unless it is manual.
    ///
    /// # Errors
    /// The cluster version does not allow a policy or a rule yet.
    pub fn differences(&self, catalog: &Catalog) -> Result<Vec<(Step, Option<Change>)>, String> {
        let (mut now, mut all) = (Self::of_catalog(catalog).0, Vec::new());
        for (key @ (kind, name), wanted) in &self.0 {
            let (old, mut new) = (now.remove(key).unwrap_or_default(), wanted.clone());
            if new[URL] == "" {
                new[URL] = old[URL].clone();
            }
            if old.is_null() == new.is_null() && written(&old, true) == written(&new, true) {
                continue;
            }
            let text =
                |value: &Value| (!value.is_null()).then(|| written(value, false).to_string());
            let is_other_url = old[URL].is_string() && new[URL].is_string() && old[URL] != new[URL];
            let after =
                text(&new).map(|text| if is_other_url { text + " with another URL" } else { text });
            let step = Step::new(StepKind::Setting, path(kind, name), text(&old), after);
            if *kind == RECEIVERS && new.is_object() && new[URL].is_null() {
                let command = "add the URL to the file: url: ${NAME}";
                all.push((step.by(ApplyMode::Hand, command, "reversible at any time"), None));
                continue;
            }
            if [POLICIES, RULES].contains(kind) {
                shardline_policy::check_version(catalog)
                    .map_err(|why| format!("{}: {why}", step.name))?;
            }
            let step = match old[URL].is_string() && old[URL] != new[URL] {
                true => step.destroying(
                    "reversible only by setting the old URL again, which is not stored",
                ),
                false => step,
            };
            let text = (!new.is_null()).then(|| new.to_string());
            all.push((step, shardline_policy::record_change(catalog, (kind, name), text)));
        }
        Ok(all)
    }
}

/// Renders the catalog's records as the lines that follow `policies.failover`. Earlier releases
/// cannot read these keys, so nothing is rendered until their proxies are gone.
pub(crate) fn export(catalog: &Catalog, secrets: bool) -> String {
    if catalog.version < POLICY_VERSION {
        return String::new();
    }
    let all = Records::of_catalog(catalog).0;
    let entries = |kind: &str, indent: &str| -> String {
        let line = |((_, name), value): (&(_, String), &Value)| {
            let mut value = written(value, secrets);
            if let Some(url) = value[URL].as_str().map(|url| url.replace('$', "$$")) {
                value[URL] = url.into();
            }
            format!("{indent}{}: {}\n", scalar(name), flow(&value))
        };
        all.iter().filter(|((of, _), _)| *of == kind).map(line).collect()
    };
    let section = |head: &str, entries: String| match entries.is_empty() {
        true => format!("{head}: {{}}\n"),
        false => format!("{head}:\n{entries}"),
    };
    entries(POLICIES, "  ")
        + &section("statement_rules", entries(RULES, "  "))
        + "alarms:\n"
        + &section("  rules", entries(RULE_SETTINGS, "    "))
        + &section("  receivers", entries(RECEIVERS, "    "))
}

/// Renders a value in YAML's flow style.
fn flow(value: &Value) -> String {
    match value {
        Value::String(text) => scalar(text),
        Value::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(flow)).join(", ")),
        Value::Object(fields) => {
            let fields = fields.iter().map(|(name, value)| format!("{name}: {}", flow(value)));
            format!("{{{}}}", Vec::from_iter(fields).join(", "))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}
