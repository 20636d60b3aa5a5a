//! A catalog that gets a source's own definitions of what one statement uses, to compute the
//! privileges that it needs there. No I/O.

use crate::catalogs::unknown_table;
use shardline_model::{
    catalog::{Catalog, Column, Database, Table},
    definer::Definer,
    function::FunctionDependencies,
    id::ShardId,
};
use shardline_router::{
    function_names::{self, CallName},
    is_system_schema,
    lexer::SqlMode,
    named_tables::NamedTables,
    plan::{Refusal, TableName},
    privileges::{PrivilegeRequirement, required_privileges},
    utf8_literal,
    view::SessionView,
};
use std::{collections::BTreeSet, sync::Arc};

/// A definition to read from the source.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lookup {
    /// A table or a view.
    Table(TableName),
    /// What may be a stored function.
    Function {
        /// Its name.
        name: TableName,
        /// The call, if it may also mean a built-in function.
        unqualified: Option<CallName>,
    },
}

/// The copy's definitions, with those that have been read from the source in their place.
#[derive(Debug)]
pub struct CurrentDefinitions {
    catalog: Catalog,
    /// The calls in the statement, and in the views and functions that run as its account.
    calls: BTreeSet<Lookup>,
    asked: BTreeSet<Lookup>,
}

/// The query for the `SQL SECURITY` of a view. It has no row for a table.
pub fn view_security_sql(name: &TableName) -> String {
    format!(
        "SELECT security_type FROM information_schema.views WHERE table_schema = {} AND table_name = {}",
        utf8_literal(&name.database),
        utf8_literal(&name.table)
    )
}

/// The query for the `SQL SECURITY` of a stored function.
pub fn function_security_sql(name: &TableName) -> String {
    format!(
        "SELECT security_type FROM information_schema.routines WHERE routine_schema = {} \
         AND routine_name = {} AND routine_type = 'FUNCTION'",
        utf8_literal(&name.database),
        utf8_literal(&name.table)
    )
}

impl CurrentDefinitions {
    /// Begins with the definitions that `sql` was planned with.
    pub fn new(planned: &Catalog, sql: &[u8], view: &SessionView<'_>) -> Self {
        let catalog = Catalog {
            databases: planned.databases.clone(),
            shards: planned.shards.clone(),
            users: planned.users.clone(),
            records: planned.records.clone(),
            ..Catalog::default()
        };
        let mut current = Self { catalog, calls: BTreeSet::new(), asked: BTreeSet::new() };
        current.add_calls(sql, view.sql_mode, view.database);
        current
    }

    /// The requirements of `sql`, as far as the definitions are known.
    ///
    /// # Errors
    /// The text is not a valid statement.
    pub fn needs(
        &self,
        sql: &[u8],
        view: &SessionView<'_>,
    ) -> Result<Vec<PrivilegeRequirement>, Refusal> {
        required_privileges(sql, view, &self.catalog)
    }

    /// Returns what `needs` depend on, and has not been returned before.
    pub fn next_lookups(&mut self, needs: &[PrivilegeRequirement]) -> Vec<Lookup> {
        let tables = needs.iter().filter_map(|it| it.table().cloned().map(Lookup::Table));
        let all = tables.chain(self.calls.iter().cloned()).filter(|lookup| {
            let (Lookup::Table(name) | Lookup::Function { name, .. }) = lookup;
            !is_system_schema(&name.database)
        });
        all.filter(|it| self.asked.insert(it.clone())).collect()
    }

    /// The source has no view of this name.
    pub fn set_base_table(&mut self, name: &TableName) {
        let table = self.table(name);
        (table.view, table.definer) = (None, None);
    }

    /// The source checks what this view uses against its definer's privileges.
    pub fn set_opaque_view(&mut self, name: &TableName) {
        let table = self.table(name);
        (table.view, table.definer) = (Some(String::new()), None);
    }

    /// Returns whether the view reads `information_schema`, whose rows depend on the account.
    pub fn set_view(&mut self, name: &TableName, select: String, definer: Definer) -> bool {
        let view = SessionView { database: Some(&name.database), ..SessionView::default() };
        self.add_calls(select.as_bytes(), view.sql_mode, view.database);
        let read = NamedTables::of(select.as_bytes(), &view).unwrap_or_default().tables;

        let table = self.table(name);
        (table.view, table.definer) = (Some(select), Some(definer));
        read.iter().any(|it| it.database.eq_ignore_ascii_case("information_schema"))
    }

    /// Replaces the columns of a table or a view.
    pub fn set_columns(&mut self, name: &TableName, columns: Vec<Column>) {
        self.table(name).columns = columns;
    }

    /// The source checks what this function uses against its definer's privileges.
    pub fn set_opaque_function(&mut self, name: &TableName) {
        self.catalog.set_function(&name.database, &name.table, FunctionDependencies::default());
    }

    /// Replaces a function that runs as its invoker.
    pub fn set_function(
        &mut self,
        name: &TableName,
        (create, mode): (&str, SqlMode),
        uses: FunctionDependencies,
    ) {
        self.add_calls(create.as_bytes(), mode, Some(&name.database));
        self.catalog.set_function(&name.database, &name.table, uses);
    }

    fn add_calls(&mut self, sql: &[u8], mode: SqlMode, default: Option<&str>) {
        for (qualifier, call) in function_names::calls(sql, mode) {
            let Some(database) = qualifier.as_deref().or(default) else { continue };
            let name = TableName { database: database.to_owned(), table: call.name.clone() };
            self.calls.insert(Lookup::Function {
                name,
                unqualified: qualifier.is_none().then_some(call),
            });
        }
    }

    fn table(&mut self, name: &TableName) -> &mut Table {
        let home = self.catalog.shards.keys().next().copied().unwrap_or(ShardId(0));
        let database = self.catalog.databases.entry(name.database.clone()).or_insert_with(|| {
            let (tables, collation) = Default::default();
            Arc::new(Database { name: name.database.clone(), home, collation, tables })
        });
        let table = Arc::make_mut(database).tables.entry(name.table.clone());
        Arc::make_mut(table.or_insert_with(|| Arc::new(unknown_table(name, home))))
    }
}
