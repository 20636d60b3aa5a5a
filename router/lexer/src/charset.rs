//! Character set names: which are valid introducers, and which are unsafe for clients because their
//! multibyte characters contain ASCII bytes.

/// Character sets that the servers support, sorted.
const KNOWN: &[&str] = &[
    "armscii8", "ascii", "big5", "binary", "cp1250", "cp1251", "cp1256", "cp1257", "cp850",
    "cp852", "cp866", "cp932", "dec8", "eucjpms", "euckr", "gb18030", "gb2312", "gbk", "geostd8",
    "greek", "hebrew", "hp8", "keybcs2", "koi8r", "koi8u", "latin1", "latin2", "latin5", "latin7",
    "macce", "macroman", "sjis", "swe7", "tis620", "ucs2", "ujis", "utf16", "utf16le", "utf32",
    "utf8", "utf8mb3", "utf8mb4",
];

/// Whether `name` (any case) is a character set.
pub fn is_known(name: &[u8]) -> bool {
    KNOWN.iter().any(|known| known.as_bytes().eq_ignore_ascii_case(name))
}

/// ASCII-unsafe character sets that are allowed because the proxy converts them to UTF-8.
const CONVERTED_TO_UTF8: [&str; 3] = ["cp932", "gb18030", "gbk"];

/// Whether a client may send statements in this character set.
pub fn is_allowed_for_clients(name: &str) -> bool {
    is_ascii_safe(name) || CONVERTED_TO_UTF8.iter().any(|known| known.eq_ignore_ascii_case(name))
}

/// Whether no multibyte character contains a byte below 0x80, so text can be scanned bytewise.
pub fn is_ascii_safe(name: &str) -> bool {
    !matches!(
        name.to_ascii_lowercase().as_str(),
        "big5" | "cp932" | "gb18030" | "gbk" | "sjis" | "ucs2" | "utf16" | "utf16le" | "utf32"
    )
}
