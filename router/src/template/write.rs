//! What a write's template caches about its foreign keys and triggers.

use super::Template;
use crate::{
    plan::WriteEffects,
    view::SessionView,
    write_plan::{WritePlan, effects},
};
use shardline_model::catalog::Catalog;
use std::sync::Arc;

impl Template {
    /// Returns the effects of a write, whose text is `sql`. They are computed on first use.
    #[inline]
    pub fn effects(
        &self,
        sql: &[u8],
        view: &SessionView<'_>,
        catalog: &Catalog,
    ) -> Option<&WriteEffects> {
        let analyze =
            || effects::of_write(sql, view, catalog, self.written_tables(), self.side_effects());
        self.effects.get_or_init(|| analyze().map(Box::new)).as_deref()
    }

    /// Returns the steps of a write, whose text is `sql`. They are computed on first use.
    pub fn write_plan(
        &self,
        sql: &[u8],
        view: &SessionView<'_>,
        catalog: &Catalog,
    ) -> Option<&Arc<WritePlan>> {
        self.write_plan.get_or_init(|| WritePlan::of(sql, view, catalog).map(Arc::new)).as_ref()
    }
}
