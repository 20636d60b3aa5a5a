//! Chooses the time zone in which a restore inserts each row, so that the server computes the stored
//! generated columns that the backup has.

use super::{
    manifest::TableEntry,
    row_values::{split_generated, values},
    session::Session,
    table_reader::CURRENT,
    target::Target,
};
use shardline_admin::error::OperationError;
use shardline_codec::{
    generated::{RowSettings, UTC, ZoneFinder},
    virtual_index::zone_dependent_indexes,
};
use shardline_model::sql::quote_string;

/// The search for one table, on a shard's server.
pub(super) struct RowZones {
    server: Session,
    finder: ZoneFinder,
    /// For each of the finder's columns, its index in a row's values followed by its generated
    /// ones. `None` for a period column.
    places: Vec<Option<usize>>,
    /// The number of a row's values before its period.
    period_at: usize,
}

impl RowZones {
    /// `None` if UTC suits every row of the table, which must exist.
    pub(super) async fn open(
        target: &Target,
        table: &TableEntry,
    ) -> Result<Option<Self>, OperationError> {
        if table.generated.is_empty()
            && !has_expressions(table)
            && table.definition().zone_dependent_checks().is_empty()
        {
            return Ok(None);
        }
        let mut server = target.server(&target.catalog().await?, None).await?;
        let schema = server.read_table(&table.database, &table.name).await?;
        let names = || table.columns.iter().chain(&table.generated);
        let places = schema.stored_columns().map(|column| {
            names().position(|name| *name == column.name).filter(|_| !column.is_period)
        });
        let (places, period_at) = (places.collect(), table.period_at());
        let finder = ZoneFinder::open_with_variables(&mut server, &schema).await?;
        Ok(finder.map(|finder| Self { server, finder, places, period_at }))
    }

    /// Returns each row's zone, and the row in local time. A row that no zone suits stays in UTC.
    pub(super) async fn localize(
        &mut self,
        rows: &[Vec<u8>],
    ) -> Result<Vec<(RowSettings, Vec<u8>)>, OperationError> {
        let rows: Vec<_> = rows.iter().map(|row| split_generated(row)).collect();
        let probe = |(written, generated): &(Vec<u8>, Vec<u8>)| {
            let all = [values(written), values(generated)].concat();
            let value = |at: &Option<usize>| at.and_then(|at| all.get(at).copied()).unwrap_or(b"0");
            self.places.iter().map(|at| value(at).to_vec()).collect()
        };
        let mut probes: Vec<Vec<Vec<u8>>> = rows.iter().map(probe).collect();
        let zones = self.finder.localize(&mut self.server, &mut probes).await?;
        let mut local = Vec::new();
        for (((written, _), probe), zone) in rows.iter().zip(probes).zip(zones) {
            let settings = zone.unwrap_or_default();
            let mut row: Vec<_> = values(written).into_iter().map(<[u8]>::to_vec).collect();
            for (at, value) in self.places.iter().zip(probe) {
                if let Some(own) = at.and_then(|at| row.get_mut(at)) {
                    *own = value;
                }
            }
            for time in row.iter_mut().skip(self.period_at).filter(|time| *time != CURRENT) {
                let zones = format!(",'{UTC}',{})", quote_string(&settings.zone));
                *time = [b"CONVERT_TZ(", &time[..], zones.as_bytes()].concat();
            }
            local.push((settings, [b"(", &row.join(&b',')[..], b")"].concat()));
        }
        Ok(local)
    }
}

fn has_expressions(table: &TableEntry) -> bool {
    !table.definition().constraints(&table.database).generated.is_empty()
}

/// Returns a note on each index whose time zone the backup does not record. `name` is for the reader.
pub(super) async fn index_notes(
    target: &Target,
    table: &TableEntry,
    name: &str,
) -> Result<Vec<String>, OperationError> {
    if !has_expressions(table) {
        return Ok(Vec::new());
    }
    let mut server = target.server(&target.catalog().await?, None).await?;
    let schema = server.read_table(&table.database, &table.name).await?;
    let notes = zone_dependent_indexes(&schema).into_iter().map(|index| {
        format!(
            "index '{}' of {name} was computed in the servers' default time zone; if the application \
             sets another, drop the index and create it again in that zone",
            index.name
        )
    });
    Ok(notes.collect())
}
