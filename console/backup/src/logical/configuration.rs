//! The cluster configuration in a backup: SQL accounts and console users with password hashes,
//! table rules, settings, limits and policies. It uses the format of a data file.

use super::{
    manifest::PartEntry,
    part::PartWriter,
    store::{DraftBackup, StoredBackup},
};
use data_encoding::HEXLOWER_PERMISSIVE;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use shardline_admin::{
    error::OperationError,
    records::{self, APPROVAL_POLICY, INSPECTION_SCHEDULE, RECEIVERS, RULE_SETTINGS, SCHEDULES},
};
use shardline_meta_client::{MetaClient, ProposeError};
use shardline_model::{
    access::ConsoleUser,
    catalog::{Catalog, TableRule, User},
    change::Change,
    recycle::{RecycleChange, RecyclePolicy},
    supervision::FailoverPolicy,
    version::Requires,
};
use std::{collections::BTreeSet, io};

/// The kinds of catalog records that hold settings rather than history.
const SETTINGS: [&str; 8] = [
    records::SETTINGS,
    RULE_SETTINGS,
    RECEIVERS,
    SCHEDULES,
    INSPECTION_SCHEDULE,
    APPROVAL_POLICY,
    shardline_policy::POLICIES,
    shardline_policy::RULES,
];
/// The kind and names of the settings that are fields of the catalog. Earlier releases restore them
/// as records, which nothing reads.
const POLICY: &str = "catalog-policy";
const FAILOVER: &str = "failover";
const RECYCLE_BIN: &str = "recycle-bin";
/// The settings that name hosts of the original.
const HOST_SETTINGS: [&str; 2] = ["proxy_protocol_from", "traces_to"];
const HEAD: &str = "INSERT INTO configuration (item) VALUES";

/// One configuration item.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variants are named after what they hold")]
#[expect(clippy::large_enum_variant, reason = "a backup has few items")]
pub enum Item {
    Account(User),
    ConsoleUser(ConsoleUser),
    Rules(Vec<TableRule>),
    Setting { kind: String, name: String, text: String },
}

/// Collects all configuration items from a catalog.
pub(super) fn items(catalog: &Catalog) -> Vec<Item> {
    let accounts = catalog.users.values().map(|user| Item::Account(User::clone(user)));
    let people = catalog.access.users.values();
    let people = people.map(|user| Item::ConsoleUser(ConsoleUser::clone(user)));
    let records = catalog.records.iter().filter(|(kind, _)| SETTINGS.contains(&kind.as_str()));
    let settings = records.flat_map(|(kind, records)| {
        records.iter().map(|(name, record)| Item::Setting {
            kind: kind.clone(),
            name: name.clone(),
            text: record.text.to_string(),
        })
    });
    let rules = (!catalog.rules.is_empty()).then(|| Item::Rules(catalog.rules.clone()));
    accounts.chain(people).chain(rules).chain(settings).chain(policies(catalog)).collect()
}

/// The policies that do not have their default.
fn policies(catalog: &Catalog) -> impl Iterator<Item = Item> {
    let (failover, bin) = (catalog.supervision.policy, catalog.recycle_bin.policy);
    let all = [
        (FAILOVER, failover != FailoverPolicy::default(), json!(failover)),
        (RECYCLE_BIN, bin != RecyclePolicy::default(), json!(bin)),
    ];
    all.into_iter().filter(|(_, is_set, _)| *is_set).map(|(name, _, value)| Item::Setting {
        kind: POLICY.to_owned(),
        name: name.to_owned(),
        text: value.to_string(),
    })
}

/// The change that sets one of those.
fn set_policy(name: &str, text: &str) -> Option<Change> {
    match name {
        FAILOVER => serde_json::from_str(text).ok().map(Change::SetFailoverPolicy),
        RECYCLE_BIN => {
            let policy = serde_json::from_str(text).ok()?;
            Some(Change::Recycle(Requires, RecycleChange::SetPolicy(policy)))
        }
        _ => None,
    }
}

/// Removes [`HOST_SETTINGS`] from the record of limits and settings, and adds a note for each.
fn remove_hosts(text: &mut String, notes: &mut Vec<String>) {
    let Ok(mut record) = serde_json::from_str::<Value>(text) else { return };
    let Some(settings) = record.get_mut("settings").and_then(Value::as_object_mut) else { return };
    let removed = HOST_SETTINGS.into_iter().filter(|name| settings.remove(*name).is_some());
    notes
        .extend(removed.map(|name| {
            format!("setting {name} names hosts, and is not restored; apply it again")
        }));
    *text = record.to_string();
}

fn has_password(user: &User) -> bool {
    !user.native_verifier.is_empty() || !user.sha2_verifier.is_empty() || user.ed25519_key.is_some()
}

/// Writes a backup's configuration file.
///
/// # Errors
/// An I/O error occurs.
pub(super) fn write(draft: &DraftBackup, items: &[Item]) -> Result<PartEntry, OperationError> {
    let sealed = if draft.recipients.is_empty() { "" } else { ".age" };
    let name = format!("configuration.sql.zst{sealed}");
    let file = draft.create(&name)?;
    let written = || {
        let mut part = PartWriter::new(name, file, &draft.recipients, HEAD.to_owned())?;
        for item in items {
            part.push(&row(item)?)?;
        }
        part.finish()
    };
    written().map_err(|error| {
        OperationError::failed("disk", format!("cannot write the configuration: {error}"))
    })
}

/// Encodes an item as a hex literal, which cannot contain a newline or a quote.
fn row(item: &Item) -> io::Result<Vec<u8>> {
    let text = serde_json::to_vec(item)?;
    Ok(format!("(x'{}')", super::part::to_hex(&text)).into_bytes())
}

fn item(row: &[u8]) -> io::Result<Item> {
    let digits = row.strip_prefix(b"(x'").and_then(|row| row.strip_suffix(b"')"));
    let digits = digits.ok_or_else(|| io::Error::other("malformed configuration row"))?;
    Ok(serde_json::from_slice(&HEXLOWER_PERMISSIVE.decode(digits).unwrap_or_default())?)
}

/// Reads all configuration items of a backup.
///
/// # Errors
/// An I/O error occurs, or no key matches.
fn read(kept: &StoredBackup, part: &PartEntry) -> io::Result<Vec<Item>> {
    let (mut reader, mut items) = (kept.read(part)?, Vec::new());
    while let Some(row) = reader.next_row()? {
        items.push(item(row)?);
    }
    reader.finish(part)?;
    Ok(items)
}

/// The error for a backup that has no configuration file.
pub fn no_configuration(kept: &StoredBackup) -> OperationError {
    let message = format!("backup {} has no configuration", kept.manifest.id);
    OperationError::precondition("no_configuration", message)
        .hint("backups of selected databases and backups made from an archive do not include it")
}

/// Restores the items that the cluster lacks. Returns a note listing those left unchanged.
///
/// # Errors
/// The backup has no configuration, or the metadata service is unavailable.
pub async fn bring(kept: &StoredBackup, meta: &MetaClient) -> Result<Vec<String>, OperationError> {
    let part = kept.manifest.configuration.as_ref().ok_or_else(|| no_configuration(kept))?;
    let mut items = read(kept, part).map_err(|error| {
        OperationError::failed("configuration", format!("cannot read {}: {error}", part.file))
    })?;
    let (mut there, mut notes) = (Vec::new(), Vec::new());
    notes.extend(revoke_changed_roles(&mut items, &meta.catalog()));
    for mut item in items {
        match &mut item {
            Item::Setting { kind, text, .. } if kind == records::SETTINGS => {
                remove_hosts(text, &mut notes)
            }
            Item::Setting { kind, name, text }
                if kind == POLICY && set_policy(name, text).is_none() =>
            {
                notes.push(format!(
                    "policy {name} cannot be read, and is not restored; set it again"
                ));
            }
            Item::Account(user)
                if has_password(user)
                    && meta.catalog().users.get(&user.name).is_some_and(|it| !has_password(it)) =>
            {
                notes.push(format!(
                    "account {} needs no password in this cluster, unlike in the backup; set one with ALTER USER",
                    user.name
                ));
            }
            _ => {}
        }
        let Some(change) = missing(item, &meta.catalog(), &mut there) else { continue };
        match meta.propose(change).await {
            Ok(_) => {}
            Err(error @ ProposeError::Rejected(_)) => {
                notes.push(format!("cannot restore an account or a setting: {error}"))
            }
            Err(error) => {
                let reason = shardline_base::chain(&error);
                return Err(OperationError::unavailable("metadata", reason));
            }
        }
    }
    if !there.is_empty() {
        notes.push(format!("already present and left unchanged: {}", there.join(", ")));
    }
    Ok(notes)
}

/// Takes from the accounts to restore each role that has other privileges in the cluster than in the
/// backup, also through its own roles. Returns a note for each.
fn revoke_changed_roles(items: &mut [Item], catalog: &Catalog) -> Vec<String> {
    let accounts = items.iter_mut().filter_map(|item| match item {
        Item::Account(user) => Some(user),
        _ => None,
    });
    let (existing, missing): (Vec<_>, Vec<_>) =
        accounts.partition(|it| catalog.users.contains_key(&it.name));
    let mut changed = BTreeSet::new();
    while let Some(role) = existing.iter().find(|it| {
        !changed.contains(&it.name)
            && (catalog.users[&it.name].rights != it.rights
                || it.rights.roles.keys().any(|role| changed.contains(role)))
    }) {
        changed.insert(role.name.clone());
    }

    let mut notes = Vec::new();
    for user in missing {
        for role in changed.iter().filter(|it| user.rights.roles.remove(*it).is_some()) {
            notes.push(format!(
                "account {} is restored without role {role}, which has other privileges in this \
                 cluster; review them, and grant it",
                user.name
            ));
        }
    }
    notes
}

/// The change that creates `item`; if it already exists, adds its name to `there` instead.
fn missing(item: Item, catalog: &Catalog, there: &mut Vec<String>) -> Option<Change> {
    let (is_there, name, change) = match item {
        Item::Account(user) => {
            let name = format!("account {}", user.name);
            (catalog.users.contains_key(&user.name), name, Change::PutUser(user))
        }
        Item::ConsoleUser(user) => {
            let name = format!("user {}", user.name);
            let is_there = catalog.access.users.contains_key(&user.name);
            (is_there, name, Change::PutConsoleUser(user))
        }
        Item::Rules(rules) => {
            (!catalog.rules.is_empty(), "table rules".to_owned(), Change::SetRules(rules))
        }
        Item::Setting { kind, name, text } if kind == POLICY => {
            let is_there = policies(catalog)
                .any(|it| matches!(it, Item::Setting { name: own, .. } if own == name));
            (is_there, format!("{kind} {name}"), set_policy(&name, &text)?)
        }
        Item::Setting { kind, name, text } => {
            let records = catalog.records.get(&kind);
            let is_there = records.is_some_and(|records| records.contains_key(&name));
            let called = format!("{kind} {name}");
            (is_there, called, Change::PutRecord { kind, name, from: None, text })
        }
    };
    if is_there {
        there.push(name);
        return None;
    }
    Some(change)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_come_back_from_their_rows() {
        let user = User { name: "it's\n(me)".into(), ..User::default() };
        let setting =
            Item::Setting { kind: "alarm-rule".into(), name: "disk".into(), text: "{}".into() };
        for one in [Item::Account(user), setting] {
            let row = row(&one).expect("a row");
            assert!(!row.contains(&b'\n'));
            assert_eq!(item(&row).expect("an item"), one);
        }
        assert!(item(b"(1)").is_err() && item(b"(x'zz')").is_err());
    }

    #[test]
    fn policies_keep_their_stored_form() {
        let mut catalog = Catalog::default();
        std::sync::Arc::make_mut(&mut catalog.supervision).policy = FailoverPolicy::Suggest;
        std::sync::Arc::make_mut(&mut catalog.recycle_bin).policy.keep_hours = 72;
        let golden =
            include_str!("../../../../tests/formats/fixtures/golden/backup-policies-1.jsonl");
        assert_eq!(
            String::from_iter(policies(&catalog).map(|it| format!("{}\n", json!(it)))),
            golden
        );

        let restore = |item| missing(item, &Catalog::default(), &mut Vec::new());
        assert_eq!(policies(&catalog).filter_map(restore).count(), 2);
    }

    #[test]
    fn a_role_with_other_privileges_is_not_granted() {
        let account = |name: &str, roles: &[&str]| {
            let mut user = User { name: name.into(), ..User::default() };
            user.rights.roles.extend(roles.iter().map(|it| (it.to_string(), Default::default())));
            user
        };
        let mut catalog = Catalog::default();
        let rights = shardline_model::privileges::AccountPrivileges::all();
        let wide = User { rights, ..account("inner", &[]) };
        for user in [wide, account("outer", &["inner"]), account("same", &[])] {
            catalog.users.insert(user.name.clone(), user.into());
        }
        let mut items = [
            account("app", &["outer", "same", "new"]),
            account("outer", &["inner"]),
            account("inner", &[]),
            account("same", &[]),
            account("new", &["inner"]),
        ]
        .map(Item::Account);
        assert_eq!(revoke_changed_roles(&mut items, &catalog).len(), 2);
        assert_eq!(items[0], Item::Account(account("app", &["same", "new"])));
        assert_eq!(items[4], Item::Account(account("new", &[])));
    }

    #[test]
    fn what_is_there_stays() {
        let user = User { name: "app".into(), ..User::default() };
        let mut catalog = Catalog::default();
        let mut there = Vec::new();
        let change = missing(Item::Account(user.clone()), &catalog, &mut there);
        assert_eq!(change, Some(Change::PutUser(user.clone())));
        catalog.users.insert("app".into(), user.clone().into());
        assert_eq!(missing(Item::Account(user), &catalog, &mut there), None);
        assert_eq!(there, ["account app"]);
    }
}
