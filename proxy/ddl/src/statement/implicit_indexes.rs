//! Makes an ALTER TABLE say what happens to the index of a foreign key.
//!
//! A server drops an index that it created for a foreign key once another one covers it. SHOW CREATE
//! TABLE does not mark such an index, so a new shard, a rebuilt replica and a recovery would keep it.

use super::dry_run::{self, AlterDryRun};
use crate::{DdlExecutor, clauses::AlterClauses, spec::full_name};
use shardline_backend::state::Names;
use shardline_error::failure::Failure;
use shardline_model::{catalog::Catalog, er, id::ShardId, sql::quote_identifier};
use shardline_router::{
    lexer::{Lexer, SqlMode, TokenKind},
    plan::TableName,
};
use shardline_syntax::ddl::{AlterSpec, AlterTable, Key, ShownTable, splice};

/// Returns the statement with the first shard's outcome spelled out, and its dry run.
pub(super) async fn dry_run_alter(
    exec: &mut impl DdlExecutor,
    catalog: &Catalog,
    names: (&TableName, &TableName),
    sql: Vec<u8>,
) -> Result<(Vec<u8>, AlterDryRun), Failure> {
    let (shard, mode) = (super::prepare::first_shard(catalog)?, exec.mode());
    let tried = dry_run::dry_run_alter(exec, catalog, shard, names, &sql).await?;
    let alter = AlterTable::parse(&sql, mode).ok_or_else(|| dry_run::not_found("ALTER TABLE"))?;
    let (before, after) = (ShownTable::parse(&tried.texts.0), ShownTable::parse(&tried.texts.1));
    let named = AlterClauses::of(&alter);
    let (mut exact, mut all_kept) = (String::new(), String::new());
    for key in covered_keys(&before, &after) {
        let is_spellable = mode.utf8_names || key.name.is_ascii();
        if named.index_name(&key.name) != Some(&key.name) || !is_spellable {
            continue;
        }
        let name = quote_identifier(&key.name);
        // That makes it an ordinary index on every server.
        let keep = format!(" RENAME INDEX {name} TO {name},");
        all_kept += &keep;
        if is_implicit(exec, (shard, names.0), &key).await? {
            exact += &format!(" DROP INDEX {name},");
        } else if !after.foreign_keys("").is_empty() {
            exact += &keep;
        }
    }
    let [Some(exact), Some(all_kept)] = [exact, all_kept]
        .map(|it| with_clauses(&sql, &alter, &it, mode).filter(|_| !it.is_empty()))
    else {
        return Ok((sql, tried));
    };
    match dry_run::dry_run_alter(exec, catalog, shard, names, &exact).await {
        Err(Failure::Sql(error)) if error.number == er::DROP_INDEX_FK => {
            let tried = dry_run::dry_run_alter(exec, catalog, shard, names, &all_kept).await?;
            Ok((all_kept, tried))
        }
        tried => Ok((exact, tried?)),
    }
}

/// The old plain indexes whose columns begin a new index or foreign key.
fn covered_keys(before: &ShownTable<'_>, after: &ShownTable<'_>) -> Vec<Key> {
    let (old, old_foreign) = (before.keys(), before.foreign_keys(""));
    let indexes = after.keys().into_iter().filter(|it| !old.contains(it)).map(|it| it.parts);
    let foreign = after.foreign_keys("").into_iter().filter(|it| !old_foreign.contains(it));
    let added = Vec::from_iter(
        indexes.chain(foreign.map(|it| it.columns.into_iter().map(|name| (name, 0)).collect())),
    );
    let is_covered = |key: &Key| {
        key.parts.iter().all(|(name, prefix)| !name.is_empty() && *prefix == 0)
            && added.iter().any(|parts| parts.starts_with(&key.parts))
    };
    old.into_iter().filter(|key| !key.is_unique && is_covered(key)).collect()
}

/// Tries it on an empty copy, since CREATE TABLE .. LIKE keeps the mark.
async fn is_implicit<E: DdlExecutor>(
    exec: &mut E,
    (shard, table): (ShardId, &TableName),
    key: &Key,
) -> Result<bool, Failure> {
    let copy = dry_run::copy(exec, "new");
    let columns =
        Vec::from_iter(key.parts.iter().map(|(name, _)| quote_identifier(name))).join(", ");
    let create = format!("CREATE TABLE {} LIKE {}", full_name(&copy), full_name(table));
    let cover = format!("ALTER TABLE {} ADD INDEX _shardline_probe ({columns})", full_name(&copy));
    let probe = async |exec: &mut E| {
        exec.state_mut().set_names(Names::utf8mb4());
        dry_run::run_ddl(exec, shard, create.as_bytes()).await?;
        dry_run::run_ddl(exec, shard, cover.as_bytes()).await?;
        dry_run::definition_text(exec, shard, &copy).await
    };
    let text = dry_run::in_own_schema(exec, "TABLE", shard, &[&copy], probe).await?;
    Ok(ShownTable::parse(&text).keys().iter().all(|it| it.name != key.name))
}

/// Puts `clauses` first. A CREATE INDEX becomes an ALTER TABLE for that.
fn with_clauses(sql: &[u8], alter: &AlterTable, clauses: &str, mode: SqlMode) -> Option<Vec<u8>> {
    let adds_key =
        alter.specs.iter().any(|it| matches!(it, AlterSpec::Add(_) | AlterSpec::Change { .. }));
    let tokens = Lexer::tokenize(sql, mode).ok().filter(|_| adds_key)?;
    if tokens.is_keyword(0, "ALTER") {
        return Some(splice(sql, [(alter.specs_start..alter.specs_start, clauses)]));
    }
    let find = |word: &str| (0..tokens.len()).find(|at| tokens.is_keyword(*at, word));
    let start = |at: usize| tokens.tokens[at].span.start as usize;
    let mut head = [b"ALTER TABLE ", &sql[alter.name.span.clone()], b" "].concat();
    let mut edits = vec![(start(find("ON")?)..alter.name.span.end, Vec::new())];
    let options =
        (0..tokens.len()).rfind(|at| tokens.kind(*at) == Some(TokenKind::RightParen))? + 1;
    if tokens.is_keyword(options, "WAIT") || tokens.is_keyword(options, "NOWAIT") {
        let last = options + usize::from(tokens.is_keyword(options, "WAIT"));
        let wait = start(options)..tokens.tokens.get(last)?.span.end as usize;
        head.extend(&sql[wait.clone()]);
        edits.push((wait, Vec::new()));
    }
    head.extend(clauses.bytes());
    for spec in &alter.specs {
        match spec {
            AlterSpec::Option(it) => edits.push((it.span.start..it.span.start, b",".to_vec())),
            AlterSpec::Drop { name, .. } => {
                head.extend(format!(" DROP INDEX IF EXISTS {},", quote_identifier(name)).bytes())
            }
            _ => {}
        }
    }
    head.extend(b" ADD ");
    edits.push((
        start(0)..start(["UNIQUE", "FULLTEXT", "SPATIAL", "INDEX"].into_iter().find_map(find)?),
        head,
    ));
    Some(splice(sql, edits))
}
