//! A write stores a quotient with more digits than a query returns, and may reject a division by zero.

use crate::{Host, Run, TypedValue};
use shardline_model::catalog::Column;
use shardline_router::{
    lexer::SqlMode,
    procedure::with_digits,
    write_statement::{Insert, Sql},
};

const SELECT: &[u8] = b"SELECT ";

/// Even an integer needs the digits, or it would be rounded twice.
fn is_numeric(column: &Column) -> bool {
    let name = column.type_name();
    matches!(name, "decimal" | "float" | "double")
        || (name.ends_with("int") && !name.ends_with("point"))
}

/// Rewrites an expression so that a query returns the value that `column` would be assigned.
pub(crate) fn unrounded(expression: Sql, column: &Column, mode: SqlMode) -> Sql {
    let query = with_digits(&[SELECT, &expression].concat(), mode, &[is_numeric(column)]);
    query.and_then(|it| it.strip_prefix(SELECT).map(<[u8]>::to_vec)).unwrap_or(expression)
}

/// The same for the query of an INSERT .. SELECT; `None` if that needs no change.
pub(crate) fn with_unrounded_query(insert: &Insert, mode: SqlMode) -> Option<Insert> {
    let query = insert.query.as_ref()?;
    let wanted =
        Vec::from_iter(insert.columns.iter().map(|at| is_numeric(&insert.table.columns[*at])));
    Some(Insert { query: Some(with_digits(query, mode, &wanted)?), ..insert.clone() })
}

impl<H: Host> Run<'_, H> {
    /// Runs a query for values that the write will store.
    pub(crate) async fn query_new_values(
        &mut self,
        sql: &[u8],
    ) -> Result<Vec<Vec<TypedValue>>, H::Failure> {
        let rows = self.host.query_exactly(sql).await?;
        if !self.ignores {
            self.host.check_strict_mode().await?;
        }
        Ok(rows)
    }
}
