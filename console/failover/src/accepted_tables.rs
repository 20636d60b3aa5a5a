//! The history with which an operator has promoted a server that had lost data. Its tables need not
//! have the rows of those transactions, so a later restart does not look for them. No I/O.

use crate::gtid::GtidHistory;
use shardline_binlog::EventBody;
use shardline_model::{catalog::Catalog, change::Change, id::ShardId, record::Record};

/// The kind of the records. Each is named by its shard's id, and has the GTIDs as its text.
pub(crate) const KIND: &str = "accepted-tables";

fn record(catalog: &Catalog, shard: ShardId) -> Option<&Record> {
    catalog.records.get(KIND)?.get(&shard.to_string())
}

/// The accepted history; empty if there is none.
pub(crate) fn read(catalog: &Catalog, shard: ShardId) -> GtidHistory {
    record(catalog, shard).and_then(|it| GtidHistory::parse(&it.text)).unwrap_or_default()
}

/// The change that stores it.
pub(crate) fn accept(catalog: &Catalog, shard: ShardId, history: &GtidHistory) -> Change {
    let from = record(catalog, shard).map(|it| it.version);
    Change::PutRecord {
        kind: KIND.to_owned(),
        name: shard.to_string(),
        from,
        text: history.to_string(),
    }
}

/// Whether an event begins one of the accepted transactions.
pub(crate) fn begins(accepted: &GtidHistory, event: &EventBody) -> bool {
    let gtid = match event {
        _ if accepted.is_empty() => None,
        EventBody::MariadbGtid(event) => Some(event.gtid.to_string()),
        EventBody::MysqlGtid(event) => {
            event.source.as_ref().map(|it| format!("{it}:{}", event.number))
        }
        _ => None,
    };
    gtid.and_then(|it| GtidHistory::parse(&it)).is_some_and(|it| accepted.contains(&it))
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardline_backup::archive::failed_replay;

    #[test]
    fn text_records_keep_their_stored_form() {
        let (catalog, shard) = (Catalog::default(), ShardId(7));
        let histories = ["0-1-5,0-2-9", "aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa:1-9"];
        let accepted =
            histories.map(|it| accept(&catalog, shard, &GtidHistory::parse(it).expect("GTIDs")));
        let lines =
            accepted.into_iter().chain([failed_replay::mark(&catalog, shard)]).map(|change| {
                let Change::PutRecord { kind, name, text, .. } = change else {
                    panic!("no record")
                };
                format!("{kind} {name} {text}\n")
            });
        let golden = include_str!("../../../tests/formats/fixtures/golden/failover-records-1.txt");
        assert_eq!(String::from_iter(lines), golden);
    }
}
