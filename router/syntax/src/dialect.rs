//! The MySQL and MariaDB dialect for sqlparser: the servers' operator precedence, and the prefix
//! and infix operators that sqlparser lacks. Only expressions are handled here; tokens that
//! sqlparser cannot handle are removed before parsing.

#[cfg(test)]
mod tests;

use sqlparser::{
    ast::{BinaryOperator, CastKind, DataType, Expr, Ident, UnaryOperator},
    dialect::{Dialect, MySqlDialect, Precedence},
    keywords::{self, Keyword},
    parser::{IsOptional, Parser, ParserError},
    tokenizer::Token,
};
use std::any::TypeId;

/// Binds tighter than every binary operator.
const UNARY: u8 = 60;
/// `:=` has the lowest precedence.
const ASSIGN: u8 = 2;

const RESERVED_FOR_TABLE_ALIAS: &[Keyword] =
    &[Keyword::USE, Keyword::IGNORE, Keyword::FORCE, Keyword::STRAIGHT_JOIN];

/// The dialect of the servers behind the proxy.
#[derive(Clone, Copy, Debug, Default)]
pub struct ServerDialect;

const MYSQL: MySqlDialect = MySqlDialect {};

impl Dialect for ServerDialect {
    fn dialect(&self) -> TypeId {
        TypeId::of::<MySqlDialect>()
    }

    fn is_identifier_start(&self, ch: char) -> bool {
        MYSQL.is_identifier_start(ch)
    }

    fn is_identifier_part(&self, ch: char) -> bool {
        MYSQL.is_identifier_part(ch)
    }

    fn is_delimited_identifier_start(&self, ch: char) -> bool {
        ch == '`'
    }

    /// From lowest to highest: `:=`, OR, XOR, AND, NOT, comparisons and IS, then LIKE, IN and
    /// BETWEEN (so `a = b LIKE c` is `a = (b LIKE c)`), then bitwise and arithmetic operators.
    fn prec_value(&self, prec: Precedence) -> u8 {
        match prec {
            Precedence::Or => 5,
            Precedence::Xor => 7,
            Precedence::And => 10,
            Precedence::UnaryNot => 15,
            Precedence::Is | Precedence::Eq => 20,
            Precedence::Like | Precedence::Between => 22,
            Precedence::Pipe => 25,
            Precedence::Ampersand => 26,
            Precedence::PlusMinus => 30,
            Precedence::MulDivModOp => 40,
            Precedence::Caret => 45,
            Precedence::AtTz => 46,
            Precedence::PgOther | Precedence::Colon | Precedence::DoubleColon => 50,
            Precedence::Period => 100,
        }
    }

    fn get_next_precedence(&self, parser: &Parser) -> Option<Result<u8, ParserError>> {
        match &parser.peek_token_ref().token {
            Token::Assignment => Some(Ok(ASSIGN)),
            Token::ShiftLeft | Token::ShiftRight => Some(Ok(27)),
            Token::StringConcat => Some(Ok(24)),
            _ => None,
        }
    }

    fn parse_prefix(&self, parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
        if parser.parse_keyword(Keyword::BINARY) {
            return Some(parser.parse_subexpr(UNARY).map(|expr| Expr::Cast {
                kind: CastKind::Cast,
                expr: Box::new(expr),
                data_type: DataType::Binary(None),
                format: None,
            }));
        }
        if parser.parse_keyword(Keyword::MATCH) {
            return Some(search(parser));
        }
        if is_value(parser) {
            return Some(parser.parse_value().map(Expr::Value));
        }
        if let Some(name) = plain_name(parser) {
            parser.advance_token();
            return Some(Ok(Expr::Identifier(name)));
        }
        if starts_set_operation(parser) {
            parser.advance_token();
            let query = parser.parse_query();
            return Some(
                query
                    .and_then(|it| parser.expect_token(&Token::RParen).map(|_| Expr::Subquery(it))),
            );
        }
        let op = match &parser.peek_token_ref().token {
            Token::ExclamationMark => UnaryOperator::BangNot,
            Token::Tilde => UnaryOperator::BitwiseNot,
            Token::Minus => UnaryOperator::Minus,
            Token::Plus => UnaryOperator::Plus,
            _ => return None,
        };
        parser.advance_token();
        Some(parser.parse_subexpr(UNARY).map(|expr| Expr::UnaryOp { op, expr: Box::new(expr) }))
    }

    fn parse_infix(
        &self,
        parser: &mut Parser,
        expr: &Expr,
        precedence: u8,
    ) -> Option<Result<Expr, ParserError>> {
        let binary = |op, right: Result<Expr, ParserError>| {
            right.map(|right| Expr::BinaryOp {
                left: Box::new(expr.clone()),
                op,
                right: Box::new(right),
            })
        };
        if parser.parse_keyword(Keyword::DIV) {
            let right = parser.parse_subexpr(precedence);
            return Some(binary(BinaryOperator::MyIntegerDivide, right));
        }
        if parser.consume_token(&Token::Assignment) {
            // Right-associative: `@a := @b := 1`.
            let right = parser.parse_subexpr(ASSIGN - 1);
            return Some(binary(BinaryOperator::Assignment, right));
        }
        None
    }

    fn is_table_factor_alias(&self, explicit: bool, kw: &Keyword, _parser: &mut Parser) -> bool {
        explicit
            || (!keywords::RESERVED_FOR_TABLE_ALIAS.contains(kw)
                && !RESERVED_FOR_TABLE_ALIAS.contains(kw))
    }

    /// `INSERT .. SELECT 1 ON DUPLICATE KEY ..`
    fn is_column_alias(&self, kw: &Keyword, _parser: &mut Parser) -> bool {
        *kw != Keyword::ON && !keywords::RESERVED_FOR_COLUMN_ALIAS.contains(kw)
    }

    fn require_interval_qualifier(&self) -> bool {
        true
    }

    fn supports_numeric_prefix(&self) -> bool {
        true
    }

    fn supports_bitwise_shift_operators(&self) -> bool {
        true
    }

    fn supports_limit_comma(&self) -> bool {
        true
    }

    fn supports_insert_set(&self) -> bool {
        true
    }

    fn supports_table_hints(&self) -> bool {
        true
    }

    fn supports_match_against(&self) -> bool {
        true
    }

    fn supports_update_order_by(&self) -> bool {
        true
    }

    fn supports_data_type_signed_suffix(&self) -> bool {
        true
    }

    fn supports_table_partitions(&self) -> bool {
        true
    }

    fn supports_singular_value_keyword(&self) -> bool {
        true
    }

    fn supports_alter_column_position(&self) -> bool {
        true
    }

    fn supports_cross_join_constraint(&self) -> bool {
        true
    }

    fn supports_binary_kw_as_cast(&self) -> bool {
        true
    }

    fn supports_group_by_with_modifier(&self) -> bool {
        true
    }
}

/// Parses what follows MATCH. sqlparser accepts only a literal after AGAINST; any other search
/// becomes an opaque operator applied to the search expression.
fn search(parser: &mut Parser) -> Result<Expr, ParserError> {
    if let Some(known) = parser.maybe_parse(|parser| parser.parse_match_against())? {
        return Ok(known);
    }
    parser.parse_parenthesized_qualified_column_list(IsOptional::Mandatory, false)?;
    parser.expect_keyword_is(Keyword::AGAINST)?;
    parser.expect_token(&Token::LParen)?;
    let keyed_columns = parser.parse_subexpr(ServerDialect.prec_value(Precedence::Between))?;
    while matches!(parser.peek_token_ref().token, Token::Word(_)) {
        parser.advance_token();
    }
    parser.expect_token(&Token::RParen)?;
    Ok(Expr::UnaryOp { op: UnaryOperator::BitwiseNot, expr: Box::new(keyed_columns) })
}

/// Fast path: whether a literal or parameter comes next. sqlparser would first try a type name and
/// format an error, which takes 20% of the time to parse a short statement.
fn is_value(parser: &Parser) -> bool {
    matches!(
        parser.peek_token_ref().token,
        Token::Number(..)
            | Token::SingleQuotedString(_)
            | Token::HexStringLiteral(_)
            | Token::Placeholder(_)
    )
}

/// Keywords that are common column names and neither start an expression nor name a type.
const PLAIN_KEYWORDS: &[Keyword] = &[
    Keyword::ACTION,
    Keyword::COMMENT,
    Keyword::DATA,
    Keyword::ID,
    Keyword::LEVEL,
    Keyword::NAME,
    Keyword::OWNER,
    Keyword::STATUS,
    Keyword::VALUE,
];

/// Fast path: returns the next identifier unless it is an expression keyword, function name or
/// introducer. sqlparser gives the same result, but only after trying a type name.
fn plain_name(parser: &Parser) -> Option<Ident> {
    let next = parser.peek_token_ref();
    let Token::Word(word) = &next.token else { return None };
    if word.keyword != Keyword::NoKeyword && !PLAIN_KEYWORDS.contains(&word.keyword) {
        return None;
    }
    match parser.peek_nth_token_ref(1).token {
        Token::LParen | Token::SingleQuotedString(_) | Token::HexStringLiteral(_) => None,
        _ => Some(Ident {
            value: word.value.clone(),
            quote_style: word.quote_style,
            span: next.span,
        }),
    }
}

/// Whether `((SELECT ..) UNION ..` follows, which sqlparser takes for a nested expression.
fn starts_set_operation(parser: &Parser) -> bool {
    let is = |token: Option<&Token>, words: &[Keyword]| matches!(token, Some(Token::Word(word)) if words.contains(&word.keyword));
    let mut tokens = (parser.index()..)
        .map(|at| &parser.token_at(at).token)
        .filter(|it| !matches!(it, Token::Whitespace(_)))
        .take_while(|it| **it != Token::EOF);
    if !tokens.by_ref().take(2).all(|it| *it == Token::LParen)
        || !is(tokens.next(), &[Keyword::SELECT])
    {
        return false;
    }

    let mut depth = 1;
    while depth > 0
        && let Some(token) = tokens.next()
    {
        depth += i32::from(*token == Token::LParen) - i32::from(*token == Token::RParen);
    }
    is(tokens.next(), &[Keyword::UNION, Keyword::EXCEPT, Keyword::INTERSECT])
}
