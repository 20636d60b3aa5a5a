//! Chooses the definers of imported objects, so that each has the access that it had on the source.

use crate::{
    accounts::grants::SourceName,
    dialect,
    error::Result,
    job::{Job, Name, ObjectKind, State},
    objects::{KINDS, Object},
    server::Server,
};
use shardline_model::{
    account::AccountName, catalog::Catalog, definer::is_backend_account, er, import::substitute_key,
};
use shardline_router::cursor::Cursor;
use std::collections::{BTreeMap, BTreeSet};

/// The source's objects, each with the account that it runs as.
#[derive(Default)]
pub(crate) struct Definers(BTreeMap<(ObjectKind, Name), Option<SourceName>>);

impl Definers {
    /// Reads the objects that are new or have changed.
    pub(crate) async fn refresh(&mut self, source: &mut Server, job: &Job) -> Result<()> {
        let mut known = std::mem::take(&mut self.0);
        known.retain(|object, _| !job.checkpoint.stale.contains(object));
        for kind in KINDS.into_iter().filter(|kind| *kind != ObjectKind::Sequence) {
            for database in &job.settings.databases {
                for (name, _) in source.objects(database, kind).await? {
                    let definer = match known.remove(&(kind, name.clone())) {
                        Some(definer) => definer,
                        None => match source.object(kind, &name).await {
                            Ok(object) => {
                                definer_of(&object, source).filter(|_| object.runs_as_definer())
                            }
                            Err(error) if error.is_rejection() => continue,
                            Err(error) => return Err(error),
                        },
                    };
                    self.0.insert((kind, name), definer);
                }
            }
        }
        Ok(())
    }

    /// The definers, and the accounts that have substitutes among the `imported` keys.
    pub(crate) fn accounts<'k>(
        &self,
        import: u32,
        imported: impl Iterator<Item = &'k String>,
    ) -> BTreeSet<SourceName> {
        let earlier = imported.filter_map(|key| {
            let name = AccountName::of(key).substituted()?;
            (substitute_key(import, name) == *key).then(|| SourceName::new(name.user, name.host))
        });
        self.0.values().flatten().cloned().chain(earlier).collect()
    }

    /// Has the objects created again that belong to a new account of the cluster.
    pub(crate) fn invalidate_objects_of(&self, key: &str, job: &mut Job) {
        let import = job.id;
        let is_meant =
            |it: &SourceName| it.key() == key || substitute_key(import, it.as_account()) == key;
        for (object, definer) in &self.0 {
            if job.state != State::Preparing && definer.as_ref().is_some_and(is_meant) {
                job.checkpoint.stale.insert(object.clone());
                job.checkpoint.has_stale_list = true;
            }
        }
    }
}

/// The account of an object's `DEFINER` clause. A cluster shows a backend account for none.
pub(crate) fn definer_of(object: &Object, server: &Server) -> Option<SourceName> {
    let tokens = &dialect::tokens(object.definition.definer_clause()?.as_bytes(), "ANSI_QUOTES")?;
    let name = SourceName::take(&mut Cursor { tokens, index: 2 })?;
    let is_backend = is_backend_account(&name.user) && !name.as_account().is_substitute();
    (!(is_backend && server.is_shardline())).then_some(name)
}

/// Chooses the definer that an object of the source gets in the cluster.
pub(crate) fn for_cluster(object: &mut Object, source: &Server, catalog: &Catalog, import: u32) {
    let Some(name) = definer_of(object, source) else { return };
    let key = substitute_key(import, name.as_account());
    // The cluster would ignore the name of a backend account, and SQL SECURITY with it.
    if catalog.users.contains_key(&key) || is_backend_account(&name.user) {
        object.definition.set_definer(&format!("DEFINER={}", AccountName::of(&key).in_sql()));
    } else if catalog.users.keys().all(|it| AccountName::of(it).user != name.user) {
        object.definition.set_definer(&name.as_account().exact_definer_clause());
    }
}

/// Whether the cluster's object has the definer that `original`, the old server's, gets there.
/// Otherwise a client has assigned another one.
pub(crate) fn has_definer_of(
    object: &Object,
    original: &Object,
    cluster: &Server,
    catalog: &Catalog,
    import: u32,
) -> bool {
    let Some((shown, original)) = definer_of(object, cluster).zip(definer_of(original, cluster))
    else {
        return true;
    };
    let (shown, original) = (shown.as_account(), original.as_account());
    let has_account = [substitute_key(import, original), original.key()]
        .iter()
        .any(|key| catalog.users.contains_key(key));
    // The cluster ignores a host for which it has no account.
    let is_host_ignored = !has_account && shown.key() == original.user;
    is_host_ignored || shown.substituted().unwrap_or(shown).key() == original.key()
}

/// Gives a trigger or an event of the cluster the definer that it had on the old server, unless a
/// client has given it another one since.
pub(crate) fn restore_recorded(
    object: &mut Object,
    cluster: &Server,
    job: &Job,
    catalog: &Catalog,
) {
    if !matches!(object.kind, ObjectKind::Trigger | ObjectKind::Event) {
        return;
    }
    let recorded = job.switch.definers.iter().filter(|(name, _)| *name == object.name);
    let mut restored = recorded.map(|(_, clause)| {
        let mut restored = object.clone();
        restored.definition.set_definer(clause);
        restored
    });
    if let Some(restored) = restored.find(|it| has_definer_of(object, it, cluster, catalog, job.id))
    {
        *object = restored;
    }
}

/// Chooses a definer that the old server has or had. Returns false if that is the import's own account.
pub(crate) async fn for_source(
    object: &mut Object,
    source: &mut Server,
    job: &Job,
) -> Result<bool> {
    let Some(name) = definer_of(object, source) else { return Ok(true) };
    if let Some(original) = name.as_account().substituted() {
        let original = SourceName::new(original.user, original.host);
        object.definition.set_definer(&format!("DEFINER={}", original.in_sql()));
        return Ok(true);
    }
    // It need not be an account: a server also finds one whose host pattern matches it.
    let clause = object.definition.definer_clause();
    if job.switch.definers.iter().any(|(_, recorded)| clause == Some(recorded)) {
        return Ok(true);
    }
    match source.run(format!("SHOW GRANTS FOR {}", name.in_sql())).await {
        Err(error) if error.code() == Some(er::NONEXISTING_GRANT) => {
            object.definition.set_definer("");
            Ok(false)
        }
        Err(error) if !error.is_rejection() => Err(error),
        _ => Ok(true),
    }
}
