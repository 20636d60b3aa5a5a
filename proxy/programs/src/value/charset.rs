//! The character sets of results that a server has not converted.

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};

/// MariaDB numbers a NO PAD collation this much above its PAD SPACE counterpart.
const NO_PAD_OFFSET: u16 = 1_024;
/// The character sets that have characters without a unique Unicode equivalent, and their
/// collation ids.
const LEGACY: [(&str, &[u16]); 33] = [
    ("ascii", &[11, 65]),
    ("armscii8", &[32, 64]),
    ("big5", &[1, 84]),
    ("cp1250", &[26, 34, 44, 66, 99]),
    ("cp1251", &[14, 23, 50, 51, 52]),
    ("cp1256", &[57, 67]),
    ("cp1257", &[29, 58, 59]),
    ("cp850", &[4, 80]),
    ("cp852", &[40, 81]),
    ("cp866", &[36, 68]),
    ("cp932", &[95, 96]),
    ("dec8", &[3, 69]),
    ("eucjpms", &[97, 98]),
    ("euckr", &[19, 85]),
    ("gb18030", &[248, 249, 250]),
    ("gb2312", &[24, 86]),
    ("gbk", &[28, 87]),
    ("geostd8", &[92, 93]),
    ("greek", &[25, 70]),
    ("hebrew", &[16, 71]),
    ("hp8", &[6, 72]),
    ("keybcs2", &[37, 73]),
    ("koi8r", &[7, 74]),
    ("koi8u", &[22, 75]),
    ("latin2", &[2, 9, 21, 27, 77]),
    ("latin5", &[30, 78]),
    ("latin7", &[20, 41, 42, 79]),
    ("macce", &[38, 43]),
    ("macroman", &[39, 53]),
    ("sjis", &[13, 88]),
    ("swe7", &[10, 82]),
    ("tis620", &[18, 89]),
    ("ujis", &[12, 91]),
];
const CONVERTIBLE: [&str; 5] = ["latin1", "ucs2", "utf16", "utf16le", "utf32"];

/// The character set of a collation id; `None` if its strings are UTF-8, or binary.
pub(super) fn of_id(id: u16) -> Option<&'static str> {
    let id = if id < 2 * NO_PAD_OFFSET { id % NO_PAD_OFFSET } else { id };
    Some(match id {
        5 | 8 | 15 | 31 | 47..=49 | 94 => "latin1",
        35 | 90 | 128..=159 | 640..=671 | 2_560..=2_815 => "ucs2",
        54 | 55 | 101..=127 | 672..=703 | 2_816..=3_071 => "utf16",
        56 | 62 => "utf16le",
        60 | 61 | 160..=191 | 736..=767 | 3_072..=3_327 => "utf32",
        _ => LEGACY.iter().find(|(_, ids)| ids.contains(&id))?.0,
    })
}

/// Like [`of_id`], for the name of a collation or character set, or for an introducer.
pub(super) fn of_name(name: &str) -> Option<&'static str> {
    let name = name.trim_start_matches('_').split('_').next()?;
    LEGACY
        .iter()
        .map(|(known, _)| *known)
        .chain(CONVERTIBLE)
        .find(|it| it.eq_ignore_ascii_case(name))
}

/// Returns the text of a string in a legacy character set. A server may map a few characters differently.
pub(super) fn decode_roughly(charset: &str, bytes: &[u8]) -> Option<String> {
    let label = match charset {
        "cp932" => "sjis",
        "ujis" | "eucjpms" => "euc-jp",
        "euckr" => "euc-kr",
        "koi8r" => "koi8-r",
        "koi8u" => "koi8-u",
        "latin7" => "iso-8859-13",
        "macroman" => "macintosh",
        "tis620" => "tis-620",
        other => other,
    };
    Some(Encoding::for_label(label.as_bytes())?.decode_without_bom_handling(bytes).0.into_owned())
}

/// Returns a string in UTF-8, if a server converts that back to the same bytes.
pub(super) fn decode(charset: &str, bytes: &[u8]) -> Option<String> {
    let encoding = match charset {
        // MariaDB also stores surrogates.
        "utf8mb4" => UTF_8,
        "latin1" => WINDOWS_1252,
        "ucs2" | "utf16" => UTF_16BE,
        "utf16le" => UTF_16LE,
        "utf32" => {
            let character = |unit: &[u8]| char::from_u32(u32::from_be_bytes(unit.try_into().ok()?));
            return bytes.chunks(4).map(character).collect();
        }
        _ => {
            return shardline_codec::is_ascii(charset, bytes)
                .then(|| String::from_utf8_lossy(bytes).into_owned());
        }
    };
    let text = encoding.decode_without_bom_handling_and_without_replacement(bytes)?;
    // UCS-2 stores a surrogate pair as two characters.
    (charset != "ucs2" || text.chars().all(|it| it.len_utf16() == 1)).then(|| text.into_owned())
}

/// The inverse of [`decode`]. `None` if only a server can convert the text.
pub(super) fn encode(charset: &str, text: &str) -> Option<Vec<u8>> {
    Some(match charset {
        _ if shardline_codec::is_utf8(charset) || charset == "binary" => text.as_bytes().to_vec(),
        "latin1" => {
            let (bytes, _, is_lossy) = WINDOWS_1252.encode(text);
            (!is_lossy).then(|| bytes.into_owned())?
        }
        "ucs2" | "utf16" => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        "utf16le" => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        "utf32" => text.chars().flat_map(|it| u32::from(it).to_be_bytes()).collect(),
        _ => shardline_codec::is_ascii(charset, text.as_bytes()).then(|| text.into())?,
    })
}
