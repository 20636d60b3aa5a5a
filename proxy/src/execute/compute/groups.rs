//! Merges the shards' partial groups into a temporary table with one row per group.

use super::{
    super::{outgoing::Outgoing, relay::ShownAs, scatter::Sources},
    scratch::Scratch,
};
use crate::{
    error::{SqlError, failure::Failure},
    execute::{Executor, answer::Protocol},
};
use shardline_backend::state::{Names, SessionState, StateError};
use shardline_router::plan::{Carried, DERIVED_TABLE, Fetch, FetchColumn, Groups, Whole};
use shardline_wire::{
    column::{BINARY_CHARSET, ColumnDefinition},
    value::ColumnType,
};

impl Executor {
    /// Creates and loads the table of groups. Returns the definitions to report for result columns
    /// that select one of its columns unchanged.
    pub(super) async fn fill_groups(
        &mut self,
        groups: &Groups,
        scratch: &mut Scratch,
    ) -> Result<ShownAs, Failure> {
        // The CREATE statement contains the client's SQL, so it needs the session's state.
        let state = self.state_alone();
        scratch.make_groups(groups, &state).await?;
        // Fetch in utf8mb4, so that no character is lost to the client's result charset.
        let shown = self.state.clone();
        self.state
            .set_names(all_shown(&shown).map_err(|error| SqlError::internal(error.to_string()))?);
        let brought = self.bring_groups(groups, scratch).await;
        self.state.set_names(shown.names().clone());
        brought
    }

    async fn bring_groups(
        &mut self,
        groups: &Groups,
        scratch: &mut Scratch,
    ) -> Result<ShownAs, Failure> {
        let mut sources = self.send_parts(&groups.scatter.parts, Outgoing::Query).await?;
        let brought = self.bring_merged(groups, scratch, &mut sources).await;
        let closed = self.close_sources(sources, brought.is_ok()).await;
        let mut columns = brought?;
        closed?;
        if groups.totals {
            columns.iter_mut().for_each(with_totals);
        }
        Ok(match groups.table.table == DERIVED_TABLE {
            true => ShownAs::Derived { columns, reads_through: groups.reads_through },
            false => {
                let columns = groups.shown.iter().map(|of| columns.get((*of)?).cloned());
                ShownAs::Columns(columns.collect())
            }
        })
    }

    async fn bring_merged(
        &mut self,
        groups: &Groups,
        scratch: &mut Scratch,
        sources: &mut Sources,
    ) -> Result<Vec<ColumnDefinition>, Failure> {
        let mut merger = self.open_merger(&groups.scatter, Protocol::Text, sources).await?;
        let definitions = merger.visible_columns().unwrap_or_default().to_vec();
        let columns = definitions.iter().map(column).collect();
        let fetch = Fetch {
            table: groups.table.clone(),
            stand_in: Default::default(),
            whole: Whole::Nowhere,
            shown: Vec::new(),
            columns,
            unique: Vec::new(),
            complete: true,
            parts: Vec::new(),
            portions: Vec::new(),
            locked: false,
            unkeyed: Vec::new(),
            sought: None,
        };
        scratch.begin(&fetch, 0.0);
        while let Some(row) = self.next_merged(&mut merger, sources).await? {
            if scratch.push(&fetch, &row)? {
                self.ship(scratch).await?;
            }
        }
        if scratch.has_batch() {
            self.ship(scratch).await?;
        }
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
    let carried = match definition.kind {
        ColumnType::Tiny
        | ColumnType::Short
        | ColumnType::Int24
        | ColumnType::Long
        | ColumnType::LongLong
        | ColumnType::Year
        | ColumnType::Decimal
        | ColumnType::NewDecimal => Carried::Number,
        ColumnType::Json => Carried::Utf8,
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
            Carried::Utf8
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
        | ColumnType::Timestamp2 => Carried::Text,
        _ => Carried::Bytes,
    };
    FetchColumn { name: String::from_utf8_lossy(&definition.name).into_owned(), carried }
}
