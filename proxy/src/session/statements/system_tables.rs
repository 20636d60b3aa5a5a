//! Presents `information_schema` as that of one server. A single shard would report only its own
//! statistics, and expose Shardline's internal objects. Some tables are therefore replaced by
//! derived tables, which servers merge into the query. These hide the internal schema and tables,
//! and add cluster-wide statistics, global unique keys and the cluster's sessions.

mod substitute;

use super::{
    binlog,
    table_status::{MergedTableStatus, counts},
};
use crate::{execute::statement_context::StatementContext, session::Session};
use shardline_cdc::variables;
use shardline_ddl::system_query::{self, Query};
use shardline_error::failure::Failure;
use shardline_router::{
    plan::{DdlKind, Plan, SessionStatement, ShardSql, Single, Target, TemporaryTable},
    template::{BindInput, Template},
};
use substitute::{FIGURES, PARTITIONS, PROCESSLIST, SubstituteTable, TABLES, name_of};
use xxhash_rust::xxh3::xxh3_64;

/// Builds the query for a shard's TABLES or PARTITIONS statistics, with the column names of SHOW
/// TABLE STATUS. Its LIMIT overrides the session's `sql_select_limit`.
fn status_of(table: &str) -> String {
    let (next, kind) = match table {
        TABLES => ("AUTO_INCREMENT", "TABLE_TYPE = 'BASE TABLE' AND"),
        _ => ("NULL", ""),
    };
    format!(
        "SELECT CONCAT(TABLE_SCHEMA, 0x00, {}) AS Name, TABLE_ROWS AS `Rows`, AVG_ROW_LENGTH AS Avg_row_length, \
         DATA_LENGTH AS Data_length, INDEX_LENGTH AS Index_length, DATA_FREE AS Data_free, {next} AS Auto_increment, \
         UPDATE_TIME AS Update_time FROM information_schema.{table} AS t WHERE {kind} TABLE_SCHEMA NOT IN \
         ('information_schema', 'mysql', 'performance_schema', 'sys', '_shardline') LIMIT 18446744073709551615",
        name_of(table)
    )
}

impl Session {
    /// Whether a plan may read `information_schema` or binlog variables, and need rewriting.
    pub(crate) fn asks_of_server(&self, single: &Single, sql: &[u8]) -> bool {
        single.target == Target::Any
            && (system_query::is_mentioned(sql, self.exec.state().database())
                || (self.exec.catalog().has_binlog() && variables::is_mentioned(sql)))
    }

    /// Whether a plan that [`Self::as_one_server`] does not see would read system tables for an
    /// account that may see only some of their rows.
    #[inline]
    pub(crate) fn would_reveal_definitions(
        &self,
        template: &Template,
        input: &BindInput<'_>,
        context: StatementContext,
        plan: &Plan,
    ) -> bool {
        if !template.names_system_schema(input.sql, self.exec.state().database()) {
            return false;
        }
        let reads_unfiltered = match plan {
            // An import may send it to its source.
            Plan::Single(single) => single.target != Target::Any || input.catalog.has_imports(),
            Plan::Scatter(_) | Plan::Write(_) | Plan::StagedWrite(_) => true,
            Plan::Ddl(ddl) => matches!(ddl.kind, DdlKind::CreateTableAs { .. }),
            Plan::Session(SessionStatement::Temporary(statement)) => {
                matches!(**statement, TemporaryTable::Create { filled: Some(_), .. })
            }
            Plan::Compute(_)
            | Plan::Steps(_)
            | Plan::Session(_)
            | Plan::Rewrite(..)
            | Plan::Refuse(_) => false,
        };
        reads_unfiltered
            && !self.privileges(input.catalog).is_all()
            && self.system_query(input.sql, context).is_some()
    }

    /// Finds the system tables to replace.
    fn system_query<'q>(&self, sql: &'q [u8], context: StatementContext) -> Option<Query<'q>> {
        if context.filtered_text.is_some_and(|it| it == xxh3_64(sql)) {
            return None;
        }
        Query::read(sql, &self.view(), !self.privileges(&self.exec.catalog()).is_all())
    }

    /// Rewrites a plan's `information_schema` tables and binlog variables; `None` if there is nothing to replace.
    pub(crate) async fn as_one_server(
        &mut self,
        single: &Single,
        sql: &[u8],
        context: StatementContext,
    ) -> Result<Option<Single>, Failure> {
        let is_filtered = context.filtered_text.is_some_and(|it| it == xxh3_64(sql));
        let (sql, keeps_parameters) = match &single.sql {
            ShardSql::Unchanged => (sql, true),
            ShardSql::Edited { sql, keeps_parameters } => (sql.as_slice(), *keeps_parameters),
        };
        let edited = |sql: Vec<u8>| Single {
            sql: ShardSql::Edited { sql, keeps_parameters },
            ..single.clone()
        };
        let (cluster, mode) = (self.exec.shared.binlog.clone(), self.exec.mode());
        let own = self
            .exec
            .await_interruptibly(cluster.substitute(sql, mode))
            .await?
            .map_err(binlog::failed)?;
        // A plan may have edited a statement that is filtered already.
        let replaced = if is_filtered {
            None
        } else {
            self.replace_system_tables(own.as_deref().unwrap_or(sql), context).await?
        };
        Ok(replaced.or(own).map(edited))
    }

    /// Replaces a statement's system tables; `None` if it has none.
    pub(crate) async fn replace_system_tables(
        &mut self,
        sql: &[u8],
        context: StatementContext,
    ) -> Result<Option<Vec<u8>>, Failure> {
        let Some(query) = self.system_query(sql, context) else { return Ok(None) };
        let catalog = self.exec.catalog();
        let (status, mariadb) = (&self.own_status(), self.exec.mode().is_mariadb());
        let has_figures = query.reads_any(&FIGURES) && catalog.shards.len() > 1;
        let mut texts = Vec::new();
        for table in query.tables() {
            let (figures, sessions) = &match table {
                TABLES | PARTITIONS if has_figures => (self.figures(table).await?, Vec::new()),
                PROCESSLIST => (Vec::new(), self.sessions_shown().await?),
                _ => Default::default(),
            };
            let asked = format!("SELECT * FROM {} LIMIT 0", system_query::qualified(table));
            let columns = self.query_any_shard(asked.as_bytes()).await?.columns;
            let columns = columns.iter().map(|one| String::from_utf8_lossy(&one.name).into_owned());
            let rights = self.privileges(&catalog);
            let temp_table = SubstituteTable {
                query: &query,
                catalog: &catalog,
                rights,
                figures,
                sessions,
                status,
                mariadb,
            };
            texts.push((table, temp_table.text(table, &columns.collect::<Vec<_>>())));
        }
        Ok(Some(query.with(&texts)))
    }

    /// Returns cluster-wide rows per table or partition: `schema NUL name`, then [`FIGURES`].
    async fn figures(&mut self, of: &str) -> Result<Vec<Vec<Option<Vec<u8>>>>, Failure> {
        let catalog = self.exec.catalog();
        let mut merged = MergedTableStatus::default();
        for shard in super::table_status::counted_shards(&catalog) {
            let told = self.exec.query_shard(shard, &status_of(of)).await?;
            merged.add(told, &|name| {
                let mut names = name.split('\0');
                let [database, table] = [(); 2].map(|()| names.next().unwrap_or_default());
                counts(&catalog, database, table, shard)
            });
        }
        Ok(merged.table().rows)
    }
}
