//! Reads table definitions from a server, and creates the origin's tables on the target.

use crate::{
    dialect::Dialect,
    error::{ImportError, Result},
    job::Name,
    server::Server,
    shape::{Shape, ShapeError},
};
use shardline_binlog::Family;
use shardline_codec::{
    READ_ONLY_DATABASES, ReadError,
    default_collations::DefaultCollations,
    definition::{TableSchema, read_table},
    generated::depends_on_time_zone,
    stopwords::Stopwords,
};
use shardline_ddl::information_schema::{self, Definition};
use shardline_model::{
    catalog::{Catalog, Table},
    details::{ForeignKey, ReferentialAction},
    er,
    import::Side,
    sql::{quote_identifier, quote_string},
};
use shardline_mysql::connection::Error::Refused;
use shardline_router::utf8_literal;
use shardline_syntax::ddl::ShownTable;
use std::collections::BTreeSet;

/// The errors for unknown syntax, character sets, collations, options, parsers and types, for too many
/// digits, for a default or a key that a `TEXT` column cannot have, for an invisible column without a default,
/// and for a function or a column that an expression must not use.
const UNSUPPORTED: [u16; 20] = [
    er::PARSE_ERROR,
    er::BLOB_CANT_HAVE_DEFAULT,
    er::UNKNOWN_CHARACTER_SET,
    er::FUNCTION_NOT_DEFINED,
    er::BLOB_KEY_WITHOUT_LENGTH,
    er::UNKNOWN_COLLATION,
    er::TOO_BIG_SCALE,
    er::TOO_BIG_PRECISION,
    er::GENERATED_COLUMN_FUNCTION_IS_NOT_ALLOWED,
    er::UNKNOWN_OPTION,
    er::MYSQL_GENERATED_COLUMN_FUNCTION_IS_NOT_ALLOWED,
    er::GENERATED_COLUMN_NAMED_FUNCTION_IS_NOT_ALLOWED,
    er::DEFAULT_VAL_GENERATED_FUNCTION_IS_NOT_ALLOWED,
    er::DEFAULT_VAL_GENERATED_NAMED_FUNCTION_IS_NOT_ALLOWED,
    er::COLUMN_CHECK_CONSTRAINT_REFERENCES_OTHER_COLUMN,
    er::CHECK_CONSTRAINT_NAMED_FUNCTION_IS_NOT_ALLOWED,
    er::CHECK_CONSTRAINT_FUNCTION_IS_NOT_ALLOWED,
    er::CHECK_CONSTRAINT_REFERS_AUTO_INCREMENT_COLUMN,
    er::INVISIBLE_NOT_NULL_WITHOUT_DEFAULT,
    er::UNKNOWN_DATA_TYPE,
];
/// The database or the table does not exist, or the name is a view's.
pub(crate) const MISSING: [u16; 3] = [er::BAD_DB_ERROR, er::NO_SUCH_TABLE, er::WRONG_OBJECT];

/// An entry of `information_schema.TABLES`.
#[derive(Clone, Debug)]
pub(crate) struct Listed {
    pub(crate) name: Name,
    pub(crate) table_type: String,
    pub(crate) engine: String,
    /// The estimated number of rows.
    pub(crate) rows: u64,
    /// The size of its rows and indexes.
    pub(crate) bytes: u64,
    /// The next AUTO_INCREMENT value.
    pub(crate) next_id: Option<u64>,
}

impl Listed {
    pub(crate) fn is_table(&self) -> bool {
        matches!(&*self.table_type, "BASE TABLE" | "SYSTEM VERSIONED")
    }
}

const NONTRANSACTIONAL: [&str; 5] = ["ARCHIVE", "Aria", "CSV", "MEMORY", "MyISAM"];

impl Server {
    /// Lists the tables, views and sequences of a database, or the one named `only`.
    pub(crate) async fn listed(
        &mut self,
        database: &str,
        only: Option<&str>,
    ) -> Result<Vec<Listed>> {
        let and = only.map(|name| format!(" AND table_name = {}", utf8_literal(name)));
        let sql = format!(
            "SELECT table_name, table_type, engine, table_rows, data_length + index_length, \
             auto_increment FROM information_schema.tables WHERE table_schema = {}{}",
            utf8_literal(database),
            and.unwrap_or_default()
        );
        let rows = self.texts(&sql).await?.into_iter();
        let listed = rows.map(|[name, table_type, engine, rows, bytes, next_id]| Listed {
            name: Name(database.to_owned(), name),
            table_type,
            engine,
            rows: rows.parse().unwrap_or(0),
            bytes: bytes.parse().unwrap_or(0),
            next_id: next_id.parse().ok(),
        });
        Ok(listed.filter(|it| only.is_none_or(|name| it.name.1 == name)).collect())
    }

    /// Lists the base tables of these databases, by name.
    pub(crate) async fn tables(&mut self, databases: &[String]) -> Result<Vec<Listed>> {
        let mut all = Vec::new();
        for database in databases {
            all.extend(self.listed(database, None).await?.into_iter().filter(Listed::is_table));
        }
        all.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(all)
    }

    /// Returns the `CREATE TABLE` of a base table; `None` if there is none of this name.
    pub(crate) async fn create_table(&mut self, name: &Name) -> Result<Option<String>> {
        match self.texts(&format!("SHOW CREATE TABLE {}", name.quoted())).await {
            Ok(mut rows) => {
                let is_table = |sql: &String| {
                    sql.starts_with("CREATE TABLE") && !ShownTable::parse(sql).is_sequence
                };
                Ok(rows.pop().map(|[_, sql]| sql).filter(is_table))
            }
            Err(error) if error.code().is_some_and(|code| MISSING.contains(&code)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Lists the foreign keys of a database, as their tables and parents. `catalog` is the cluster's, if this is that.
    pub(crate) async fn references(
        &mut self,
        database: &str,
        catalog: &Catalog,
    ) -> Result<Vec<[Name; 2]>> {
        let child = |table: String| Name(database.to_owned(), table);
        if self.side == Side::Cluster {
            let tables = catalog.tables().filter(|it| it.database == database);
            let keys =
                tables.flat_map(|table| table.foreign_keys().iter().map(move |key| (table, key)));
            let parent =
                |key: &ForeignKey| Name(key.parent_database.clone(), key.parent_table.clone());
            return Ok(keys.map(|(table, key)| [child(table.name.clone()), parent(key)]).collect());
        }
        let sql = format!(
            "SELECT table_name, referenced_table_schema, referenced_table_name \
             FROM information_schema.key_column_usage \
             WHERE table_schema = {} AND referenced_table_name IS NOT NULL",
            utf8_literal(database)
        );
        let rows = self.texts(&sql).await?.into_iter();
        Ok(rows.map(|[table, schema, parent]| [child(table), Name(schema, parent)]).collect())
    }

    /// Lists the constraints whose names are unique in a database, as their tables and lower-case names.
    pub(crate) async fn constraints(&mut self, database: &str) -> Result<Vec<[String; 2]>> {
        let check = if self.family() == Family::Mysql { ", 'CHECK'" } else { "" };
        let sql = format!(
            "SELECT table_name, LOWER(constraint_name) FROM information_schema.table_constraints \
             WHERE table_schema = {} AND constraint_type IN ('FOREIGN KEY'{check})",
            utf8_literal(database)
        );
        self.texts(&sql).await
    }

    /// Reads a base table's exact definition.
    pub(crate) async fn schema(&mut self, name: &Name) -> Result<TableSchema> {
        let read = if self.side == Side::Source {
            read_table(&mut self.connection, &name.0, &name.1).await
        } else {
            let mut shard = self.open_direct().await?;
            let read = read_table(&mut shard, &name.0, &name.1).await;
            shard.quit();
            read
        };
        read.map_err(|error| match error {
            ReadError::Query(error) => self.failed(error),
            ReadError::Inexact { .. } => ImportError::Blocked(error.to_string()),
        })
    }

    /// Combines the statements of [`Self::schema`] and [`Self::create_table`]. A shard's keys differ
    /// from the cluster's, so only its columns and CHECK constraints are taken.
    pub(crate) fn with_own_keys(&self, exact: &str, shown: &str) -> String {
        if self.side == Side::Source {
            return exact.to_owned();
        }
        let exact = ShownTable::parse(exact);
        ShownTable::parse(shown).with_replaced(|it| exact.line_of(it).map(str::to_owned))
    }

    /// Describes one of `databases` that is read-only, with the way out. Its copy could not follow it.
    pub(crate) async fn read_only_problem(
        &mut self,
        databases: &[String],
    ) -> Result<Option<[String; 2]>> {
        let mut direct = self.open_direct().await?;
        let rows = direct.one(READ_ONLY_DATABASES).await.map_err(|it| self.failed(it))?.rows;
        direct.quit();
        let mut names = rows.iter().filter_map(|row| shardline_mysql::connection::text(row, 0));
        Ok(names.find(|name| databases.contains(name)).map(|name| {
            let quoted = quote_identifier(&name);
            [
                format!("database {name} is read-only, and its copy would not be"),
                format!("run ALTER DATABASE {quoted} READ ONLY = 0, and set it again afterwards"),
            ]
        }))
    }

    pub(crate) async fn definition(&mut self, name: &Name) -> Result<Option<Definition>> {
        let columns = self.rows(&information_schema::columns_sql(&name.0, &name.1)).await?;
        let keys = self.rows(&information_schema::unique_keys_sql(&name.0, &name.1)).await?;
        Ok(information_schema::definition(columns, keys))
    }

    /// Reads the shape of a table that must exist.
    pub(crate) async fn shape(&mut self, name: &Name, catalog: Option<&Catalog>) -> Result<Shape> {
        let blocked = |why: String| ImportError::Blocked(format!("cannot import {name}: {why}"));
        let definition =
            self.definition(name).await?.ok_or_else(|| blocked("it was dropped".into()))?;
        let mut shape = Shape::new(name.clone(), &definition, catalog);
        if shape.is_ok() && definition.columns.iter().any(|column| column.generated) {
            let schema = self.schema(name).await?;
            if depends_on_time_zone(&schema) {
                shape = shape.and_then(|shape| shape.zoned(&definition, schema));
            }
        }
        let mut shape = shape.map_err(|why| {
            let remedy = match why {
                ShapeError::NoKey => "add a primary key",
                ShapeError::NoOwnRows | ShapeError::Type(..) => "change or drop it",
            };
            blocked(format!("{why}; {remedy}"))
        })?;
        let create = self.create_table(name).await?;
        if let Some(shown) = create.as_deref().map(ShownTable::parse) {
            if !shown.has_own_rows() {
                return Err(blocked(format!("{}; drop it", ShapeError::NoOwnRows)));
            }
            shape.autocommits = match self.side {
                Side::Cluster => !shown.has_engine("InnoDB"),
                // The import marks its own writes to other engines with a savepoint.
                Side::Source => NONTRANSACTIONAL.iter().any(|it| shown.has_engine(it)),
            };
        }
        Ok(shape)
    }

    async fn default_collations(&mut self) -> Result<DefaultCollations> {
        Ok(DefaultCollations::of_rows(&self.texts::<2>(&DefaultCollations::query()).await?))
    }

    /// Reads the stopwords of a table with the definition `create`.
    pub(crate) async fn stopwords(
        &mut self,
        name: &Name,
        create: &str,
    ) -> Result<Option<Stopwords>> {
        if self.side == Side::Source || !ShownTable::parse(create).has_fulltext_index() {
            return Ok(Stopwords::read(&mut self.connection, &name.0, &name.1, create).await);
        }
        let mut shard = self.open_direct().await?;
        let read = Stopwords::read(&mut shard, &name.0, &name.1, create).await;
        shard.quit();
        Ok(read)
    }

    /// Returns what this server accepts of the definitions of `origin`.
    pub(crate) async fn dialect(&mut self, origin: &mut Server) -> Result<Dialect> {
        let mut names =
            self.texts("SELECT collation_name FROM information_schema.collations").await?;
        if self.family() == Family::Mariadb
            && names.iter().any(|[name]| name.starts_with("uca1400"))
        {
            let sql = "SELECT full_collation_name \
                       FROM information_schema.collation_character_set_applicability";
            names = self.texts(sql).await?;
        }
        let collations = names.into_iter().map(|[name]| name).collect();
        let changed_defaults =
            origin.default_collations().await?.changes(&self.default_collations().await?);
        let keeps_collations = origin.family() == self.family();
        Ok(Dialect { family: self.family(), collations, changed_defaults, keeps_collations })
    }
}

/// Gives the target a database with the origin's defaults, if the origin has it.
pub(crate) async fn define_database(
    (origin, target): (&mut Server, &mut Server),
    dialect: &Dialect,
    database: &str,
) -> Result<()> {
    for sql in database_changes((origin, target), dialect, database).await? {
        target.run(sql).await?;
    }
    Ok(())
}

/// Returns the statements that give the target's database the origin's collation and comment.
pub(crate) async fn database_changes(
    (origin, target): (&mut Server, &mut Server),
    dialect: &Dialect,
    database: &str,
) -> Result<Vec<String>> {
    let collation = origin.value(&information_schema::collation_sql(database)).await?;
    let own = target.value(&information_schema::collation_sql(database)).await?;
    let wanted = dialect.collation(&collation).unwrap_or(&collation);
    if collation.is_empty() {
        return Ok(Vec::new());
    }
    let (name, mut changes) = (quote_identifier(database), Vec::new());
    if own != wanted {
        let verb = if own.is_empty() { "CREATE" } else { "ALTER" };
        changes.push(format!("{verb} DATABASE {name} COLLATE {}", quote_identifier(wanted)));
    }

    let is_new = own.is_empty() && target.family() == Family::Mariadb;
    let own_comment = database_comment(target, database).await?.or(is_new.then(String::new));
    let comments = database_comment(origin, database).await?.zip(own_comment);
    if let Some((wanted, _)) = comments.filter(|(wanted, own)| wanted != own) {
        changes.push(format!("ALTER DATABASE {name} COMMENT {}", quote_string(&wanted)));
    }
    Ok(changes)
}

/// `None` on MySQL and before MariaDB 10.5, whose databases have no comments.
async fn database_comment(server: &mut Server, database: &str) -> Result<Option<String>> {
    const SCHEMA_COMMENT: usize = 5;
    if server.family() != Family::Mariadb {
        return Ok(None);
    }
    let name = quote_string(database);
    let sql = format!(
        "SELECT * FROM information_schema.schemata WHERE CAST(schema_name AS BINARY) = {name}"
    );
    Ok(server.rows(&sql).await?.pop().and_then(|row| row.into_iter().nth(SCHEMA_COMMENT)?))
}

/// Returns a table's `CREATE TABLE`, if the origin has it. Fails if it cannot be copied.
pub(crate) async fn exact_definition(origin: &mut Server, name: &Name) -> Result<Option<String>> {
    let Some(shown) = origin.create_table(name).await? else { return Ok(None) };
    origin.shape(name, None).await?;
    let exact = origin.schema(name).await?.create;
    Ok(Some(origin.with_own_keys(&exact, &shown)))
}

/// Drops the base table of this name, if there is one.
pub(crate) async fn drop_table(target: &mut Server, name: &Name) -> Result<()> {
    match target.create_table(name).await? {
        Some(_) => target.run(format!("DROP TABLE {}", name.quoted())).await,
        None => Ok(()),
    }
}

impl Server {
    /// Returns the origin's `CREATE TABLE` for this server, apart from [`Dialect::adapt`].
    fn in_own_syntax(&self, create: &str, dialect: &Dialect) -> String {
        let shown = ShownTable::parse(create);
        match dialect.family {
            Family::Mariadb => shown.for_mariadb(),
            // They were JSON here before the import.
            Family::Mysql if self.side == Side::Source => shown.with_json_types(),
            Family::Mysql => create.to_owned(),
        }
    }

    /// Says why this server rejects the origin's `CREATE TABLE`, as far as a temporary table in `database` shows.
    pub(crate) async fn rejection_of(
        &mut self,
        (database, create): (&str, &str),
        dialect: &Dialect,
    ) -> Result<Option<String>> {
        let create = dialect.adapt(&self.in_own_syntax(create, dialect), "");
        let Some(rest) = create.strip_prefix("CREATE TABLE ") else { return Ok(None) };
        // A shard may not have the database yet.
        let database = if self.side == Side::Cluster { "mysql" } else { database };
        let sql = format!("USE {}; CREATE TEMPORARY TABLE {rest}", quote_identifier(database));
        let mut direct = self.open_direct().await?;
        let created = direct.run(sql.as_bytes()).await.map_err(|it| self.failed(it));
        direct.quit();
        match created {
            Err(ImportError::Server { error: Refused(error), .. })
                if UNSUPPORTED.contains(&error.code) =>
            {
                Ok(Some(format!("the other server rejects its definition ({error})")))
            }
            Err(error) if !error.is_rejection() => Err(error),
            Ok(_) | Err(_) => Ok(None),
        }
    }
}

/// Replaces a table of the target by an empty one with the origin's [`exact_definition`]. Returns false
/// if the origin has no such table.
pub(crate) async fn define_table(
    (origin, target): (&mut Server, &mut Server),
    dialect: &Dialect,
    name: &Name,
    create: Option<String>,
) -> Result<bool> {
    drop_table(target, name).await?;
    let Some(create) = create else { return Ok(false) };
    target.free_table_name(name).await?;
    let create = target.in_own_syntax(&create, dialect);
    target.use_database(&name.0).await?;
    let stopwords = origin.stopwords(name, &create).await?;
    let mut created = Ok(());
    let defaults = ShownTable::parse(&create).drop_defaults(&name.quoted());
    let create = Stopwords::around(stopwords.as_ref(), vec![dialect.adapt(&create, "")]);
    for sql in create.into_iter().chain(defaults) {
        created = created.and(target.run(sql).await);
    }
    created.map(|()| true).map_err(|error| error.during(format!("create table {name}")))
}

/// The tables whose rows a change of `parent` can change without a binlog event.
fn cascading_children(catalog: &Catalog, parent: &Name) -> Vec<Name> {
    let children = catalog.table(&parent.0, &parent.1).map(|table| catalog.children_of(table));
    let children = children
        .into_iter()
        .flatten()
        .filter(|(_, key)| [key.on_delete, key.on_update] != [ReferentialAction::Restrict; 2]);
    children.map(|(child, _)| Name(child.database.clone(), child.name.clone())).collect()
}

/// The foreign keys of these databases that have a referential action, each with its table.
pub(crate) fn cascading_keys<'c>(
    catalog: &'c Catalog,
    databases: &'c [String],
) -> impl Iterator<Item = (&'c Table, &'c ForeignKey)> {
    let tables = catalog.tables().filter(|it| databases.contains(&it.database));
    let keys = tables.flat_map(|table| table.foreign_keys().iter().map(move |key| (&**table, key)));
    keys.filter(|(_, key)| [key.on_delete, key.on_update] != [ReferentialAction::Restrict; 2])
}

/// Returns `tables` and the tables that their changes cascade to, parents first. A cascade then
/// either happened before its child rows were copied, or finds its parent row when it is replayed.
pub(crate) fn copy_order(catalog: &Catalog, databases: &[String], tables: &[Name]) -> Vec<Name> {
    let (mut seen, mut order) = (BTreeSet::new(), Vec::new());
    let mut stack: Vec<(Name, bool)> = tables.iter().map(|name| (name.clone(), false)).collect();
    while let Some((name, has_children_listed)) = stack.pop() {
        if has_children_listed {
            order.push(name);
        } else if databases.contains(&name.0) && seen.insert(name.clone()) {
            let children = cascading_children(catalog, &name);
            stack.push((name, true));
            stack.extend(children.into_iter().map(|child| (child, false)));
        }
    }
    order.reverse();
    order
}
