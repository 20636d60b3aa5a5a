//! The router's entry point: turns SQL text into a template, from the plan cache if possible. DDL
//! and session statements with literals are parsed every time, since their plans embed values.

pub use crate::session::{routine::pieces, set::check_charset};
use crate::{
    access_set::AccessSet,
    cache::{CacheContext, PLAN_BYTES_MAX, PLANS_MAX, PlanCache},
    call_dependencies::{check_create_select, function_with_side_effects},
    ddl,
    digest::Digest,
    hint::RoutingHint,
    lexer::{Lexer, LiteralSpan, Span, TokenKind, Tokens},
    parse::Pieces,
    plan::{Plan, Refusal, ShardSql, Single},
    planner, reserved,
    session::{self, Prefix, Recognised},
    template::{BindInput, SessionValues, StatementDigest, Template, Waits},
    view::SessionView,
    write_plan::WritePlan,
};
use shardline_model::catalog::Catalog;
use std::sync::Arc;

/// Statements that servers can prepare with parameters, but whose plans embed the values.
const HOLD_VALUES: [&str; 7] = ["SET", "SHOW", "KILL", "ANALYZE", "CREATE", "ALTER", "DROP"];

/// Limits of a router.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RouterConfig {
    /// Maximum number of cached plans.
    pub plans_max: usize,
    /// Approximate maximum size of the plan cache in bytes.
    pub plan_bytes_max: usize,
}

impl Default for RouterConfig {
    fn default() -> Self {
        Self { plans_max: PLANS_MAX, plan_bytes_max: PLAN_BYTES_MAX }
    }
}

/// Buffers that a session reuses between statements.
#[derive(Clone, Debug, Default)]
pub struct Scratch {
    digest: Digest,
}

impl Scratch {
    /// Creates empty buffers.
    pub fn new() -> Self {
        Self::default()
    }

    /// The digest of the statement that was prepared last.
    pub fn digest(&self) -> &Digest {
        &self.digest
    }

    /// The literals of the statement that was prepared last.
    pub fn literals(&self) -> &[LiteralSpan] {
        &self.digest.literals
    }
}

/// Plans statements and caches the plans.
#[derive(Debug)]
pub struct Router {
    cache: PlanCache,
}

impl Router {
    /// Creates a router with an empty cache.
    pub fn new(config: RouterConfig) -> Self {
        Self { cache: PlanCache::new(config.plans_max, config.plan_bytes_max) }
    }

    /// Returns the template for one statement and leaves its literals in `scratch`.
    ///
    /// # Errors
    /// The statement is refused regardless of its values.
    pub fn prepare(
        &self,
        sql: &[u8],
        view: &SessionView<'_>,
        catalog: &Arc<Catalog>,
        scratch: &mut Scratch,
    ) -> Result<Arc<Template>, Refusal> {
        let digest = &mut scratch.digest;
        digest.scan(sql, view.sql_mode)?;
        let context = CacheContext {
            epoch: catalog.planned,
            database: view.database,
            sql_mode: view.sql_mode,
            allow_explicit_ids: view.allow_explicit_ids,
        };
        // The digest omits comments.
        if !digest.depends_on_version
            && let Some(template) = self.cache.get(sql, digest, &context)
        {
            return Ok(template);
        }
        let (template, keep) = plan(sql, view, catalog, digest).or_else(|refusal| {
            let steps = refusal.needs_steps.then(|| WritePlan::of(sql, view, catalog)).flatten();
            let plan = match (steps, refusal.rewrite) {
                (Some(steps), _) => Plan::Steps(Arc::new(steps)),
                (None, Some(rewrite)) => Plan::Rewrite(rewrite, refusal),
                (None, None) => return Err(refusal),
            };
            Ok((fixed(plan, AccessSet::default(), digest), false))
        })?;
        let named = StatementDigest::new(&digest.text, view.database);
        let hint = digest.hint.clone().map(|at| RoutingHint::parse(&digest.text[at], catalog));
        let hint = hint.transpose()?;
        let is_rewritten =
            template.rewrite().is_some_and(|it| it.0 != crate::plan::Rewrite::Normalize);
        if hint.is_some_and(|hint| hint.shard.is_some()) && is_rewritten {
            return Err(crate::hint::not_confinable());
        }
        let template = Arc::new(template.named(named, hint));
        if keep {
            self.cache.insert(digest, &context, Vec::new(), template.clone());
        }
        Ok(template)
    }

    /// Number of cached plans.
    pub fn cached_plans(&self) -> usize {
        self.cache.len()
    }
}

/// Plans a statement after a cache miss. The flag is true if the template may be cached.
fn plan(
    sql: &[u8],
    view: &SessionView<'_>,
    catalog: &Catalog,
    digest: &Digest,
) -> Result<(Template, bool), Refusal> {
    let mut tokens = Lexer::tokenize(sql, view.sql_mode)?;
    while tokens.tokens.last().is_some_and(|token| token.kind == TokenKind::Semicolon) {
        tokens.tokens.pop();
    }
    if tokens.is_empty() {
        // A comment-only statement, such as the first line of a dump, is a no-op.
        let comment = !tokens.comments.is_empty();
        return if comment {
            Ok((fixed(nothing(), AccessSet::default(), digest), true))
        } else {
            Err(Refusal::empty())
        };
    }
    crate::normalize::check(&tokens)?;
    let several = tokens.iter().any(|token| token.kind == TokenKind::Semicolon);
    if several && !session::routine::is_block(&tokens) {
        return Err(Refusal::syntax(
            "the query contains multiple statements",
            "send them separately, or enable multi-statements in the driver",
        ));
    }
    if tokens.has_encoded_names() {
        return Err(Refusal::of_encoded_name());
    }
    if digest.parameters > 0 && tokens.is_any_keyword(0, &HOLD_VALUES) {
        return Err(Refusal::of_parameters());
    }
    reserved::names(&tokens)?;
    let mut plan = match session::recognise(&tokens, view.database)? {
        Recognised::Statement => {
            let template = planner::plan(&tokens, view, catalog)?;
            let keep = template.is_reusable();
            return Ok((template, keep));
        }
        Recognised::Plan(plan) => plan,
        // Table definitions are read from the servers and sent back to them.
        Recognised::Ddl if !view.sql_mode.utf8_names => return Err(Refusal::of_encoded_name()),
        Recognised::Ddl => ddl::recognise(&tokens, view.database, catalog)?,
        Recognised::Prefixed { prefix, statement } => {
            let (mut plan, touches, waits) = prefixed(&tokens, prefix, statement, view, catalog)?;
            note_assignments(&mut plan, &tokens);
            return Ok((fixed(plan, touches, digest).waiting(waits), false));
        }
    };
    if let Some(query) = created_from(&plan).filter(|_| catalog.has_functions()) {
        check_create_select(&tokens.sql[query], view.sql_mode, catalog, view.database)?;
    }
    note_assignments(&mut plan, &tokens);
    // DDL is never cached: a comment, which the digest ignores, may hold a sharding clause.
    let keep = digest.literals.is_empty() && matches!(plan, Plan::Session(_) | Plan::Single(_));
    // These hold byte ranges of the text.
    let keep = keep
        && !matches!(
            plan,
            Plan::Session(
                crate::plan::SessionStatement::ExplainSharding { .. }
                    | crate::plan::SessionStatement::AnalyzeSharding { .. }
            )
        );
    Ok((fixed(plan, AccessSet::default(), digest), keep))
}

/// Has the user variables read back that a statement assigns on a pooled connection, as the condition of a
/// `SHOW` or a constant in an `EXPLAIN` may.
fn note_assignments(plan: &mut Plan, tokens: &Tokens<'_>) {
    if let Plan::Single(single) = plan {
        single.traits.assigns_variables |= (1..tokens.len()).any(|at| {
            tokens.kind(at - 1) == Some(TokenKind::UserVariable)
                && tokens.kind(at) == Some(TokenKind::Assign)
        });
    }
}

/// The query of a CREATE TABLE .. SELECT.
fn created_from(plan: &Plan) -> Option<std::ops::Range<usize>> {
    if let Plan::Ddl(ddl) = plan
        && let crate::plan::DdlKind::CreateTableAs { query, .. } = &ddl.kind
    {
        return Some(query.clone());
    }
    let Plan::Session(crate::plan::SessionStatement::Temporary(table)) = plan else { return None };
    let crate::plan::TemporaryTable::Create { filled, .. } = &**table else { return None };
    Some(filled.as_ref()?.query.clone())
}

fn fixed(plan: Plan, touches: AccessSet, digest: &Digest) -> Template {
    Template::of_plan(plan, touches, digest.parameters)
}

/// Returns a no-op plan: a SET without assignments, to which the session replies OK.
fn nothing() -> Plan {
    Plan::Session(crate::plan::SessionStatement::Set { assignments: Vec::new() })
}

/// Plans a prefixed statement. If one shard can run it unchanged, it goes there with its prefix.
/// Otherwise `EXPLAIN` and `ANALYZE SELECT` go to any shard and describe only that shard's rows,
/// and the session applies `SET STATEMENT` itself.
fn prefixed(
    tokens: &Tokens<'_>,
    prefix: Prefix,
    statement: usize,
    view: &SessionView<'_>,
    catalog: &Catalog,
) -> Result<(Plan, AccessSet, Waits), Refusal> {
    let function = function_with_side_effects(&Pieces::from_tokens(tokens), catalog, view.database);
    if let Some((database, name)) = function.as_ref().filter(|_| prefix != Prefix::Set) {
        // An optimizer evaluates constant calls.
        return Err(Refusal::not_supported(
            format!(
                "EXPLAIN or ANALYZE could run function '{database}.{name}', which writes or uses session state"
            ),
            "replace the call with a value",
        ));
    }
    let found = match function.is_none() && session::is_planned(tokens, statement) {
        true => single_shard(tokens, statement, view, catalog),
        false => Ok(None),
    };
    // The session must know the settings under which foreign keys and triggers apply.
    let has_effects = |name: &Arc<crate::plan::TableName>| {
        catalog
            .table(&name.database, &name.table)
            .is_some_and(|table| catalog.has_effects(table) || table.has_unstable_columns())
    };
    let sets_checks = (0..statement)
        .filter_map(|at| tokens.identifier(at))
        .any(|it| it.eq_ignore_ascii_case("unique_checks"));
    let found = found.map(|found| {
        found.filter(|(_, touches, _)| {
            prefix != Prefix::Set || !(sets_checks || touches.tables.iter().any(has_effects))
        })
    });
    match (found, prefix) {
        (Ok(Some((mut single, mut touches, mut waits))), _) => {
            if prefix == Prefix::Explain {
                single.traits.writes = false;
                single.traits.locks = false;
                single.traits.assigns_variables = false;
                single.insert_id = crate::plan::InsertId::None;
                touches = AccessSet::default();
                waits = Waits::new();
            }
            single.traits.returns_rows |=
                tokens.is_keyword(0, "ANALYZE") || prefix == Prefix::Explain;
            Ok((Plan::Single(single), touches, waits))
        }
        (_, Prefix::Explain) => Ok((session::any_shard(true), AccessSet::default(), Waits::new())),
        (_, Prefix::Set) => {
            let plan = session::set::for_statement(tokens, statement)?;
            Ok((plan, AccessSet::default(), Waits::new()))
        }
        (Err(refusal), Prefix::Analyze) => Err(refusal),
        (Ok(None), Prefix::Analyze) if tokens.is_keyword(statement, "SELECT") => {
            Ok((session::any_shard(true), AccessSet::default(), Waits::new()))
        }
        (Ok(None), Prefix::Analyze) => Err(Refusal::not_supported(
            "ANALYZE of a write is supported only if one shard can run the statement unchanged",
            "use EXPLAIN SHARDING",
        )),
    }
}

/// Plans the statement after a prefix; None unless one shard can run it unchanged.
fn single_shard(
    tokens: &Tokens<'_>,
    statement: usize,
    view: &SessionView<'_>,
    catalog: &Catalog,
) -> Result<Option<(Single, AccessSet, Waits)>, Refusal> {
    let (Some(first), Some(last)) = (tokens.get(statement), tokens.last()) else { return Ok(None) };
    let sql = Span { start: first.span.start, end: last.span.end }.of(tokens.sql);
    let mut digest = Digest::new();
    digest.scan(sql, view.sql_mode)?;
    if digest.parameters > 0 {
        return Ok(None);
    }
    let inner = Lexer::tokenize(sql, view.sql_mode)?;
    let template = planner::plan(&inner, view, catalog)?;
    let writes = template.traits().writes || template.traits().locks;
    let is_everything = catalog.table_locks.values().any(|lock| lock.everything);
    if !template.locked_tables().is_empty() || (is_everything && writes) {
        return Err(Refusal::not_supported(
            "ANALYZE and SET STATEMENT cannot wait for tables that a session has locked",
            "remove the prefix, or retry after the tables are unlocked",
        ));
    }
    let input = BindInput {
        sql,
        literals: &digest.literals,
        params: None,
        session: &SessionValues::default(),
        catalog,
        ids: None,
    };
    match template.bind(&input) {
        Ok(Plan::Single(single)) if single.sql == ShardSql::Unchanged => {
            let (touches, plan) = (template.touches(&input), Plan::Single(single));
            let waits = template.waits(&input, &plan);
            let Plan::Single(single) = plan else { return Ok(None) };
            Ok(Some((single, touches, waits)))
        }
        Ok(_) | Err(_) => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::SessionStatement;

    fn view() -> SessionView<'static> {
        SessionView { database: Some("bank"), ..SessionView::default() }
    }

    fn plan_of(router: &Router, sql: &str) -> Result<Plan, Refusal> {
        let mut scratch = Scratch::new();
        let catalog = Arc::new(Catalog::default());
        let template = router.prepare(sql.as_bytes(), &view(), &catalog, &mut scratch)?;
        let input = BindInput {
            sql: sql.as_bytes(),
            literals: scratch.literals(),
            params: None,
            session: &SessionValues::default(),
            catalog: &catalog,
            ids: None,
        };
        Ok(template.bind(&input).unwrap())
    }

    #[test]
    fn a_known_digest_is_not_planned_again() {
        let router = Router::new(RouterConfig::default());
        for sql in ["BEGIN", "begin", "BEGIN", " BEGIN -- x"] {
            let plan = plan_of(&router, sql).unwrap();
            assert!(matches!(plan, Plan::Session(SessionStatement::Begin { .. })), "{plan}");
        }
        assert_eq!(router.cached_plans(), 2);
    }

    #[test]
    fn values_of_session_statements_are_not_cached() {
        let router = Router::new(RouterConfig::default());
        let first = plan_of(&router, "SET autocommit = 0").unwrap();
        let second = plan_of(&router, "SET autocommit = 1").unwrap();
        assert_ne!(first, second);
        assert_eq!(router.cached_plans(), 0);
    }

    #[test]
    fn a_clause_in_a_comment_is_not_lost_in_the_cache() {
        let router = Router::new(RouterConfig::default());
        let plain = plan_of(&router, "CREATE TABLE t (id INT NOT NULL)").unwrap();
        let clause = "CREATE TABLE t (id INT NOT NULL) /*!999999 BROADCAST */";
        assert_ne!(plain, plan_of(&router, clause).unwrap());
    }

    #[test]
    fn comments_alone_do_nothing_and_an_empty_text_is_refused() {
        let router = Router::new(RouterConfig::default());
        let sandbox = "/*M!999999\\- enable the sandbox mode */";
        assert_eq!(plan_of(&router, sandbox).unwrap(), nothing());
        assert_eq!(plan_of(&router, " ; ").unwrap_err(), Refusal::empty());
        assert_eq!(plan_of(&router, "SELECT 1; SELECT 2").unwrap_err().code, 1064);
    }

    #[test]
    fn prefixed_statements_find_a_shard() {
        let router = Router::new(RouterConfig::default());
        for sql in ["EXPLAIN SELECT 1", "ANALYZE SELECT 1", "SET STATEMENT x=1 FOR SELECT 1"] {
            let plan = plan_of(&router, sql).unwrap();
            assert!(
                matches!(plan, Plan::Single(ref single) if single.traits.returns_rows),
                "{plan}"
            );
        }
        let explained = plan_of(&router, "EXPLAIN SHARDING SELECT 1").unwrap();
        let statement = SessionStatement::ExplainSharding { statement: 17..25 };
        assert_eq!(explained, Plan::Session(statement));
    }
    #[test]
    fn the_own_schema_is_refused_in_every_kind_of_statement() {
        let router = Router::new(RouterConfig::default());
        for sql in [
            "SELECT * FROM _shardline.gtx",
            "INSERT INTO `_ShardLine`.gtx VALUES (1)",
            "SHOW TABLES FROM _shardline",
            "DESCRIBE _shardline.gtx",
            "SHOW CREATE TABLE _shardline.gtx",
            "CREATE TABLE t (x INT, FOREIGN KEY (x) REFERENCES _shardline.gtx (xid))",
            "ALTER TABLE t EXCHANGE PARTITION p WITH TABLE _shardline.gtx",
            "CREATE TABLE t LIKE _shardline.gtx",
            "EXPLAIN SELECT * FROM _shardline.gtx",
            "USE _shardline",
        ] {
            let refusal = plan_of(&router, sql).unwrap_err();
            assert!(refusal.reason.contains("is reserved"), "{sql}: {refusal:?}");
        }
        assert!(plan_of(&router, "SELECT '_shardline'").is_ok());
    }
}
