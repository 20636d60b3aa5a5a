//! Builds the fetch queries for the shards. Each table gets one for the rows of all its references
//! and, if there are semi-join filters, one per reference, to be narrowed at run time.

use super::{Brought, ComputeForm, Lock, Reference, columns, render::Written};
use crate::{
    expand::hidden,
    plan::{Among, Fetch, Portion, ShardStatement, Sought, Source, StandIn, TableName, Whole},
    route::Reach,
};
use shardline_model::{
    catalog::{Catalog, Table, TableKind},
    id::ShardId,
    sql::quote_identifier,
};
use std::collections::BTreeSet;

/// Builds the fetches for one execution.
pub(super) struct Fetching<'a> {
    pub(super) form: &'a ComputeForm,
    pub(super) written: Written<'a>,
    pub(super) catalog: &'a Catalog,
    pub(super) select_limit: Option<u64>,
    /// Filter for a table that is fetched only to detect duplicate keys.
    pub(super) met: Option<String>,
}

impl Fetching<'_> {
    pub(super) fn fetches(&self) -> Vec<Fetch> {
        let tables = &self.form.tables;
        let tied = tables.iter().flat_map(|table| &table.references).any(|r| !r.links.is_empty());
        tables.iter().map(|brought| self.fetch(brought, tied)).collect()
    }

    fn fetch(&self, brought: &Brought, tied: bool) -> Fetch {
        let Table { database, name, columns, kind, .. } = brought.table.as_ref();
        let shown = columns.iter().filter(|column| !column.invisible);
        let references: Vec<&Reference> = brought.references.iter().collect();
        let real = TableName { database: database.clone(), table: name.clone() };
        let renamed = brought.choice.as_ref().and_then(|choice| choice.renamed.clone());
        let hidden = hidden::other_name(&brought.table, self.catalog);
        let (is_hidden, renamed) = (hidden.is_some(), hidden.or(renamed));
        Fetch {
            stand_in: StandIn {
                of: renamed.is_some().then(|| real.clone()),
                is_hidden,
                has_periods: brought.has_periods,
                searches: brought.searches.iter().map(|one| one.column.clone()).collect(),
            },
            table: renamed.unwrap_or(real),
            whole: match kind {
                _ if is_hidden || brought.choice.is_some() || !brought.searches.is_empty() => {
                    Whole::Nowhere
                }
                TableKind::Sharded(_) => Whole::Nowhere,
                TableKind::Single { shard } => Whole::On(*shard),
                TableKind::Broadcast => Whole::Everywhere,
            },
            shown: shown.map(|column| column.name.clone()).collect(),
            columns: brought.columns.clone(),
            complete: brought.complete,
            unique: brought.unique.clone(),
            unkeyed: if brought.distinct { keys_left_out(&brought.table) } else { Vec::new() },
            parts: self.parts(brought, &references),
            portions: if tied { self.portions(brought) } else { Vec::new() },
            locked: brought.lock == Some(Lock::Update),
            sought: brought.sought.as_ref().map(|sought| {
                let names = sought.iter().map(|(column, shown)| {
                    Some(Sought { column: columns.get(*column)?.name.clone(), shown: *shown })
                });
                names.flatten().collect()
            }),
        }
    }

    /// One scan per reference, or a combined scan if rows could not be deduplicated.
    fn portions(&self, brought: &Brought) -> Vec<Portion> {
        let head = self.select(brought).len();
        if !brought.is_apart() {
            let references: Vec<&Reference> = brought.references.iter().collect();
            let parts = self.parts(brought, &references);
            return vec![Portion { parts, head, filters: 0, among: Vec::new() }];
        }
        let portion = |reference: &Reference| Portion {
            parts: self.parts(brought, &[reference]),
            head,
            filters: reference.filters.len(),
            among: self.among(brought, reference),
        };
        brought.references.iter().map(portion).collect()
    }

    fn among(&self, brought: &Brought, reference: &Reference) -> Vec<Among> {
        let among = reference.links.iter().filter_map(|link| {
            let other = &self.form.tables[link.table];
            let name = &other.table.columns.get(link.among)?.name;
            let of = Source {
                fetch: link.table,
                portion: if other.is_apart() { link.reference } else { 0 },
                column: other.columns.iter().position(|column| column.name == *name)?,
            };
            Some(Among { column: brought.table.columns.get(link.column)?.name.clone(), of })
        });
        among.collect()
    }

    /// The per-shard queries for the rows that any of `references` needs.
    fn parts(&self, brought: &Brought, references: &[&Reference]) -> Vec<ShardStatement> {
        let head = self.select(brought);
        let condition = self.condition(brought, references);
        let part = |shard: ShardId| {
            let mut sql = head.clone();
            let stranger = brought.strangers.get(&shard).map(|text| format!("NOT {text}"));
            let conditions = [condition.clone(), stranger.map(String::into_bytes)];
            for (number, text) in conditions.into_iter().flatten().enumerate() {
                sql.extend_from_slice(if number > 0 { b" AND " } else { b" WHERE " });
                sql.extend_from_slice(&text);
            }
            if self.select_limit.is_some() {
                // `sql_select_limit` applies only to the client's result.
                sql.extend_from_slice(format!(" LIMIT {}", u64::MAX).as_bytes());
            }
            if let Some(lock) = &brought.lock {
                sql.extend_from_slice(format!(" {}", lock.sql()).as_bytes());
            }
            ShardStatement { shard, sql }
        };
        self.shards(brought, references).into_iter().map(part).collect()
    }

    /// `SELECT .. FROM table`.
    fn select(&self, brought: &Brought) -> Vec<u8> {
        let Table { database, name, .. } = brought.table.as_ref();
        let mut sql = b"SELECT ".to_vec();
        if brought.distinct {
            sql.extend_from_slice(b"DISTINCT ");
        }
        for (number, column) in brought.columns.iter().enumerate() {
            sql.extend_from_slice(if number > 0 { b"," } else { b"" });
            match brought.searches.iter().find(|search| search.column == column.name) {
                Some(search) => {
                    sql.extend_from_slice(
                        format!("MATCH ({}) AGAINST (", search.within).as_bytes(),
                    );
                    sql.extend_from_slice(&self.written.texts[search.against]);
                    sql.push(b')');
                }
                None => columns::select(&brought.table, column, &mut sql),
            }
        }
        let from = format!(" FROM {}.{}", quote_identifier(database), quote_identifier(name));
        sql.extend_from_slice(from.as_bytes());
        if let Some(choice) = &brought.choice {
            sql.push(b' ');
            sql.extend_from_slice(&self.written.texts[choice.text]);
        }
        sql
    }

    /// The shards that hold the rows `references` need.
    fn shards(&self, brought: &Brought, references: &[&Reference]) -> BTreeSet<ShardId> {
        if !brought.whole && references.is_empty() {
            return BTreeSet::new();
        }
        match &brought.table.kind {
            TableKind::Sharded(sharding) if brought.whole => {
                let group = self.catalog.groups.get(&sharding.group);
                group.map(|group| group.placement.shards()).unwrap_or_default()
            }
            TableKind::Sharded(_) => {
                let mut shards = BTreeSet::new();
                for route in references.iter().filter_map(|reference| reference.route.as_ref()) {
                    match route.reach(self.written.values, self.catalog) {
                        Reach::Nowhere => {}
                        Reach::One(shard) => _ = shards.insert(shard),
                        Reach::Many(more) => shards.extend(more),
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
    fn condition(&self, brought: &Brought, references: &[&Reference]) -> Option<Vec<u8>> {
        if brought.whole && brought.references.is_empty() {
            let met = self
                .met
                .as_ref()
                .filter(|_| brought.lock == Some(Lock::Update) && !brought.is_called);
            return met.map(|met| met.clone().into_bytes());
        }
        let mut either: Vec<Vec<u8>> = Vec::new();
        for reference in references.iter().filter(|_| !brought.whole) {
            let terms = reference.filters.iter();
            let terms = terms.filter_map(|one| one.sql(&brought.table, &self.written));
            let mut terms: Vec<_> = terms.collect();
            // A write must lock everything it reads, so locking fetches skip these semi-joins.
            let near = reference.near.iter().filter(|_| brought.lock.is_none());
            terms.extend(near.filter_map(|one| one.sql(&brought.table, &self.written)));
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

impl Brought {
    /// Whether each reference can be fetched separately, with a key to deduplicate the rows.
    fn is_apart(&self) -> bool {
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
