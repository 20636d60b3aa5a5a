//! Splits a LOAD DATA file into lines and fields as a server does. Input may arrive in any chunks.

use std::{borrow::Cow, ops::Range};

/// A file's format: the FIELDS and LINES options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Format {
    /// FIELDS TERMINATED BY; never empty.
    pub fields_end: Vec<u8>,
    /// FIELDS ENCLOSED BY.
    pub quote: Option<u8>,
    /// FIELDS ESCAPED BY.
    pub escape: Option<u8>,
    /// LINES STARTING BY; anything before it is skipped.
    pub lines_start: Vec<u8>,
    /// LINES TERMINATED BY; never empty, and not the same as `fields_end`.
    pub lines_end: Vec<u8>,
    /// Number of fields to read. The rest of a line ends at the next `lines_end`, even in quotes.
    pub fields: usize,
}

impl Default for Format {
    fn default() -> Self {
        Self {
            fields_end: b"\t".to_vec(),
            quote: None,
            escape: Some(b'\\'),
            lines_start: Vec::new(),
            lines_end: b"\n".to_vec(),
            fields: 0,
        }
    }
}

/// Incremental line splitter for a file that is being received.
#[derive(Debug)]
pub struct LineSplitter {
    format: Format,
    bytes: Vec<u8>,
    /// Offset in `bytes` of the first unconsumed byte.
    taken: usize,
    /// The end of the file has been received.
    whole: bool,
    /// Number of lines still to skip.
    skipped: u64,
    /// Number of lines to skip in all.
    ignored: u64,
    /// Number of lines returned so far.
    number: u64,
    fields: Vec<Field>,
}

/// One line, including its prefix and terminator.
#[derive(Clone, Copy, Debug)]
pub struct Line<'a> {
    /// One-based row number, as in a server's messages: skipped lines do not count.
    pub number: u64,
    /// One-based line number in the file.
    pub number_in_file: u64,
    format: &'a Format,
    bytes: &'a [u8],
    fields: &'a [Field],
}

/// A field's byte range in its line, including quotes.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Field {
    place: Range<usize>,
    quoted: Quoted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Quoted {
    No,
    /// The file ended before the closing quote, so the opening quote is part of the value.
    Half,
    Yes,
}

/// What ended a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Field,
    Line,
    File,
}

/// More input is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct NeedMoreInput;

impl LineSplitter {
    /// Creates a splitter that skips the first `skipped` lines.
    pub fn new(format: Format, skipped: u64) -> Self {
        Self {
            format,
            bytes: Vec::new(),
            taken: 0,
            whole: false,
            skipped,
            ignored: skipped,
            number: 0,
            fields: Vec::new(),
        }
    }

    /// Appends the next chunk of the file.
    pub fn add(&mut self, bytes: &[u8]) {
        self.bytes.drain(..self.taken);
        self.taken = 0;
        self.bytes.extend_from_slice(bytes);
    }

    /// Marks the end of the file.
    pub fn end(&mut self) {
        self.whole = true;
    }

    /// Number of buffered bytes not yet returned as a line.
    pub fn waiting(&self) -> usize {
        self.bytes.len() - self.taken
    }

    /// Number of lines returned so far.
    pub fn taken(&self) -> u64 {
        self.number
    }

    /// Returns the next line; None if it is still incomplete or the file has ended.
    pub fn next_line(&mut self) -> Option<Line<'_>> {
        while self.skipped > 0 {
            let mut scan = self.scan();
            if scan.rest().is_err() {
                return None;
            }
            self.taken += scan.at;
            self.skipped -= 1;
        }
        let mut fields = std::mem::take(&mut self.fields);
        fields.clear();
        let mut scan = self.scan();
        let found = scan.line(&mut fields);
        let end = scan.at;
        self.fields = fields;
        let start = match found {
            Ok(Some(start)) => start,
            Ok(None) => {
                // The remainder contains no line prefix.
                self.taken = self.bytes.len();
                return None;
            }
            Err(NeedMoreInput) => return None,
        };
        let line = self.taken + start..self.taken + end;
        self.taken = line.end;
        self.number += 1;
        Some(Line {
            number: self.number,
            number_in_file: self.number.saturating_add(self.ignored),
            format: &self.format,
            bytes: &self.bytes[line],
            fields: &self.fields,
        })
    }

    fn scan(&self) -> Scan<'_> {
        Scan { format: &self.format, bytes: &self.bytes[self.taken..], whole: self.whole, at: 0 }
    }
}

/// A scan position within the unconsumed bytes.
struct Scan<'a> {
    format: &'a Format,
    bytes: &'a [u8],
    whole: bool,
    at: usize,
}

impl Scan<'_> {
    /// Scans one line and returns its start, to which `fields` are relative; None at end of file.
    fn line(&mut self, fields: &mut Vec<Field>) -> Result<Option<usize>, NeedMoreInput> {
        let Some(start) = self.start()? else { return Ok(None) };
        loop {
            if self.at == self.bytes.len() {
                // A separator at the end of the file does not start a field.
                return match (self.whole, fields.is_empty()) {
                    (false, _) => Err(NeedMoreInput),
                    (true, true) => Ok(None),
                    (true, false) => Ok(Some(start)),
                };
            }
            let (field, end) = self.field()?;
            let place = field.place.start - start..field.place.end - start;
            fields.push(Field { place, ..field });
            if end != End::Field {
                return Ok(Some(start));
            }
            if fields.len() >= self.format.fields {
                self.rest()?;
                return Ok(Some(start));
            }
        }
    }

    /// Skips past the next `lines_start` and returns its offset.
    fn start(&mut self) -> Result<Option<usize>, NeedMoreInput> {
        let wanted = &self.format.lines_start;
        if wanted.is_empty() {
            return Ok(Some(self.at));
        }
        match memchr::memmem::find(&self.bytes[self.at..], wanted) {
            Some(before) => {
                let start = self.at + before;
                self.at = start + wanted.len();
                Ok(Some(start))
            }
            None if self.whole => Ok(None),
            None => Err(NeedMoreInput),
        }
    }

    fn field(&mut self) -> Result<(Field, End), NeedMoreInput> {
        let start = self.at;
        let format = self.format;
        let is_quoted = format.quote.is_some() && self.bytes.get(start).copied() == format.quote;
        self.at += usize::from(is_quoted);
        let open = if is_quoted { Quoted::Half } else { Quoted::No };
        loop {
            let Some(&byte) = self.bytes.get(self.at) else {
                return self.ended(Field { place: start..self.at, quoted: open });
            };
            if Some(byte) == format.escape {
                match self.bytes.get(self.at + 1) {
                    None => {
                        self.at += 1;
                        return self.ended(Field { place: start..self.at, quoted: open });
                    }
                    Some(&next) if format.escape != format.quote || next == byte => {
                        self.at += 2;
                        continue;
                    }
                    // A quote that does not act as an escape.
                    Some(_) => {}
                }
            }
            if !is_quoted {
                for (word, end) in
                    [(&format.lines_end, End::Line), (&format.fields_end, End::Field)]
                {
                    if byte == word[0] && self.is(self.at, word)? {
                        let field = Field { place: start..self.at, quoted: Quoted::No };
                        self.at += word.len();
                        return Ok((field, end));
                    }
                }
            } else if Some(byte) == format.quote {
                let next = self.at + 1;
                let field = Field { place: start..next, quoted: Quoted::Yes };
                match self.bytes.get(next) {
                    None if self.whole => {
                        self.at = next;
                        return Ok((field, End::File));
                    }
                    None => return Err(NeedMoreInput),
                    Some(&doubled) if doubled == byte => {
                        self.at += 2;
                        continue;
                    }
                    Some(_) => {}
                }
                for (word, end) in
                    [(&format.lines_end, End::Line), (&format.fields_end, End::Field)]
                {
                    if self.is(next, word)? {
                        self.at = next + word.len();
                        return Ok((field, end));
                    }
                }
            }
            self.at += 1;
        }
    }

    fn ended(&self, field: Field) -> Result<(Field, End), NeedMoreInput> {
        if self.whole { Ok((field, End::File)) } else { Err(NeedMoreInput) }
    }

    /// Whether `word` occurs at offset `at`.
    fn is(&self, at: usize, word: &[u8]) -> Result<bool, NeedMoreInput> {
        let there = &self.bytes[at..];
        if there.len() < word.len() && !self.whole && word.starts_with(there) {
            return Err(NeedMoreInput);
        }
        Ok(there.starts_with(word))
    }

    /// Skips the rest of the line, including its terminator.
    fn rest(&mut self) -> Result<(), NeedMoreInput> {
        let word = &self.format.lines_end;
        while let Some(&byte) = self.bytes.get(self.at) {
            if Some(byte) == self.format.escape {
                self.at += 2;
            } else if byte == word[0] && self.is(self.at, word)? {
                self.at += word.len();
                return Ok(());
            } else {
                self.at += 1;
            }
        }
        self.at = self.bytes.len();
        if self.whole { Ok(()) } else { Err(NeedMoreInput) }
    }
}

impl<'a> Line<'a> {
    /// Returns a field's value; None if the line has too few fields.
    pub fn value(&self, field: usize) -> Option<Value<'a>> {
        let field = self.fields.get(field)?;
        let raw = &self.bytes[field.place.clone()];
        let quote = self.format.quote.filter(|_| field.quoted != Quoted::No);
        let raw = match field.quoted {
            Quoted::Yes => &raw[1..raw.len() - 1],
            Quoted::No | Quoted::Half => raw,
        };
        let special = |byte: &u8| Some(*byte) == self.format.escape || Some(*byte) == quote;
        let (mut is_null, mut text) = (false, Cow::Borrowed(raw));
        if raw.iter().any(special) {
            let mut plain = Vec::with_capacity(raw.len());
            let mut bytes = raw.iter().copied().peekable();
            // Keep the opening quote of an unterminated field.
            plain.extend(bytes.next_if(|_| field.quoted == Quoted::Half));
            while let Some(byte) = bytes.next() {
                let doubled = Some(byte) == quote && bytes.peek() == Some(&byte);
                let escapes = Some(byte) == self.format.escape
                    && (self.format.escape != self.format.quote || bytes.peek() == Some(&byte));
                match bytes.next_if(|_| doubled || escapes) {
                    Some(next) if escapes => {
                        is_null |= next == b'N';
                        plain.push(unescaped(next));
                    }
                    _ => plain.push(byte),
                }
            }
            text = Cow::Owned(plain);
        }
        let word = self.format.quote.is_some() && field.quoted != Quoted::Yes && *text == *b"NULL";
        Some(match (is_null && text.len() == 1) || word {
            true => Value::Null,
            false => Value::Text(text),
        })
    }

    /// Whether text follows the fields that are read. Like a server, this ignores a trailing
    /// separator, and a last line without a terminator.
    pub fn has_extra_fields(&self) -> bool {
        let rest = &self.bytes[self.fields.last().map_or(0, |it| it.place.end)..];
        let rest = rest.strip_suffix(&self.format.lines_end[..]);
        rest.is_some_and(|it| it.len() > self.format.fields_end.len())
    }

    /// Appends the line with one field replaced by `number`.
    pub fn copy_with(&self, field: usize, number: u64, text: &mut Vec<u8>) {
        let place = self.fields.get(field).map(|field| field.place.clone()).unwrap_or_default();
        text.extend_from_slice(&self.bytes[..place.start]);
        text.extend_from_slice(number.to_string().as_bytes());
        text.extend_from_slice(&self.bytes[place.end..]);
    }

    /// Appends the line with `number` as an extra first field.
    pub fn copy_behind(&self, number: u64, text: &mut Vec<u8>) {
        let start = self.format.lines_start.len();
        text.extend_from_slice(&self.bytes[..start]);
        text.extend_from_slice(number.to_string().as_bytes());
        text.extend_from_slice(&self.format.fields_end);
        text.extend_from_slice(&self.bytes[start..]);
    }

    /// Appends the line unchanged.
    pub fn copy(&self, text: &mut Vec<u8>) {
        text.extend_from_slice(self.bytes);
    }
}

/// A field's value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value<'a> {
    /// `\N`, or an unquoted NULL if the format has ENCLOSED BY.
    Null,
    /// The unescaped bytes, in the file's character set.
    Text(Cow<'a, [u8]>),
}

fn unescaped(byte: u8) -> u8 {
    match byte {
        b'n' => b'\n',
        b't' => b'\t',
        b'r' => b'\r',
        b'b' => 8,
        b'0' => 0,
        b'Z' => 26,
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn csv(fields: usize) -> Format {
        Format { fields_end: b",".to_vec(), quote: Some(b'"'), fields, ..Format::default() }
    }

    /// Every line as its values; None is NULL.
    fn read(format: &Format, skipped: u64, pieces: &[&[u8]]) -> Vec<Vec<Option<String>>> {
        let mut lines = LineSplitter::new(format.clone(), skipped);
        let mut found = Vec::new();
        for number in 0..=pieces.len() {
            match pieces.get(number) {
                Some(piece) => lines.add(piece),
                None => lines.end(),
            }
            while let Some(line) = lines.next_line() {
                let values = (0..).map_while(|field| line.value(field));
                let text = |value: Value<'_>| match value {
                    Value::Null => None,
                    Value::Text(text) => Some(String::from_utf8_lossy(&text).into_owned()),
                };
                found.push(values.map(text).collect());
            }
        }
        assert_eq!(lines.waiting(), 0);
        found
    }

    fn row(values: &[&str]) -> Vec<Option<String>> {
        values.iter().map(|value| (*value != "NULL").then(|| (*value).to_owned())).collect()
    }

    /// Checks that the lines are the same however the input is chunked.
    fn check(format: &Format, skipped: u64, text: &[u8], expected: &[&[&str]]) {
        let expected: Vec<_> = expected.iter().map(|values| row(values)).collect();
        assert_eq!(read(format, skipped, &[text]), expected);
        for cut in 0..text.len() {
            assert_eq!(
                read(format, skipped, &[&text[..cut], &text[cut..]]),
                expected,
                "cut at {cut}"
            );
        }
        let bytes: Vec<&[u8]> = text.chunks(1).collect();
        assert_eq!(read(format, skipped, &bytes), expected);
    }

    #[test]
    fn plain_fields_have_escapes_and_nulls() {
        let format = Format { fields: 3, ..Format::default() };
        let text = b"1\ta\\tb\t\\N\n2\t\\\n\t\\\\N\n3\n\n4\t";
        let expected: &[&[&str]] =
            &[&["1", "a\tb", "NULL"], &["2", "\n", "\\N"], &["3"], &[""], &["4"]];
        check(&format, 0, text, expected);
    }

    #[test]
    fn what_is_beyond_the_columns_ends_at_the_next_line_end() {
        check(&csv(2), 0, b"1,2,\"x\ny\"\n3,4\n", &[&["1", "2"], &["y\""], &["3", "4"]]);
    }

    #[test]
    fn quotes_hold_separators() {
        let text = b"\"a,b\",\"c\"\"d\"\n\"e\nf\",NULL\n\"g\" h\",i\"j\n\"\",k\n";
        let expected: &[&[&str]] =
            &[&["a,b", "c\"d"], &["e\nf", "NULL"], &["g\" h", "i\"j"], &["", "k"]];
        check(&csv(2), 0, text, expected);
        assert_eq!(read(&csv(1), 0, &[b"\"NULL\"\n"]), [[Some("NULL".to_owned())]]);
    }

    #[test]
    fn the_quote_can_be_the_escape() {
        let format = Format { escape: Some(b'"'), ..csv(2) };
        check(&format, 0, b"\"a\"\"b\",\"c\"\nx\"y,z\n", &[&["a\"b", "c"], &["x\"y", "z"]]);
    }

    #[test]
    fn lines_are_skipped_and_have_starts_and_long_ends() {
        let format = Format {
            lines_start: b"=>".to_vec(),
            lines_end: b"\r\n".to_vec(),
            fields_end: b"||".to_vec(),
            fields: 2,
            ..Format::default()
        };
        check(
            &format,
            1,
            b"a head\r\nx=>1||2|\r\n=>3\r||4\r\nnothing",
            &[&["1", "2|"], &["3\r", "4"]],
        );
    }

    #[test]
    fn a_file_may_end_anywhere() {
        check(&csv(2), 0, b"1,\"ab", &[&["1", "\"ab"]]);
        check(&csv(2), 0, b"1,\"a\"", &[&["1", "a"]]);
        check(&csv(2), 0, b"1,a\\", &[&["1", "a\\"]]);
        check(&csv(2), 0, b"", &[]);
        check(&csv(2), 3, b"1,2\n", &[]);
    }

    #[test]
    fn numbers_are_written_into_lines() {
        let mut lines = LineSplitter::new(Format { lines_start: b">".to_vec(), ..csv(2) }, 0);
        lines.add(b"x>\"1\",a\n");
        let line = lines.next_line().unwrap();
        let mut text = Vec::new();
        line.copy_with(0, 7, &mut text);
        line.copy_behind(8, &mut text);
        line.copy(&mut text);
        assert_eq!(String::from_utf8(text).unwrap(), ">7,a\n>8,\"1\",a\n>\"1\",a\n");
    }
}
