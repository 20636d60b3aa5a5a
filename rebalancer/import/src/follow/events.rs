//! Follows the statements that change an event without naming its body or its schedule.

use crate::{
    definers::has_definer_of,
    error::Result,
    job::{Job, Name, ObjectKind::Event},
    link::Link,
};
use shardline_model::{catalog::Catalog, import::Side};

impl Link {
    /// `ALTER EVENT .. ENABLE` and `DISABLE` also assign a definer. The import's own keep it.
    pub(super) async fn follow_event_status(
        &mut self,
        name: &Name,
        job: &mut Job,
        catalog: &Catalog,
    ) -> Result<()> {
        let mut events = self.target.objects(&name.0, Event).await?.into_iter();
        let found = events.find(|(it, _)| it.1.to_lowercase() == name.1.to_lowercase());
        let Some((event, status)) = found.filter(|it| !job.switch.paused_events.contains(&it.0))
        else {
            return Ok(());
        };

        if self.target.side == Side::Source {
            // A cutover leaves the old server's events enabled if its scheduler is off. From now on
            // the cluster's status counts: a rollback enables the event if it is enabled there.
            if status == "ENABLED" {
                self.target.set_event(&event, "DISABLE").await?;
            }
            let wanted = self.origin.listed_object(Event, &event).await?;
            let own = self.target.object(Event, &event).await?;
            if wanted.is_none_or(|it| has_definer_of(&it, &own, &self.origin, catalog, job.id)) {
                return Ok(());
            }
        }
        job.checkpoint.stale.insert((Event, event));
        job.checkpoint.has_stale_list = true;
        Ok(())
    }

    /// The cluster writes a database's earlier collation into its events. The old server needs that
    /// text, since a rollback's `ALTER EVENT` would give their variables the new one.
    pub(super) async fn follow_database_collation(
        &mut self,
        database: &str,
        job: &mut Job,
    ) -> Result<()> {
        if self.target.side == Side::Source {
            let events = self.origin.objects(database, Event).await?;
            job.checkpoint.stale.extend(events.into_iter().map(|(name, _)| (Event, name)));
        }
        Ok(())
    }
}
