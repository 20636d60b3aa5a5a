//! Anchored types: `TYPE OF table.column` and `ROW TYPE OF table`.

use crate::lexer::{Lexer, SqlMode, TokenKind};
use shardline_model::{
    catalog::{Catalog, Column},
    sql::quote_identifier,
};

/// Replaces the anchored types in a routine of `database` by the types that the columns have now.
pub fn with_declared_types(
    sql: &[u8],
    mode: SqlMode,
    database: &str,
    catalog: &Catalog,
) -> Vec<u8> {
    // This runs for each row of a trigger, so the usual text is not tokenized.
    let may_have = sql.windows(4).any(|word| word.eq_ignore_ascii_case(b"TYPE"))
        && sql
            .windows(3)
            .any(|it| it[0].is_ascii_whitespace() && it[1..].eq_ignore_ascii_case(b"OF"));
    let Some(Ok(tokens)) = may_have.then(|| Lexer::tokenize(sql, mode)) else {
        return sql.to_vec();
    };
    let (mut text, mut copied) = (Vec::new(), 0);
    for at in (1..tokens.len())
        .filter(|at| tokens.is_keyword(*at, "TYPE") && tokens.is_keyword(at + 1, "OF"))
    {
        let dots =
            (0..).take_while(|part| tokens.kind(at + 3 + 2 * part) == Some(TokenKind::Dot)).count();
        let mut names: Vec<_> =
            (0..=dots).filter_map(|part| tokens.identifier(at + 2 + 2 * part)).collect();
        let is_row = tokens.is_keyword(at - 1, "ROW");
        let column = if is_row { None } else { names.pop() };
        let table = names
            .pop()
            .and_then(|table| catalog.table(names.first().map_or(database, |it| it), &table));
        let field = |column: &Column| {
            format!("{} {}", quote_identifier(&column.name), column.variable_type())
        };
        let declared = table.and_then(|table| match &column {
            Some(name) => table.column(name).map(Column::variable_type),
            None => Some(format!(
                "({})",
                table
                    .columns
                    .iter()
                    .filter(|it| !it.invisible)
                    .map(field)
                    .collect::<Vec<_>>()
                    .join(", ")
            )),
        });
        if let (Some(declared), Some(first), Some(last)) =
            (declared, tokens.get(at), tokens.get(at + 2 + 2 * dots))
        {
            text.extend([&sql[copied..first.span.range().start], declared.as_bytes()].concat());
            copied = last.span.range().end;
        }
    }
    [&text, &sql[copied..]].concat()
}
