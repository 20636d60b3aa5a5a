//! Tells from a statement's text whether it can reach a table that a schema change holds. It errs
//! towards yes, which only makes the change wait for the statement.

use shardline_model::{catalog::Catalog, function};
use std::collections::BTreeSet;

/// The lower-case names through which a statement may reach a held table.
#[derive(Debug, Default)]
pub struct HeldNames {
    /// Those of the tables, and of all views and stored functions.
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
        Some(names)
    }

    /// Whether a complete statement may use a held table.
    pub fn are_used_by(&self, sql: &[u8]) -> bool {
        let text = String::from_utf8_lossy(sql).to_lowercase();
        let mut used: BTreeSet<String> = words(&text).collect();
        if !sql.is_ascii() {
            used.extend(words(&function::fold_name(&text)));
        }
        let has = |name: &str| used.contains(name);
        let names = |name: &String| match name.chars().all(is_word) {
            true => has(name),
            // Its spelling depends on quotes and on the client's character set.
            false => !sql.is_ascii() || text.contains(['`', '"']),
        };
        let writes = ["insert", "update", "delete", "replace", "load"].into_iter().any(has);
        has("call")
            || has("execute")
            || has("handler")
            || self.read.iter().any(names)
            || (writes && self.written.iter().any(names))
    }
}

fn words(text: &str) -> impl Iterator<Item = String> {
    text.split(|it| !is_word(it)).filter(|word| !word.is_empty()).map(str::to_lowercase)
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
