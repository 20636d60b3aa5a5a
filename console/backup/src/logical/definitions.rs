//! The views and stored programs of a backup. They are stored as their users declared them: a shard
//! has the text and settings, and the catalog has the definers and the events.

use super::{
    events::DisabledEvents,
    manifest::{DefinitionEntry, Manifest, ObjectSettings},
    objects,
    restore::Restored,
    session::Session,
    target::Target,
};
use data_encoding::HEXLOWER_PERMISSIVE;
use shardline_admin::error::OperationError;
use shardline_codec::other_family;
use shardline_model::{
    account::AccountName, catalog::Catalog, event::Event, id::ShardId, sql::quote_qualified,
};
use shardline_router::{definer::Clauses, lexer::SqlMode, trigger::unwrap_body, utf8_literal};
use std::collections::{BTreeMap, BTreeSet};

/// Before format 4, an entry of this kind precedes each event and has its `SET` statement.
const EVENT_SETTINGS: &str = "EVENT SETTINGS";
/// Maximum number of objects that one note names.
const NAMES_MAX: usize = 20;

/// Reads the definitions for `manifest` from the catalog and from all `servers`, because one may
/// have objects from before the cluster.
pub(super) async fn read(
    servers: &mut BTreeMap<ShardId, Session>,
    catalog: &Catalog,
    manifest: &Manifest,
) -> Result<Vec<DefinitionEntry>, OperationError> {
    let databases = manifest.database_names();
    let mut all: Vec<DefinitionEntry> = Vec::new();
    for (shard, server) in servers {
        let mut stray = BTreeMap::new();
        for name in &databases {
            stray.insert(
                name.as_str(),
                objects::stray_triggers(server, Some(*shard), catalog, name).await?,
            );
        }
        let known = BTreeSet::from_iter(all.iter().map(|it| (&*it.kind, &*it.database, &*it.name)));
        let is_new = |kind: &str, database: &str, name: &str| {
            !known.contains(&(kind, database, name))
                && (kind != "TRIGGER" || stray[database].iter().all(|it| it != name))
                && (kind != "EVENT" || catalog.event(database, name).is_none())
        };
        let more =
            objects::read_verbatim(server, catalog, &objects::KINDS, &databases, is_new).await?;
        let is_first = all.is_empty();
        for entry in more {
            // A trigger that an earlier shard lacks keeps its place.
            let later = if is_first { Vec::new() } else { later_triggers(catalog, &entry) };
            let is_later = |it: &DefinitionEntry| {
                it.kind == entry.kind && it.database == entry.database && later.contains(&&*it.name)
            };
            let at = (!later.is_empty()).then(|| all.iter().position(is_later)).flatten();
            all.insert(at.unwrap_or(all.len()), entry);
        }
    }
    all.iter_mut().for_each(|entry| declare(entry, catalog));
    let events = catalog.events().into_iter().filter(|it| databases.contains(&it.0.database));
    all.extend(events.map(|(event, _)| event_entry(event)));
    Ok(if manifest.is_exact() { all } else { all.into_iter().flat_map(downgrade).collect() })
}

/// The names of the triggers of the same table that the catalog has after this one.
fn later_triggers<'c>(catalog: &'c Catalog, entry: &DefinitionEntry) -> Vec<&'c str> {
    let tables =
        catalog.tables().filter(|it| entry.kind == "TRIGGER" && it.database == entry.database);
    let later =
        tables.flat_map(|it| it.triggers().iter().skip_while(|it| it.name != entry.name).skip(1));
    later.map(|it| it.name.as_str()).collect()
}

/// Undoes what a proxy changes when it creates an object on the shards.
fn declare(entry: &mut DefinitionEntry, catalog: &Catalog) {
    let (database, name) = (&entry.database.clone(), &entry.name.clone());
    let definer = match entry.kind.as_str() {
        "VIEW" => catalog.table(database, name).and_then(|view| view.definer.clone()),
        "FUNCTION" => catalog.function(database, name).and_then(|uses| uses.definer),
        _ => None,
    };
    match (definer, entry.kind.as_str()) {
        (Some(definer), _) => entry.edit(|text| definer.rewrite_show_create(text)),
        (None, "PROCEDURE") => {}
        // The server may have no scheduler, or still run it after a restore.
        (None, "EVENT") => entry.disable("DISABLE"),
        // That is an account of the server, not of the cluster.
        (None, _) => entry.set_definer(""),
    }
    if entry.kind == "TRIGGER" {
        entry.edit(|text| unwrap_body(text).into_owned());
        let tables = catalog.tables().filter(|table| table.database == *database);
        let trigger = tables.flat_map(|table| table.triggers()).find(|it| it.name == *name);
        if let Some(account) = trigger.and_then(|it| it.definer.as_ref()) {
            entry.set_definer(&format!("DEFINER={}", AccountName::of(account).in_sql()));
        }
    }
}

fn event_entry(event: Event) -> DefinitionEntry {
    let create = event.create_sql();
    let Event { database, name, sql_mode, time_zone, collation, .. } = event;
    let settings = Some(ObjectSettings { sql_mode, time_zone, collation, ..Default::default() });
    DefinitionEntry { kind: "EVENT".to_owned(), database, name, create, create_hex: None, settings }
}

/// Converts an entry to the formats before 4.
fn downgrade(mut entry: DefinitionEntry) -> Vec<DefinitionEntry> {
    entry.create_hex = None;
    let Some(settings) = entry.settings.take().filter(|_| entry.kind == "EVENT") else {
        return vec![entry];
    };
    let (mode, zone) = (utf8_literal(&settings.sql_mode), utf8_literal(&settings.time_zone));
    let create = format!("SET sql_mode = {mode}, time_zone = {zone}");
    vec![DefinitionEntry { kind: EVENT_SETTINGS.to_owned(), create, ..entry.clone() }, entry]
}

/// The inverse of [`downgrade`], as far as there is one.
fn upgrade(entries: &[DefinitionEntry]) -> Vec<DefinitionEntry> {
    let (mut all, mut pending) = (Vec::new(), None);
    for entry in entries {
        if entry.kind == EVENT_SETTINGS {
            let [sql_mode, time_zone] = [1, 3].map(|at| {
                let digits = entry.create.split('\'').nth(at).unwrap_or_default();
                let bytes = HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).unwrap_or_default();
                String::from_utf8_lossy(&bytes).into_owned()
            });
            pending = Some(ObjectSettings { sql_mode, time_zone, ..Default::default() });
        } else {
            let settings = pending.take().or_else(|| entry.settings.clone());
            all.push(DefinitionEntry { settings, ..entry.clone() });
        }
    }
    all
}

/// The catalog's key of the definer that an object names.
fn named_definer(entry: &DefinitionEntry) -> Option<String> {
    let Clauses { account, host, .. } = Clauses::of(entry.head().as_bytes(), SqlMode::default());
    Some(AccountName { user: &account?, host: &host.unwrap_or_default() }.key())
}

/// The key of the account that it ran as. Without one for its host, that is the one for any host.
fn effective_definer(entry: &DefinitionEntry, manifest: &Manifest) -> Option<String> {
    let key = named_definer(entry)?;
    Some(if manifest.users.contains(&key) { key } else { AccountName::of(&key).user.to_owned() })
}

/// Creates the backup's objects, with its events disabled. Notes name those that are not as they were.
pub(super) async fn create(
    target: &Target,
    manifest: &Manifest,
) -> Result<Restored, OperationError> {
    let (mut entries, databases) = (upgrade(&manifest.definitions), manifest.database_names());
    for entry in &mut entries {
        let key = if manifest.is_exact() {
            named_definer(entry)
        } else {
            effective_definer(entry, manifest)
        };
        if let Some(key) = key.filter(|it| AccountName::of(it).user != it) {
            entry.set_definer(&AccountName::of(&key).exact_definer_clause());
        }
    }
    let mut session = Session::for_schema_changes(target).await?;
    if let Some(family) = manifest.other_family(session.is_mariadb().await?) {
        entries.iter_mut().for_each(|it| other_family::adapt_program(it, family));
    }
    let (events, entries): (Vec<_>, Vec<_>) =
        entries.into_iter().partition(|it| it.kind == "EVENT");
    let mut rejected = create_all(&mut session, &entries, &databases).await?;
    let (mut notes, mut to_enable) = (Vec::new(), Vec::new());
    for entry in &events {
        match create_event(&mut session, target, entry).await? {
            CreatedEvent::Rejected(error) => rejected.push((entry.label(), error)),
            CreatedEvent::Past => notes.push(format!(
                "{} is past its time, so it is disabled and preserved; to run it, give it a new \
                 schedule with ALTER EVENT",
                entry.label()
            )),
            CreatedEvent::ToEnable(event) => to_enable.push(*event),
            CreatedEvent::Disabled => {}
        }
    }
    session.close().await;
    let unknown =
        entries.iter().chain(&events).filter(|it| it.settings.is_none() && it.kind != "VIEW");
    if let Some(names) = names(&unknown.collect::<Vec<_>>()) {
        notes.push(format!(
            "a backup of format {} lacks SQL modes and character sets, so the defaults apply, and \
             may lack the order and definers of triggers; check {names}",
            manifest.format
        ));
    }
    let lost = rejected.iter().map(|(it, error)| format!("{LOST} {it}: {}", error.message));
    Ok(Restored { notes: lost.chain(notes).collect(), events: DisabledEvents(to_enable) })
}

/// The outcome of [`create_event`].
enum CreatedEvent {
    Rejected(OperationError),
    /// Its last execution was due before now.
    Past,
    ToEnable(Box<Event>),
    /// As it was in the backup.
    Disabled,
}

async fn create_event(
    session: &mut Session,
    target: &Target,
    entry: &DefinitionEntry,
) -> Result<CreatedEvent, OperationError> {
    let mut disabled = entry.clone();
    disabled.disable("DISABLE");
    let was_enabled = disabled.create != entry.create;
    if let Some(error) = objects::create_one(session, &disabled).await? {
        return Ok(CreatedEvent::Rejected(error));
    }

    Ok(match target.catalog().await?.event(&entry.database, &entry.name) {
        Some(_) if !was_enabled => CreatedEvent::Disabled,
        Some((event, _)) if event.next_unix_s.is_some() => CreatedEvent::ToEnable(Box::new(event)),
        Some(_) => CreatedEvent::Past,
        None => {
            disabled.set_preserved();
            objects::create_one(session, &disabled)
                .await?
                .map_or(CreatedEvent::Past, CreatedEvent::Rejected)
        }
    })
}

/// The labels of the functions and views among `entries` that a stored program may use.
fn used_by_program(program: &DefinitionEntry, entries: &[DefinitionEntry]) -> Vec<String> {
    let text = if program.kind == "VIEW" { String::new() } else { program.create.to_lowercase() };
    let is_word = |it: char| it.is_alphanumeric() || it == '_';
    let is_used = |entry: &&DefinitionEntry| {
        let name = entry.name.to_lowercase();
        text.match_indices(&name).any(|(at, _)| {
            let rest = &text[at + name.len()..];
            let is_call = rest.trim_start_matches(['`', '"']).trim_start().starts_with('(');
            !text[..at].ends_with(is_word)
                && !rest.starts_with(is_word)
                && (is_call || entry.kind == "VIEW")
        })
    };
    let usable = |it: &&DefinitionEntry| {
        matches!(&*it.kind, "FUNCTION" | "VIEW") && !it.is_same_object(program)
    };
    entries.iter().filter(usable).filter(is_used).map(DefinitionEntry::label).collect()
}

/// A view or a program cannot be created on an object whose definer is missing or lacks privileges. So what
/// they use is first created without its definer, and then again, from the outermost object inwards.
async fn create_all(
    session: &mut Session,
    entries: &[DefinitionEntry],
    databases: &[String],
) -> Result<Vec<(String, OperationError)>, OperationError> {
    let used_by = |all: &[DefinitionEntry]| {
        let of_programs = all.iter().flat_map(|it| used_by_program(it, all));
        all.iter().flat_map(objects::dependencies).chain(of_programs).collect::<BTreeSet<_>>()
    };
    let (used, mut first, mut left) = (used_by(entries), entries.to_vec(), Vec::new());
    for entry in first.iter_mut().filter(|it| used.contains(&it.label())) {
        left.push(entry.clone());
        entry.set_definer("");
    }
    let mut rejected = objects::create(session, &first, databases).await?;
    left.retain(|entry| rejected.iter().all(|it| it.0 != entry.label()));
    while !left.is_empty() {
        let used = used_by(&left);
        let is_cycle = left.iter().all(|it| used.contains(&it.label()));
        let outer: Vec<_> =
            left.extract_if(.., |it| is_cycle || !used.contains(&it.label())).collect();
        for DefinitionEntry { kind, database, name, .. } in &outer {
            session.run(&format!("DROP {kind} {}", quote_qualified(database, name))).await?;
        }
        rejected.extend(objects::create(session, &outer, databases).await?);
    }
    Ok(rejected)
}

/// How the note on an object that was not restored begins.
pub(crate) const LOST: &str = "cannot restore";

/// Returns a note for each definer that the backup's cluster had and `catalog` lacks.
pub fn missing_definers(manifest: &Manifest, catalog: &Catalog) -> Vec<String> {
    let mut missing: BTreeMap<String, Vec<_>> = BTreeMap::new();
    for entry in &manifest.definitions {
        let account = effective_definer(entry, manifest).filter(|it| manifest.users.contains(it));
        if let Some(account) = account.filter(|it| !catalog.users.contains_key(it)) {
            missing.entry(account).or_default().push(entry);
        }
    }
    let note = |(account, entries): (String, Vec<_>)| {
        let names = names(&entries)?;
        Some(format!(
            "account {account} does not exist; create it, as it is the definer of {names}"
        ))
    };
    missing.into_iter().filter_map(note).collect()
}

fn names(entries: &[&DefinitionEntry]) -> Option<String> {
    let mut names: Vec<_> = entries.iter().take(NAMES_MAX).map(|it| it.label()).collect();
    names
        .extend((entries.len() > NAMES_MAX).then(|| format!("{} more", entries.len() - NAMES_MAX)));
    (!names.is_empty()).then(|| names.join(", "))
}
