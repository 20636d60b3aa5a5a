//! Runs the case files: statements that execute in order on both sides.
//!
//! A statement ends with `;` at the end of a line. A line that starts with `#!` sets how the next
//! statement is compared: `unordered` (rows in any order), `loose` (flags and warnings may differ),
//! `error N` (both return this error), `refused` (the proxy may reject it), `shape` (only columns
//! and row count), `cluster` or `plain` (run only on that side), `mariadb` or `mysql` (only with
//! that server family), `session` (start new sessions). Two apply to the end of the file: `loosely`
//! (as `loose`) and `origins` (columns may name other tables).

use crate::differential::{
    answer::{self, Statement},
    compare::Verdict,
    pair::{Bench, Pair, Seen},
};
use anyhow::{Context, Result, ensure};
use shardline_tests::server;

const FILES: &[(&str, &str)] = &[
    ("select", include_str!("cases/select.sql")),
    ("text", include_str!("cases/text.sql")),
    ("distinct", include_str!("cases/distinct.sql")),
    ("keys", include_str!("cases/keys.sql")),
    ("numbers", include_str!("cases/numbers.sql")),
    ("counters", include_str!("cases/counters.sql")),
    ("write", include_str!("cases/write.sql")),
    ("across", include_str!("cases/across.sql")),
    ("session", include_str!("cases/session.sql")),
    ("compute", include_str!("cases/compute.sql")),
    ("views", include_str!("cases/views.sql")),
    ("groups", include_str!("cases/groups.sql")),
    ("aggregates", include_str!("cases/aggregates.sql")),
    ("rewritten", include_str!("cases/rewritten.sql")),
    ("hidden", include_str!("cases/hidden.sql")),
    ("settings", include_str!("cases/settings.sql")),
    ("defaults", include_str!("cases/defaults.sql")),
    ("exact_defaults", include_str!("cases/exact_defaults.sql")),
    ("string_collations", include_str!("cases/string_collations.sql")),
    ("variable_collations", include_str!("cases/variable_collations.sql")),
    ("minus_signs", include_str!("cases/minus_signs.sql")),
    ("mysql", include_str!("cases/mysql.sql")),
    ("unions", include_str!("cases/unions.sql")),
    ("moments", include_str!("cases/moments.sql")),
    ("definitions", include_str!("cases/definitions.sql")),
    ("nested", include_str!("cases/nested.sql")),
    ("temporary", include_str!("cases/temporary.sql")),
    ("functions", include_str!("cases/functions.sql")),
    ("calls", include_str!("cases/calls.sql")),
    ("searches", include_str!("cases/searches.sql")),
    ("corners", include_str!("cases/corners.sql")),
    ("procedures", include_str!("cases/procedures.sql")),
    ("triggers", include_str!("cases/triggers.sql")),
    ("batches", include_str!("cases/batches.sql")),
    ("row_order", include_str!("cases/row_order.sql")),
    ("step_values", include_str!("cases/step_values.sql")),
    ("streaming", include_str!("cases/streaming.sql")),
    ("writing_functions", include_str!("cases/writing_functions.sql")),
    ("conversions", include_str!("cases/conversions.sql")),
    ("charsets", include_str!("cases/charsets.sql")),
    ("errors", include_str!("cases/errors.sql")),
    ("conditions", include_str!("cases/conditions.sql")),
    ("shown", include_str!("cases/shown.sql")),
    ("names", include_str!("cases/names.sql")),
    ("upserts", include_str!("cases/upserts.sql")),
    ("pushed", include_str!("cases/pushed.sql")),
    ("schemas", include_str!("cases/schemas.sql")),
    ("programs", include_str!("cases/programs.sql")),
    ("program_context", include_str!("cases/program_context.sql")),
    ("side_effects", include_str!("cases/side_effects.sql")),
    ("migrations", include_str!("cases/migrations.sql")),
    ("key_types", include_str!("cases/key_types.sql")),
    ("insert_id", include_str!("cases/insert_id.sql")),
];

/// How a statement is compared.
#[derive(Clone, Debug, Default)]
struct Mode {
    unordered: bool,
    loose: bool,
    refused: bool,
    shape: bool,
    no_origins: bool,
    mariadb: bool,
    mysql: bool,
    only: Option<Side>,
    error: Option<u16>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Cluster,
    Plain,
}

/// Runs every file, or those in `SHARDLINE_CASES` or `SHARDLINE_CASE_FILE`, as text and, where
/// possible, as prepared statements.
pub(crate) async fn run(bench: &Bench) -> Result<Seen> {
    let mut seen = Seen::default();
    let own = std::env::var_os("SHARDLINE_CASE_FILE").map(std::fs::read_to_string).transpose()?;
    let chosen = std::env::var("SHARDLINE_CASES").unwrap_or_default();
    let names = chosen.split(',').filter(|name| !name.is_empty());
    let find = |name: &str| {
        let file = FILES.iter().find(|(known, _)| *known == name);
        file.ok_or_else(|| anyhow::anyhow!("SHARDLINE_CASES: there is no file of cases {name}"))
    };
    let mut files = names.map(find).collect::<Result<Vec<_>>>()?;
    if files.is_empty() {
        files = FILES.iter().collect();
    }
    let own = own.as_deref().map(|text| ("own", text));
    for (name, text) in own.as_ref().map_or(files, |own| vec![own]) {
        let mut pair = bench.pair().await?;
        let (mut mode, mut sql, mut loosely) = (Mode::default(), String::new(), false);
        let mut origins = true;
        for (number, line) in (1..).zip(text.lines()) {
            if let Some(words) = line.strip_prefix("#!") {
                if words.trim() == "loosely" {
                    loosely = true;
                    continue;
                }
                if words.trim() == "origins" {
                    origins = false;
                    continue;
                }
                if words.trim() == "session" {
                    seen.add(std::mem::replace(&mut pair, bench.pair().await?).close().await?);
                    continue;
                }
                mode = mode.with(words).with_context(|| format!("{name}.sql:{number}"))?;
                continue;
            }
            if sql.is_empty() && (line.trim().is_empty() || line.starts_with("-- ")) {
                continue;
            }
            sql += line;
            match sql.strip_suffix(';') {
                Some(text) => {
                    let label = format!("{name}.sql:{number}");
                    let mut mode = std::mem::take(&mut mode);
                    mode.loose |= loosely;
                    mode.no_origins = !origins;
                    one(&mut pair, &label, text, &mode).await?;
                    sql.clear();
                }
                None => sql.push('\n'),
            }
        }
        ensure!(sql.is_empty(), "{name}.sql ends inside a statement");
        seen.add(pair.close().await?);
    }
    Ok(seen)
}

impl Mode {
    fn with(mut self, words: &str) -> Result<Self> {
        let mut words = words.split_whitespace();
        while let Some(word) = words.next() {
            match word {
                "unordered" => self.unordered = true,
                "loose" => self.loose = true,
                "refused" => self.refused = true,
                "shape" => self.shape = true,
                "mariadb" => self.mariadb = true,
                "mysql" => self.mysql = true,
                "cluster" => self.only = Some(Side::Cluster),
                "plain" => self.only = Some(Side::Plain),
                "error" => self.error = Some(words.next().context("a number")?.parse()?),
                other => anyhow::bail!("unknown word {other}"),
            }
        }
        Ok(self)
    }
}

async fn one(pair: &mut Pair, label: &str, sql: &str, mode: &Mode) -> Result<()> {
    // What the cases say of errors is MariaDB's.
    let mysql = server::is_mysql();
    if (mysql && mode.mariadb) || (!mysql && mode.mysql) {
        return Ok(());
    }
    let own = sql.replace("utf8mb4_nopad_bin", "utf8mb4_0900_bin");
    let sql = if mysql { own.as_str() } else { sql };
    let text = Statement {
        ordered: !mode.unordered && (!mysql || sql.to_uppercase().contains("ORDER BY")),
        strict: !mode.loose && !mysql,
        origins: !mode.no_origins && !mysql,
        ..Statement::text(sql)
    };
    if let Some(side) = mode.only {
        let conn = if side == Side::Plain { &mut pair.plain } else { &mut pair.sharded };
        let answer = answer::run(conn, &text).await?;
        ensure!(answer.error.is_none(), "{label}: {sql}: {:?}", answer.error);
        return Ok(());
    }
    let read = sql.trim_start().get(..6).is_some_and(|word| word.eq_ignore_ascii_case("select"));
    let prepared =
        read && !mode.shape && sql.is_ascii() && !sql.contains("_ROW") && !sql.contains(';');
    let prepared = prepared.then(|| Statement { params: Some(Vec::new()), ..text.clone() });
    for (how, statement) in [("", Some(text)), (" prepared", prepared)] {
        let Some(statement) = statement else { continue };
        let label = format!("{label}{how}");
        let (refusals, differences) = (pair.seen.refusals.len(), pair.seen.differences.len());
        let (plain, verdict) = pair.check_with(&label, &statement, mode.shape).await?;
        match verdict {
            Verdict::Same if mysql => {}
            Verdict::Refused(_) if mode.refused => pair.seen.refusals.truncate(refusals),
            _ if mode.error.is_some() && plain.error.as_ref().map(|e| e.code) != mode.error => {
                pair.seen.differences.truncate(differences);
                let text = format!("{label}: {sql}: not the error of the case: {:?}", plain.error);
                pair.seen.differences.push(text);
            }
            _ if mode.error.is_none() && plain.error.is_some() => {
                pair.seen.differences.push(format!("{label}: {sql}: {:?}", plain.error));
            }
            Verdict::Refused(_) | Verdict::Same | Verdict::Different(_) => {}
        }
    }
    Ok(())
}
