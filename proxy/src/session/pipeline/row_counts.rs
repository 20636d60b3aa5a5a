//! Parameters of LIMIT, OFFSET and FETCH. The grammar takes only digits there, but a server converts
//! a bound value of any type to an integer.

use shardline_model::key::Literal;
use shardline_router::lexer::{Lexer, SqlMode, TokenKind, Tokens};

/// Whether the token at `index` is a row count.
pub(crate) fn is_at(tokens: &Tokens<'_>, index: usize) -> bool {
    let is = |back: usize, word: &str| {
        index.checked_sub(back).is_some_and(|index| tokens.is_keyword(index, word))
    };
    let behind_comma =
        index.checked_sub(1).and_then(|before| tokens.kind(before)) == Some(TokenKind::Comma);
    is(1, "LIMIT") || is(1, "OFFSET") || is(2, "FETCH") || (behind_comma && is(3, "LIMIT"))
}

/// Returns the zero-based indexes of the parameters that are row counts.
pub(crate) fn parameters(sql: &[u8], mode: SqlMode) -> Box<[usize]> {
    let Ok(tokens) = Lexer::tokenize(sql, mode) else { return Box::default() };
    let all = (0..tokens.len()).filter(|index| tokens.kind(*index) == Some(TokenKind::Parameter));
    all.enumerate().filter(|(_, index)| is_at(&tokens, *index)).map(|(number, _)| number).collect()
}

/// Converts a bound value to the integer that a server would use.
pub(crate) fn convert(literal: &mut Literal<'_>) {
    let count = match &*literal {
        Literal::Text(text) => Some(of_text(text)),
        Literal::Bytes(bytes) => Some(of_text(&String::from_utf8_lossy(bytes))),
        Literal::Decimal(text) => of_number(text),
        Literal::Float(number) => Some(number.round_ties_even() as i128),
        Literal::Null | Literal::Integer(_) | Literal::Encoded(_) | Literal::Temporal(_) => None,
    };
    if let Some(count) = count {
        *literal = Literal::Integer(count);
    }
}

/// The integer at the start of a string; 0 if there is none.
pub(crate) fn of_text(text: &str) -> i128 {
    let text = text.trim_start();
    let sign = usize::from(text.starts_with(['-', '+']));
    let digits = text.bytes().skip(sign).take_while(u8::is_ascii_digit).count();
    text[..sign + digits].parse().unwrap_or(0)
}

/// A numeric literal, rounded: a DOUBLE half to even, a DECIMAL half away from zero.
pub(crate) fn of_number(text: &str) -> Option<i128> {
    text.parse().ok().or_else(|| {
        let number: f64 = text.parse().ok()?;
        let is_double = text.contains(['e', 'E']);
        Some(if is_double { number.round_ties_even() } else { number.round() } as i128)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_become_integers() {
        assert_eq!([" 12abc", "-3", "abc", "+"].map(of_text), [12, -3, 0, 0]);
        assert_eq!(["2.5", "2.5e0", "7", "x"].map(of_number), [Some(3), Some(2), Some(7), None]);
        let sql = b"SELECT ? FROM t WHERE a = ? LIMIT ?, ?";
        assert_eq!(*parameters(sql, SqlMode::default()), [2, 3]);
    }
}
