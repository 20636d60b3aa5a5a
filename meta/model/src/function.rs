//! Dependencies of stored functions, used to plan statements that call them. The servers store the
//! function bodies. One catalog record holds all functions of one name, keyed by database.

use crate::{catalog::Catalog, change::Change, definer::Definer, record::Record};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The record kind for stored functions.
pub const KIND: &str = "functions";

/// A routine's name in lower case and without accents, since servers ignore both.
pub fn fold_name(name: &str) -> String {
    // The lower case of U+0130 has a combining dot.
    let name = name.to_lowercase().replace("i\u{307}", "i");
    name.chars().map(crate::general_ci_weight).flat_map(char::to_lowercase).collect()
}

/// A conservative superset of what a function body references.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[serde(rename = "Uses")]
pub struct FunctionDependencies {
    /// Referenced tables, as (database, table).
    pub tables: BTreeSet<(String, String)>,
    /// Called functions, as (database, name), including built-in functions.
    pub calls: BTreeSet<(String, String)>,
    /// Names that may be columns, in lower case.
    pub columns: BTreeSet<String>,
    /// Whether the function may read any column.
    pub all_columns: bool,
    /// Whether the function may return different results on different servers.
    pub is_volatile: bool,
    /// Whether the function may change or lock rows.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub writes: bool,
    /// Whether the function uses session functions, procedures or something else that only a proxy has.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub needs_proxy: bool,
    /// The user variables that the function names, as written, and the system variables that it sets,
    /// as `@@name`.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub variables: BTreeSet<String>,
    /// None while it is being replaced, and if Shardline 0.2 or earlier created it. The invoker's
    /// privileges apply then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub definer: Option<Definer>,
}

impl FunctionDependencies {
    /// Merges in the dependencies of another function.
    pub fn extend(&mut self, other: FunctionDependencies) {
        self.tables.extend(other.tables);
        self.calls.extend(other.calls);
        self.columns.extend(other.columns);
        self.all_columns |= other.all_columns;
        self.is_volatile |= other.is_volatile;
        self.writes |= other.writes;
        self.variables.extend(other.variables);
        self.needs_proxy |= other.needs_proxy;
    }

    /// Whether it cannot run on copies of its tables' rows.
    pub fn has_side_effects(&self) -> bool {
        self.writes || self.needs_proxy || self.variables.len() > self.system_variables().count()
    }

    /// The names of the system variables that it sets on a shard.
    pub fn system_variables(&self) -> impl Iterator<Item = &str> {
        self.variables.iter().filter_map(|it| it.strip_prefix("@@"))
    }
}

impl Catalog {
    /// Whether the catalog records any stored function.
    pub fn has_functions(&self) -> bool {
        self.records.contains_key(KIND)
    }

    /// Whether any database has a function with this name.
    pub fn has_function_named(&self, name: &str) -> bool {
        self.function_keys(name).next().is_some()
    }

    /// Returns a function's dependencies, or `None` if it is unknown.
    pub fn function(&self, database: &str, name: &str) -> Option<FunctionDependencies> {
        self.function_keys(name).find_map(|key| self.functions_named(key).remove(database))
    }

    /// Returns all functions, as (database, name, dependencies). A name may be in another case.
    pub fn functions(&self) -> impl Iterator<Item = (String, &str, FunctionDependencies)> {
        self.records.get(KIND).into_iter().flat_map(|all| all.keys()).flat_map(|name| {
            self.functions_named(name)
                .into_iter()
                .map(|(database, uses)| (database, name.as_str(), uses))
        })
    }

    /// The keys of the records that a server takes for the same name.
    fn function_keys(&self, name: &str) -> impl Iterator<Item = &String> {
        let keys = self.records.get(KIND).into_iter().flat_map(|all| all.keys());
        keys.filter(move |key| match key.is_ascii() && name.is_ascii() {
            true => key.eq_ignore_ascii_case(name),
            false => fold_name(key) == fold_name(name),
        })
    }

    /// Builds the change that records `uses`, or removes the function. `None` if it is a no-op.
    pub fn with_function(
        &self,
        database: &str,
        name: &str,
        uses: Option<FunctionDependencies>,
    ) -> Option<Change> {
        let known =
            self.function_keys(name).find(|key| self.functions_named(key).contains_key(database));
        let (kind, name) = (KIND.to_owned(), known.cloned().unwrap_or_else(|| name.to_lowercase()));
        let from = self.records.get(KIND).and_then(|all| all.get(&name)).map(|one| one.version);
        let mut all = self.functions_named(&name);
        all.retain(|other, _| other != database && self.databases.contains_key(other));
        all.extend(uses.map(|uses| (database.to_owned(), uses)));
        Some(match all.is_empty() {
            true => Change::DropRecord { kind, name, from: from? },
            false => {
                Change::PutRecord { kind, name, from, text: serde_json::json!(all).to_string() }
            }
        })
    }

    /// Replaces a function in a catalog that only one statement sees.
    pub fn set_function(&mut self, database: &str, name: &str, uses: FunctionDependencies) {
        if let Some(Change::PutRecord { kind, name, text, .. }) =
            self.with_function(database, name, Some(uses))
        {
            let record = Record { version: self.epoch, text: text.into() };
            Arc::make_mut(&mut self.records).entry(kind).or_default().insert(name, record);
        }
    }

    fn functions_named(&self, name: &str) -> BTreeMap<String, FunctionDependencies> {
        let record = self.records.get(KIND).and_then(|all| all.get(name));
        record.and_then(|record| serde_json::from_str(&record.text).ok()).unwrap_or_default()
    }
}
