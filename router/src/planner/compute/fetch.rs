//! Builds the fetch queries for the shards. Each table gets one for the rows of all its references
//! and, if there are semi-join filters or limits, one per reference, to be narrowed at run time.

use super::{
    ComputeForm, FetchLock, FetchedTable,
    access::{TableAccess, identifies_row},
    columns,
    comparison::lookup_literal,
    filter::Filter,
    render::RenderContext,
};
use crate::{
    expand::shadowed,
    lexer::SqlMode,
    plan::{
        Fetch, FullCopyLocation, IndexRoute, KeyOwner, KeyedColumn, ReferenceScan, SemiJoinFilter,
        SemiJoinSource, ShardStatement, TableName, TempTableSpec, TopRows,
    },
    planner::row_choice::FirstRows,
    route::ShardSet,
    template::BindInput,
};
use shardline_model::{
    catalog::{Catalog, Column, Table, TableKind},
    id::ShardId,
    sql::{quote_identifier, quote_qualified},
};
use std::collections::BTreeSet;

/// Builds the fetches for one execution.
pub(super) struct FetchBuilder<'a> {
    pub(super) form: &'a ComputeForm,
    pub(super) written: RenderContext<'a>,
    pub(super) catalog: &'a Catalog,
    pub(super) select_limit: Option<u64>,
    pub(super) input: &'a BindInput<'a>,
    /// The query's FROM and WHERE clauses; without them, inexact limits are ignored.
    pub(super) joined_rows: Option<&'a [u8]>,
}

impl FetchBuilder<'_> {
    pub(super) fn fetches(&self) -> Vec<Fetch> {
        let tables = &self.form.tables;
        let mut references = tables.iter().flat_map(|table| &table.references);
        let tied = references.any(|one| !one.links.is_empty() || one.top.is_some())
            || !self.form.calls.is_empty();
        tables.iter().map(|fetched| self.fetch(fetched, tied)).collect()
    }

    fn fetch(&self, fetched: &FetchedTable, tied: bool) -> Fetch {
        let Table { database, name, columns, kind, .. } = fetched.table.as_ref();
        let shown = columns.iter().filter(|column| !column.invisible);
        let references: Vec<&TableAccess> = fetched.references.iter().collect();
        let mut filters = fetched.references.iter().flat_map(|reference| &reference.filters);
        let real = TableName { database: database.clone(), table: name.clone() };
        let renamed = fetched.choice.as_ref().and_then(|choice| choice.renamed.clone());
        let hidden = shadowed::other_name(&fetched.table, self.catalog);
        let (is_hidden, renamed) = (hidden.is_some(), hidden.or(renamed));
        Fetch {
            temp_table: TempTableSpec {
                of: renamed.is_some().then(|| real.clone()),
                is_hidden,
                has_periods: fetched.has_periods,
                is_materialized: fetched
                    .table
                    .generated_columns()
                    .any(|(column, _)| fetched.columns.iter().any(|it| it.name == column.name)),
                needs_exact_defaults: columns
                    .iter()
                    .any(|it| may_change_default(it, self.written.values.mode))
                    && (fetched.lock == Some(FetchLock::Update)
                        || self.input.sql.windows(7).any(|it| it.eq_ignore_ascii_case(b"DEFAULT"))),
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
            parts: self.finished(fetched, self.parts(fetched, &references)),
            head: self.select(fetched).len(),
            needs_limit: self.select_limit.is_some(),
            lock: fetched.lock.as_ref().map(|lock| lock.sql().to_owned()),
            opens_no_snapshot: fetched.lock.is_some()
                && fetched.searches.is_empty()
                && !filters.any(|filter| matches!(filter, Filter::Subquery(..))),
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
        let scan = |references: &[&TableAccess]| ReferenceScan {
            parts: self.parts(fetched, references),
            lock: fetched.lock.as_ref().map(|lock| lock.sql().to_owned()),
            top: None,
            is_keyed: false,
            is_of_functions: false,
            filters: 0,
            semi_join: Vec::new(),
        };
        if !fetched.can_fetch_per_reference() {
            return vec![scan(&fetched.references.iter().collect::<Vec<_>>())];
        }
        let of_reference = |reference: &TableAccess| {
            let scan = scan(&[reference]);
            let own = reference.lock.as_ref().map(|lock| lock.sql().to_owned());
            let lock = scan.lock.clone().map(|lock| own.unwrap_or(lock));
            let is_fixed = |column: usize| {
                reference
                    .filters
                    .iter()
                    .any(|one| one.fixed().is_some_and(|(own, _)| own == column))
            };
            let key = fetched.table.sharding().map(|sharding| &sharding.key_columns);
            ReferenceScan {
                top: self.top_rows(fetched, reference, lock.as_deref()),
                lock,
                is_keyed: identifies_row(&fetched.table, is_fixed)
                    || key.is_some_and(|key| key.iter().copied().all(is_fixed)),
                is_of_functions: reference.is_of_functions,
                filters: reference.filters.len(),
                semi_join: self.semi_join_filters(fetched, reference),
                ..scan
            }
        };
        fetched.references.iter().map(of_reference).collect()
    }

    fn top_rows(
        &self,
        fetched: &FetchedTable,
        reference: &TableAccess,
        lock: Option<&str>,
    ) -> Option<TopRows> {
        let (form, table) = (reference.top.as_ref()?, &fetched.table);
        let mut counts = form.count.iter().map(|value| self.written.values.count(*value));
        let count = counts.try_fold(0, |sum: u64, count| sum.checked_add(count?))?;
        let order = form.order.iter().map(|(at, down)| (table.columns[*at].name.clone(), *down));
        let mut top = TopRows {
            order: order.collect(),
            count,
            enough: None,
            after_limit: None,
            choice: None,
        };
        if !form.is_exact {
            let limit = format!(" LIMIT {},1", count.checked_sub(1)?);
            if fetched.references.len() == 1 {
                top.enough = Some([b"SELECT 1 ", self.joined_rows?, limit.as_bytes()].concat());
            } else {
                let (query, keys) = self.joined_with_first_rows(table, reference, &top)?;
                top.enough = Some(query);
                top.after_limit = Some(format!(") `first` USING ({keys}){limit}"));
            }
            return Some(top);
        }
        // The limit is exact only if the shards apply every filter.
        reference.filters.iter().try_for_each(|one| one.sql(table, &self.written).map(drop))?;
        if let Some(lock) = lock.filter(|_| fetched.choice.is_none()) {
            let from = quote_qualified(&table.database, &table.name).into_bytes();
            let head = [&self.select(fetched)[..], b" FORCE INDEX (PRIMARY) WHERE "].concat();
            let rows = FirstRows {
                table,
                name: from.clone(),
                from,
                condition: self.condition(fetched, &[reference]),
                order_by: top.order_by(false).into_bytes(),
                count,
                lock,
                around: [head, format!("LIMIT {count} {lock}").into_bytes()],
            };
            top.choice = rows.choice(self.input, self.written.values.mode);
        }
        Some(top)
    }

    /// Joins the query's rows with the first rows of a reference, whose order is unique. Returns
    /// the text up to the number of those rows, and the join columns.
    fn joined_with_first_rows(
        &self,
        table: &Table,
        reference: &TableAccess,
        top: &TopRows,
    ) -> Option<(Vec<u8>, String)> {
        let names: BTreeSet<_> = top.order.iter().map(|(name, _)| quote_identifier(name)).collect();
        let alias = quote_identifier(&reference.top.as_ref()?.name);
        let list = |prefix: &str| -> String {
            names.iter().map(|name| format!("{prefix}{name}")).collect::<Vec<_>>().join(",")
        };
        let (keys, full) = (list(""), quote_qualified(&table.database, &table.name));
        let mut sql = format!("SELECT 1 FROM (SELECT {} ", list(&format!("{alias}."))).into_bytes();
        sql.extend_from_slice(self.joined_rows?);
        sql.extend(format!(") `joined` JOIN (SELECT {keys} FROM {full} WHERE TRUE").bytes());
        // A subquery would see only part of its tables. Leaving it out can only count too few rows.
        let filters = reference.filters.iter().filter(|one| !matches!(one, Filter::Subquery(..)));
        for filter in filters.filter_map(|one| one.sql(table, &self.written)) {
            sql.extend([b" AND ", filter.as_slice()].concat());
        }
        sql.extend(format!("{} LIMIT ", top.order_by(false)).bytes());
        Some((sql, keys))
    }

    fn semi_join_filters(
        &self,
        fetched: &FetchedTable,
        reference: &TableAccess,
    ) -> Vec<SemiJoinFilter> {
        let semi_join = reference.links.iter().filter_map(|link| {
            let other = &self.form.tables[link.table];
            let source = other.table.columns.get(link.semi_join)?;
            let filtered = fetched.table.columns.get(link.column)?;
            let of = SemiJoinSource {
                fetch: link.table,
                portion: if other.can_fetch_per_reference() { link.reference } else { 0 },
                column: other.columns.iter().position(|column| column.name == source.name)?,
            };
            Some(SemiJoinFilter {
                column: filtered.name.clone(),
                of,
                literal: lookup_literal(filtered, source)?,
                owner: key_owner(&fetched.table, link.column, self.catalog),
                index: IndexRoute::of(&fetched.table, filtered, self.catalog),
                is_scalar: link.is_scalar,
            })
        });
        semi_join.collect()
    }

    pub(super) fn all_rows(&self, fetched: &FetchedTable) -> Vec<ShardStatement> {
        self.finished(fetched, self.parts(fetched, &[&TableAccess::default()]))
    }

    /// Appends the clauses that follow the conditions.
    fn finished(
        &self,
        fetched: &FetchedTable,
        mut parts: Vec<ShardStatement>,
    ) -> Vec<ShardStatement> {
        for ShardStatement { sql, .. } in &mut parts {
            if self.select_limit.is_some() {
                // `sql_select_limit` applies only to the client's result.
                sql.extend_from_slice(format!(" LIMIT {}", u64::MAX).as_bytes());
            }
            if let Some(lock) = &fetched.lock {
                sql.extend_from_slice(format!(" {}", lock.sql()).as_bytes());
            }
        }
        parts
    }

    /// The per-shard queries, up to the end of WHERE, for the rows that any of `references` needs.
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
                None => columns::select(column, &mut sql),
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
            TableKind::Sharded(sharding)
                if fetched.whole || references.iter().any(|one| one.route.is_none()) =>
            {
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

/// Maps a column's values to shards, if it is the table's whole shard key.
pub(super) fn key_owner(table: &Table, column: usize, catalog: &Catalog) -> Option<KeyOwner> {
    let sharding = table.sharding().filter(|it| it.key_columns == [column])?;
    let group = catalog.groups.get(&sharding.group)?.clone();
    Some(KeyOwner { group, key_type: table.key_types().ok()?.pop()? })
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
    pub(super) fn can_fetch_per_reference(&self) -> bool {
        !self.whole && (self.references.len() == 1 || identifies_row(&self.table, |_| true))
    }
}

/// Whether `CREATE TABLE .. LIKE` may give the column another default.
fn may_change_default(column: &Column, mode: SqlMode) -> bool {
    let Some(default) = column.default.as_deref() else { return false };
    (mode.is_mariadb() && column.may_have_constant_default())
        || (column.type_name() == "float" && !["NULL", "0"].contains(&default))
}
