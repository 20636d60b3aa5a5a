//! The definitions of all dumped objects on a server.

use super::{
    mismatched_keys, programs,
    source::{Source, texts},
};
use crate::{engines::needs_ascending_ids, logical::read_only};
use shardline_admin::error::OperationError;
use shardline_binlog::Family;
use shardline_codec::definition::TableSchema;
use shardline_codec::stopwords::Stopwords;
use shardline_ddl::inherited_collation::without_inherited_collations;
use shardline_model::{
    catalog::Catalog,
    sql::{quote_identifier, quote_qualified, quote_string},
};
use shardline_syntax::ddl::REMOTE_ENGINES;
use shardline_syntax::ddl::ShownTable;
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct Schema {
    /// `CREATE DATABASE` statements.
    databases: Vec<String>,
    /// The statements that make databases read-only, after everything else.
    pub(super) read_only: Vec<String>,
    /// Sequences come first, because defaults may read them.
    pub(super) tables: Vec<Table>,
    /// The statements that create routines, views, triggers and events, after the rows are loaded.
    pub(super) programs: Vec<Vec<u8>>,
    /// InnoDB's table ids, by its own table names.
    ids: BTreeMap<String, String>,
}

pub(super) struct Table {
    pub(super) schema: TableSchema,
    pub(super) stopwords: Option<Stopwords>,
    pub(super) is_versioned: bool,
    /// Whether its engine has no snapshots, so that writes must wait until it has been read.
    pub(super) needs_lock: bool,
    pub(super) rows: Rows,
}

/// Which rows of a table are dumped.
pub(super) enum Rows {
    None,
    All,
    /// Those that match a condition. They are for a table that may have some of them.
    Matching {
        condition: String,
        staging_table: Option<String>,
    },
}

fn defer_indexes(table: &TableSchema) -> (String, Vec<String>) {
    ShownTable::parse(&table.create).defer_fulltext_indexes(&table.qualified())
}

/// Whether a table has InnoDB's name `path`, and the form that a list of stopwords needs.
fn is_stopword_table(table: &TableSchema, path: &str) -> bool {
    if path.split_once('/') != Some((&table.database, &table.name)) {
        return false;
    }
    let shown = ShownTable::parse(&table.create);
    let first = shown.columns().next();
    shown.has_engine("InnoDB")
        && first.is_some_and(|it| it.name == "value" && it.type_name == "varchar")
}

fn with_required_mode(create: String, family: Family) -> Vec<String> {
    let [before, after] = crate::logical::session::SIGNED_MODE.map(str::to_owned);
    if family == Family::Mariadb && ShownTable::parse(&create).subtracts_unsigned() {
        vec![before, create, after]
    } else {
        vec![create]
    }
}

/// The statements that create `name` with the columns of `table`, which may change before they run.
pub(super) fn create_staging_table(table: &TableSchema, name: &str, family: Family) -> Vec<String> {
    let create = without_inherited_collations(&defer_indexes(table).0);
    // Only MariaDB can skip CHECK constraints during the load.
    let create = ShownTable::parse(&create)
        .without(|it| it.is_foreign_key() || (it.is_check() && family == Family::Mysql));
    let definition = ShownTable::parse(&create).without_name_and_counter();
    with_required_mode(format!("CREATE TABLE IF NOT EXISTS {name} {definition}"), family)
}

impl Schema {
    pub(super) async fn read(
        source: &mut Source,
        catalog: &Catalog,
    ) -> Result<Self, OperationError> {
        let (mut databases, mut read_only) = (Vec::new(), Vec::new());
        for [name] in list(source, "schema_name", "schemata", "1").await? {
            let show = format!("SHOW CREATE DATABASE IF NOT EXISTS {}", quote_identifier(&name));
            let [_, create] = texts(&source.row(&show).await?);
            read_only.extend(read_only::is_in(&create).then(|| read_only::statement(&name, true)));
            databases.push(create);
        }

        let mut tables = Vec::new();
        let columns = "table_schema, table_name, table_type, UPPER(engine)";
        let order = "table_type <> 'SEQUENCE', 1, 2";
        for [database, name, kind, engine] in list(source, columns, "tables", order).await? {
            if kind != "VIEW" && kind != "TEMPORARY" {
                let schema = source.table(&database, &name).await?;
                tables.push(Table {
                    stopwords: Stopwords::read(
                        &mut source.connection,
                        &database,
                        &name,
                        &schema.create,
                    )
                    .await,
                    schema,
                    is_versioned: kind == "SYSTEM VERSIONED",
                    needs_lock: engine != "INNODB" && !REMOTE_ENGINES.contains(&engine.as_str()),
                    rows: if REMOTE_ENGINES.contains(&engine.as_str()) {
                        Rows::None
                    } else {
                        Rows::All
                    },
                });
            }
        }

        let programs = programs::read(source, &tables, catalog).await?;
        Ok(Self { databases, read_only, tables, programs, ids: table_ids(source).await? })
    }

    pub(super) fn has_definitions_of(&self, other: &Self) -> bool {
        let definition = |it: &Table| (it.schema.qualified(), it.schema.comparable_definition());
        self.databases == other.databases
            && self.programs == other.programs
            && self.ids == other.ids
            && self.tables.iter().map(definition).eq(other.tables.iter().map(definition))
    }

    /// The qualified names of the tables with [`Table::needs_lock`].
    pub(super) fn tables_to_lock(&self) -> Vec<String> {
        self.tables.iter().filter(|it| it.needs_lock).map(|it| it.schema.qualified()).collect()
    }

    /// The statements that create the databases and the empty tables.
    pub(super) fn create_tables(&self, family: Family) -> Vec<String> {
        let ordered = self.children_first();
        let tables = Vec::from_iter(ordered.iter().map(|it| &it.schema));
        let deferred = match family {
            Family::Mariadb => Vec::new(),
            Family::Mysql => mismatched_keys::find(&tables),
        };
        let mut statements = self.databases.clone();
        for dumped @ Table { schema: table, stopwords, .. } in ordered {
            let mut create = without_inherited_collations(&self.split_indexes(dumped).0);
            for key in deferred.iter().filter(|key| std::ptr::eq(key.child, table)) {
                let shown = ShownTable::parse(&create);
                create = shown.without(|it| shown.line(it) == key.line);
            }
            if needs_ascending_ids(&ShownTable::parse(&create)) {
                create = ShownTable::parse(&create).without_counter();
            }
            statements.push(format!("USE {}", quote_identifier(&table.database)));
            let (create, rename) = ShownTable::parse(&create).defer_long_name(&table.name);
            let create = with_required_mode(create, family);
            statements.extend(Stopwords::around(stopwords.as_ref(), create));
            statements.extend(rename);
            statements.extend(ShownTable::parse(&table.create).drop_defaults(&table.qualified()));
        }
        statements.extend(deferred.iter().flat_map(|key| key.statements()));
        statements
    }

    /// The statements that add the indexes which must follow the rows.
    pub(super) fn add_indexes(&self) -> Vec<String> {
        let add = |it: &Table| Stopwords::around(it.stopwords.as_ref(), self.split_indexes(it).1);
        self.tables.iter().flat_map(add).collect()
    }

    /// Returns a table's definition, and the statements for the indexes that must follow the rows: its own,
    /// or those of its stopword table.
    fn split_indexes(&self, table: &Table) -> (String, Vec<String>) {
        let list = table.stopwords.as_ref().map(|it| it.table.as_str()).unwrap_or_default();
        if list.is_empty() || !self.tables.iter().any(|it| is_stopword_table(&it.schema, list)) {
            return defer_indexes(&table.schema);
        }
        let shown = ShownTable::parse(&table.schema.create);
        let (create, indexes) = shown.split_fulltext_indexes(&table.schema.qualified());
        let set = |value: &str| vec![format!("SET innodb_ft_user_stopword_table = {value}")];
        (create, [set(&quote_string(list)), indexes, set("DEFAULT")].concat())
    }

    /// Orders each table before those that it references, as far as cycles allow. MariaDB keeps a
    /// foreign key that no longer fits its parent, but creates one only while the parent is missing.
    fn children_first(&self) -> Vec<&Table> {
        let mut remaining = Vec::from_iter(&self.tables);
        let mut ordered = Vec::new();
        while !remaining.is_empty() {
            let parents: BTreeSet<_> =
                remaining.iter().flat_map(|it| parents_of(&it.schema)).collect();
            let before = ordered.len();
            ordered
                .extend(remaining.extract_if(.., |it| !parents.contains(&it.schema.qualified())));
            if ordered.len() == before {
                ordered.append(&mut remaining);
            }
        }
        ordered
    }

    /// Fails if a table has taken the name of another since the definitions were read. The snapshot
    /// may then have returned its rows under that name.
    pub(super) async fn check_not_swapped(
        &self,
        source: &mut Source,
    ) -> Result<(), OperationError> {
        let known: BTreeSet<&String> = self.ids.values().collect();
        for (name, id) in table_ids(source).await? {
            if known.contains(&id) && self.ids.get(&name).is_some_and(|earlier| *earlier != id) {
                return Err(source.failed(format!("table {name} was replaced during the dump")));
            }
        }
        Ok(())
    }
}

/// The qualified names of the other tables that a table's foreign keys reference.
fn parents_of(table: &TableSchema) -> impl Iterator<Item = String> {
    let keys = ShownTable::parse(&table.create).foreign_keys(&table.database);
    let parents =
        keys.into_iter().map(|key| quote_qualified(&key.parent_database, &key.parent_table));
    parents.filter(|parent| *parent != table.qualified())
}

/// Selects from a table of `information_schema`, for the dumped databases. The first of `columns`
/// is the database.
pub(super) async fn list<const N: usize>(
    source: &mut Source,
    columns: &str,
    table: &str,
    order: &str,
) -> Result<Vec<[String; N]>, OperationError> {
    let database = columns.split(',').next().unwrap_or(columns);
    let system = super::SYSTEM.join("', '");
    let sql = format!(
        "SELECT {columns} FROM information_schema.{table} \
         WHERE CAST({database} AS BINARY) NOT IN ('{system}') ORDER BY {order}"
    );
    source.texts(&sql).await
}

async fn table_ids(source: &mut Source) -> Result<BTreeMap<String, String>, OperationError> {
    let tables = match source.connection.family() {
        Family::Mariadb => "innodb_sys_tables",
        Family::Mysql => "innodb_tables",
    };
    let sql = format!("SELECT name, table_id FROM information_schema.{tables}");
    Ok(source.texts(&sql).await?.into_iter().map(|[name, id]| (name, id)).collect())
}
