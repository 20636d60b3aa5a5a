//! Temporary tables. They live on one pinned connection to one shard, and are planned as single
//! tables there through a per-session overlay on the catalog. If the connection breaks, the session
//! ends, as it would on that server.

use crate::{
    execute::{
        Position,
        transaction::temporary::{OWN, TABLES_MAX},
    },
    session::{Session, nested::Response},
};
use shardline_ddl::{
    information_schema::{self, TextRow},
    spec::full_name,
    statement,
};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{
    catalog::{Table, TableKind},
    details::TableDetails,
    er,
    id::{ShardId, TableId},
    sql::quote_identifier,
};
use shardline_results::answer::Protocol;
use shardline_router::plan::{DdlKind, Filled, TableName, TemporaryTable};
use shardline_syntax::ddl::ShownTable;
use shardline_wire::OkPacket;
use std::sync::Arc;

/// ER_BAD_DB_ERROR and ER_NO_SUCH_TABLE.
const ABSENT: [u16; 2] = [er::BAD_DB_ERROR, er::NO_SUCH_TABLE];

impl Session {
    /// CREATE TEMPORARY TABLE and DROP TEMPORARY TABLE.
    pub(super) async fn temporary_table(
        &mut self,
        statement: &TemporaryTable,
        text: &[u8],
        position: Position,
    ) -> Result<(), Failure> {
        match statement {
            TemporaryTable::Drop { tables, if_exists } => {
                let missing = self.drop_temporary(tables).await?;
                if !missing.is_empty() {
                    statement::unknown_tables(&mut self.exec, missing.iter(), *if_exists)?;
                }
            }
            TemporaryTable::Create { table, or_replace, if_not_exists, filled, sql } => {
                statement::check_database(&table.database)?;
                if self.exec.temporary().has(table) && !or_replace {
                    statement::exists_already(
                        &mut self.exec,
                        *if_not_exists,
                        SqlError::table_exists(&table.table),
                    )?;
                } else if let Some(filled) = filled {
                    return self.temporary_filled(table, filled, sql, text, position).await;
                } else {
                    self.make_temporary(table, sql).await?;
                }
            }
        }
        self.exec.values_mut().row_count = 0;
        self.answer_ok_at(position)
    }

    /// Creates a temporary table and reads back its definition.
    async fn make_temporary(&mut self, table: &TableName, sql: &[u8]) -> Result<(), Failure> {
        if self.exec.temporary().tables.len() >= TABLES_MAX {
            let what = format!("a session cannot have more than {TABLES_MAX} temporary tables");
            return Err(SqlError::not_supported(what, "drop unused temporary tables").into());
        }
        let home = self.exec.temporary_home().await?;
        self.run_temporary_ddl(home, sql, vec![table]).await.map(drop)
    }

    /// CREATE TEMPORARY TABLE .. SELECT. If the new table would shadow one that the query may read,
    /// the rows are staged in another temporary table first.
    async fn temporary_filled(
        &mut self,
        table: &TableName,
        filled: &Filled,
        head: &[u8],
        text: &[u8],
        position: Position,
    ) -> Result<(), Failure> {
        let query = text.get(filled.query.clone()).unwrap_or_default();
        if !self.exec.temporary().has(table)
            && self.exec.catalog().table(&table.database, &table.table).is_none()
        {
            return self.fill_temporary(table, filled, head, query, position).await;
        }
        let aside = TableName {
            table: format!("_shardline_rows_{}", self.exec.temporary().version),
            ..table.clone()
        };
        let keep = [format!("CREATE TEMPORARY TABLE {} AS ", full_name(&aside)).as_bytes(), query]
            .concat();
        self.run_inside(&keep, Protocol::Text).await?;
        let kept = format!("SELECT * FROM {}", full_name(&aside));
        let made = self.fill_temporary(table, filled, head, kept.as_bytes(), position).await;
        // The response is already sent, and a broken connection ends the session anyway.
        let _ = self.drop_temporary(&[aside]).await;
        made
    }

    async fn fill_temporary(
        &mut self,
        table: &TableName,
        filled: &Filled,
        head: &[u8],
        query: &[u8],
        position: Position,
    ) -> Result<(), Failure> {
        // Prepare the query where the session's other temporary tables are visible.
        self.exec.temporary_home().await?;
        let catalog = self.exec.catalog_of(query);
        let prepared = self.prepare_on_shard(query, &catalog).await;
        drop(catalog);
        let names = prepared.and_then(|prepared| Ok(super::ddl::names(&prepared)?));
        let names = match names {
            Ok(names) => names,
            Err(failure) => {
                self.exec.release_temporary();
                return Err(failure);
            }
        };
        let mut sql = head.to_vec();
        statement::without_rows(&mut sql, query);
        self.make_temporary(table, &sql).await?;
        let insert = super::ddl::insert(filled.filling, table, &names, query);
        let inserted = async {
            let Response::Ok(ok) = Box::pin(self.response(&insert)).await? else {
                return Err(SqlError::internal("an INSERT returned rows").into());
            };
            if self.exec.mode().is_mariadb() && self.exec.transaction.is_transactional() {
                self.keep_rows_at_rollback(table, head, &names).await?;
            }
            Ok(ok)
        };
        let inserted: Result<OkPacket, Failure> = inserted.await;
        if inserted.is_err() {
            self.drop_temporary(std::slice::from_ref(table)).await?;
        }
        self.exec.client.queue_ok(&OkPacket { status: self.exec.status(position), ..inserted? });
        Ok(())
    }

    /// MariaDB writes no undo records for the rows of its own CREATE TEMPORARY TABLE .. SELECT. This has
    /// the server create the table again in that way, from a copy.
    async fn keep_rows_at_rollback(
        &mut self,
        table: &TableName,
        head: &[u8],
        names: &[String],
    ) -> Result<(), Failure> {
        let home = self.exec.temporary_home().await?;
        let copy = full_name(&TableName { table: "_shardline_filled".into(), ..table.clone() });
        // The columns that only `head` has come first, and keep their ids and defaults.
        let tables = &self.exec.temporary().tables;
        let filled =
            tables.iter().find(|it| it.database == table.database && it.name == table.table);
        let columns = filled.map_or(&[][..], |it| &it.columns);
        let list = match columns.iter().any(|it| it.generated || it.invisible) {
            true => names.join(","),
            false => Vec::from_iter(columns.iter().map(|it| quote_identifier(&it.name))).join(","),
        };
        let name = full_name(table);
        let diagnostics = self.exec.diagnostics.clone();
        let lifted = self.exec.variables.lift_limits();
        let made = async {
            let keep =
                format!("CREATE OR REPLACE TEMPORARY TABLE {copy} SELECT {list} FROM {name}");
            self.exec.on_shard(home, keep.as_bytes()).await?;
            self.exec.on_shard(home, format!("DROP TEMPORARY TABLE {name}").as_bytes()).await?;
            let create = [head, format!(" AS SELECT {list} FROM {copy}").as_bytes()].concat();
            let created = self.run_temporary_ddl(home, &create, vec![table]).await;
            self.exec
                .on_shard(home, format!("DROP TEMPORARY TABLE {copy}").as_bytes())
                .await
                .and(created)
        };
        let made = made.await;
        self.exec.variables.restore_limits(lifted);
        self.exec.diagnostics = diagnostics;
        made.map(drop)
    }

    /// Drops the tables that are temporary, and returns the others.
    pub(super) async fn drop_temporary(
        &mut self,
        tables: &[TableName],
    ) -> Result<Vec<TableName>, Failure> {
        let (own, others): (Vec<TableName>, Vec<TableName>) =
            tables.iter().cloned().partition(|table| self.exec.temporary().has(table));
        if let Some(home) = self.exec.temporary().home.filter(|_| !own.is_empty()) {
            let names: Vec<String> = own.iter().map(full_name).collect();
            let sql = format!("DROP TEMPORARY TABLE {}", names.join(","));
            self.exec.on_shard(home, sql.as_bytes()).await?;
            own.iter().for_each(|table| self.exec.connections.temporary_mut().forget(table));
            self.exec.release_temporary();
        }
        Ok(others)
    }

    /// Runs ALTER, TRUNCATE or RENAME on temporary tables and returns the server's response. `None`
    /// if the statement does not target a temporary table.
    pub(super) async fn change_temporary(
        &mut self,
        kind: &DdlKind,
        sql: &[u8],
    ) -> Result<Option<OkPacket>, Failure> {
        let changed = match kind {
            DdlKind::AlterTable { table, renamed } => {
                vec![(table, renamed.as_ref().unwrap_or(table))]
            }
            DdlKind::TruncateTable { table } => vec![(table, table)],
            DdlKind::RenameTables { pairs } => pairs.iter().map(|(old, new)| (old, new)).collect(),
            DdlKind::CreateTable { like: Some(like), .. } if self.exec.temporary().has(like) => {
                let what =
                    format!("cannot create a base table LIKE the temporary table '{}'", like.table);
                return Err(SqlError::not_supported(what, "write out its definition").into());
            }
            _ => return Ok(None),
        };
        let Some(home) = self.exec.temporary().home else { return Ok(None) };
        if !changed.iter().any(|(old, _)| self.exec.temporary().has(old)) {
            return Ok(None);
        }
        if matches!(kind, DdlKind::RenameTables { .. }) {
            self.check_temporary_renames(&changed)?;
        }
        let names = Vec::from_iter(changed.into_iter().flat_map(|(old, new)| [old, new]));
        self.run_temporary_ddl(home, sql, names).await.map(Some)
    }

    /// Fails if a RENAME TABLE would also rename a base table, which it would do on one shard only.
    fn check_temporary_renames(&self, pairs: &[(&TableName, &TableName)]) -> Result<(), SqlError> {
        for (at, (name, _)) in pairs.iter().enumerate() {
            let last_use = pairs[..at].iter().rfind(|(old, new)| old == name || new == name);
            if !last_use.map_or_else(|| self.exec.temporary().has(name), |(_, new)| new == name) {
                let what = "cannot rename temporary and base tables in one statement";
                return Err(SqlError::not_supported(what, "rename them separately"));
            }
        }
        if self.exec.mode().is_mariadb() {
            return Ok(());
        }
        // MySQL's RENAME TABLE does not see temporary tables.
        let name = pairs[0].0;
        Err(match self.exec.catalog().table(&name.database, &name.table) {
            None => SqlError::no_such_table(&name.database, &name.table),
            Some(_) => SqlError::not_supported(
                format!("a temporary table hides '{}'", name.table),
                "drop the temporary table first, or rename it with ALTER TABLE",
            ),
        })
    }

    /// Runs DDL on the temporary tables with these names, and then asks the server which of them exist. A failed
    /// CREATE OR REPLACE drops its table, and a stale entry would expose the base table without privilege checks.
    async fn run_temporary_ddl(
        &mut self,
        home: ShardId,
        sql: &[u8],
        mut names: Vec<&TableName>,
    ) -> Result<OkPacket, Failure> {
        let done = self.exec.on_shard(home, sql).await;
        names.dedup();
        names.retain(|name| done.is_ok() || self.exec.temporary().has(name));
        for name in names {
            if let Err(failure) = self.learn_temporary(home, name).await {
                self.exec.temporary().lose();
                return done.and(Err(failure));
            }
        }
        self.exec.release_temporary();
        done
    }

    /// Reads the definition of the temporary table with this name, or forgets it if there is none.
    async fn learn_temporary(&mut self, home: ShardId, table: &TableName) -> Result<(), Failure> {
        self.exec.connections.temporary_mut().forget(table);
        let full = full_name(table);
        let shown = match self.exec.ask_as_utf8(home, &format!("SHOW CREATE TABLE {full}")).await {
            Err(Failure::Sql(error)) if ABSENT.contains(&error.number) => return Ok(()),
            shown => shown?.into_iter().flatten().nth(1).flatten().unwrap_or_default(),
        };
        if !shown.starts_with("CREATE TEMPORARY ") {
            return Ok(());
        }

        let columns =
            self.exec.ask_as_utf8(home, &format!("SHOW FULL COLUMNS FROM {full}")).await?;
        let keys = self.exec.ask_as_utf8(home, &format!("SHOW INDEX FROM {full}")).await?;
        let is_unique = |row: &TextRow| row.get(1).is_some_and(|not| not.as_deref() == Some("0"));
        let keys = keys.into_iter().filter(is_unique).map(|row| only(&row, &[2, 4])).collect();
        let columns = columns.iter().map(|row| only(row, &[0, 1, 2, 3, 5, 6])).collect();
        let definition = information_schema::definition(columns, keys)
            .ok_or_else(|| SqlError::no_such_table(&table.database, &table.table))?;
        let mut details = None;
        if definition.columns.iter().any(|column| column.generated) {
            let constraints = ShownTable::parse(&shown).constraints(&table.database);
            details = Some(Arc::new(TableDetails { constraints, ..TableDetails::default() }));
        }
        let id = TableId(OWN | self.exec.temporary().version);
        self.exec.connections.temporary_mut().tables.push(Arc::new(Table {
            id,
            database: table.database.clone(),
            name: table.table.clone(),
            kind: TableKind::Single { shard: home },
            columns: definition.columns,
            unique_keys: definition.unique_keys,
            auto_increment: definition.auto_increment,
            view: None,
            definer: None,
            details,
        }));
        Ok(())
    }
}

fn only(row: &TextRow, places: &[usize]) -> TextRow {
    places.iter().map(|place| row.get(*place).cloned().flatten()).collect()
}
