//! Parses the clauses of LOAD DATA, from left to right.

use crate::{
    lexer::{
        TokenKind,
        literal::{LiteralKind, LiteralSpan},
    },
    load::Format,
    parse::Pieces,
    plan::Refusal,
};
use shardline_model::{er, key::Literal};
use std::ops::Range;

/// The destination of a field: a column or a user variable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FieldTarget {
    Column(String),
    Variable,
}

/// The parsed clauses of LOAD DATA.
#[derive(Debug, Default)]
pub(super) struct Clauses {
    pub(super) database: Option<String>,
    pub(super) table: String,
    pub(super) file: Vec<u8>,
    pub(super) charset: Option<String>,
    pub(super) format: Format,
    /// The token range and count of `IGNORE n LINES`.
    pub(super) skipped: Option<(Range<usize>, u64)>,
    /// The column list and its token range, including the parentheses.
    pub(super) list: Option<(Range<usize>, Vec<FieldTarget>)>,
    /// Token index at which the column list starts, or would start.
    pub(super) list_at: usize,
    /// The columns assigned by SET.
    pub(super) assigned: Vec<String>,
    /// Whether REPLACE is specified.
    pub(super) replaces: bool,
}

/// Parses the clauses of a LOAD statement.
///
/// # Errors
/// The syntax is invalid, or the statement uses an unsupported option.
pub(super) fn read(pieces: &Pieces<'_>) -> Result<Clauses, Refusal> {
    Reader { pieces, index: 0 }.clauses()
}

struct Reader<'p, 'a> {
    pieces: &'p Pieces<'a>,
    index: usize,
}

impl Reader<'_, '_> {
    fn clauses(mut self) -> Result<Clauses, Refusal> {
        let mut clauses = Clauses::default();
        if !self.accept(&["LOAD", "DATA"]) {
            return Err(Refusal::not_supported(
                "LOAD DATA is the only supported LOAD statement",
                "use LOAD DATA LOCAL INFILE",
            ));
        }
        let _ = self.accept(&["LOW_PRIORITY"]) || self.accept(&["CONCURRENT"]);
        if !self.accept(&["LOCAL"]) {
            return Err(Refusal::not_supported(
                "LOAD DATA INFILE without LOCAL would read a file on a shard's host",
                "use LOAD DATA LOCAL INFILE to read the file from the client",
            ));
        }
        self.expect(&["INFILE"])?;
        clauses.file = self.literal()?;
        clauses.replaces = self.accept(&["REPLACE"]);
        self.accept(&["IGNORE"]);
        self.expect(&["INTO", "TABLE"])?;
        clauses.table = self.name()?;
        if self.pieces.is(self.index, TokenKind::Dot) {
            self.index += 1;
            clauses.database = Some(std::mem::replace(&mut clauses.table, self.name()?));
        }
        if self.pieces.is_word(self.index, "PARTITION") {
            self.index = self.pieces.after_parenthesis(self.index + 1);
        }
        if self.accept(&["CHARACTER", "SET"]) || self.accept(&["CHARSET"]) {
            clauses.charset = Some(match self.pieces.is(self.index, TokenKind::String) {
                true => String::from_utf8_lossy(&self.literal()?).into_owned(),
                false => self.name()?,
            });
        }
        self.format(&mut clauses.format)?;
        if self.pieces.is_word(self.index, "IGNORE") {
            let start = self.index;
            self.index += 1;
            let lines = std::str::from_utf8(self.pieces.text(self.index)).ok();
            let lines =
                lines.and_then(|lines| lines.parse().ok()).ok_or_else(|| self.unexpected())?;
            self.index += 1;
            if !self.accept(&["LINES"]) && !self.accept(&["ROWS"]) {
                return Err(self.unexpected());
            }
            clauses.skipped = Some((start..self.index, lines));
        }
        clauses.list_at = self.index;
        if self.pieces.is(self.index, TokenKind::LeftParen) {
            let end = self.pieces.after_parenthesis(self.index);
            let items = self.pieces.split_commas(self.index + 1..end - 1).into_iter();
            let items = items.map(|item| self.item(item)).collect::<Result<Vec<_>, _>>()?;
            clauses.list = Some((self.index..end, items));
            self.index = end;
        }
        if self.accept(&["SET"]) {
            for assignment in self.pieces.split_commas(self.index..self.pieces.len()) {
                let mut places = assignment.clone();
                let equal = places.find(|i| {
                    matches!(self.pieces.kind(*i), Some(TokenKind::Equal | TokenKind::Assign))
                });
                let name = equal.and_then(|equal| self.pieces.identifier(equal.checked_sub(1)?));
                let name = name.ok_or_else(|| self.unexpected())?;
                clauses.assigned.push(name.into_owned());
            }
            self.index = self.pieces.len();
        }
        if self.index < self.pieces.len() {
            return Err(self.unexpected());
        }
        check(&clauses.format)?;
        Ok(clauses)
    }

    fn item(&self, place: Range<usize>) -> Result<FieldTarget, Refusal> {
        if self.pieces.is(place.start, TokenKind::UserVariable) && place.len() == 1 {
            return Ok(FieldTarget::Variable);
        }
        // A name may be qualified; its last part is the column name.
        let name = place.end.checked_sub(1).and_then(|last| self.pieces.identifier(last));
        let name = name.filter(|_| !place.is_empty()).ok_or_else(|| self.unexpected())?;
        Ok(FieldTarget::Column(name.into_owned()))
    }

    /// Parses the FIELDS and LINES clauses.
    fn format(&mut self, format: &mut Format) -> Result<(), Refusal> {
        if self.pieces.mode.no_backslash_escapes {
            format.escape = None;
        }
        if self.accept(&["FIELDS"]) || self.accept(&["COLUMNS"]) {
            loop {
                if self.accept(&["TERMINATED", "BY"]) {
                    format.fields_end = self.literal()?;
                } else if self.accept(&["OPTIONALLY", "ENCLOSED", "BY"])
                    || self.accept(&["ENCLOSED", "BY"])
                {
                    format.quote = self.byte()?;
                } else if self.accept(&["ESCAPED", "BY"]) {
                    format.escape = self.byte()?;
                } else {
                    break;
                }
            }
        }
        if self.accept(&["LINES"]) {
            loop {
                if self.accept(&["TERMINATED", "BY"]) {
                    format.lines_end = self.literal()?;
                } else if self.accept(&["STARTING", "BY"]) {
                    format.lines_start = self.literal()?;
                } else {
                    break;
                }
            }
        }
        Ok(())
    }

    fn accept(&mut self, words: &[&str]) -> bool {
        let accepted = self.pieces.are_words(self.index, words);
        self.index += if accepted { words.len() } else { 0 };
        accepted
    }

    fn expect(&mut self, words: &[&str]) -> Result<(), Refusal> {
        if self.accept(words) { Ok(()) } else { Err(self.unexpected()) }
    }

    fn name(&mut self) -> Result<String, Refusal> {
        let name = self.pieces.identifier(self.index).ok_or_else(|| self.unexpected())?;
        self.index += 1;
        Ok(name.into_owned())
    }

    /// Parses a string, hexadecimal or bit literal into bytes.
    fn literal(&mut self) -> Result<Vec<u8>, Refusal> {
        let piece = self.pieces.get(self.index).ok_or_else(|| self.unexpected())?;
        let kind = match piece.kind {
            TokenKind::String => LiteralKind::String,
            TokenKind::Hex => LiteralKind::Hex,
            TokenKind::Bit => LiteralKind::Bit,
            _ => return Err(self.unexpected()),
        };
        let literal = LiteralSpan { span: piece.span, kind, token: 0 };
        let bytes = match literal.value(self.pieces.sql, self.pieces.mode) {
            Some(Literal::Text(text)) => text.into_owned().into_bytes(),
            Some(Literal::Encoded(bytes) | Literal::Bytes(bytes)) => bytes.into_owned(),
            _ => return Err(self.unexpected()),
        };
        self.index += 1;
        Ok(bytes)
    }

    /// Parses a one-byte literal; `None` if it is empty.
    fn byte(&mut self) -> Result<Option<u8>, Refusal> {
        match self.literal()?.as_slice() {
            [] => Ok(None),
            [byte] => Ok(Some(*byte)),
            _ => Err(wrong_separator("ENCLOSED BY and ESCAPED BY take one character")),
        }
    }

    fn unexpected(&self) -> Refusal {
        let rest = self.pieces.sql.get(self.pieces.start_of(self.index)..).unwrap_or_default();
        let near = String::from_utf8_lossy(&rest[..rest.len().min(40)]).into_owned();
        Refusal::syntax(
            format!("syntax error in LOAD DATA near '{near}'"),
            "LOAD DATA LOCAL INFILE 'file' INTO TABLE t FIELDS TERMINATED BY ',' LINES TERMINATED BY '\\n' (columns)",
        )
    }
}

fn wrong_separator(reason: &str) -> Refusal {
    Refusal::new(
        er::WRONG_FIELD_TERMINATORS,
        format!("Field separator argument is not what is expected: {reason}"),
        "FIELDS TERMINATED BY ',' ENCLOSED BY '\"' LINES TERMINATED BY '\\n'",
    )
}

/// Checks that the proxy can split the file into lines and fields before a server reads it.
fn check(format: &Format) -> Result<(), Refusal> {
    let refuse = |reason| {
        Err(Refusal::not_supported(reason, "use distinct, non-empty field and line terminators"))
    };
    if format.fields_end.is_empty() {
        return refuse("fixed-width fields are not supported");
    }
    if format.lines_end.is_empty() || format.lines_end == format.fields_end {
        return refuse("the line terminator is empty or equals the field terminator");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lexer::{Lexer, SqlMode};

    fn clauses(sql: &str) -> Result<Clauses, Refusal> {
        let tokens = Lexer::tokenize(sql.as_bytes(), SqlMode::default()).unwrap();
        read(&Pieces::from_tokens(&tokens))
    }

    #[test]
    fn clauses_come_in_the_servers_order() {
        let read = clauses(
            "LOAD DATA LOCAL INFILE '/a\\'b' IGNORE INTO TABLE `d`.t CHARACTER SET utf8mb4 \
             FIELDS TERMINATED BY ';' OPTIONALLY ENCLOSED BY '\"' ESCAPED BY '' \
             LINES TERMINATED BY 0x0D0A IGNORE 2 LINES (a, @b, `c`) SET d = @b + 1, e = f(1, 2)",
        )
        .unwrap();
        assert_eq!((read.database.as_deref(), read.table.as_str()), (Some("d"), "t"));
        assert_eq!(
            (read.file.as_slice(), read.charset.as_deref()),
            (&b"/a'b"[..], Some("utf8mb4"))
        );
        let format = Format {
            fields_end: b";".to_vec(),
            quote: Some(b'"'),
            escape: None,
            lines_end: b"\r\n".to_vec(),
            ..Format::default()
        };
        assert_eq!((read.format, read.skipped.unwrap().1), (format, 2));
        let items = [
            FieldTarget::Column("a".into()),
            FieldTarget::Variable,
            FieldTarget::Column("c".into()),
        ];
        assert_eq!(read.list.unwrap().1, items);
        assert_eq!(read.assigned, ["d", "e"]);
    }

    #[test]
    fn what_cannot_be_cut_into_lines_is_refused() {
        for (sql, code) in [
            ("LOAD DATA INFILE 'f' INTO TABLE t", 1235),
            ("LOAD XML LOCAL INFILE 'f' INTO TABLE t", 1235),
            ("LOAD DATA LOCAL INFILE 'f' INTO TABLE t FIELDS TERMINATED BY ''", 1235),
            ("LOAD DATA LOCAL INFILE 'f' INTO TABLE t LINES TERMINATED BY ''", 1235),
            ("LOAD DATA LOCAL INFILE 'f' INTO TABLE t FIELDS ENCLOSED BY 'ab'", 1083),
            ("LOAD DATA LOCAL INFILE f INTO TABLE t", 1064),
            ("LOAD DATA LOCAL INFILE 'f' INTO TABLE t IGNORE x LINES", 1064),
            ("LOAD DATA LOCAL INFILE 'f' INTO TABLE t (a) b", 1064),
        ] {
            assert_eq!(clauses(sql).unwrap_err().code, code, "{sql}");
        }
    }
}
