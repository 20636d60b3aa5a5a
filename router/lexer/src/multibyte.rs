//! ASCII-unsafe multibyte character sets such as GBK, whose characters may contain quote and
//! backslash bytes. Client input is converted to UTF-8 on arrival and sent to the servers as UTF-8;
//! results use the client's character set. No I/O.

use crate::{LexError, Lexer, SqlMode, raw_string::RawString};
use encoding_rs::{Encoding, GB18030, GBK, SHIFT_JIS};
use std::borrow::Cow;

/// An ASCII-unsafe multibyte character set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AsciiUnsafeCharset {
    /// `gbk`.
    Gbk,
    /// `gb18030`, which MySQL supports.
    Gb18030,
    /// `cp932`: the Windows variant of Shift_JIS.
    Cp932,
}

/// Why text cannot be converted to UTF-8.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TranscodeError {
    /// The text contains invalid bytes, or characters that servers do not support.
    #[error("the text contains invalid characters")]
    Characters,
    /// The text cannot be tokenized as SQL.
    #[error(transparent)]
    Statement(#[from] LexError),
}

impl AsciiUnsafeCharset {
    /// Looks up a character set by name; `None` if it is not one of these.
    pub fn of(charset: &str) -> Option<Self> {
        match charset {
            "gbk" => Some(Self::Gbk),
            "gb18030" => Some(Self::Gb18030),
            "cp932" => Some(Self::Cp932),
            _ => None,
        }
    }

    /// Returns the MySQL name of the character set.
    pub fn name(self) -> &'static str {
        match self {
            Self::Gbk => "gbk",
            Self::Gb18030 => "gb18030",
            Self::Cp932 => "cp932",
        }
    }

    fn encoding(self) -> &'static Encoding {
        match self {
            Self::Gbk => GBK,
            Self::Gb18030 => GB18030,
            Self::Cp932 => SHIFT_JIS,
        }
    }

    /// Converts text to UTF-8, using the same character mapping as the servers.
    ///
    /// # Errors
    /// The text contains a sequence that the servers do not map to a character.
    pub fn utf8(self, text: &[u8]) -> Result<Cow<'_, str>, TranscodeError> {
        let (utf8, wrong) = self.encoding().decode_without_bom_handling(text);
        if wrong || !utf8.chars().all(|character| self.has(character)) || !self.same(&utf8, text) {
            return Err(TranscodeError::Characters);
        }
        Ok(utf8)
    }

    /// Whether valid text has the same bytes after a conversion to UTF-8 and back.
    pub fn survives_conversion(self, text: &[u8]) -> bool {
        self.utf8(text).is_ok_and(|utf8| *self.encoding().encode(&utf8).0 == *text)
    }

    /// Whether the servers encode `character` as the encoding library does.
    fn has(self, character: char) -> bool {
        match (self, character) {
            // Characters from later editions of the standard, and private-use characters.
            (Self::Gbk, '\u{E000}'..'\u{F900}' | '€' | '\u{FE10}'..='\u{FE19}') => false,
            (Self::Gbk, '\u{1E3F}' | '\u{1F9}' | '\u{303E}' | '\u{2FF0}'..='\u{2FFB}') => false,
            (Self::Gb18030, '\u{9FB4}'..='\u{9FBB}' | '\u{E5E5}' | '\u{FE10}'..='\u{FE19}') => {
                false
            }
            (Self::Cp932, '\u{80}') => false,
            (Self::Gbk | Self::Gb18030 | Self::Cp932, _) => true,
        }
    }

    /// Whether the text round-trips; it does not if it uses an alternative encoding of a character.
    fn same(self, utf8: &str, text: &[u8]) -> bool {
        match self {
            // cp932 legitimately has duplicate encodings from different vendors.
            Self::Cp932 => true,
            Self::Gb18030 => *self.encoding().encode(utf8).0 == *text,
            Self::Gbk => {
                // Non-ASCII characters have 2 bytes; those from FE50 on are from a later edition.
                let mut rest = text.iter();
                let mut known = true;
                while let Some(lead) = rest.next() {
                    if !lead.is_ascii() {
                        known &= rest.next().is_some_and(|trail| *lead != 0xFE || *trail < 0x50);
                    }
                }
                known && *self.encoding().encode(utf8).0 == *text
            }
        }
    }

    /// Converts a statement to UTF-8. A string after a character set introducer must keep the
    /// client's bytes, so it becomes a hexadecimal literal.
    ///
    /// # Errors
    /// The statement contains invalid characters or cannot be tokenized.
    pub fn statement(self, sql: &[u8], mode: SqlMode) -> Result<Cow<'_, [u8]>, TranscodeError> {
        if sql.is_ascii() {
            return Ok(Cow::Borrowed(sql));
        }
        let text = self.utf8(sql)?.into_owned().into_bytes();
        let tokens = Lexer::tokenize(&text, SqlMode { utf8: true, ..mode })?;
        let (mut out, mut done) = (String::new(), 0);
        let utf8 = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        for string in RawString::find(&tokens).iter().filter(|it| !it.value.is_ascii()) {
            out.push_str(&utf8(&text[done..string.range.start]));
            out.push_str(&string.hexadecimal(&self.encoding().encode(&utf8(&string.value)).0));
            done = string.range.end;
        }
        if done == 0 {
            return Ok(Cow::Owned(text));
        }
        out.push_str(&utf8(&text[done..]));
        Ok(Cow::Owned(out.into_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backslashes_in_characters_are_none() {
        // 誠 ends in a backslash and 乗 in a letter.
        let sql = b"SELECT '\xd5\x5c', _binary'\xd5\x5c', 'a\\'b'";
        let text = AsciiUnsafeCharset::Gbk.statement(sql, SqlMode::default()).unwrap();
        assert_eq!(String::from_utf8_lossy(&text), "SELECT '誠', _binary x'D55C', 'a\\'b'");
        assert_eq!(AsciiUnsafeCharset::Cp932.utf8(b"\x95\x5c").unwrap(), "表");
    }

    #[test]
    fn a_second_code_of_a_character_does_not_survive() {
        assert!(AsciiUnsafeCharset::Cp932.survives_conversion(b"a\xfa\x5c\x81\xe0"));
        assert!(!AsciiUnsafeCharset::Cp932.survives_conversion(b"\xed\x40"));
        assert!(!AsciiUnsafeCharset::Cp932.survives_conversion(b"\x87\x90"));
    }

    #[test]
    fn what_servers_do_not_know_is_refused() {
        for text in
            [&b"\x80"[..], b"\xff", b"\xa2\xe3", b"\xfe\x50", b"\xa3\xa0", b"\xb0", b"\xaa\xa1"]
        {
            assert_eq!(
                AsciiUnsafeCharset::Gbk.utf8(text),
                Err(TranscodeError::Characters),
                "{text:?}"
            );
        }
        assert_eq!(AsciiUnsafeCharset::Gb18030.utf8(b"\x81\x30\x81\x30").unwrap(), "\u{80}");
    }
}
