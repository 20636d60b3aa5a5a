//! Undoes the changes that clients make to the old server's views and stored programs after a cutover.
//! A rollback would otherwise put them in place of the cluster's.
//!
//! The binlog names those objects. A comparison could not, since the two sides print equal definitions
//! differently, and a needless replacement can cost an object its definer.

use crate::{
    definers::has_definer_of,
    error::Result,
    job::{Job, Name, ObjectKind},
    link::Link,
    server::Server,
};
use shardline_model::catalog::Catalog;
use std::collections::BTreeSet;

/// Returns an object's stored name and its detail, as [`Server::objects`] lists them.
async fn find(
    server: &mut Server,
    kind: ObjectKind,
    name: &Name,
) -> Result<Option<(Name, String)>> {
    let ignores_case = kind.is_routine() || kind == ObjectKind::Event;
    let is_it = |(it, _): &(Name, String)| {
        it == name || (ignores_case && it.1.to_lowercase() == name.1.to_lowercase())
    };
    Ok(server.objects(&name.0, kind).await?.into_iter().find(is_it))
}

impl Link {
    /// Has the `changed` objects of the old server replaced by the cluster's.
    pub(super) async fn undo_direct_definitions(
        &mut self,
        changed: &BTreeSet<(ObjectKind, Name)>,
        job: &mut Job,
    ) -> Result<()> {
        for (kind, name) in changed {
            self.undo_direct_definition(*kind, name, job).await?;
        }
        Ok(())
    }

    /// Whether a change of its status has left an event enabled, or with another definer than the cluster's.
    pub(super) async fn is_enabled_or_reassigned(
        &mut self,
        name: &Name,
        catalog: &Catalog,
        job: &Job,
    ) -> Result<bool> {
        let Some((name, status)) = find(&mut self.target, ObjectKind::Event, name).await? else {
            return Ok(false);
        };
        let wanted = self.origin.listed_object(ObjectKind::Event, &name).await?;
        let found = self.target.listed_object(ObjectKind::Event, &name).await?;
        let is_reassigned = wanted.zip(found).is_some_and(|(wanted, found)| {
            !has_definer_of(&wanted, &found, &self.origin, catalog, job.id)
        });
        Ok(status == "ENABLED" || is_reassigned)
    }

    async fn undo_direct_definition(
        &mut self,
        kind: ObjectKind,
        name: &Name,
        job: &mut Job,
    ) -> Result<()> {
        let present = find(&mut self.target, kind, name).await?;
        if kind == ObjectKind::Trigger {
            // It would fire for the rows that the import writes.
            if present.is_some() {
                self.target.drop_object(kind, name).await?;
                job.note(format!(
                    "A client created trigger {name} on the old server after the cutover. It was dropped."
                ));
            }
            return Ok(());
        }
        if job.is_left_out(kind, present.as_ref().map_or(name, |it| &it.0)) {
            return Ok(());
        }

        match (find(&mut self.origin, kind, name).await?, present) {
            (Some((name, _)), present) => {
                let is_enabled = kind == ObjectKind::Event
                    && present.is_some_and(|(_, status)| status == "ENABLED");
                let status =
                    if is_enabled { ", and so does its status after a rollback" } else { "" };
                job.checkpoint.has_stale_list = true;
                if job.checkpoint.stale.insert((kind, name.clone())) {
                    job.note(format!(
                        "A client changed {} {name} on the old server after the cutover. The cluster's \
                         definition prevails{status}.",
                        kind.word()
                    ));
                }
            }
            // This may be its only copy.
            (None, Some((name, status)))
                if !job.checkpoint.stale.contains(&(kind, name.clone())) =>
            {
                let mut reason =
                    "a client created it on the old server after the cutover".to_owned();
                if kind == ObjectKind::Event && status == "ENABLED" {
                    self.target.set_event(&name, "DISABLE").await?;
                    reason += ", where it is now disabled";
                }
                job.leave_out(kind.word(), name.to_string(), reason);
            }
            (None, _) => {}
        }
        Ok(())
    }
}
