//! Merges the shards' partial groups into a temporary table with one row per group.

use super::{
    super::{outgoing::Outgoing, relay::ColumnOverrides, scatter::Sources},
    scratch::ComputeConnection,
};
use crate::execute::Executor;
use shardline_backend::state::{Names, SessionState, StateError};
use shardline_error::failure::Failure;
use shardline_results::answer::Protocol;
use shardline_router::plan::{ColumnCodec, DERIVED_TABLE, Fetch, FetchColumn, MergedGroupsTable};
use shardline_wire::{
    column::{BINARY_CHARSET, ColumnDefinition},
    value::ColumnType,
};

impl Executor {
    /// Creates and loads the table of groups. Returns the definitions to report for result columns
    /// that select one of its columns unchanged.
    pub(super) async fn fill_groups(
        &mut self,
        groups: &MergedGroupsTable,
        scratch: &mut ComputeConnection,
    ) -> Result<ColumnOverrides, Failure> {
        self.step(|it| format!("merge the rows of {}", it.shard_names(&groups.scatter.parts)));
        // The CREATE statement contains the client's SQL, so it needs the session's state.
        let state = self.state_without_transaction();
        scratch.create_groups_table(groups, &state).await?;
        // Fetch in utf8mb4, so that no character is lost to the client's result charset.
        let shown = self.state().clone();
        self.state_mut().set_names(all_shown(&shown)?);
        let fetched = self.fetch_groups(groups, scratch).await;
        self.state_mut().set_names(shown.names().clone());
        fetched
    }

    async fn fetch_groups(
        &mut self,
        groups: &MergedGroupsTable,
        scratch: &mut ComputeConnection,
    ) -> Result<ColumnOverrides, Failure> {
        let mut sources = self
            .send_parts(&groups.scatter.parts, Outgoing::Query, groups.scatter.traits.locks)
            .await?;
        let fetched = self.load_merged_groups(groups, scratch, &mut sources).await;
        let closed = self.close_sources(sources, fetched.is_ok()).await;
        let mut columns = fetched?;
        closed?;
        if groups.totals {
            columns.iter_mut().for_each(with_totals);
        }
        Ok(match groups.table.table == DERIVED_TABLE {
            true => ColumnOverrides::Derived { columns, reads_through: groups.reads_through },
            false => {
                let columns = groups.shown.iter().map(|of| columns.get((*of)?).cloned());
                ColumnOverrides::Columns(columns.collect())
            }
        })
    }

    async fn load_merged_groups(
        &mut self,
        groups: &MergedGroupsTable,
        scratch: &mut ComputeConnection,
        sources: &mut Sources,
    ) -> Result<Vec<ColumnDefinition>, Failure> {
        let mut merger = self.open_merger(&groups.scatter, Protocol::Text, sources).await?;
        let definitions = merger.visible_columns().unwrap_or_default().to_vec();
        let columns = definitions.iter().map(column).collect();
        let fetch = Fetch::of_columns(groups.table.clone(), columns);
        scratch.begin(&fetch, 0.0, false);
        while let Some(row) = self.next_merged(&mut merger, sources).await? {
            if scratch.push(&fetch, &row)? {
                self.ship(scratch).await?;
            }
        }
        self.end_table(scratch).await?;
        Ok(definitions)
    }
}

/// Adjusts column flags to match a server's for WITH ROLLUP, which groups by sorting instead of
/// with a temporary table.
fn with_totals(column: &mut ColumnDefinition) {
    const BINARY_FLAG: u16 = 1 << 7;
    const GROUP_FLAG: u16 = 1 << 15;
    column.flags &= !GROUP_FLAG;
    if column.org_table.is_empty() && column.charset == BINARY_CHARSET {
        column.flags |= BINARY_FLAG;
    }
}

/// Returns the session's character sets, with results in utf8mb4.
fn all_shown(state: &SessionState) -> Result<Names, StateError> {
    Names::new(state.names().client(), Some("utf8mb4"), state.names().collation())
}

/// Derives a column of the temporary table from the shards' column definition.
fn column(definition: &ColumnDefinition) -> FetchColumn {
    let utf8 = || ColumnCodec::String("utf8mb4".to_owned());
    let codec = match definition.kind {
        ColumnType::Tiny
        | ColumnType::Short
        | ColumnType::Int24
        | ColumnType::Long
        | ColumnType::LongLong
        | ColumnType::Year
        | ColumnType::Decimal
        | ColumnType::NewDecimal => ColumnCodec::Number,
        ColumnType::Json => utf8(),
        ColumnType::String
        | ColumnType::VarString
        | ColumnType::VarChar
        | ColumnType::TinyBlob
        | ColumnType::Blob
        | ColumnType::MediumBlob
        | ColumnType::LongBlob
        | ColumnType::Enum
        | ColumnType::Set
            if definition.charset != BINARY_CHARSET =>
        {
            utf8()
        }
        ColumnType::Float
        | ColumnType::Double
        | ColumnType::Date
        | ColumnType::NewDate
        | ColumnType::Time
        | ColumnType::Time2
        | ColumnType::DateTime
        | ColumnType::DateTime2
        | ColumnType::Timestamp
        | ColumnType::Timestamp2 => ColumnCodec::Printed,
        _ => ColumnCodec::String("binary".to_owned()),
    };
    FetchColumn { name: String::from_utf8_lossy(&definition.name).into_owned(), codec }
}
