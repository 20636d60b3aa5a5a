//! Undoes the changes that clients make to the old server's views and stored programs after a cutover.
//! A rollback would otherwise put them in place of the cluster's.
//!
//! The binlog does not show whose statement it was, so each object that it names is compared.

use crate::{
    definers::{definer_of, has_definer_of},
    error::{ImportError, Result},
    job::{Job, Name, ObjectKind},
    link::Link,
    server::Server,
};
use shardline_model::catalog::Catalog;
use std::collections::BTreeSet;

async fn names(server: &mut Server, database: &str, kind: ObjectKind) -> Result<BTreeSet<Name>> {
    Ok(server.objects(database, kind).await?.into_iter().map(|(name, _)| name).collect())
}

impl Link {
    /// Has the `changed` objects of the old server replaced, if they differ from the cluster's.
    pub(super) async fn undo_direct_definitions(
        &mut self,
        changed: &BTreeSet<(ObjectKind, Name)>,
        catalog: &Catalog,
        job: &mut Job,
    ) -> Result<()> {
        for database in BTreeSet::from_iter(changed.iter().map(|(_, name)| &name.0)) {
            let mut differing = BTreeSet::from_iter(self.differing_objects(database).await?);
            for kind in BTreeSet::from_iter(changed.iter().map(|(kind, _)| *kind)) {
                let present = names(&mut self.target, database, kind).await?;
                let wanted = match kind {
                    ObjectKind::Trigger => BTreeSet::new(),
                    _ => names(&mut self.origin, database, kind).await?,
                };
                let is_changed = |name: &&Name| {
                    changed
                        .iter()
                        .any(|it| it.0 == kind && it.1.1.to_lowercase() == name.1.to_lowercase())
                };
                for name in present.intersection(&wanted).filter(is_changed) {
                    if self.has_other_definer_or_status(kind, name, catalog, job).await? {
                        differing.insert((kind, name.clone()));
                    }
                }
                differing
                    .extend(present.symmetric_difference(&wanted).map(|it| (kind, it.clone())));
            }

            for (kind, name) in changed.iter().filter(|(_, name)| name.0 == *database) {
                // The names of programs are case-insensitive.
                let is_it = |it: &&(ObjectKind, Name)| {
                    it.0 == *kind && it.1.1.to_lowercase() == name.1.to_lowercase()
                };
                match differing.iter().find(is_it) {
                    Some(object) => self.undo_direct_definition(object, job).await?,
                    None => drop(self.follower.replaced.remove(&(*kind, name.clone()))),
                }
            }
        }
        Ok(())
    }

    /// The import's own account may stand in for a definer, and it leaves every event disabled.
    async fn has_other_definer_or_status(
        &mut self,
        kind: ObjectKind,
        name: &Name,
        catalog: &Catalog,
        job: &Job,
    ) -> Result<bool> {
        if kind == ObjectKind::Event {
            let events = self.target.objects(&name.0, kind).await?;
            if events.iter().any(|(it, status)| it == name && status == "ENABLED") {
                return Ok(true);
            }
        }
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
        if job.left_out.iter().any(|it| it.kind == kind.word() && it.name == name.to_string()) {
            return Ok(());
        }
        if *kind == ObjectKind::Trigger {
            self.target.drop_object(*kind, name).await?;
        } else {
            // The servers may print one definition differently, which replacing it does not change.
            let found =
                self.target.listed_object(*kind, name).await?.map(|it| it.definition.create);
            if found.is_some()
                && self.follower.replaced.insert(object.clone(), found.clone()) == Some(found)
            {
                return Ok(());
            }
            job.checkpoint.stale.insert(object.clone());
            job.checkpoint.has_stale_list = true;
        }
        job.note(format!(
            "The old server's {} {name} differed from the cluster's after a change there. The cluster's prevails.",
            kind.word()
        ));
        Ok(())
    }
}
