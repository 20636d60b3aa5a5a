//! `CREATE TABLE .. SELECT`: what the query gives says what the table is; then it is made like any other, and an
//! INSERT brings the rows, wherever they are and belong.

use super::{check_database, full_name, prepare::first_shard};
use crate::{
    error::SqlError,
    session::{Position, Session, failure::Failure, schema::quoted, statement::Statement},
};
use shardline_backend::BackendStatement;
use shardline_router::plan::{Ddl, DdlKind, Filling, TableName};
use std::time::Instant;

/// The statement in its parts.
pub(super) struct Filled<'a> {
    pub(super) ddl: &'a Ddl,
    pub(super) table: &'a TableName,
    pub(super) if_not_exists: bool,
    pub(super) filling: Filling,
    /// Its text, in the client's character set.
    pub(super) query: &'a [u8],
}

impl Session {
    /// Makes and fills the table, and answers. When it cannot be filled it is dropped again.
    pub(super) async fn create_filled(
        &mut self,
        filled: Filled<'_>,
        deadline: Instant,
        position: Position,
    ) -> Result<(), Failure> {
        let Filled { ddl, table, if_not_exists, filling, query } = filled;
        check_database(&table.database)?;
        let catalog = self.catalog();
        if catalog.table(&table.database, &table.table).is_some() {
            self.exists_already(if_not_exists, SqlError::table_exists(&table.table))?;
            self.values.row_count = 0;
            return self.answer_ok_at(position);
        }
        let own = self.state.names().clone();
        self.state.set_names(own.in_utf8());
        let prepared = self.prepare_on_shard(query, &catalog).await;
        self.state.set_names(own);
        let names = names(&*prepared?)?;
        let shard = match self.temporary.home_of(query) {
            Some(home) => home,
            None => first_shard(&catalog)?,
        };
        drop(catalog);
        let create = self.rehearse_query(shard, table, &ddl.sql, query).await?;
        let DdlKind::CreateTableAs { sharding, .. } = &ddl.kind else {
            return Err(SqlError::internal("a schema change of another kind").into());
        };
        let kind = DdlKind::CreateTable {
            table: table.clone(),
            if_not_exists: false,
            or_replace: false,
            sharding: sharding.clone(),
            like: None,
        };
        self.change_schema(&Ddl { kind, sql: create.into_bytes() }, deadline).await?;
        let insert = insert(filling, table, &names, query);
        let statement = Statement::text(&insert, position);
        let inserted = Box::pin(self.statement(statement, None, Instant::now())).await;
        if inserted.is_err() {
            // Without autocommit a transaction is open that uses the table.
            self.commit_implicitly().await?;
            self.drop_tables(std::slice::from_ref(table), true, deadline).await?;
        }
        inserted
    }
}

/// The names of a query's columns, quoted.
pub(crate) fn names(prepared: &BackendStatement) -> Result<Vec<String>, SqlError> {
    let names = prepared.columns.iter().map(|column| {
        let name = String::from_utf8(column.name.to_vec());
        name.map(|name| quoted(&name))
    });
    names.collect::<Result<_, _>>().map_err(|_| {
        SqlError::not_supported("a column's name is not in UTF-8", "SET NAMES utf8mb4 first")
    })
}

/// Appends the query to the head of a CREATE TABLE, so that the table gets its columns and none of its rows.
pub(crate) fn without_rows(head: &mut Vec<u8>, query: &[u8]) {
    let with = query.get(..4).is_some_and(|word| word.eq_ignore_ascii_case(b"with"));
    let (before, behind): (&[u8], &[u8]) = match with {
        true => (b" AS SELECT * FROM (", b") AS `query` LIMIT 0"),
        false => (b" AS (", b") LIMIT 0"),
    };
    head.extend_from_slice(before);
    head.extend_from_slice(query);
    head.extend_from_slice(behind);
}

/// The statement that brings the query's rows to the table.
pub(crate) fn insert(
    filling: Filling,
    table: &TableName,
    names: &[String],
    query: &[u8],
) -> Vec<u8> {
    let verb = match filling {
        Filling::Insert => "INSERT",
        Filling::Ignore => "INSERT IGNORE",
        Filling::Replace => "REPLACE",
    };
    let head = format!("{verb} INTO {} ({}) ", full_name(table), names.join(", "));
    [head.as_bytes(), query].concat()
}
