//! What stored functions use. Servers keep their texts; statements that call one are planned by this. A
//! [record](crate::record) has all functions of one name, by their databases.

use crate::{catalog::Catalog, change::Change, definer::Definer};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The kind of these records.
pub const KIND: &str = "functions";

/// What the body of one function names: too much rather than too little.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Uses {
    /// Tables, each behind its database.
    pub tables: BTreeSet<(String, String)>,
    /// What it calls, likewise; the servers' own functions too.
    pub calls: BTreeSet<(String, String)>,
    /// Names that may be columns, in lower case.
    pub columns: BTreeSet<String>,
    /// It may look at any column.
    pub all_columns: bool,
    /// It may say something else on each server.
    pub is_volatile: bool,
    /// None while it is being replaced, and if Shardline 0.2 or earlier created it. The invoker's
    /// privileges apply then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub definer: Option<Definer>,
}

impl Uses {
    /// Adds what another one uses.
    pub fn extend(&mut self, other: Uses) {
        self.tables.extend(other.tables);
        self.calls.extend(other.calls);
        self.columns.extend(other.columns);
        self.all_columns |= other.all_columns;
        self.is_volatile |= other.is_volatile;
    }
}

impl Catalog {
    /// Whether any stored function is known.
    pub fn has_functions(&self) -> bool {
        self.records.contains_key(KIND)
    }

    /// What a function uses; None where there is none. The case of its name does not matter.
    pub fn function(&self, database: &str, name: &str) -> Option<Uses> {
        self.functions_named(&name.to_lowercase()).remove(database)
    }

    /// The change after which a function uses this, or is not known; None where there is nothing to change.
    pub fn with_function(&self, database: &str, name: &str, uses: Option<Uses>) -> Option<Change> {
        let (kind, name) = (KIND.to_owned(), name.to_lowercase());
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

    fn functions_named(&self, name: &str) -> BTreeMap<String, Uses> {
        let record = self.records.get(KIND).and_then(|all| all.get(name));
        record.and_then(|record| serde_json::from_str(&record.text).ok()).unwrap_or_default()
    }
}
