//! Replaces the target's objects that differ from the origin's.

use super::{Object, definer_note, left_behind};
use crate::{
    built_in_functions::{changed_meaning, missing_on_source},
    definers,
    dialect::Dialect,
    error::{ImportError, Result},
    job::{Job, LeftOut, Name, ObjectKind},
    sequences,
    server::Server,
};
use shardline_meta_client::MetaClient;
use shardline_model::import::Side;
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

const DEFINER_WAIT_MAX: Duration = Duration::from_secs(10);

/// Both sides, for [`sync`].
pub(crate) struct Pair<'p> {
    pub(crate) origin: &'p mut Server,
    pub(crate) target: &'p mut Server,
    pub(crate) dialect: &'p Dialect,
}

/// Makes the target's objects of these kinds equal to the origin's, but keeps those that were
/// [`left_behind`]. Those that it rejects are recorded as left out.
///
/// Nothing is dropped before all definitions are read: a standby may lose its source at any moment.
pub(crate) async fn sync(
    mut pair: Pair<'_>,
    kinds: &[ObjectKind],
    job: &mut Job,
    meta: &MetaClient,
) -> Result<()> {
    let Pair { origin, target, dialect } = &mut pair;
    let (mut missing, mut kept) = (Vec::new(), left_behind(target, job).await?);
    let (mut obsolete, has_triggers) = (BTreeSet::new(), target.side == Side::Cluster);
    // An interrupted attempt may have left a database with the collation of one of its programs.
    for database in job.settings.databases.iter().filter(|_| kinds.contains(&ObjectKind::Function))
    {
        crate::tables::define_database((origin, target), dialect, database).await?;
    }
    for &kind in kinds.iter().filter(|kind| has_triggers || **kind != ObjectKind::Trigger) {
        for database in job.settings.databases.clone() {
            let wanted = origin.objects(&database, kind).await?;
            let is = |entry: &LeftOut, name: &Name| {
                entry.kind == kind.word() && entry.name == name.to_string()
            };
            let stale = job.checkpoint.stale.iter().filter(|it| it.0 == kind).map(|it| &it.1);
            let superseded = Vec::from_iter(wanted.iter().map(|it| &it.0).chain(stale));
            kept.retain(|entry| !superseded.iter().any(|name| is(entry, name)));
            let mut present = target.objects(&database, kind).await?;
            present.retain(|(name, _)| !kept.iter().any(|entry| is(entry, name)));
            let outdated = outdated(kind, [&wanted, &present], &job.checkpoint.stale);
            let select = |all: Vec<(Name, String)>| {
                all.into_iter().filter(|it| outdated.contains(&it.0)).map(move |it| (kind, it.0))
            };
            obsolete.extend(select(present));
            missing.extend(select(wanted));
        }
    }

    let (mut objects, mut left_out) = (Vec::new(), Vec::new());
    for (kind, name) in missing {
        match pair.read(kind, &name, job, meta).await {
            Ok(Ok(object)) => objects.extend(object),
            Ok(Err(reason)) => left_out.push((kind, name, reason)),
            Err(error) if error.is_rejection() => left_out.push((kind, name, error.to_string())),
            Err(error) => return Err(error),
        }
    }

    for (kind, name) in &obsolete {
        // The name of a routine is case-insensitive.
        let is_it = |(object, _): &Replacement| {
            let is_respelled = kind.is_routine()
                && object.name.0 == name.0
                && object.name.1.to_lowercase() == name.1.to_lowercase();
            object.kind == *kind && (object.name == *name || is_respelled)
        };
        if !(pair.target.replaces(*kind) && objects.iter().any(is_it)) {
            pair.target.drop_object(*kind, name).await?;
            if kind.is_routine() && pair.target.side == Side::Source && objects.iter().any(is_it) {
                job.note(format!(
                    "On the old server, {} {name} was created again; repeat any GRANT on it alone.",
                    kind.word()
                ));
            }
        }
    }
    for (Object { kind, name, .. }, reason) in pair.create_all(objects, job).await? {
        if pair.target.replaces(kind) && obsolete.contains(&(kind, name.clone())) {
            pair.target.drop_object(kind, &name).await?;
        }
        left_out.push((kind, name, reason));
    }

    job.left_out.retain(|it| kept.contains(it) || kinds.iter().all(|kind| kind.word() != it.kind));
    for (kind, name, reason) in left_out {
        job.leave_out(kind.word(), name.to_string(), reason);
    }
    job.checkpoint.stale.retain(|(kind, _)| !kinds.contains(kind));
    Ok(())
}

/// An object as the target gets it, and the state if it is a sequence.
type Replacement = (Object, Option<sequences::State>);

impl Pair<'_> {
    /// Reads an object of the origin. Returns `None` if it is gone, which the binlog will show, or else
    /// why the target must not have it.
    async fn read(
        &mut self,
        kind: ObjectKind,
        name: &Name,
        job: &Job,
        meta: &MetaClient,
    ) -> Result<Result<Option<Replacement>, String>> {
        let Self { origin, target, dialect } = self;
        let Some(mut object) = origin.listed_object(kind, name).await? else { return Ok(Ok(None)) };
        if let Some(reason) = dialect.changed_program(&object.definition) {
            return Ok(Err(reason));
        }
        if let Some(reason) = changed_meaning(origin, target, &object).await? {
            return Ok(Err(format!("{reason}; rename it")));
        }
        let mut state = None;
        match target.side {
            // Setting a sequence would count as a client's write there.
            Side::Source => {
                if let Some(reason) = missing_on_source(&object, (origin, target), dialect).await? {
                    return Ok(Err(reason));
                }
                await_definer(&mut object, origin, meta).await?;
                definers::restore_recorded(&mut object, origin, job, &meta.catalog());
            }
            Side::Cluster => {
                definers::for_cluster(&mut object, origin, &meta.catalog(), job.id);
                if kind == ObjectKind::Sequence {
                    state = sequences::read_state(origin, name).await?;
                }
            }
        }
        Ok(Ok(Some((object, state))))
    }

    /// Creates objects on the target, and returns those that it rejects with the reasons.
    async fn create_all(
        &mut self,
        mut objects: Vec<Replacement>,
        job: &mut Job,
    ) -> Result<Vec<(Object, String)>> {
        // A view may need one that comes later. Each repetition has fewer objects.
        loop {
            let (before, mut rejected) = (objects.len(), Vec::new());
            for it in objects {
                match self.create(&it, job).await {
                    Ok(true) => {}
                    Ok(false) => job.note(definer_note(it.0.kind, &it.0.name)),
                    Err(error) if error.is_rejection() => rejected.push((it, error.to_string())),
                    Err(error) => return Err(error),
                }
            }
            if rejected.len() == before {
                return Ok(rejected.into_iter().map(|(it, reason)| (it.0, reason)).collect());
            }
            objects = rejected.into_iter().map(|(it, _)| it).collect();
        }
    }

    async fn create(&mut self, (object, state): &Replacement, job: &mut Job) -> Result<bool> {
        if object.kind == ObjectKind::Sequence {
            self.target.free_table_name(&object.name).await?;
        }
        let has_definer = self.target.create_object(object, self.dialect, job).await?;
        if let Some(state) = state {
            sequences::set_state(self.target, &object.name, state).await?;
        }
        if object.kind == ObjectKind::Event {
            self.preserve_if_past(object, job).await?;
        }
        Ok(has_definer)
    }

    /// `CREATE EVENT` discards an event whose time has passed, unless it is preserved on completion.
    async fn preserve_if_past(&mut self, event: &Object, job: &mut Job) -> Result<()> {
        let present = self.target.objects(&event.name.0, ObjectKind::Event).await?;
        if present.iter().any(|it| it.0 == event.name) {
            return Ok(());
        }
        let mut preserved = event.clone();
        preserved.definition.set_preserved();
        self.target.create_object(&preserved, self.dialect, job).await?;
        job.note(format!(
            "Event {} is past its time, so its copy is disabled and preserved.",
            event.name
        ));
        Ok(())
    }
}

/// While the cluster creates or renames a view, it shows the shard's definer and `SQL SECURITY`.
async fn await_definer(object: &mut Object, cluster: &mut Server, meta: &MetaClient) -> Result<()> {
    let deadline = Instant::now() + DEFINER_WAIT_MAX;
    while object.kind == ObjectKind::View
        && definers::definer_of(object, cluster).is_none()
        && meta
            .catalog()
            .table(&object.name.0, &object.name.1)
            .is_none_or(|it| it.definer.is_some())
    {
        if Instant::now() >= deadline {
            return Err(ImportError::Blocked(format!(
                "a change of view {} has not ended",
                object.name
            )));
        }
        tokio::time::sleep(crate::POLL_INTERVAL).await;
        *object = cluster.object(object.kind, &object.name).await?;
    }
    Ok(())
}

/// The objects that only one side has, or that have changed. Triggers fire in the order of their
/// creation, so all those of a table are replaced together.
fn outdated(
    kind: ObjectKind,
    [wanted, present]: [&[(Name, String)]; 2],
    stale: &BTreeSet<(ObjectKind, Name)>,
) -> BTreeSet<Name> {
    let has = |list: &[(Name, String)], name: &Name| list.iter().any(|it| it.0 == *name);
    let changed = wanted.iter().chain(present).filter(|(name, _)| {
        !has(wanted, name) || !has(present, name) || stale.contains(&(kind, name.clone()))
    });
    let changed: Vec<_> = changed.collect();
    let is_outdated = |(name, table): &&(Name, String)| {
        changed.iter().any(|it| it.0 == *name || (kind == ObjectKind::Trigger && it.1 == *table))
    };
    wanted.iter().chain(present).filter(is_outdated).map(|(name, _)| name.clone()).collect()
}
