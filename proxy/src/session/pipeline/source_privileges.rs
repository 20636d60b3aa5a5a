//! Checks the privileges of a statement that passes through against the source's own definitions.
//! The source runs it as the import's account, and the usual check sees only the copy, which lags.

use super::{
    planned::{AnnotatedPlan, PlanObstacle, PlannedStatement},
    source_locks::{Keeper, MetadataLocks},
    source_schema::{self, query},
};
use crate::{
    execute::{statement::Statement, statement_context::StatementContext},
    session::Session,
};
use futures_util::future::BoxFuture;
use shardline_backend::state::Names;
use shardline_codec::built_in_functions::Resolution;
use shardline_ddl::shard::definition::texts;
use shardline_error::{SqlError, failure::Failure};
use shardline_meta_client::memo::SchemaVersion;
use shardline_model::{
    catalog::Catalog,
    definer::{Definer, SqlSecurity},
    er,
    function::FunctionDependencies,
    id::ShardId,
    sql::quote_qualified,
};
use shardline_passthrough::{
    definitions::{CurrentDefinitions, Lookup, function_security_sql, view_security_sql},
    source_of,
};
use shardline_router::{
    definer::Clauses,
    function_dependencies,
    function_names::CallName,
    plan::{Plan, Rewrite, Single, TableName, Target},
    privileges::PrivilegeRequirement,
};

/// The errors of `SHOW CREATE FUNCTION` after which no call of that name can succeed.
pub(super) const NOT_CALLABLE: [u16; 7] = [
    er::DBACCESS_DENIED_ERROR,
    er::BAD_DB_ERROR,
    er::TOO_LONG_IDENT,
    er::WRONG_DB_NAME,
    er::SP_DOES_NOT_EXIST,
    er::PROCACCESS_DENIED_ERROR,
    er::SP_WRONG_NAME,
];

/// Who runs the views and functions of a statement.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Runner {
    /// The source, which checks their definers itself.
    Source,
    /// The proxy inlines the views.
    Inliner,
    /// The proxy divides the statement into others, which are checked in turn.
    Proxy,
}

/// A statement's check.
#[derive(Clone, Copy)]
pub(super) struct SourceCheck {
    pub(super) source: ShardId,
    runner: Runner,
    pub(super) keeper: Keeper,
}

impl SourceCheck {
    /// Returns `None` if the statement does not pass through, or its account needs no check.
    #[inline]
    pub(super) fn of(
        session: &Session,
        plan: &Result<AnnotatedPlan, PlanObstacle>,
        context: StatementContext,
        catalog: &Catalog,
    ) -> Option<Self> {
        if !catalog.has_imports()
            || !context.needs_privileges()
            || session.privileges(catalog).is_all()
        {
            return None;
        }
        let runner = match plan.as_ref().map(|it| &it.plan) {
            Ok(Plan::Single(Single { target: Target::Shard(source), traits, .. }))
                if source.is_import_source() =>
            {
                // A schema statement is planned for the cluster, and assigns variables only in a query.
                let keeper = match source_of(catalog) {
                    Some(_) => Keeper::Transaction,
                    None if traits.writes && traits.assigns_variables => Keeper::Aside,
                    None => Keeper::None,
                };
                return Some(Self { source: *source, runner: Runner::Source, keeper });
            }
            Ok(Plan::Session(_) | Plan::Steps(_))
            | Err(PlanObstacle::Rewrite(Rewrite::CallFunctions, _)) => Runner::Proxy,
            Ok(_) | Err(PlanObstacle::Rewrite(Rewrite::FilterSystemTables, _)) => Runner::Source,
            Err(PlanObstacle::Rewrite(Rewrite::InlineViews, _)) => Runner::Inliner,
            Err(_) => return None,
        };
        let load = match plan.as_ref().map(|it| &it.plan) {
            Ok(Plan::Write(write)) => write.load.as_ref(),
            _ => None,
        };
        let keeper = match load {
            _ if runner == Runner::Proxy => Keeper::None,
            // Its rows become INSERT statements.
            Some(load) if load.needs_rows => Keeper::None,
            Some(_) => Keeper::Load,
            None => Keeper::Transaction,
        };
        Some(Self { source: source_of(catalog)?, runner, keeper })
    }

    /// Checks a statement and runs it, both under the metadata locks of what it names.
    pub(super) fn run_statement<'a>(
        self,
        session: &'a mut Session,
        planned: PlannedStatement,
        statement: Statement<'a>,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let mut locks = MetadataLocks::default();
            let run = async {
                let base_tables =
                    locks.take(session, self, statement.sql, &planned.catalog).await?;
                self.check(session, statement.sql, &planned.catalog, &base_tables).await?;
                Box::pin(session.run_authorized(planned, statement)).await
            };
            let done = run.await;
            locks.release(session, done).await
        })
    }

    /// Reads what `sql` uses from the source, and checks the session's privileges for it.
    async fn check(
        self,
        session: &mut Session,
        sql: &[u8],
        catalog: &Catalog,
        base_tables: &[TableName],
    ) -> Result<(), Failure> {
        let mut current = CurrentDefinitions::new(catalog, sql, &session.view());
        loop {
            let needs = current.needs(sql, &session.view()).map_err(|it| SqlError::refused(&it))?;
            let lookups = current.next_lookups(&needs);
            let mut has_changed = false;
            for lookup in lookups {
                has_changed |= match lookup {
                    Lookup::Table(name) => {
                        let is_base_table = base_tables.contains(&name);
                        self.read_table(session, &name, is_base_table, &needs, &mut current).await?
                    }
                    Lookup::Function { name, unqualified } => {
                        !self.is_built_in(session, unqualified).await?
                            && self.read_function(session, &name, &mut current).await?
                    }
                };
            }
            if !has_changed {
                return Ok(session.check_needs(&needs, catalog)?);
            }
        }
    }

    /// Returns whether `current` has changed.
    async fn read_table(
        self,
        session: &mut Session,
        name: &TableName,
        is_base_table: bool,
        needs: &[PrivilegeRequirement],
        current: &mut CurrentDefinitions,
    ) -> Result<bool, Failure> {
        let catalog = session.exec.catalog();
        let rights = session.privileges(&catalog);
        let on_table = rights.on(&name.database, Some(&name.table));
        let has_column_grants = rights.within_table(&name.database, &name.table) != on_table;
        let is_in_copy = catalog.table(&name.database, &name.table).is_some_and(|it| !it.is_view());

        let mut security = None;
        if !is_base_table {
            security = self.value(session, &view_security_sql(name)).await?;
        }
        match security.as_deref() {
            None if is_in_copy && !has_column_grants => return Ok(false),
            None => current.set_base_table(name),
            Some("DEFINER") if self.runner != Runner::Inliner => current.set_opaque_view(name),
            Some("DEFINER") => self.read_view(session, name, SqlSecurity::Definer, current).await?,
            Some(_) => self.read_view(session, name, SqlSecurity::Invoker, current).await?,
        }
        if has_column_grants && needs.iter().any(|it| it.table() == Some(name)) {
            let columns = source_schema::read_columns(&mut session.exec, self.source, name).await?;
            current.set_columns(name, columns);
        }
        Ok(true)
    }

    async fn read_view(
        self,
        session: &mut Session,
        name: &TableName,
        security: SqlSecurity,
        current: &mut CurrentDefinitions,
    ) -> Result<(), Failure> {
        let catalog = session.exec.catalog();
        let view = source_schema::read_view(&mut session.exec, self.source, name).await?;
        // What is inlined must be what was checked.
        let version = SchemaVersion::of(&catalog);
        session.exec.shared.memos.source_views.put(version, name.clone(), view.clone());
        let view = view.ok_or_else(SqlError::table_definition_changed)?;

        let mut routes = catalog.import_routes().filter(|it| it.0.source_id() == self.source);
        let is_own = |user: &String| routes.any(|(route, _)| route.source.user == *user);
        if security == SqlSecurity::Definer && view.clauses.account.as_ref().is_none_or(is_own) {
            current.set_opaque_view(name);
            return Ok(());
        }
        let account =
            view.clauses.as_shown_in(&name.database, &catalog).account.unwrap_or_default();
        let definer = Definer { account, security };
        let lists_definitions = current.set_view(name, view.select, definer);
        let is_known = catalog.table(&name.database, &name.table).is_some_and(|it| it.is_view());
        match lists_definitions && (self.runner == Runner::Source || !is_known) {
            true => Err(runs_as_import("view", name).into()),
            false => Ok(()),
        }
    }

    /// Returns whether `current` has changed.
    async fn read_function(
        self,
        session: &mut Session,
        name: &TableName,
        current: &mut CurrentDefinitions,
    ) -> Result<bool, Failure> {
        let show = format!("SHOW CREATE FUNCTION {}", quote_qualified(&name.database, &name.table));
        let row = match query(&mut session.exec, self.source, Names::utf8mb4(), &show).await {
            Err(Failure::Sql(error)) if NOT_CALLABLE.contains(&error.number) => return Ok(false),
            shown => texts(shown?).concat(),
        };
        let [_, Some(sql_mode), Some(create), ..] = &row[..] else {
            // The import's account may call it, but not read it.
            if self.value(session, &function_security_sql(name)).await?.as_deref()
                != Some("DEFINER")
            {
                return Err(runs_as_import("function", name).into());
            }
            current.set_opaque_function(name);
            return Ok(true);
        };

        let mode = session.exec.mode().changed_to(sql_mode).unwrap_or(session.exec.mode());
        let security = Clauses::of(create.as_bytes(), mode).security;
        if security != Some(SqlSecurity::Invoker) {
            current.set_opaque_function(name);
            return Ok(true);
        }
        let uses = function_dependencies(create, mode, &name.database);
        let in_copy = session.exec.catalog().function(&name.database, &name.table);
        let is_known = in_copy.is_some_and(|it| it.needs_proxy);
        if uses.needs_proxy && (self.runner == Runner::Source || !is_known) {
            return Err(runs_as_import("function", name).into());
        }
        let definer = Some(Definer { account: String::new(), security: SqlSecurity::Invoker });
        current.set_function(name, (create, mode), FunctionDependencies { definer, ..uses });
        Ok(true)
    }

    /// Whether the source never takes an unqualified call for a stored function's.
    pub(super) async fn is_built_in(
        self,
        session: &mut Session,
        call: Option<CallName>,
    ) -> Result<bool, Failure> {
        let Some(call) = call else { return Ok(false) };
        let (shared, version) =
            (session.exec.shared.clone(), SchemaVersion::of(&session.exec.catalog()));
        let (sql, key) = (Resolution::query(&call.empty_call()), (self.source, call));
        if let Some(known) = shared.memos.source_built_ins.get(version, &key) {
            return Ok(known);
        }
        let is_built_in = match self.value(session, &sql).await {
            Ok(_) => true,
            Err(Failure::Sql(error)) => {
                Resolution::of_error(error.number).is_some_and(|it| it != Resolution::Stored)
            }
            Err(failure) => return Err(failure),
        };
        shared.memos.source_built_ins.put(version, key, is_built_in);
        Ok(is_built_in)
    }

    async fn value(self, session: &mut Session, sql: &str) -> Result<Option<String>, Failure> {
        let found = query(&mut session.exec, self.source, Names::utf8mb4(), sql).await?;
        Ok(texts(found).concat().pop().flatten())
    }
}

fn runs_as_import(kind: &str, TableName { database, table }: &TableName) -> SqlError {
    let reason = format!(
        "the old server of an import would run SQL SECURITY INVOKER {kind} {database}.{table} with \
         the privileges of the import's account"
    );
    SqlError::not_supported(reason, "retry if it has just changed, or use it on the old server")
}
