//! INSERT .. SELECT: reads the source in pages, and inserts its rows.

use crate::{
    BATCH_ROWS, Host, Outcome, Run, clauses::Clauses, new_row::new_rows, row::TableInfo,
    source_columns::SourceColumns, sql::Expression, streaming::StreamedQuery,
};
use shardline_router::{shared_locks::with_shared_locks, write_statement::Insert};

impl<H: Host> Run<'_, H> {
    pub(crate) async fn insert_selected(
        &mut self,
        insert: &Insert,
        info: &TableInfo,
        query: &[u8],
    ) -> Result<Outcome, H::Failure> {
        let mut total = Outcome { counts: Some((0, 0)), ..Outcome::default() };
        if !Box::pin(self.insert_scanned(insert, info, query, &mut total)).await? {
            self.insert_from(insert, info, query, &mut total).await?;
        }
        if total.counts == Some((0, 0)) {
            self.return_row(info, None).await?;
        }
        Ok(total)
    }

    /// Inserts the rows of a query, and adds the response to `total`.
    pub(crate) async fn insert_from(
        &mut self,
        insert: &Insert,
        info: &TableInfo,
        query: &[u8],
        total: &mut Outcome,
    ) -> Result<(), H::Failure> {
        let mode = self.settings.mode;
        let query = Clauses::of(query, mode).map_or(query, |it| it.tokens.sql);
        let query = self.unrounded_query(insert, query).await;
        let mut source = SourceColumns::of(&query, self.catalog, mode);
        let streamed = self.streamed_query(insert, &query, &source).await?;
        let is_serial = streamed.is_some()
            || (self.plan.changed_state.is_some() && !insert.on_duplicate.is_empty());
        let StreamedQuery { query, items, mut filter } =
            streamed.unwrap_or_else(|| StreamedQuery { query, ..StreamedQuery::default() });

        // These expressions are evaluated for each row, so the query also selects what they read.
        let on_duplicate = insert.on_duplicate.iter().map(|it| (&it.1, Some(&*insert.table)));
        let deferred = items.iter().map(|it| &it.1).chain(&filter.condition).map(|it| (it, None));
        let query = source.select(query, on_duplicate.chain(deferred));
        let has_inputs = source.has_references();

        let mut pages = self.open_rows(&with_shared_locks(&query, mode, None), true).await?;
        let mut page = self.host.next_rows(&mut pages).await?;
        while !page.is_empty() && !filter.is_done() {
            for rows in page.chunks_mut(if is_serial || has_inputs { 1 } else { BATCH_ROWS }) {
                let inputs = source.take_values(&mut rows[0]);
                let condition = filter.condition.as_ref().map(|it| inputs.bind(it, None, None));
                if !self.passes(&mut filter, condition, "", true).await? {
                    continue;
                }

                let bound = has_inputs.then(|| inputs.bind_upsert(insert));
                for (at, value) in rows.iter().flat_map(|row| insert.columns.iter().zip(row)) {
                    self.host.invalid_copies().add(&insert.table.columns[*at], value);
                }
                let rows = rows.iter_mut().map(|row| row.drain(..));
                let mut rows = new_rows(insert, rows, |it, column| it.assigned_to(column).into())?;
                for (at, item) in &items {
                    let sql = inputs.bind(item, None, Some(&insert.table.columns[*at]));
                    rows[0][*at] = Some(Expression { sql, value: None });
                }
                let insert = bound.as_ref().unwrap_or(insert);
                self.insert_rows(insert, info, &mut rows, is_serial, total).await?;
            }
            page = self.host.next_rows(&mut pages).await?;
        }
        Ok(())
    }
}
