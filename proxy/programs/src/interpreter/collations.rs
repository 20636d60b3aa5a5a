//! Finds the collations of variables without a declared type: the operand of a CASE, and the fields of
//! a cursor's record. A result's metadata does not have them.

use super::Interpreter;
use crate::{Host, StepError, value::TypedValue};
use shardline_backend::TextResult;
use shardline_error::failure::Failure;
use shardline_model::sql::quote_identifier;

impl<H: Host> Interpreter<'_, H> {
    /// Gives a string the collation of its expression.
    pub(super) async fn with_collation(
        &mut self,
        value: TypedValue,
        expression: &[u8],
    ) -> Result<TypedValue, StepError> {
        if !value.is_text() {
            return Ok(value);
        }
        let collation = self.collation_of(expression).await.map_err(StepError::Ended)?;
        Ok(value.collated(collation.as_deref()))
    }

    /// Returns the collation of an expression, without evaluating it.
    pub async fn collation_of(&mut self, expression: &[u8]) -> Result<Option<String>, Failure> {
        let sql = [b"SELECT CAST(COLLATION(", expression, b"\n) AS BINARY) LIMIT 1"].concat();
        Ok(self.ask_collations(&sql).await?.pop().flatten())
    }

    /// Returns the collation of each string column of `result`, which is that of `query`.
    pub(super) async fn column_collations(
        &mut self,
        query: &[u8],
        result: &TextResult,
    ) -> Result<Vec<Option<String>>, StepError> {
        let (mut collations, mut computed) = (Vec::new(), Vec::new());
        for (at, column) in result.columns.iter().enumerate() {
            let first = result.rows.iter().find_map(|row| row[at].as_deref());
            let catalog = self.host.catalog();
            let is_text = TypedValue::of_result(column, first, Some(&catalog)).is_text();
            let known = TypedValue::column_collation(column, &catalog).filter(|_| is_text);
            collations.push(known.map(str::to_owned));
            if is_text && known.is_none() {
                computed.push((at, quote_identifier(&String::from_utf8_lossy(&column.name))));
            }
        }
        if computed.is_empty() {
            return Ok(collations);
        }

        let items = computed.iter().map(|(_, name)| format!("CAST(COLLATION(d.{name}) AS BINARY)"));
        let head = format!(
            "SELECT {} FROM (SELECT 1) AS one LEFT JOIN (SELECT * FROM (",
            Vec::from_iter(items).join(",")
        );
        let sql = [head.as_bytes(), query, b"\n) AS q LIMIT 0) AS d ON TRUE"].concat();
        let names = self.ask_collations(&sql).await.map_err(StepError::Ended)?;
        for ((at, _), name) in computed.into_iter().zip(names) {
            collations[at] = name;
        }
        Ok(collations)
    }

    /// Runs a query that reads no rows. It is empty if the server cannot prepare the query, as for a
    /// temporary table on another connection. Other errors are transient, and must not change a result.
    async fn ask_collations(&mut self, sql: &[u8]) -> Result<Vec<Option<String>>, Failure> {
        let row = match self.host.query_any_shard(sql).await {
            Ok(found) => found.rows.concat(),
            Err(Failure::Sql(error)) if error.state.starts_with(b"42") => Vec::new(),
            Err(failure) => return Err(failure),
        };
        Ok(row.into_iter().map(|name| String::from_utf8(name?.to_vec()).ok()).collect())
    }
}
