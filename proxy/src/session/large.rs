//! Plans a large statement on a thread of its own, so that the other sessions of this worker thread
//! go on meanwhile.

use super::{
    Session,
    planned::{Planned, Unplanned},
    prepared::Known,
    statement::Statement,
};
use crate::error::SqlError;
use shardline_router::{router::Scratch, view::SessionView};

/// Shorter statements are planned within a few milliseconds.
pub(super) const BYTES_MIN: usize = 16 << 10;

impl Session {
    pub(super) async fn plan_large(&mut self, statement: &Statement<'_>) -> Planned {
        let catalog = self.catalog_of(statement.sql);
        let (shared, sql, snapshot) =
            (self.shared.clone(), statement.sql.to_vec(), catalog.clone());
        let SessionView { database, sql_mode, allow_explicit_ids } = self.view();
        let database = database.map(str::to_owned);
        let planning = tokio::task::spawn_blocking(move || {
            let view = SessionView { database: database.as_deref(), sql_mode, allow_explicit_ids };
            let mut scratch = Scratch::new();
            let template = shared.router.prepare(&sql, &view, &snapshot, &mut scratch);
            template.map(|template| Known::new(&view, snapshot.planned, template, &scratch))
        });
        let error = match planning.await {
            Ok(Ok(known)) => return self.planned(statement, Some(&mut Some(known))),
            Ok(Err(refusal)) => SqlError::refused(&refusal),
            Err(error) => SqlError::internal(format!("planning failed: {error}")),
        };
        self.diagnostics.begin(statement.sql, self.mode);
        Planned { catalog, plan: Err(Unplanned::Refused(error)) }
    }
}
