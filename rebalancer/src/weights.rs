//! Fetches from the sender the collation weights of key values that cannot be computed locally.

use crate::{
    error::{MoveError, Side},
    session::Session,
    table::Table,
};
use shardline_model::{
    key::KeyPart,
    server_collation::{Input, WeightSource},
};
use shardline_mysql::account::Endpoint;
use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

/// A value of the shard key: its table's number and its index in the key, and its stored bytes.
pub(crate) type StoredValue = ((usize, usize), Vec<u8>);
/// Maps stored key values to their canonical form.
pub(crate) type CanonicalValues = HashMap<StoredValue, KeyPart>;

impl WeightSource for Session {
    type Error = MoveError;

    async fn row(&mut self, sql: &str) -> Result<Vec<Option<Vec<u8>>>, MoveError> {
        let row = self.one("fetching collation weights", sql).await?.rows.pop().unwrap_or_default();
        Ok(row.into_iter().map(|value| value.map(Vec::from)).collect())
    }
}

/// Fetches collation weights over a connection that is opened on first use.
pub(crate) struct WeightFetcher {
    side: Side,
    endpoint: Endpoint,
    tables: Vec<Arc<Table>>,
    session: Option<Session>,
}

impl WeightFetcher {
    pub(crate) fn new(side: Side, endpoint: &Endpoint, tables: Vec<Arc<Table>>) -> Self {
        Self { side, endpoint: endpoint.clone(), tables, session: None }
    }

    pub(crate) async fn weigh(
        &mut self,
        values: &BTreeSet<StoredValue>,
    ) -> Result<CanonicalValues, MoveError> {
        let mut weighed = CanonicalValues::new();
        if values.is_empty() {
            return Ok(weighed);
        }
        let session = match &mut self.session {
            Some(session) => session,
            none => {
                none.insert(Session::open(self.side, &self.endpoint, "SET NAMES utf8mb4").await?)
            }
        };
        for column in values.iter().map(|value| value.0).collect::<BTreeSet<_>>() {
            let key_type = &self.tables[column.0].units.types()[column.1];
            let Some(collation) = key_type.server_collation() else { continue };
            let own: Vec<&StoredValue> = values.iter().filter(|value| value.0 == column).collect();
            let inputs: Vec<Input<'_>> = own.iter().map(|value| Input::Stored(&value.1)).collect();
            let texts = collation.weigh(session, &inputs).await?;
            let pairs = own.into_iter().zip(texts);
            weighed.extend(pairs.filter_map(|(value, text)| Some((value.clone(), text?.into()))));
        }
        Ok(weighed)
    }
}
