//! Makes an ALTER TABLE say what happens to the index of a foreign key.
//!
//! A server drops an index that it created for a foreign key once another one covers it. SHOW CREATE
//! TABLE does not mark such an index, so a new shard, a rebuilt replica and a recovery would keep it.

use super::dry_run::{self, AlterDryRun};
use crate::{cluster::schema::full_name, error::failure::Failure, execute::Executor};
use shardline_backend::state::Names;
use shardline_ddl::clauses::AlterClauses;
use shardline_model::{id::ShardId, sql::quote_identifier};
use shardline_router::{
    lexer::{Lexer, SqlMode},
    plan::TableName,
};
use shardline_syntax::ddl::{AlterSpec, AlterTable, Key, ShownTable, splice};

/// Returns the statement with the outcome of `shard` spelled out; `None` if it needs no change.
pub(super) async fn make_explicit(
    exec: &mut Executor,
    (shard, table): (ShardId, &TableName),
    (sql, alter): (&[u8], &AlterTable),
    AlterDryRun { texts: (before, after), .. }: &AlterDryRun,
) -> Result<Option<Vec<u8>>, Failure> {
    let (before, after) = (ShownTable::parse(before), ShownTable::parse(after));
    let (named, mut clauses) = (AlterClauses::of(alter), String::new());
    for key in covered_keys(&before, &after) {
        let is_spellable = exec.mode.utf8_names || key.name.is_ascii();
        if named.index_name(&key.name) != Some(&key.name) || !is_spellable {
            continue;
        }
        let name = quote_identifier(&key.name);
        if is_implicit(exec, (shard, table), &key).await? {
            clauses += &format!(" DROP INDEX {name},");
        } else if !after.foreign_keys("").is_empty() {
            // That makes it an ordinary index on every server.
            clauses += &format!(" RENAME INDEX {name} TO {name},");
        }
    }
    Ok(with_clauses(sql, alter, &clauses, exec.mode).filter(|_| !clauses.is_empty()))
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
async fn is_implicit(
    exec: &mut Executor,
    (shard, table): (ShardId, &TableName),
    key: &Key,
) -> Result<bool, Failure> {
    let copy = dry_run::copy(exec, "new");
    let columns =
        Vec::from_iter(key.parts.iter().map(|(name, _)| quote_identifier(name))).join(", ");
    let create = format!("CREATE TABLE {} LIKE {}", full_name(&copy), full_name(table));
    let cover = format!("ALTER TABLE {} ADD INDEX _shardline_probe ({columns})", full_name(&copy));
    let probe = async |exec: &mut Executor| {
        exec.state.set_names(Names::utf8mb4());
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
    let mut head = [b"ALTER TABLE ", &sql[alter.name.span.clone()], clauses.as_bytes()].concat();
    let mut edits = vec![(start(find("ON")?)..alter.name.span.end, Vec::new())];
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
    edits.push((start(0)..start(find("UNIQUE").or(find("INDEX"))?), head));
    Some(splice(sql, edits))
}
