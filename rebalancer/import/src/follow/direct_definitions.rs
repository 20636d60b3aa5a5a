//! Undoes the changes that clients make to the old server's views and stored programs after a cutover.
//! A rollback would otherwise put them in place of the cluster's.
//!
//! An object is compared when another session's statement in the binlog names it, and by a verification.

use crate::{
    definers::{definer_of, has_definer_of},
    error::{ImportError, Result},
    job::{Job, Name, ObjectKind},
    link::Link,
    objects::KINDS,
    server::Server,
    switch::events::runs_events,
};
use shardline_model::catalog::Catalog;
use std::collections::BTreeSet;

async fn names(server: &mut Server, database: &str, kind: ObjectKind) -> Result<BTreeSet<Name>> {
    Ok(server.objects(database, kind).await?.into_iter().map(|(name, _)| name).collect())
}

/// The names of programs are case-insensitive.
fn folded(kind: ObjectKind, name: &Name) -> (ObjectKind, Name) {
    (kind, Name(name.0.clone(), name.1.to_lowercase()))
}

impl Link {
    /// Has all objects of the old server replaced that differ from the cluster's, also after a change that
    /// was not logged. Other versions print equal definitions differently, so they are not compared.
    pub(crate) async fn undo_unlogged_definitions(
        &mut self,
        catalog: &Catalog,
        job: &mut Job,
    ) -> Result<()> {
        if self.has_other_version() {
            return Ok(());
        }
        let mut all = BTreeSet::new();
        for database in &job.settings.databases {
            for kind in KINDS.into_iter().filter(|it| *it != ObjectKind::Sequence) {
                for server in [&mut self.origin, &mut self.target] {
                    all.extend(
                        names(server, database, kind).await?.into_iter().map(|it| (kind, it)),
                    );
                }
            }
        }
        // A cutover leaves the events enabled if the scheduler is off.
        let has_disabled_events = runs_events(&mut self.target).await?;
        self.undo_differences(&all, has_disabled_events, catalog, job).await
    }

    /// Has the `changed` objects of the old server replaced, if they differ from the cluster's.
    pub(super) async fn undo_direct_definitions(
        &mut self,
        changed: &BTreeSet<(ObjectKind, Name)>,
        catalog: &Catalog,
        job: &mut Job,
    ) -> Result<()> {
        self.undo_differences(changed, true, catalog, job).await
    }

    async fn undo_differences(
        &mut self,
        changed: &BTreeSet<(ObjectKind, Name)>,
        has_disabled_events: bool,
        catalog: &Catalog,
        job: &mut Job,
    ) -> Result<()> {
        let changed = BTreeSet::from_iter(changed.iter().map(|(kind, name)| folded(*kind, name)));
        for database in BTreeSet::from_iter(changed.iter().map(|(_, name)| &name.0)) {
            let mut differing = BTreeSet::from_iter(self.differing_objects(database).await?);
            for kind in BTreeSet::from_iter(changed.iter().map(|(kind, _)| *kind)) {
                let listed = self.target.objects(database, kind).await?;
                if kind == ObjectKind::Event && has_disabled_events {
                    let enabled = listed.iter().filter(|(_, status)| status == "ENABLED");
                    differing.extend(enabled.map(|(name, _)| (kind, name.clone())));
                }
                let present = BTreeSet::from_iter(listed.into_iter().map(|(name, _)| name));
                let wanted = match kind {
                    ObjectKind::Trigger => BTreeSet::new(),
                    _ => names(&mut self.origin, database, kind).await?,
                };
                let is_changed = |name: &&Name| changed.contains(&folded(kind, name));
                for name in present.intersection(&wanted).filter(is_changed) {
                    if self.has_other_definer(kind, name, catalog, job).await? {
                        differing.insert((kind, name.clone()));
                    }
                }
                differing
                    .extend(present.symmetric_difference(&wanted).map(|it| (kind, it.clone())));
            }

            for object in differing.iter().filter(|it| changed.contains(&folded(it.0, &it.1))) {
                self.undo_direct_definition(object, job).await?;
            }
        }
        Ok(())
    }

    /// The import's own account may stand in for a definer.
    async fn has_other_definer(
        &mut self,
        kind: ObjectKind,
        name: &Name,
        catalog: &Catalog,
        job: &Job,
    ) -> Result<bool> {
        let both = async {
            Ok::<_, ImportError>((
                self.origin.object(kind, name).await?,
                self.target.object(kind, name).await?,
            ))
        };
        let (wanted, found) = match both.await {
            Err(error) if error.is_rejection() => return Ok(false),
            both => both?,
        };
        let is_own =
            definer_of(&found, &self.target).is_some_and(|it| it.user == job.settings.source.user);
        Ok(!is_own && !has_definer_of(&wanted, &found, &self.origin, catalog, job.id))
    }

    async fn undo_direct_definition(
        &mut self,
        object: &(ObjectKind, Name),
        job: &mut Job,
    ) -> Result<()> {
        let (kind, name) = object;
        if job.is_left_out(*kind, name) {
            return Ok(());
        }
        if *kind == ObjectKind::Trigger {
            self.target.drop_object(*kind, name).await?;
        } else {
            job.checkpoint.has_stale_list = true;
            if !job.checkpoint.stale.insert(object.clone()) {
                return Ok(());
            }
        }
        job.note(format!(
            "The old server's {} {name} differed from the cluster's, which prevails.",
            kind.word()
        ));
        Ok(())
    }
}
