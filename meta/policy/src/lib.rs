//! The statement rules and policies that proxies enforce, as they are stored in catalog records
//! and written in `cluster.yaml` and the API. Unlike settings, they apply without a restart.

mod audit;
pub mod console_login;
mod limits;
mod rule;

pub use audit::{AuditFailure, AuditFilter, SqlAuditPolicy, StatementClass, SyslogTarget};
pub use console_login::ConsoleLoginPolicy;
pub use limits::{PasswordPolicy, SlowSqlPolicy, StatementTimePolicy};
pub use rule::{RULES, RULES_MAX, RuleAction, StatementRule, TablePattern, check_rule_name};

use serde::{Serialize, de::DeserializeOwned};
use shardline_model::{catalog::Catalog, change::Change, version::ClusterVersion};

/// The kind of the records that hold a [`Policy`].
pub const POLICIES: &str = "policy";
/// The cluster version from which every proxy enforces rules and policies.
pub const POLICY_VERSION: ClusterVersion = ClusterVersion(10);

/// Checks that every proxy would enforce a rule, a policy or an account option.
///
/// # Errors
/// The upgrade to [`POLICY_VERSION`] has not been finalized.
pub fn check_version(catalog: &Catalog) -> Result<(), String> {
    match catalog.version >= POLICY_VERSION {
        true => Ok(()),
        false => Err(format!(
            "this requires cluster version {POLICY_VERSION}; upgrade all proxies, then run \
             `shardline cluster finalize`"
        )),
    }
}

/// A group of cluster-wide options with one record. Its default is stored as no record.
pub trait Policy: Serialize + DeserializeOwned + Default + PartialEq {
    /// The record's name, and the key under `policies` in `cluster.yaml`.
    const NAME: &'static str;

    /// Validates the values.
    ///
    /// # Errors
    /// Names the invalid option.
    fn check(&self) -> Result<(), String>;

    /// Reads the policy from the catalog.
    fn of(catalog: &Catalog) -> Self {
        let record = catalog.records.get(POLICIES).and_then(|all| all.get(Self::NAME));
        record.and_then(|record| serde_json::from_str(&record.text).ok()).unwrap_or_default()
    }

    /// Returns the change that stores the policy; `None` if the catalog already has it.
    ///
    /// # Errors
    /// A value is invalid, or the cluster version is too old.
    fn change(&self, catalog: &Catalog) -> Result<Option<Change>, String> {
        self.check()?;
        if *self == Self::of(catalog) {
            return Ok(None);
        }
        check_version(catalog)?;
        let text = serde_json::to_string(self).map_err(|error| error.to_string())?;
        let text = (*self != Self::default()).then_some(text);
        Ok(record_change(catalog, (POLICIES, Self::NAME), text))
    }
}

/// Returns the change that stores `text` in a record, or deletes the record for `None`.
pub fn record_change(
    catalog: &Catalog,
    (kind, name): (&str, &str),
    text: Option<String>,
) -> Option<Change> {
    let from = catalog.records.get(kind).and_then(|all| all.get(name)).map(|it| it.version);
    let (kind, name) = (kind.to_owned(), name.to_owned());
    match text {
        Some(text) => Some(Change::PutRecord { kind, name, from, text }),
        None => from.map(|from| Change::DropRecord { kind, name, from }),
    }
}

fn check_range(name: &str, value: u64, min: u64, max: u64) -> Result<(), String> {
    match (min..=max).contains(&value) {
        true => Ok(()),
        false => Err(format!("{name} must be from {min} to {max}, not {value}")),
    }
}
