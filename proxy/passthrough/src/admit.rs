//! Decides whether a client's planned statement runs on the source, runs on the shards, waits for a
//! cutover or is refused. No I/O.

use crate::{Imports, SessionFacts, catalogs::Import, source_of};
use shardline_error::SqlError;
use shardline_model::{
    catalog::Catalog,
    id::{Epoch, ShardId},
    import::{ImportRoute, Side},
};
use shardline_router::{
    lexer::Lexer,
    named_tables::NamedTables,
    plan::{
        DdlKind, InsertId, Plan, SessionStatement, ShardSql, ShowTarget, Single, StatementTraits,
        Target, WriteEffects,
    },
    privileges::{PrivilegeRequirement, required_privileges},
    template::{BindInput, Template},
};
use std::sync::Arc;

/// Why a statement cannot run now.
#[derive(Debug)]
pub enum Denial {
    /// It must wait until this version of an import's route is replaced.
    Held(u32, Epoch),
    /// It changes an event, and must wait until this import has enabled the events again.
    EventsPaused(u32),
    /// It must wait until a standby has copied a table again, or else fail with this error.
    BeingCopied(SqlError),
    /// It is refused.
    Refused(SqlError),
}

/// Returns the epoch from which a transaction may have used the import with this source, on either side.
pub type FirstUse<'a> = &'a dyn Fn(ShardId) -> Option<Epoch>;

/// Where a statement runs.
#[derive(Debug)]
pub enum Admission<'i> {
    /// On the source of this import.
    OnSource(&'i ImportRoute),
    /// On the shards, where it uses the copies of these sources.
    OnShards(Vec<ShardId>),
}

/// A planned statement and its session.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// The statement's template.
    pub template: &'a Template,
    /// Its text, and the catalog that it was planned with.
    pub input: &'a BindInput<'a>,
    /// Its session.
    pub session: SessionFacts<'a>,
    /// When its transaction began to use an import.
    pub began: FirstUse<'a>,
    /// Its triggers and foreign keys, if it is a write that has any.
    pub effects: Option<&'a WriteEffects>,
    /// Whether one of its session's temporary tables hides a table of that catalog.
    pub hides_table: bool,
    /// Whether its account has `SUPER`.
    pub is_super: bool,
    /// Whether the source's triggers are known to use no session state.
    pub has_plain_triggers: bool,
    /// Whether its account may see all that a `SHOW` statement lists for a database.
    pub sees_all_of: &'a dyn Fn(&str, Option<&ShowTarget>) -> bool,
}

/// A statement that runs on the shards.
#[derive(Clone, Copy)]
pub struct ClusterStatement<'a> {
    /// Its text.
    pub sql: &'a [u8],
    /// The catalog that it was planned with.
    pub catalog: &'a Catalog,
    /// Its session.
    pub session: SessionFacts<'a>,
    /// When its transaction began to use an import.
    pub began: FirstUse<'a>,
    /// Whether it may change rows.
    pub writes: bool,
    /// The databases that it uses, also through views, functions and triggers.
    pub reached: &'a [&'a str],
}

/// The statements that the proxy implements, but that are about the source's schema.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SchemaStatement {
    Show,
    Change,
    /// On the source, its body would run with the privileges of the import's account.
    ChangeProgram,
}

fn refused(reason: String, hint: &str) -> Denial {
    Denial::Refused(SqlError::not_supported(reason, hint))
}

pub(crate) fn needs_both_sides(route: &ImportRoute, what: &str) -> SqlError {
    let (id, databases) = (route.id, route.databases.join(", "));
    let reason = format!(
        "import {id} passes {databases} through to the old server, and this {what} also uses \
         another database or a temporary table"
    );
    SqlError::not_supported(reason, "use them separately until `shardline import cutover`")
}

impl Import {
    fn check_hold(&self, began: FirstUse<'_>) -> Result<(), Denial> {
        // The cutover waits for the transactions that have used the import already.
        match self.route.is_held
            && began(self.route.source_id()).is_none_or(|began| began >= self.since)
        {
            true => Err(Denial::Held(self.route.id, self.since)),
            false => Ok(()),
        }
    }
}

impl Imports {
    /// Holds a statement whose tables are not known yet while any import switches sides.
    ///
    /// # Errors
    /// The statement must wait.
    pub fn admit_unplanned(&self, began: FirstUse<'_>) -> Result<(), Denial> {
        self.all.iter().try_for_each(|import| import.check_hold(began))
    }

    /// Whether a database belongs to an import.
    pub fn has(&self, database: &str) -> bool {
        self.of_database(database).is_some()
    }

    /// The databases whose copies in the cluster still follow their sources.
    pub fn following_databases(&self) -> impl Iterator<Item = &String> {
        let following = self.all.iter().filter(|it| it.route.serving == Side::Source);
        following.flat_map(|it| &it.route.databases)
    }

    /// Directs `plan` to a source if it must run there.
    ///
    /// # Errors
    /// The statement must wait, or is refused.
    pub fn admit(&self, request: Request<'_>, plan: &mut Plan) -> Result<Admission<'_>, Denial> {
        let import = match plan {
            // Named locks stay in the cluster, so that they outlast the cutover.
            Plan::Single(single) if single.traits.locks_names => None,
            Plan::Ddl(_) | Plan::Session(_) => self.pass_schema_statement(request, plan)?,
            Plan::Rewrite(..) | Plan::Refuse(_) => None,
            _ => match source_of(request.input.catalog) {
                Some(source) => self.pass_rows(source, request, plan)?,
                None => {
                    let Request { template, input, session, began, effects, .. } = request;
                    let in_triggers =
                        effects.iter().flat_map(|it| it.related.iter().chain(&it.colocated));
                    let touched = template.touched_databases().iter().map(|it| &**it);
                    let reached =
                        &Vec::from_iter(touched.chain(in_triggers.map(|it| &*it.database)));
                    let (sql, catalog, writes) =
                        (input.sql, input.catalog, template.traits().writes);
                    let statement =
                        ClusterStatement { sql, catalog, session, began, writes, reached };
                    return self.admit_on_shards(statement).map(Admission::OnShards);
                }
            },
        };
        let Some(import) = import else { return Ok(Admission::OnShards(Vec::new())) };
        import.check_hold(request.began)?;
        let (source, session) = (import.route.source_id(), request.session);
        let is_other = |shard: &ShardId| *shard != source;
        let mut sources = session.branches.iter().filter(|shard| shard.is_import_source());
        match session.writers.iter().any(is_other) || sources.any(is_other) {
            true => Err(Denial::Refused(needs_both_sides(&import.route, "transaction"))),
            false => Ok(Admission::OnSource(&import.route)),
        }
    }

    fn of_source(&self, source: ShardId) -> Option<&Import> {
        self.all.iter().find(|import| import.route.source_id() == source)
    }

    fn pass_rows(
        &self,
        source: ShardId,
        request: Request<'_>,
        plan: &mut Plan,
    ) -> Result<Option<&Import>, Denial> {
        if request.hides_table && may_run_program(request) {
            let reason = "a temporary table hides an imported one, but not from the triggers, functions \
                          and views of the old server";
            return Err(refused(reason.into(), "give it another name"));
        }

        let has_variables = !request.has_plain_triggers;
        match plan {
            Plan::Single(single) => {
                single.target = Target::Shard(source);
                single.traits.assigns_variables |= single.traits.writes && has_variables;
            }
            Plan::Write(write) => {
                if let Some(load) = write.load.as_mut().filter(|_| has_variables) {
                    Arc::make_mut(load).assigns_variables = true;
                }
            }
            Plan::Scatter(_) => {}
            _ => {
                let reason = "this statement cannot pass through to the old server of an import";
                return Err(refused(reason.into(), "run it after `shardline import cutover`"));
            }
        }
        Ok(self.of_source(source))
    }

    /// Checks a statement that was planned for the shards. Returns the sources whose copies it uses.
    ///
    /// # Errors
    /// The statement must wait, or would use the cluster's copy while the source serves.
    pub fn admit_on_shards(&self, statement: ClusterStatement<'_>) -> Result<Vec<ShardId>, Denial> {
        let ClusterStatement { sql, catalog, session, began, writes, reached } = statement;
        if let Some(import) = session.branches.iter().find_map(|shard| self.of_source(*shard)) {
            return Err(Denial::Refused(needs_both_sides(&import.route, "transaction")));
        }
        let NamedTables { tables: named, calls, changes_sequence, .. } =
            NamedTables::of(sql, &session.view).unwrap_or_default();
        let (temporary, named): (Vec<_>, Vec<_>) =
            named.iter().partition(|table| (session.is_temporary)(table));
        // A temporary table may be in an imported database. Then only a function shows another use of that.
        let reached =
            reached.iter().filter(|it| temporary.iter().all(|table| table.database != **it));
        let functions = calls.iter().filter(|(database, name)| {
            !temporary.is_empty()
                && catalog.function(database, name).is_some_and(|it| !it.tables.is_empty())
        });

        let named = named.iter().map(|it| &*it.database).chain(functions.map(|it| &*it.0));
        let mut sources = Vec::new();
        for import in named.chain(reached.copied()).filter_map(|it| self.of_database(it)) {
            import.check_hold(began)?;
            sources.push(import.route.source_id());
            if import.route.is_passing() {
                return Err(Denial::Refused(needs_both_sides(&import.route, "statement")));
            }
            if import.route.serving == Side::Source && (writes || changes_sequence) {
                return Err(Denial::Refused(SqlError::follows_source(import.route.id)));
            }
        }
        Ok(sources)
    }

    fn pass_schema_statement(
        &self,
        request: Request<'_>,
        plan: &mut Plan,
    ) -> Result<Option<&Import>, Denial> {
        let Request { input, session, .. } = request;
        let Some(kind) = schema_statement(plan, request) else { return Ok(None) };
        let needs = required_privileges(input.sql, &session.view, input.catalog);
        let needs = needs.map_err(|refusal| Denial::Refused(SqlError::refused(&refusal)))?;
        let databases: Vec<&str> = needs.iter().filter_map(|it| database_of(it, session)).collect();
        let Some(import) = databases.iter().find_map(|it| self.of_database(it)) else {
            return Ok(None);
        };
        let route = &import.route;
        import.check_hold(request.began)?;
        if matches!(plan, Plan::Session(SessionStatement::Event))
            && input.catalog.has_paused_events(route.id)
        {
            return Err(Denial::EventsPaused(route.id));
        }
        let has_query = kind == SchemaStatement::Show
            || matches!(plan, Plan::Ddl(ddl) if matches!(ddl.kind, DdlKind::CreateTableAs { .. }));
        // The proxy runs a procedure, and routes each of its statements.
        let is_routine = matches!(plan, Plan::Session(SessionStatement::Routine(_)));
        let is_procedure = || is_routine && !has_word(request, "FUNCTION");
        let names = || NamedTables::of(input.sql, &session.view).unwrap_or_default();
        let shown = match &*plan {
            Plan::Session(SessionStatement::ShowDefinitions(shown)) => Some(shown),
            _ => None,
        };
        match (route.serving, route.passes_through, kind) {
            (Side::Cluster, ..) | (_, false, SchemaStatement::Show) => return Ok(None),
            // The source would list all that the import's account sees.
            (.., SchemaStatement::Show)
                if !databases.iter().all(|it| (request.sees_all_of)(it, shown)) =>
            {
                return Ok(None);
            }
            (_, false, _) => return Err(Denial::Refused(SqlError::follows_source(route.id))),
            _ if !databases.iter().all(|database| route.has(database))
                || names().tables.iter().any(session.would_reveal)
                || (!is_procedure()
                    && import.lacks_any(&names(), &session.view, input.catalog)) =>
            {
                return Err(Denial::Refused(needs_both_sides(route, "statement")));
            }
            (.., SchemaStatement::ChangeProgram) if !request.is_super => {
                let reason = format!(
                    "while import {} passes statements through, changing a stored program or a view \
                     needs the SUPER privilege",
                    route.id
                );
                return Err(refused(reason, "run the statement on the old server"));
            }
            _ => {}
        }
        let is_show = kind == SchemaStatement::Show;
        *plan = Plan::Single(Single {
            target: Target::Shard(route.source_id()),
            sql: ShardSql::Unchanged,
            traits: StatementTraits {
                writes: !is_show,
                returns_rows: is_show,
                assigns_variables: has_query,
                ..Default::default()
            },
            insert_id: InsertId::None,
        });
        Ok(Some(import))
    }
}

/// Whether a statement may fire a trigger, or use a stored function or a view.
fn may_run_program(Request { template, input, session, .. }: Request<'_>) -> bool {
    let NamedTables { tables, calls, .. } =
        NamedTables::of(input.sql, &session.view).unwrap_or_default();
    let mut tables = tables.iter().filter_map(|it| input.catalog.table(&it.database, &it.table));
    template.traits().writes
        || tables.any(|it| it.is_view())
        || calls.iter().any(|(database, name)| input.catalog.function(database, name).is_some())
}

fn has_word(request: Request<'_>, word: &str) -> bool {
    let tokens = Lexer::tokenize(request.input.sql, request.session.view.sql_mode);
    tokens.is_ok_and(|tokens| (0..tokens.len()).any(|at| tokens.is_keyword(at, word)))
}

/// Classifies a statement that the proxy implements; `None` if it is always the cluster's business.
fn schema_statement(plan: &Plan, request: Request<'_>) -> Option<SchemaStatement> {
    let tokens = || Lexer::tokenize(request.input.sql, request.session.view.sql_mode).ok();
    match plan {
        Plan::Ddl(ddl) => match ddl.kind {
            DdlKind::Reshard { .. } => None,
            DdlKind::CreateGlobalIndex { .. } if has_word(request, "GLOBAL") => None,
            DdlKind::CreateView { .. } => Some(SchemaStatement::ChangeProgram),
            _ => Some(SchemaStatement::Change),
        },
        Plan::Session(statement) => match statement {
            SessionStatement::Event if tokens()?.is_keyword(0, "SHOW") => None,
            SessionStatement::Routine(_)
            | SessionStatement::Trigger(_)
            | SessionStatement::Event => Some(SchemaStatement::ChangeProgram),
            SessionStatement::ShowDefinitions(_)
            | SessionStatement::ShowCreateTable { .. }
            | SessionStatement::ShowTableStatus { .. }
            | SessionStatement::ChecksumTables { .. } => Some(SchemaStatement::Show),
            _ => None,
        },
        _ => None,
    }
}

fn database_of<'n>(need: &'n PrivilegeRequirement, session: SessionFacts<'_>) -> Option<&'n str> {
    match need {
        PrivilegeRequirement::Table { name, .. }
        | PrivilegeRequirement::AnyOnTable { name }
        | PrivilegeRequirement::Columns { name, .. }
        | PrivilegeRequirement::Listing { name } => {
            (!(session.is_temporary)(name)).then_some(name.database.as_str())
        }
        PrivilegeRequirement::BaseTable { name, .. } | PrivilegeRequirement::Function { name } => {
            Some(&name.database)
        }
        PrivilegeRequirement::Database { name, .. }
        | PrivilegeRequirement::Any { database: name } => Some(name),
        PrivilegeRequirement::Everywhere(_)
        | PrivilegeRequirement::Definer { .. }
        | PrivilegeRequirement::Nested { .. }
        | PrivilegeRequirement::BackendRole => None,
    }
}
