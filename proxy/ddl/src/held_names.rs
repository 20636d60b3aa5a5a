//! Tells from a statement's text whether it can reach a table that a schema change holds. It errs
//! towards yes, which only makes one of the two wait for the other.

use crate::system_query;
use shardline_model::{catalog::Catalog, function, schema::SchemaChange};
use std::collections::BTreeSet;

/// The tables of `information_schema` that list constraints or triggers. `SHOW TRIGGERS` has that word too.
const LISTINGS: [&str; 10] = [
    "check_constraints",
    "innodb_foreign",
    "innodb_foreign_cols",
    "innodb_sys_foreign",
    "innodb_sys_foreign_cols",
    "key_column_usage",
    "referential_constraints",
    "table_constraints",
    "table_constraints_extensions",
    "triggers",
];

/// The lower-case names through which a statement may reach a held table.
#[derive(Debug, Default)]
pub struct HeldNames {
    /// Those of the tables, of all views and stored functions, and of the listings that a swap changes.
    read: BTreeSet<String>,
    /// Those of tables whose triggers or foreign keys use other tables.
    written: BTreeSet<String>,
}

fn is_word(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_' || character == '$'
}

impl HeldNames {
    /// Collects the names; `None` if no schema change holds a table.
    pub fn of(catalog: &Catalog) -> Option<Self> {
        catalog.schema_changes.values().find(|one| one.holds())?;
        let mut names = Self::default();
        let mut parents = BTreeSet::new();
        for table in catalog.tables() {
            let name = table.name.to_lowercase();
            if table.is_view() || catalog.schema_hold_of(table.id).is_some() {
                let owner = catalog.global_indexes.get(&table.id);
                let owner = owner.and_then(|index| catalog.table_by_id(index.of));
                names.read.extend(owner.map(|owner| owner.name.to_lowercase()));
                names.read.insert(name);
            } else if !table.triggers().is_empty() || !table.foreign_keys().is_empty() {
                names.written.insert(name);
            }
            parents.extend(table.foreign_keys().iter().map(|key| key.parent_table.to_lowercase()));
        }
        names.written.extend(parents);
        let functions = catalog.records.get(function::KIND).into_iter().flat_map(|it| it.keys());
        names.read.extend(functions.map(|name| function::fold_name(name)));
        if catalog.detaching().is_some() {
            names.read.extend(LISTINGS.into_iter().chain(["trigger"]).map(str::to_owned));
        }
        Some(names)
    }

    /// Whether a complete statement may use a held table.
    pub fn are_used_by(&self, sql: &[u8]) -> bool {
        let text = Words::of(sql);
        let writes = text.has_any(&["insert", "update", "delete", "replace", "load"]);
        text.has_any(&["call", "execute", "handler"])
            || self.read.iter().any(|name| text.may_name(name))
            || (writes && self.written.iter().any(|name| text.may_name(name)))
    }
}

/// Returns the swaps during which a statement would show a definition without its constraints or triggers.
pub fn swaps_shown_by<'c>(
    catalog: &'c Catalog,
    sql: &[u8],
    database: Option<&str>,
) -> Vec<&'c SchemaChange> {
    let text = Words::of(sql);
    let is_show = text.has_any(&["show"]);
    let lists = (is_show || system_query::is_mentioned(sql, database)) && text.has_any(&LISTINGS);
    let shows = |swap: &SchemaChange| {
        let mut tables = swap.tables.iter().filter_map(|id| catalog.table_by_id(*id));
        text.has_any(&["trigger"]) || tables.any(|it| text.may_name(&it.name.to_lowercase()))
    };
    let is_show_create = is_show && text.has_any(&["create"]);
    let swaps = catalog.schema_changes.values().map(|it| &**it).filter(|it| it.is_detaching());
    swaps.filter(|it| lists || (is_show_create && shows(it))).collect()
}

/// The lower-case words of a statement, also those in its strings and comments.
struct Words {
    all: BTreeSet<String>,
    may_have_odd_names: bool,
}

impl Words {
    fn of(sql: &[u8]) -> Self {
        let split = |text: &str| {
            let words = text.split(|it| !is_word(it)).filter(|word| !word.is_empty());
            Vec::from_iter(words.map(str::to_lowercase))
        };
        let text = String::from_utf8_lossy(sql).to_lowercase();
        let mut all = BTreeSet::from_iter(split(&text));
        if !sql.is_ascii() {
            all.extend(split(&function::fold_name(&text)));
        }
        Self { all, may_have_odd_names: !sql.is_ascii() || text.contains(['`', '"']) }
    }

    fn has_any(&self, words: &[&str]) -> bool {
        words.iter().any(|word| self.all.contains(*word))
    }

    fn may_name(&self, name: &str) -> bool {
        match name.chars().all(is_word) {
            true => self.all.contains(name),
            // Its spelling depends on quotes and on the client's character set.
            false => self.may_have_odd_names,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_statements_that_name_something_held_are_waited_for() {
        let names =
            HeldNames { read: ["t".to_owned()].into(), written: ["child".to_owned()].into() };
        for (sql, is_used) in [
            ("SELECT SLEEP(9) FROM other JOIN child", false),
            ("UPDATE other SET tt = 1", false),
            ("select * from d.`T`", true),
            ("DELETE FROM child", true),
            ("CALL p()", true),
        ] {
            assert_eq!(names.are_used_by(sql.as_bytes()), is_used, "{sql}");
        }
    }
}
