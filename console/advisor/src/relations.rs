//! Resolves names: which columns of which tables refer to each other, by foreign keys, joins and
//! naming conventions, and which of them the workload gives values for.

use crate::{
    schema::{Column, ForeignKey, Schema, Table, TypeFamily},
    statement::{Access, ColumnName, Verb},
    table_name::TableName,
    workload::Workload,
};
use shardline_syntax::cursor::Sql;
use std::collections::{BTreeMap, BTreeSet};

/// A column, as positions in [`Relations::tables`] and in the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ColumnId {
    pub(crate) table: usize,
    pub(crate) column: usize,
}

/// Two columns of different tables that hold the same values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Link {
    pub(crate) child: ColumnId,
    pub(crate) parent: ColumnId,
    pub(crate) source: LinkSource,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LinkSource {
    ForeignKey,
    /// A join in the workload or in a view.
    Join,
    /// A name such as `post_id` beside a table `posts`.
    Name,
}

/// A statement of the workload, or a view.
pub(crate) struct Query<'a> {
    pub(crate) text: &'a str,
    pub(crate) count: u64,
    pub(crate) verb: Verb,
    /// The table references in order.
    pub(crate) references: Vec<Reference>,
    /// Equal columns, each as a position in `references` and in its table.
    pub(crate) joins: Vec<[(usize, usize); 2]>,
}

pub(crate) struct Reference {
    pub(crate) table: usize,
    /// The columns whose values the statement gives, directly or through joins.
    pub(crate) bound: BTreeSet<usize>,
}

pub(crate) struct Relations<'a> {
    pub(crate) tables: Vec<(&'a TableName, &'a Table)>,
    pub(crate) links: Vec<Link>,
    pub(crate) queries: Vec<Query<'a>>,
    /// Tables by their name in lower case.
    by_name: BTreeMap<String, Vec<usize>>,
}

impl<'a> Relations<'a> {
    pub(crate) fn new(schema: &'a Schema, workload: &'a Workload) -> Self {
        let tables: Vec<_> = schema.tables.iter().collect();
        let mut by_name: BTreeMap<String, Vec<usize>> = BTreeMap::new();
        for (index, (name, _)) in tables.iter().enumerate() {
            by_name.entry(name.table.to_lowercase()).or_default().push(index);
        }
        let mut relations = Self { tables, links: Vec::new(), queries: Vec::new(), by_name };
        for ((database, text), count) in &workload.digests {
            let Some(sql) = Sql::of_prefix(text.as_bytes()) else { continue };
            let query = relations.resolve(&Access::of(sql.cursor(), database), text, *count);
            if !query.references.is_empty() {
                relations.queries.push(query);
            }
        }
        let views: Vec<_> = schema.views.values().map(|it| relations.resolve(it, "", 0)).collect();
        let mut links = relations.foreign_key_links();
        for query in relations.queries.iter().chain(&views) {
            links.extend(relations.join_links(query));
        }
        let linked: BTreeSet<ColumnId> = links.iter().map(|link| link.child).collect();
        links.extend(relations.name_links().into_iter().filter(|it| !linked.contains(&it.child)));
        links.retain(|link| link.child.table != link.parent.table);
        links.sort_unstable();
        links.dedup_by_key(|link| (link.child, link.parent));
        relations.links = links;
        relations
    }

    pub(crate) fn table(&self, table: usize) -> &'a Table {
        self.tables[table].1
    }

    pub(crate) fn column(&self, id: ColumnId) -> &'a Column {
        &self.table(id.table).columns[id.column]
    }

    /// Finds a table. An unknown database matches any, and case matters only among several tables.
    pub(crate) fn find(&self, name: &TableName) -> Option<usize> {
        let fits = |index: &usize| {
            let database = &self.tables[*index].0.database;
            database.is_empty() || name.database.is_empty() || *database == name.database
        };
        let found = self.by_name.get(&name.table.to_lowercase())?.iter().copied().filter(fits);
        found.min_by_key(|index| self.tables[*index].0.table != name.table)
    }

    /// Whether a rule can colocate the tables of two columns with these as their shard keys.
    pub(crate) fn can_colocate(&self, left: ColumnId, right: ColumnId) -> bool {
        let collation = |id: ColumnId| {
            let (own, inherited) = (&self.column(id).collation, &self.table(id.table).collation);
            match own.as_str() {
                "" | "_bin" => format!("{inherited}{own}"),
                _ => own.clone(),
            }
        };
        let family = &self.column(left).family;
        self.tables[left.table].0.database == self.tables[right.table].0.database
            && *family == self.column(right).family
            && *family != TypeFamily::Enum
            && (*family != TypeFamily::Characters || collation(left) == collation(right))
    }

    /// Returns the pairs of child and parent columns of a foreign key of table `child`.
    pub(crate) fn column_pairs(&self, child: usize, key: &ForeignKey) -> Vec<[ColumnId; 2]> {
        let Some(parent) = self.find(&key.parent) else { return Vec::new() };
        let parent_columns = match self.table(parent).primary_key() {
            Some(primary) if key.parent_columns.is_empty() => &primary.columns,
            Some(_) | None => &key.parent_columns,
        };
        let id = |table, name| Some(ColumnId { table, column: self.table(table).position(name)? });
        let names = key.columns.iter().zip(parent_columns);
        names.filter_map(|(own, other)| Some([id(child, own)?, id(parent, other)?])).collect()
    }

    fn foreign_key_links(&self) -> Vec<Link> {
        let mut links = Vec::new();
        for (index, (_, table)) in self.tables.iter().enumerate() {
            let pairs = table.foreign_keys.iter().flat_map(|key| self.column_pairs(index, key));
            let source = LinkSource::ForeignKey;
            links.extend(pairs.map(|[child, parent]| Link { child, parent, source }));
        }
        links
    }

    /// In a join, the parent is the side whose column is more like its table's identity.
    fn join_links(&self, query: &Query<'_>) -> Vec<Link> {
        let rank = |id: &ColumnId| {
            let (table, name) = (self.table(id.table), &self.column(*id).name);
            let keys = table.unique_keys().filter(|key| key.contains(name));
            std::cmp::Reverse(keys.map(|key| key.columns.len()).min().unwrap_or(usize::MAX))
        };
        let link = |join: &[(usize, usize); 2]| {
            let mut ids =
                join.map(|(at, column)| ColumnId { table: query.references[at].table, column });
            ids.sort_by_key(|id| (rank(id), *id));
            Link { child: ids[0], parent: ids[1], source: LinkSource::Join }
        };
        query.joins.iter().map(link).collect()
    }

    /// Many schemas declare no foreign keys, but name a column after the table that it refers to.
    fn name_links(&self) -> Vec<Link> {
        // Each name that refers to a table, with the number of words dropped from the table's name.
        let mut parents: BTreeMap<(&str, String), Vec<(usize, ColumnId)>> = BTreeMap::new();
        for (index, (name, table)) in self.tables.iter().enumerate() {
            let Some(column) = table.id_column() else { continue };
            for (dropped, ending) in endings(&name.table).into_iter().enumerate().take(3) {
                for stem in singulars(&ending) {
                    let found = parents.entry((&name.database, format!("{stem}id"))).or_default();
                    found.push((dropped, ColumnId { table: index, column }));
                }
            }
        }
        parents.values_mut().for_each(|found| found.sort_unstable());
        let mut links = Vec::new();
        for (index, (name, table)) in self.tables.iter().enumerate() {
            for (position, column) in table.columns.iter().enumerate() {
                let child = ColumnId { table: index, column: position };
                let named = |ending: String| {
                    // `rev_page` refers to `page` as `rev_page_id` would, if it is indexed.
                    let is_indexed = table.indexes.iter().any(|it| it.starts_with(&column.name));
                    let key =
                        if is_indexed && !ending.ends_with("id") { ending + "id" } else { ending };
                    match parents.get(&(name.database.as_str(), key))?.as_slice() {
                        [first, second, ..] if first.0 == second.0 => None,
                        found => found.first().map(|(_, parent)| *parent),
                    }
                };
                let parent = endings(&column.name).into_iter().find_map(named);
                // Beside declared foreign keys, an id is the table's own whatever its name.
                let is_own_id = column.is_auto_increment
                    || (table.id_column() == Some(position) && !table.foreign_keys.is_empty());
                let parent = parent.filter(|it| !is_own_id && self.can_colocate(child, *it));
                links.extend(parent.map(|parent| Link { child, parent, source: LinkSource::Name }));
            }
        }
        links
    }

    fn resolve(&self, access: &Access, text: &'a str, count: u64) -> Query<'a> {
        let (mut references, mut aliases, mut verb) = (Vec::new(), Vec::new(), access.verb);
        for (position, reference) in access.tables.iter().enumerate() {
            match self.find(&reference.name) {
                Some(table) => {
                    references.push(Reference { table, bound: BTreeSet::new() });
                    aliases.push(reference.alias.as_str());
                }
                None if position == 0 => verb = Verb::Read,
                None => {}
            }
        }
        let tables: Vec<usize> = references.iter().map(|reference| reference.table).collect();
        // The target of an INSERT has no conditions.
        let first = usize::from(verb == Verb::Insert);
        let place = |(qualifier, name): &ColumnName| {
            let fits = |at: &usize| {
                qualifier.as_ref().is_none_or(|it| it.eq_ignore_ascii_case(aliases[*at]))
            };
            let mut candidates = (first..tables.len()).filter(fits);
            candidates.find_map(|at| Some((at, self.table(tables[at]).position(name)?)))
        };
        let pair = |(left, right): &(ColumnName, ColumnName)| Some([place(left)?, place(right)?]);
        let joins: Vec<_> = access.joins.iter().filter_map(pair).collect();
        let mut open: Vec<_> = access.bound.iter().filter_map(place).collect();
        while let Some(next) = open.pop() {
            if references[next.0].bound.insert(next.1) {
                open.extend(joins.iter().filter(|join| join.contains(&next)).flatten());
            }
        }
        Query { text, count, verb, references, joins }
    }
}

/// Returns a name without its underscores, and again without each of its leading words.
fn endings(name: &str) -> Vec<String> {
    let name = name.to_lowercase();
    let words: Vec<&str> = name.split('_').filter(|word| !word.is_empty()).take(8).collect();
    (0..words.len()).map(|first| words[first..].concat()).collect()
}

/// Returns a word and what its singular may be.
fn singulars(word: &str) -> Vec<String> {
    let forms = [("", ""), ("s", ""), ("es", ""), ("ies", "y")];
    let form = |(plural, singular)| Some(format!("{}{singular}", word.strip_suffix(plural)?));
    forms.into_iter().filter_map(form).collect()
}
