//! Builds the fetch queries for the shards. Each table gets one for the rows of all its references
//! and, if there are semi-join filters, one per reference, to be narrowed at run time.

use super::{ComputeForm, FetchLock, FetchedTable, TableAccess, columns, render::RenderContext};
use crate::{
    expand::shadowed,
    plan::{
        Fetch, FullCopyLocation, KeyedColumn, ReferenceScan, SemiJoinFilter, SemiJoinSource,
        ShardStatement, TableName, TempTableSpec,
    },
    route::ShardSet,
};
use shardline_model::{
    catalog::{Catalog, Table, TableKind},
    id::ShardId,
    sql::quote_identifier,
};
use std::collections::BTreeSet;

/// Builds the fetches for one execution.
pub(super) struct FetchBuilder<'a> {
    pub(super) form: &'a ComputeForm,
    pub(super) written: RenderContext<'a>,
    pub(super) catalog: &'a Catalog,
    pub(super) select_limit: Option<u64>,
    /// Filter for a table that is fetched only to detect duplicate keys.
    pub(super) met: Option<String>,
}

impl FetchBuilder<'_> {
    pub(super) fn fetches(&self) -> Vec<Fetch> {
        let tables = &self.form.tables;
        let tied = tables.iter().flat_map(|table| &table.references).any(|r| !r.links.is_empty());
        tables.iter().map(|fetched| self.fetch(fetched, tied)).collect()
    }

    fn fetch(&self, fetched: &FetchedTable, tied: bool) -> Fetch {
        let Table { database, name, columns, kind, .. } = fetched.table.as_ref();
        let shown = columns.iter().filter(|column| !column.invisible);
        let references: Vec<&TableAccess> = fetched.references.iter().collect();
        let real = TableName { database: database.clone(), table: name.clone() };
        let renamed = fetched.choice.as_ref().and_then(|choice| choice.renamed.clone());
        let hidden = shadowed::other_name(&fetched.table, self.catalog);
        let (is_hidden, renamed) = (hidden.is_some(), hidden.or(renamed));
        Fetch {
            temp_table: TempTableSpec {
                of: renamed.is_some().then(|| real.clone()),
                is_hidden,
                has_periods: fetched.has_periods,
                searches: fetched.searches.iter().map(|one| one.column.clone()).collect(),
            },
            table: renamed.unwrap_or(real),
            whole: match kind {
                _ if is_hidden || fetched.choice.is_some() || !fetched.searches.is_empty() => {
                    FullCopyLocation::Nowhere
                }
                TableKind::Sharded(_) => FullCopyLocation::Nowhere,
                TableKind::Single { shard } => FullCopyLocation::On(*shard),
                TableKind::Broadcast => FullCopyLocation::Everywhere,
            },
            shown: shown.map(|column| column.name.clone()).collect(),
            columns: fetched.columns.clone(),
            complete: fetched.complete,
            unique: fetched.unique.clone(),
            unkeyed: if fetched.distinct { keys_left_out(&fetched.table) } else { Vec::new() },
            parts: self.parts(fetched, &references),
            scans: if tied { self.reference_scans(fetched) } else { Vec::new() },
            locked: fetched.lock == Some(FetchLock::Update),
            keyed_columns: fetched.keyed_columns.as_ref().map(|keyed_columns| {
                let names = keyed_columns.iter().map(|(column, shown)| {
                    Some(KeyedColumn { column: columns.get(*column)?.name.clone(), shown: *shown })
                });
                names.flatten().collect()
            }),
        }
    }

    /// One scan per reference, or a combined scan if rows could not be deduplicated.
    fn reference_scans(&self, fetched: &FetchedTable) -> Vec<ReferenceScan> {
        let head = self.select(fetched).len();
        if !fetched.can_fetch_per_reference() {
            let references: Vec<&TableAccess> = fetched.references.iter().collect();
            let parts = self.parts(fetched, &references);
            return vec![ReferenceScan { parts, head, filters: 0, semi_join: Vec::new() }];
        }
        let portion = |reference: &TableAccess| ReferenceScan {
            parts: self.parts(fetched, &[reference]),
            head,
            filters: reference.filters.len(),
            semi_join: self.semi_join_filters(fetched, reference),
        };
        fetched.references.iter().map(portion).collect()
    }

    fn semi_join_filters(
        &self,
        fetched: &FetchedTable,
        reference: &TableAccess,
    ) -> Vec<SemiJoinFilter> {
        let semi_join = reference.links.iter().filter_map(|link| {
            let other = &self.form.tables[link.table];
            let name = &other.table.columns.get(link.semi_join)?.name;
            let of = SemiJoinSource {
                fetch: link.table,
                portion: if other.can_fetch_per_reference() { link.reference } else { 0 },
                column: other.columns.iter().position(|column| column.name == *name)?,
            };
            Some(SemiJoinFilter {
                column: fetched.table.columns.get(link.column)?.name.clone(),
                of,
            })
        });
        semi_join.collect()
    }

    /// The per-shard queries for the rows that any of `references` needs.
    fn parts(&self, fetched: &FetchedTable, references: &[&TableAccess]) -> Vec<ShardStatement> {
        let head = self.select(fetched);
        let condition = self.condition(fetched, references);
        let part = |shard: ShardId| {
            let mut sql = head.clone();
            let stranger = fetched.unowned_filter.get(&shard).map(|text| format!("NOT {text}"));
            let conditions = [condition.clone(), stranger.map(String::into_bytes)];
            for (number, text) in conditions.into_iter().flatten().enumerate() {
                sql.extend_from_slice(if number > 0 { b" AND " } else { b" WHERE " });
                sql.extend_from_slice(&text);
            }
            if self.select_limit.is_some() {
                // `sql_select_limit` applies only to the client's result.
                sql.extend_from_slice(format!(" LIMIT {}", u64::MAX).as_bytes());
            }
            if let Some(lock) = &fetched.lock {
                sql.extend_from_slice(format!(" {}", lock.sql()).as_bytes());
            }
            ShardStatement { shard, sql }
        };
        self.shards(fetched, references).into_iter().map(part).collect()
    }

    /// `SELECT .. FROM table`.
    fn select(&self, fetched: &FetchedTable) -> Vec<u8> {
        let Table { database, name, .. } = fetched.table.as_ref();
        let mut sql = b"SELECT ".to_vec();
        if fetched.distinct {
            sql.extend_from_slice(b"DISTINCT ");
        }
        for (number, column) in fetched.columns.iter().enumerate() {
            sql.extend_from_slice(if number > 0 { b"," } else { b"" });
            match fetched.searches.iter().find(|search| search.column == column.name) {
                Some(search) => {
                    sql.extend_from_slice(
                        format!("MATCH ({}) AGAINST (", search.within).as_bytes(),
                    );
                    sql.extend_from_slice(&self.written.texts[search.against]);
                    sql.push(b')');
                }
                None => columns::select(&fetched.table, column, &mut sql),
            }
        }
        let from = format!(" FROM {}.{}", quote_identifier(database), quote_identifier(name));
        sql.extend_from_slice(from.as_bytes());
        if let Some(choice) = &fetched.choice {
            sql.push(b' ');
            sql.extend_from_slice(&self.written.texts[choice.text]);
        }
        sql
    }

    /// The shards that hold the rows `references` need.
    fn shards(&self, fetched: &FetchedTable, references: &[&TableAccess]) -> BTreeSet<ShardId> {
        if !fetched.whole && references.is_empty() {
            return BTreeSet::new();
        }
        match &fetched.table.kind {
            TableKind::Sharded(sharding) if fetched.whole => {
                let group = self.catalog.groups.get(&sharding.group);
                group.map(|group| group.placement.shards()).unwrap_or_default()
            }
            TableKind::Sharded(_) => {
                let mut shards = BTreeSet::new();
                for route in references.iter().filter_map(|reference| reference.route.as_ref()) {
                    match route.reach(self.written.values, self.catalog) {
                        ShardSet::Nowhere => {}
                        ShardSet::One(shard) => _ = shards.insert(shard),
                        ShardSet::Many(more) => shards.extend(more),
                    }
                }
                shards
            }
            TableKind::Single { shard } => [*shard].into(),
            TableKind::Broadcast => {
                self.catalog.shards.keys().next().copied().into_iter().collect()
            }
        }
    }

    /// The filter for the rows that any of `references` needs; `None` if one needs all rows.
    fn condition(&self, fetched: &FetchedTable, references: &[&TableAccess]) -> Option<Vec<u8>> {
        if fetched.whole && fetched.references.is_empty() {
            let met = self
                .met
                .as_ref()
                .filter(|_| fetched.lock == Some(FetchLock::Update) && !fetched.is_called);
            return met.map(|met| met.clone().into_bytes());
        }
        let mut either: Vec<Vec<u8>> = Vec::new();
        for reference in references.iter().filter(|_| !fetched.whole) {
            let terms = reference.filters.iter();
            let terms = terms.filter_map(|one| one.sql(&fetched.table, &self.written));
            let mut terms: Vec<_> = terms.collect();
            // A write must lock everything it reads, so locking fetches skip these semi-joins.
            let near = reference.near.iter().filter(|_| fetched.lock.is_none());
            terms.extend(near.filter_map(|one| one.sql(&fetched.table, &self.written)));
            if terms.is_empty() {
                return None;
            }
            let both = terms.join(&b" AND "[..]);
            if !either.contains(&both) {
                either.push(both);
            }
        }
        match either.as_slice() {
            [] => None,
            [one] => Some(one.clone()),
            several => Some([b"(".as_slice(), &several.join(&b" OR "[..]), b")"].concat()),
        }
    }
}

/// Unique keys to drop when key columns are not fetched. AUTO_INCREMENT keys fill themselves.
fn keys_left_out(table: &Table) -> Vec<String> {
    let numbered = table.auto_increment.and_then(|column| table.columns.get(column));
    let is_numbered =
        |name: &String| numbered.is_some_and(|one| one.name.eq_ignore_ascii_case(name));
    let keys = table.unique_keys.iter().filter(|key| !key.columns.iter().any(is_numbered));
    keys.map(|key| key.name.clone()).collect()
}

impl FetchedTable {
    /// Whether each reference can be fetched separately, with a key to deduplicate the rows.
    fn can_fetch_per_reference(&self) -> bool {
        let never_null = |name: &String| {
            let mut columns = self.table.columns.iter();
            columns.any(|column| column.name.eq_ignore_ascii_case(name) && !column.nullable)
        };
        let mut keys = self.table.unique_keys.iter();
        !self.whole
            && self.lock.is_none()
            && (self.references.len() == 1 || keys.any(|key| key.columns.iter().all(never_null)))
    }
}
