//! Asks a server how it would run an ALTER TABLE. In place, it keeps values that a copy would convert.

use super::dry_run::{copy, in_own_schema, make_copy, not_found, run_ddl};
use crate::{DdlExecutor, retarget::retarget};
use shardline_error::failure::Failure;
use shardline_model::{catalog::Catalog, er, shadow::Algorithm};
use shardline_router::{
    lexer::{Lexer, SqlMode},
    plan::TableName,
};
use shardline_syntax::ddl::{AlterTable, splice};

/// The errors for an unsupported ALGORITHM, without and with a reason.
const NEEDS_COPY: [u16; 2] =
    [er::ALTER_OPERATION_NOT_SUPPORTED, er::ALTER_OPERATION_NOT_SUPPORTED_REASON];

/// Tries the statement, which keeps the table's name, in place on an empty copy.
pub(super) async fn of_server<E: DdlExecutor>(
    exec: &mut E,
    catalog: &Catalog,
    table: &TableName,
    sql: &[u8],
    asked: Option<&str>,
) -> Result<Algorithm, Failure> {
    let has = |name: &str, values: &[&str]| {
        exec.state()
            .variable(name)
            .is_some_and(|it| values.contains(&&*it.plain_text().to_uppercase()))
    };
    let prefers_copy =
        has("alter_algorithm", &["COPY", "1"]) || has("old_alter_table", &["ON", "COPY", "1"]);
    match asked {
        Some("COPY") => return Ok(Algorithm::Copy),
        Some("INPLACE" | "NOCOPY" | "INSTANT") => return Ok(Algorithm::InPlace),
        _ if prefers_copy => return Ok(Algorithm::Copy),
        _ => {}
    }

    let (shard, copy) = (super::prepare::first_shard(catalog)?, copy(exec, "cost"));
    let alter = retarget(sql, exec.mode(), &copy, None).and_then(|it| in_place(&it, exec.mode()));
    let alter = alter.ok_or_else(|| not_found("ALTER TABLE"))?;
    let notes = std::mem::take(exec.diagnostics());
    let tried = async |exec: &mut E| {
        make_copy(exec, shard, table, &copy, sql).await?;
        match run_ddl(exec, shard, &alter).await {
            Err(Failure::Sql(error)) if NEEDS_COPY.contains(&error.number) => Ok(Algorithm::Copy),
            ran => ran.map(|()| Algorithm::InPlace),
        }
    };
    let tried = in_own_schema(exec, "TABLE", shard, &[&copy], tried).await;
    *exec.diagnostics() = notes;
    tried
}

/// Returns the ALTER TABLE, CREATE INDEX or DROP INDEX with `ALGORITHM = INPLACE`.
fn in_place(sql: &[u8], mode: SqlMode) -> Option<Vec<u8>> {
    const CLAUSE: &str = " ALGORITHM = INPLACE";
    let (alter, tokens) = (AlterTable::parse(sql, mode)?, Lexer::tokenize(sql, mode).ok()?);
    if let Some(own) = alter.options().filter(|it| it.name == "ALGORITHM").last() {
        return Some(splice(sql, [(own.span.clone(), CLAUSE)]));
    }
    if tokens.is_keyword(0, "ALTER") {
        let separator = if alter.specs.is_empty() { " " } else { ", " };
        return Some(splice(
            sql,
            [(alter.specs_start..alter.specs_start, [CLAUSE, separator].concat())],
        ));
    }
    let last = (0..tokens.len()).rfind(|at| tokens.text(*at) != b";")?;
    let end = tokens.tokens[last].span.end as usize;
    Some(splice(sql, [(end..end, CLAUSE)]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_algorithm_is_added_or_replaced() {
        for (sql, expected) in [
            ("ALTER TABLE t FORCE", "ALTER TABLE t ALGORITHM = INPLACE, FORCE"),
            ("ALTER TABLE t FORCE, ALGORITHM DEFAULT", "ALTER TABLE t FORCE, ALGORITHM = INPLACE"),
            ("CREATE INDEX i ON t (a); -- x", "CREATE INDEX i ON t (a) ALGORITHM = INPLACE; -- x"),
        ] {
            let found =
                String::from_utf8(in_place(sql.as_bytes(), SqlMode::default()).unwrap()).unwrap();
            assert_eq!(Vec::from_iter(found.split_whitespace()).join(" "), expected);
        }
    }
}
