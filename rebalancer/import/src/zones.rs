//! Groups rows by the time zone in which the target computes the origin's stored generated columns.

use crate::{
    error::{ImportError, Result},
    row_text,
    server::Server,
    shape::{Shape, UNLOGGED},
    writer::append,
};
use shardline_codec::{
    definition::TableSchema,
    generated::{UTC, ZoneFinder},
};
use shardline_mysql::connection::Connection;
use std::collections::BTreeMap;

/// The search for the last table that needed one. It has its own session, outside any transaction.
pub(crate) struct ZoneSearch {
    connection: Connection,
    schema: TableSchema,
    finder: Option<ZoneFinder>,
}

impl Drop for ZoneSearch {
    fn drop(&mut self) {
        self.connection.quit();
    }
}

impl Server {
    /// Splits a list of rows by zone. They are then in local time, and lack their generated values.
    pub(crate) async fn localize(
        &mut self,
        shape: &Shape,
        schema: &TableSchema,
        list: &[u8],
    ) -> Result<BTreeMap<String, Vec<u8>>> {
        let place = |name: &String| shape.columns.iter().position(|it| it.name == *name);
        let places: Option<Vec<_>> = schema.stored_columns().map(|it| place(&it.name)).collect();
        let blocked =
            |why: &str| ImportError::Blocked(format!("cannot copy {}: {why}", shape.name));
        let places = places.ok_or_else(|| blocked("its columns changed meanwhile"))?;
        let rows = row_text::split(list);
        let probe = |row: &Vec<&[u8]>| places.iter().map(|at| row[*at].to_vec()).collect();
        let mut probes: Vec<Vec<Vec<u8>>> = rows.iter().map(probe).collect();
        let zones = self.find_zones(schema, &mut probes).await?;
        let mut lists = BTreeMap::new();
        for ((mut row, probe), zone) in rows.into_iter().zip(&probes).zip(zones) {
            // Values that are not from the binlog may be those of a later version of the row.
            let is_logged = !row[shape.written..].iter().any(|it| it.starts_with(b"("));
            self.has_guessed_zone |= zone.is_none() && !is_logged && !row.contains(&UNLOGGED);
            let Some(zone) = zone.or_else(|| (!is_logged).then(|| UTC.to_owned())) else {
                let key: Vec<_> = shape
                    .key
                    .iter()
                    .map(|at| String::from_utf8_lossy(row[*at]).into_owned())
                    .collect();
                return Err(blocked(&format!(
                    "no time zone gives the stored generated columns of the row {}; update that row, \
                     or make them plain columns",
                    shape.columns_at(&shape.key).equal(&key)
                )));
            };
            places.iter().zip(probe).for_each(|(at, local)| row[*at] = local);
            let values = row[..shape.written].join(&b',');
            append(lists.entry(zone).or_default(), &[b"(", &values[..], b")"].concat());
        }
        Ok(lists)
    }

    async fn find_zones(
        &mut self,
        schema: &TableSchema,
        rows: &mut [Vec<Vec<u8>>],
    ) -> Result<Vec<Option<String>>> {
        let mut search = match self.zones.take() {
            Some(search) => search,
            None => ZoneSearch {
                connection: self.open_direct().await?,
                schema: schema.clone(),
                finder: None,
            },
        };
        if search.finder.is_none() || search.schema != *schema {
            let opened = ZoneFinder::open(&mut search.connection, schema).await;
            (search.finder, search.schema) =
                (opened.map_err(|it| self.failed(it))?, schema.clone());
        }
        let Some(finder) = &mut search.finder else { return Ok(vec![None; rows.len()]) };
        let zones =
            finder.localize(&mut search.connection, rows).await.map_err(|it| self.failed(it))?;
        self.zones = Some(search);
        Ok(zones.into_iter().map(|it| Some(it?.zone)).collect())
    }
}
