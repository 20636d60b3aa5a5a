//! A write stores a quotient with more digits than a query returns, and may reject a division by zero.

use crate::{Host, Run, TypedValue};
use shardline_model::catalog::Column;
use shardline_programs::value::DataType;
use shardline_router::{
    procedure::{Digits, may_print_other_digits, with_digits},
    write_statement::{Insert, Sql},
};

const SELECT: &[u8] = b"SELECT ";

/// Even an integer needs the digits, or it would be rounded twice.
fn is_numeric(column: &Column) -> bool {
    let name = column.type_name();
    matches!(name, "decimal" | "float" | "double")
        || (name.ends_with("int") && !name.ends_with("point"))
}

impl<H: Host> Run<'_, H> {
    async fn digits_for(&mut self, column: &Column, sql: &[u8]) -> Digits {
        if is_numeric(column) {
            Digits::All
        } else if DataType::of(&column.column_type).is_string() && may_print_other_digits(sql) {
            Digits::StoredBy(self.host.conversion(column, self.ignores).await)
        } else {
            Digits::Printed
        }
    }

    /// Rewrites an expression so that a query returns the value that `column` would be assigned.
    pub(crate) async fn unrounded(&mut self, expression: Sql, column: &Column) -> Sql {
        let wanted = self.digits_for(column, &expression).await;
        let query = with_digits(&[SELECT, &expression].concat(), self.settings.mode, &[wanted]);
        query.and_then(|it| it.strip_prefix(SELECT).map(<[u8]>::to_vec)).unwrap_or(expression)
    }

    /// The same for the query of an INSERT .. SELECT.
    pub(crate) async fn unrounded_query(&mut self, insert: &Insert, query: &[u8]) -> Sql {
        let mut wanted = Vec::new();
        for at in &insert.columns {
            wanted.push(self.digits_for(&insert.table.columns[*at], query).await);
        }
        with_digits(query, self.settings.mode, &wanted).unwrap_or_else(|| query.to_vec())
    }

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
