//! Tells from a statement's text whether it can reach a table that a schema change holds. It errs
//! towards yes, which only makes one of the two wait for the other.

use crate::system_query;
use shardline_model::{
    catalog::{Catalog, Table},
    function,
    schema::SchemaChange,
};
use std::{collections::BTreeSet, sync::Arc};

/// The tables of `information_schema` that a swap changes. `SHOW TABLES` and `SHOW TRIGGERS` have such a word too.
const LISTINGS: [&str; 14] = [
    "check_constraints",
    "columns",
    "innodb_foreign",
    "innodb_foreign_cols",
    "innodb_sys_foreign",
    "innodb_sys_foreign_cols",
    "key_column_usage",
    "partitions",
    "referential_constraints",
    "statistics",
    "table_constraints",
    "table_constraints_extensions",
    "tables",
    "triggers",
];

/// The lower-case names through which a statement may reach a held table.
#[derive(Debug, Default)]
pub struct HeldNames {
    /// Those of the tables, and of all views and stored functions.
    read: BTreeSet<String>,
    /// Those of tables whose triggers or foreign keys use other tables.
    written: BTreeSet<String>,
    /// Whether a swap holds tables.
    has_swap: bool,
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
        names.has_swap = catalog.holding_swaps().next().is_some();
        Some(names)
    }

    /// Whether a complete statement may use a held table.
    pub fn are_used_by(&self, sql: &[u8]) -> bool {
        let text = Words::of(sql);
        let writes = text.has_any(&["insert", "update", "delete", "replace", "load"]);
        text.has_any(&["call", "execute", "handler"])
            || (self.has_swap && text.may_list_definitions())
            || self.read.iter().any(|name| text.may_name(name))
            || (writes && self.written.iter().any(|name| text.may_name(name)))
    }
}

/// Returns the swaps during which a statement could miss a table, or show one without its constraints or triggers.
pub fn swaps_shown_by<'c>(
    catalog: &'c Catalog,
    sql: &[u8],
    current: Option<&str>,
) -> Vec<&'c SchemaChange> {
    let text = Words::of(sql);
    let (is_show, is_query) = (text.has_any(&["show"]), system_query::is_mentioned(sql, current));
    let is_named = |name: &str| text.may_name(&name.to_lowercase());
    // Only an equality restricts a query to the databases that it names.
    let is_restricted = catalog.databases.keys().any(|it| text.has_any(&[&it.to_lowercase()]))
        && !text.has_any(&["not", "like", "regexp", "rlike", "or", "union", "between"])
        && !sql.iter().any(|it| b"<>!|".contains(it));
    let lists_definitions = |view: &&Arc<Table>| {
        let body = view.view.as_deref().unwrap_or_default().as_bytes();
        system_query::is_mentioned(body, None) && Words::of(body).may_list_definitions()
    };
    let has_view = catalog
        .tables()
        .filter(|it| it.is_view())
        .filter(lists_definitions)
        .any(|it| is_named(&it.name));
    let is_of_all = has_view || (is_query && !is_restricted);
    let lists = has_view || ((is_show || is_query) && text.may_list_definitions());
    let shows = |table: &Arc<Table>| {
        let is_listed = is_of_all || current == Some(&table.database) || is_named(&table.database);
        (lists && is_listed) || (is_show && is_named(&table.name))
    };
    let is_shown = |swap: &&SchemaChange| {
        swap.tables.iter().filter_map(|id| catalog.table_by_id(*id)).any(shows)
    };
    catalog.holding_swaps().filter(is_shown).collect()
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

    /// Whether it may show the definitions of tables that it does not name.
    fn may_list_definitions(&self) -> bool {
        let shows =
            self.has_any(&["trigger"]) || (self.has_any(&["table"]) && self.has_any(&["status"]));
        (self.has_any(&["show", "select"]) && self.has_any(&LISTINGS))
            || (self.has_any(&["show"]) && shows)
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
        let names = HeldNames {
            read: ["t".to_owned()].into(),
            written: ["child".to_owned()].into(),
            has_swap: true,
        };
        for (sql, is_used) in [
            ("SELECT SLEEP(9) FROM other JOIN child", false),
            ("UPDATE other SET tt = 1", false),
            ("select * from d.`T`", true),
            ("DELETE FROM child", true),
            ("CALL p()", true),
            ("SHOW FULL TABLES", true),
            ("LOCK TABLES other READ", false),
            ("SHOW GLOBAL STATUS", false),
        ] {
            assert_eq!(names.are_used_by(sql.as_bytes()), is_used, "{sql}");
        }
    }
}
