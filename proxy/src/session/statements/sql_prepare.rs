//! SQL-level PREPARE and EXECUTE. EXECUTE substitutes its arguments into the statement's text.

use crate::{
    execute::Position,
    session::{
        Session, pipeline::row_counts, prepared::TextSyntax, prepared_context::PreparedContext,
    },
};
use bytes::Bytes;
use shardline_error::{SqlError, failure::Failure};
use shardline_programs::interpreter::{Cell, as_query};
use shardline_results::answer::Protocol;
use shardline_router::{
    coercible::{self, charset_of},
    lexer::{Lexer, SqlMode, TokenKind},
    naming,
    plan::{Argument, PreparedText, Refusal},
};

impl Session {
    /// `PREPARE name FROM text`. As on a server, an existing statement of that name is deallocated
    /// even if the new text fails to prepare.
    pub(super) async fn prepare_text(
        &mut self,
        name: String,
        text: PreparedText,
    ) -> Result<(), Failure> {
        self.statements.remove_named(&name);
        let text = self.text_of(text).await?;
        if starts_with_prepared_verb(&text, self.exec.mode()) {
            return Err(SqlError::not_preparable().into());
        }
        let parameters = self.describe_statement(&text, Protocol::Text).await?.parameters.len();
        self.statements.insert_named(
            name,
            Bytes::from(text),
            parameters,
            TextSyntax::of(&self.exec),
            PreparedContext::of(&self.exec),
        )?;
        Ok(())
    }

    /// `EXECUTE IMMEDIATE text USING ..`.
    pub(super) async fn execute_immediate(
        &mut self,
        text: PreparedText,
        arguments: &[Argument],
        position: Position,
    ) -> Result<(), Failure> {
        let text = self.text_of(text).await?;
        if starts_with_prepared_verb(&text, self.exec.mode()) {
            return Err(SqlError::not_preparable().into());
        }
        let tokens = Lexer::tokenize(&text, self.exec.mode());
        let tokens = tokens.map_err(|error| SqlError::refused(&error.into()))?;
        let parameters = tokens.iter().filter(|token| token.kind == TokenKind::Parameter).count();
        drop(tokens);
        self.execute_with(&text, parameters, arguments, position).await
    }

    async fn text_of(&mut self, text: PreparedText) -> Result<Vec<u8>, Failure> {
        let expression = match text {
            PreparedText::Literal(text) => return Ok(text.into_bytes()),
            PreparedText::Variable(variable) => return Ok(self.variable_text(&variable)?),
            PreparedText::Expression(expression) => expression,
        };
        let value = self.value_of_expression(&expression).await?.value;
        let text = value.map(|value| value.to_vec()).unwrap_or_else(|| b"NULL".to_vec());
        Ok(self.in_client_characters(text, &expression)?)
    }

    async fn value_of_expression(&mut self, expression: &str) -> Result<Cell, Failure> {
        let sql = as_query(expression.as_bytes(), self.exec.mode());
        Box::pin(self.cell(&sql)).await.map_err(Failure::from)
    }

    /// `EXECUTE name USING ..`.
    pub(super) async fn execute_text(
        &mut self,
        name: &str,
        arguments: &[Argument],
        position: Position,
    ) -> Result<(), Failure> {
        let prepared = self.statements.named(name, TextSyntax::of(&self.exec))?;
        let (sql, parameters, context) =
            (prepared.sql.clone(), prepared.parameters, prepared.context.clone());
        let outer = context.enter(&mut self.exec, &sql);
        let done = self.execute_with(&sql, parameters, arguments, position).await;
        outer.leave(&mut self.exec);
        done
    }

    async fn execute_with(
        &mut self,
        sql: &[u8],
        parameters: usize,
        arguments: &[Argument],
        position: Position,
    ) -> Result<(), Failure> {
        if arguments.len() != parameters {
            return Err(SqlError::wrong_arguments("EXECUTE").into());
        }
        let (mode, database) = (self.exec.mode(), self.exec.state().database());
        let uncoerced = match arguments {
            [] => Vec::new(),
            _ => coercible::uncoerced_parameters(sql, mode, database, &self.exec.catalog()),
        };
        let mut values = Vec::with_capacity(arguments.len());
        for (number, argument) in arguments.iter().enumerate() {
            values.push(self.parameter(argument, uncoerced.contains(&number)).await?);
        }
        let sql = with_values(sql, mode, &values)?;
        Box::pin(self.interpreter().prepare_collations(&sql)).await;
        Box::pin(self.text(&sql, position)).await
    }

    /// Returns the SQL for an argument. If no column gives a string its collation, it has the
    /// connection's; on MariaDB it keeps its own if that has the same character set.
    async fn parameter(
        &mut self,
        argument: &Argument,
        is_uncoerced: bool,
    ) -> Result<Vec<u8>, Failure> {
        let (mode, mut own) = (self.exec.mode(), None);
        let literal = match argument {
            Argument::Literal(text) => return Ok(text.clone().into_bytes()),
            Argument::Variable(name) => {
                let literal = self.exec.state().user_variable(&name.to_lowercase());
                let literal = literal.map_or("NULL", |it| it.as_str());
                own = literal.rsplit_once(" COLLATE ").map(|(_, name)| name.to_owned());
                literal.to_owned()
            }
            Argument::Expression(text) => {
                let query = as_query(text.as_bytes(), mode);
                let value = Box::pin(self.interpreter().exact_value(&query)).await?;
                if is_uncoerced && mode.is_mariadb() && value.is_text() {
                    own = Box::pin(self.interpreter().collation_of(text.as_bytes())).await?;
                }
                value.collated(None).user_variable().as_str().to_owned()
            }
        };
        let (literal, connection) = (as_parameter(&literal), self.exec.state().names().collation());
        let own = own.filter(|it| mode.is_mariadb() && charset_of(it) == charset_of(connection));
        let collation = own.as_deref().unwrap_or(connection);
        let is_text = is_uncoerced && !literal.starts_with("_binary");
        let collated = is_text
            .then(|| coercible::with_collation(literal.as_bytes(), collation, connection, mode));
        Ok(collated.flatten().unwrap_or_else(|| literal.into()))
    }

    fn variable_text(&self, name: &str) -> Result<Vec<u8>, SqlError> {
        let literal = self.exec.state().user_variable(&name.to_lowercase());
        let text = literal.and_then(|literal| {
            let tokens = Lexer::tokenize(literal.as_str().as_bytes(), self.exec.mode()).ok()?;
            let hex = tokens.iter().find(|token| token.kind == TokenKind::Hex)?;
            let digits = hex.span.of(literal.as_str().as_bytes());
            unhex(digits.strip_prefix(b"x'")?.strip_suffix(b"'")?)
        });
        let text = text.ok_or_else(|| {
            SqlError::refused(&Refusal::syntax(
                format!("user variable '@{name}' does not contain a string to prepare"),
                "SET it to the text of an SQL statement",
            ))
        })?;
        self.in_client_characters(text, &format!("@{name}"))
    }

    /// Rejects non-ASCII `text`, which is UTF-8, if servers would read it in another charset.
    fn in_client_characters(&self, text: Vec<u8>, from: &str) -> Result<Vec<u8>, SqlError> {
        if text.is_ascii() || self.exec.state().names().client().starts_with("utf8") {
            return Ok(text);
        }
        Err(SqlError::refused(&Refusal::not_supported(
            format!(
                "{from} contains non-ASCII characters, but the client character set is {}",
                self.exec.state().names().client()
            ),
            "SET NAMES utf8mb4, or pass the SQL text to PREPARE as a literal",
        )))
    }
}

/// Reduces a value to a bare literal, which is coercible like a parameter and usable for routing.
fn as_parameter(literal: &str) -> &str {
    let text = literal.strip_prefix("CONVERT(").unwrap_or(literal);
    let end = text.find(" USING ").or_else(|| text.find(" COLLATE "));
    end.filter(|_| text.starts_with("_utf8mb4 ")).map_or(literal, |end| &text[..end])
}

fn unhex(digits: &[u8]) -> Option<Vec<u8>> {
    let digit = |digit: u8| char::from(digit).to_digit(16).and_then(|d| u8::try_from(d).ok());
    digits.chunks(2).map(|pair| Some(digit(pair[0])? << 4 | digit(*pair.get(1)?)?)).collect()
}

fn starts_with_prepared_verb(sql: &[u8], mode: SqlMode) -> bool {
    Lexer::tokenize(sql, mode)
        .is_ok_and(|tokens| tokens.is_any_keyword(0, &["PREPARE", "EXECUTE", "DEALLOCATE"]))
}

/// Replaces the parameter markers with `values`, in order.
pub(crate) fn with_values(
    sql: &[u8],
    mode: SqlMode,
    values: &[impl AsRef<[u8]>],
) -> Result<Vec<u8>, SqlError> {
    let unreadable = |error: shardline_router::lexer::LexError| SqlError::refused(&error.into());
    let tokens = Lexer::tokenize(sql, mode).map_err(unreadable)?;
    let is_parameter = |index: &usize| tokens.kind(*index) == Some(TokenKind::Parameter);
    let mut edits = Vec::with_capacity(values.len());
    for (index, value) in (0..tokens.len()).filter(is_parameter).zip(values) {
        let value = value.as_ref();
        let count = row_counts::is_at(&tokens, index).then(|| count_of(value)).flatten();
        if count.is_some_and(|count| count < 0) {
            return Err(SqlError::wrong_arguments("EXECUTE"));
        }
        edits.push((
            tokens[index].span.range(),
            count.map_or_else(|| value.to_vec(), |count| count.to_string().into_bytes()),
        ));
    }
    Ok(naming::replace_keeping_names(sql, mode, edits))
}

/// Converts an SQL literal to a row count.
fn count_of(value: &[u8]) -> Option<i128> {
    let value = std::str::from_utf8(value).ok()?;
    if let Some(number) = value.strip_prefix("CAST(") {
        return number.strip_suffix(" AS UNSIGNED)")?.parse().ok();
    }
    if let Some(text) = value.strip_prefix('\'') {
        return Some(row_counts::of_text(text));
    }
    let Some(hex) = value.strip_prefix("_utf8mb4 x'") else { return row_counts::of_number(value) };
    let text = unhex(hex.split('\'').next()?.as_bytes())?;
    Some(row_counts::of_text(&String::from_utf8_lossy(&text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_stand_in_place_of_parameters() {
        let sql = b"SELECT '?', a FROM t /* ? */ WHERE id=? AND b IN(?,?)";
        let limited = b"SELECT a FROM t LIMIT ?, ?";
        let values = ["_utf8mb4 x'313061'", "CAST(7 AS UNSIGNED)"];
        let text = with_values(limited, SqlMode::default(), &values).unwrap();
        assert_eq!(String::from_utf8(text).unwrap(), "SELECT a FROM t LIMIT  10 ,  7 ");
        let text = with_values(sql, SqlMode::default(), &["1", "NULL", "x'41'"]).unwrap();
        let expected = "SELECT '?', a FROM t /* ? */ WHERE id= 1  AND b IN( NULL , x'41' )";
        assert_eq!(String::from_utf8(text).unwrap(), expected);
    }

    #[test]
    fn hex_is_read_back() {
        assert_eq!(unhex(b"53454c"), Some(b"SEL".to_vec()));
        assert_eq!(unhex(b"5"), None);
        assert_eq!(unhex(b"5g"), None);
    }
}
