//! Catalog changes that write and drop records.

use super::{check_limit, check_name};
use crate::{
    catalog::Catalog,
    change::ChangeError,
    id::Epoch,
    record::{RECORD_BYTES_MAX, RECORDS_BYTES_MAX, RECORDS_MAX, Record},
};
use std::sync::Arc;

impl Catalog {
    pub(super) fn put_record(
        &mut self,
        kind: &str,
        name: &str,
        from: Option<Epoch>,
        text: &str,
    ) -> Result<(), ChangeError> {
        check_name("record kind", kind)?;
        check_name("record", name)?;
        self.check_record(kind, name, from)?;
        check_limit("bytes in a record", text.len(), RECORD_BYTES_MAX)?;
        let version = Epoch(self.epoch.0 + 1);
        let record = Record { version, text: text.into() };
        let records = Arc::make_mut(&mut self.records);
        records.entry(kind.to_owned()).or_default().insert(name.to_owned(), record);
        let all = || records.values().flat_map(|kind| kind.values());
        check_limit("records", all().count(), RECORDS_MAX)?;
        let bytes = all().map(|record| record.text.len()).sum();
        check_limit("bytes in all records", bytes, RECORDS_BYTES_MAX)
    }

    pub(super) fn drop_record(
        &mut self,
        kind: &str,
        name: &str,
        from: Epoch,
    ) -> Result<(), ChangeError> {
        self.check_record(kind, name, Some(from))?;
        let records = Arc::make_mut(&mut self.records);
        if let Some(of_kind) = records.get_mut(kind) {
            of_kind.remove(name);
            if of_kind.is_empty() {
                records.remove(kind);
            }
        }
        Ok(())
    }

    fn check_record(&self, kind: &str, name: &str, from: Option<Epoch>) -> Result<(), ChangeError> {
        let now = self.records.get(kind).and_then(|of_kind| of_kind.get(name));
        let now = now.map(|record| record.version);
        if now == from {
            return Ok(());
        }
        Err(ChangeError::RecordMoved { kind: kind.to_owned(), name: name.to_owned(), now })
    }
}
