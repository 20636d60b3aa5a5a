//! Runs MariaDB's own test SQL on a single server and on a cluster. Each table is sharded by its
//! primary key or by an invisible column.
//!
//! The files come from the `mariadb-test-data` package or the `SHARDLINE_CORPUS` directory. A fixed
//! set always runs and must not differ. `SHARDLINE_FILES` selects others by comma-separated parts
//! of their names; their differences need review, as they also test single-server features.

pub(crate) mod queries;
pub(crate) mod refusals;
mod script;

use crate::differential::{
    answer::{self, Answer, ServerError, Statement},
    compare::{Verdict, compare},
    pair::{Bench, DATABASE, Pair, Seen},
};
use anyhow::{Context, Result, ensure};
use shardline_tests::sql;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::DirEntry,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

/// Statements that take longer are reported.
const SLOW: Duration = Duration::from_secs(1);

/// First keywords of the statements that are compared.
const FIRST_WORDS: &[&str] = &[
    "SELECT",
    "(SELECT",
    "((SELECT",
    "WITH",
    "VALUES",
    "INSERT",
    "REPLACE",
    "UPDATE",
    "DELETE",
    "CREATE",
    "DROP",
    "ALTER",
    "TRUNCATE",
    "RENAME",
    "SET",
    "BEGIN",
    "COMMIT",
    "ROLLBACK",
    "START",
    "PREPARE",
    "EXECUTE",
    "DEALLOCATE",
    "CALL",
    "DO",
];
/// Constructs whose results differ between servers or between runs.
const OTHERWISE: &[&str] = &[
    "GLOBAL",
    "@@",
    "RAND(",
    "UUID",
    "NOW(",
    "SYSDATE",
    "CURDATE",
    "CURRENT_",
    "CURTIME",
    "UTC_",
    "UNIX_TIMESTAMP()",
    "CONNECTION_ID",
    "FOUND_ROWS",
    "ROW_COUNT",
    "LAST_INSERT_ID",
    "BENCHMARK",
    "SLEEP",
    "GET_LOCK",
    "LOAD_FILE",
    "OUTFILE",
    "DUMPFILE",
    "INFILE",
    "PERFORMANCE_SCHEMA",
    "INFORMATION_SCHEMA",
    "MYSQL.",
    "SYS.",
    "TRIGGER",
    "EVENT",
    "SEQUENCE",
    "NEXTVAL",
    "SERVER",
    "USER()",
    "TABLESPACE",
    "PROCEDURE ANALYSE",
    "DEBUG",
    "TIMESTAMP=",
    "TIMESTAMP =",
    "STORAGE_ENGINE",
    "SQL_LOG",
    "LOCK TABLES",
    "HANDLER",
    " DATABASE ",
    "SCHEMA",
    "LC_",
    "MAX_ALLOWED",
    "SQL_MODE=\"ORACLE",
    "ORACLE",
];

/// The directory in which the package installs its files.
const FOLDER: &str = "/usr/share/mysql/mysql-test/main";
/// The files that always run.
const ALWAYS: &[&str] = &[
    "cte_nonrecursive",
    "group_by",
    "join",
    "null",
    "olap",
    "subselect_exists2in",
    "subselect_mat",
    "subselect_partial_match",
    "union",
];

/// Lists all files by name.
fn files() -> Result<BTreeMap<String, PathBuf>> {
    let folder = std::env::var("SHARDLINE_CORPUS").unwrap_or_else(|_| FOLDER.into());
    let files = std::fs::read_dir(&folder);
    let files = files.with_context(|| format!("{folder}: apt-get install mariadb-test-data"))?;
    let named = |file: DirEntry| {
        Some((file.file_name().to_str()?.strip_suffix(".test")?.to_owned(), file.path()))
    };
    Ok(files.collect::<Result<Vec<_>, _>>()?.into_iter().filter_map(named).collect())
}

pub(crate) async fn run(bench: &Bench) -> Result<Seen> {
    let chosen = std::env::var("SHARDLINE_FILES").ok();
    let is_chosen = |name: &str| match &chosen {
        Some(parts) => parts.split(',').any(|part| name.contains(part)),
        None => ALWAYS.contains(&name),
    };
    let (mut seen, files) = (Seen::default(), files()?);
    let found = files.keys().filter(|name| is_chosen(name)).count();
    ensure!(found >= chosen.as_ref().map_or(ALWAYS.len(), |_| 1), "only {found} files were found");
    for (name, path) in files {
        if is_chosen(&name) {
            let found = one(bench, &name, &path).await.with_context(|| name.clone())?;
            let Seen { statements, refusals, differences, .. } = &found;
            eprintln!(
                "{name}: {statements} statements, {} refusals, {} differences",
                refusals.len(),
                differences.len()
            );
            refusals.iter().for_each(|text| eprintln!("REFUSED {text}"));
            differences.iter().for_each(|text| eprintln!("DIFFERENT {text}"));
            seen.add(found);
        }
    }
    Ok(seen)
}

/// Tables whose rows may have diverged because one side skipped a statement.
#[derive(Default)]
struct Lost(BTreeSet<String>);

impl Lost {
    fn names(&self, text: &str) -> bool {
        words(text).any(|word| self.0.contains(&word))
    }
}

fn words(text: &str) -> impl Iterator<Item = String> {
    let parts =
        text.split(|letter: char| !letter.is_alphanumeric() && letter != '_' && letter != '$');
    parts.filter(|word| !word.is_empty()).map(str::to_lowercase)
}

async fn one(bench: &Bench, name: &str, path: &Path) -> Result<Seen> {
    let text = String::from_utf8_lossy(&std::fs::read(path)?).into_owned();
    let mut pair = bench.pair().await?;
    let (drop, create) =
        (format!("DROP DATABASE IF EXISTS {DATABASE}"), format!("CREATE DATABASE {DATABASE}"));
    pair.both(&[
        &drop,
        &create,
        &format!("USE {DATABASE}"),
        "SET sql_mode = 'ONLY_FULL_GROUP_BY', max_statement_time = 20",
    ])
    .await?;
    let mut lost = Lost::default();
    for (number, text) in (1..).zip(script::statements(&text)) {
        let upper = text.to_uppercase();
        let known = upper.split_whitespace().next().is_some_and(|word| FIRST_WORDS.contains(&word));
        if !known || OTHERWISE.iter().any(|part| upper.contains(part)) || text.len() > 60_000 {
            continue;
        }
        let text = without_engine(&text);
        let label = format!("{name}:{number}");
        if upper.starts_with("CREATE TABLE") {
            create_table(&mut pair, &label, &text, &mut lost).await?;
            continue;
        }
        if lost.names(&text) {
            continue;
        }
        check(&mut pair, &label, &text, &mut lost).await?;
    }
    pair.close().await
}

/// Removes the ENGINE clause, because shards need a transactional engine.
fn without_engine(text: &str) -> String {
    let lower = text.to_lowercase();
    let mut kept = text.to_owned();
    if let Some(at) = lower.find("engine") {
        let rest = &lower[at + 6..];
        let value = rest.trim_start().strip_prefix('=').unwrap_or(rest).trim_start();
        let end = value
            .find(|letter: char| !letter.is_alphanumeric() && letter != '_')
            .unwrap_or(value.len());
        let end = at + 6 + (rest.len() - value.len()) + end;
        kept.replace_range(at..end.min(kept.len()), " ");
    }
    kept
}

async fn create_table(pair: &mut Pair, label: &str, text: &str, lost: &mut Lost) -> Result<()> {
    let lower = text.to_lowercase();
    let has_key = lower.contains("primary key")
        || lower.contains("auto_increment")
        || lower.contains("unique");
    let hidden = if has_key { None } else { with_hidden_key(text) };
    let plain_text = hidden.as_deref().unwrap_or(text);
    let before = tables(pair).await?;
    let plain = answer::run(&mut pair.plain, &Statement::text(plain_text)).await?;
    if plain.error.is_some() {
        return Ok(());
    }
    let after = tables(pair).await?;
    let made: Vec<&String> = after.difference(&before).collect();
    let [table] = made.as_slice() else { return Ok(()) };
    lost.0.remove(&table.to_lowercase());
    let sql = format!(
        "SELECT column_name FROM information_schema.key_column_usage WHERE constraint_name = 'PRIMARY' AND table_schema = \
         '{DATABASE}' AND table_name = '{table}' ORDER BY ordinal_position LIMIT 1"
    );
    let key = sql::rows(&mut pair.plain, &sql).await?.pop().and_then(|mut row| row.pop());
    let mut texts = Vec::new();
    if let Some(key) = key {
        texts.push(format!("{plain_text} /*!999999 SHARD BY HASH (`{key}`) */"));
    }
    texts.push(plain_text.to_owned());
    let mut last = None;
    for text in texts {
        last = answer::run(&mut pair.sharded, &Statement::text(text)).await?.error;
        if last.is_none() {
            return Ok(());
        }
    }
    lost.0.insert(table.to_lowercase());
    note(pair, label, text, last);
    Ok(())
}

fn note(pair: &mut Pair, label: &str, text: &str, error: Option<ServerError>) {
    match error {
        Some(error) if error.code == 1235 => {
            pair.seen.refusals.push(format!("{label}: {text}\n  refused: {}", error.message));
        }
        _ => pair.seen.differences.push(format!("{label}: {text}\n  {error:?}")),
    }
}

async fn tables(pair: &mut Pair) -> Result<BTreeSet<String>> {
    // A test may have set a limit.
    let all = "SET STATEMENT sql_select_limit = 100000 FOR SHOW TABLES";
    let rows = sql::rows(&mut pair.plain, all).await?;
    Ok(rows.into_iter().flatten().collect())
}

/// Adds an invisible key column to a table definition.
fn with_hidden_key(text: &str) -> Option<String> {
    let open = text.find('(')?;
    let (mut depth, mut quote) = (0, None);
    for (at, letter) in text.char_indices().skip_while(|(at, _)| *at < open) {
        quote = match quote {
            Some(one) if one == letter => None,
            None if "'\"`".contains(letter) => Some(letter),
            quote => quote,
        };
        match letter {
            '(' if quote.is_none() => depth += 1,
            ')' if quote.is_none() => depth -= 1,
            _ => {}
        }
        if depth == 0 {
            let key = ", _hidden BIGINT NOT NULL AUTO_INCREMENT INVISIBLE PRIMARY KEY";
            return Some(format!("{}{key}{}", &text[..at], &text[at..]));
        }
    }
    None
}

async fn check(pair: &mut Pair, label: &str, text: &str, lost: &mut Lost) -> Result<()> {
    let upper = text.to_uppercase();
    let reads = ["SELECT", "(", "WITH", "VALUES"].iter().any(|word| upper.starts_with(word));
    let statement =
        Statement { strict: false, origins: false, own_ids: true, ..Statement::text(text) };
    let mut plain =
        answer::run(&mut pair.plain, &statement).await.with_context(|| format!("plain: {text}"))?;
    let begun = Instant::now();
    let mut sharded = answer::run(&mut pair.sharded, &statement)
        .await
        .with_context(|| format!("proxy: {text}"))?;
    if begun.elapsed() > SLOW {
        eprintln!("SLOW {label}: {:?}: {text}", begun.elapsed());
    }
    pair.seen.statements += 1;
    // Outside ONLY_FULL_GROUP_BY a server takes any row of a group.
    let of_any_row = upper.starts_with("SELECT * ") && upper.contains("GROUP BY");
    if upper.contains("LIMIT") || upper.contains("ANY_VALUE") || of_any_row {
        same_rows(&plain, &mut sharded);
    }
    // Of which table a column is said to be depends on how a view was merged, and plans are each server's own.
    for (plain, sharded) in plain.sets.iter().zip(&mut sharded.sets) {
        let explains = plain.columns.first().is_some_and(|first| first.name == "EXPLAIN");
        for (plain, sharded) in plain.columns.iter().zip(&mut sharded.columns) {
            if plain.name == sharded.name {
                sharded.clone_from(plain);
            }
        }
        if explains {
            sharded.rows.clone_from(&plain.rows);
        }
    }
    if upper.starts_with("ALTER") {
        // How many rows a server has copied is its own matter.
        plain.sets.clear();
        sharded.sets.clear();
    }
    let mut verdict = compare(&statement, &plain, &sharded);
    if let Some(error) = sharded.error.as_ref().filter(|error| error.code == 1235) {
        verdict = Verdict::Refused(error.message.clone());
    }
    if !reads && verdict != Verdict::Same {
        let tables = tables(pair).await?;
        lost.0.extend(
            words(text).filter(|word| tables.iter().any(|table| table.eq_ignore_ascii_case(word))),
        );
    }
    match verdict {
        Verdict::Same => {}
        Verdict::Refused(message) => {
            pair.seen.refusals.push(format!("{label}: {text}\n  refused: {message}"))
        }
        Verdict::Different(how) => pair.seen.differences.push(format!("{label}: {text}\n  {how}")),
    }
    Ok(())
}

/// Ignores which rows LIMIT returned, which is unspecified without a total order.
fn same_rows(plain: &Answer, sharded: &mut Answer) {
    for (plain, sharded) in plain.sets.iter().zip(&mut sharded.sets) {
        if plain.rows.len() == sharded.rows.len() {
            sharded.rows.clone_from(&plain.rows);
        }
    }
}
