//! The shard key hash function: `slot = CRC32(canonical text) MOD 16384`.
//!
//! CRC-32 is the IEEE 802.3 variant (zlib, and SQL's `CRC32()`). **Frozen**: this function
//! determines where existing data is stored, so it must never change.
//!
//! | column | canonical text |
//! |---|---|
//! | integer, YEAR | decimal digits, with `-` if negative: `0`, `-17` |
//! | ENUM, TIMESTAMP | as an integer: the value's position, or Unix time in whole seconds |
//! | FLOAT, DOUBLE, BIT, SET, DECIMAL of over 38 digits | as an integer: [`crate::key::whole_number`] of the value as a DOUBLE |
//! | DECIMAL(p,s) | digits with all `s` fractional digits: `-0.50` |
//! | text `_bin` | the bytes: UTF-8, or latin1 for latin1; no trailing spaces under PAD SPACE |
//! | text `general_ci` | two big-endian bytes for each character's weight |
//! | text `ascii_general_ci` | upper case |
//! | text, any other collation | the server's weight string, without the weights of trailing spaces; on MariaDB its first level |
//! | VARBINARY, BINARY | the bytes, BINARY at full length |
//! | UUID | `8-4-4-4-12` digits in lower case |
//! | DATE, DATETIME, TIME | `2026-01-31`, `2026-01-31 23:59:59.000`, `-01:02:03` with all fractional digits |
//!
//! A composite key concatenates its parts, each as `<byte length>:<text>`. The tests contain frozen
//! vectors; [`crate::predicate::slot_sql`] is the SQL equivalent.

use crate::{
    key::{KeyCollation, KeyPart, KeyType},
    placement::{SLOTS, Slot},
    temporal, uuid,
};
use std::fmt::Write as _;

/// Returns the canonical text of a key, which is the input of the hash. `types` has one entry per
/// key part.
pub fn canonical_text(key: &[KeyPart], types: &[KeyType]) -> Vec<u8> {
    let mut text = Vec::new();
    match (key, types) {
        ([part], [key_type]) => part_text(part, key_type, &mut text),
        _ => {
            let mut part_bytes = Vec::new();
            for (part, key_type) in key.iter().zip(types) {
                part_bytes.clear();
                part_text(part, key_type, &mut part_bytes);
                text.extend_from_slice(part_bytes.len().to_string().as_bytes());
                text.push(b':');
                text.extend_from_slice(&part_bytes);
            }
        }
    }
    text
}

/// Returns a key's slot. Does not allocate for a single integer, binary or `_bin` column.
pub fn slot_of(key: &[KeyPart], types: &[KeyType]) -> Slot {
    match (key, types) {
        ([KeyPart::Integer(value)], [_]) => {
            let mut digits = [0_u8; INTEGER_DIGITS];
            slot_of_text(integer_text(*value, &mut digits))
        }
        ([KeyPart::Bytes(bytes)], [KeyType::Binary { .. }]) => slot_of_text(bytes),
        ([KeyPart::Text(bytes)], [KeyType::Text { collation, .. }])
            if *collation != KeyCollation::GeneralCi =>
        {
            slot_of_text(bytes)
        }
        _ => slot_of_text(&canonical_text(key, types)),
    }
}

/// Returns the slot of a canonical text.
pub fn slot_of_text(text: &[u8]) -> Slot {
    let slot = crc32fast::hash(text) % u32::from(SLOTS);
    Slot(u16::try_from(slot).unwrap_or_default())
}

/// Maximum length of an `i128` in decimal, including the sign.
const INTEGER_DIGITS: usize = 40;

/// Formats an integer in decimal without allocating.
fn integer_text(value: i128, digits: &mut [u8; INTEGER_DIGITS]) -> &[u8] {
    let mut start = INTEGER_DIGITS;
    let mut rest = value.unsigned_abs();
    loop {
        start -= 1;
        digits[start] = b'0' + u8::try_from(rest % 10).unwrap_or_default();
        rest /= 10;
        if rest == 0 {
            break;
        }
    }
    if value < 0 {
        start -= 1;
        digits[start] = b'-';
    }
    &digits[start..]
}

fn part_text(part: &KeyPart, key_type: &KeyType, text: &mut Vec<u8>) {
    match part {
        KeyPart::Integer(value) => {
            text.extend_from_slice(integer_text(*value, &mut [0; INTEGER_DIGITS]));
        }
        KeyPart::Decimal(value) => {
            text.extend_from_slice(decimal_text(*value, key_type).as_bytes())
        }
        KeyPart::Text(bytes) => match key_type {
            KeyType::Text { collation: KeyCollation::GeneralCi, .. } => weight_text(bytes, text),
            _ => text.extend_from_slice(bytes),
        },
        KeyPart::Bytes(bytes) => match key_type {
            KeyType::Uuid => uuid::print(bytes, text),
            _ => text.extend_from_slice(bytes),
        },
        KeyPart::Collated(_, value) => text.extend_from_slice(&value.hashed),
        KeyPart::Temporal(value) => {
            let mut printed = String::new();
            temporal::print(key_type, *value, &mut printed);
            text.extend_from_slice(printed.as_bytes());
        }
    }
}

/// Appends `general_ci` weights. The canonical bytes are UTF-8 whose code points are the weights;
/// the server's `WEIGHT_STRING` encodes each in two bytes.
fn weight_text(bytes: &[u8], text: &mut Vec<u8>) {
    for character in String::from_utf8_lossy(bytes).chars() {
        let weight = u16::try_from(u32::from(character)).unwrap_or(0xFFFD);
        text.extend_from_slice(&weight.to_be_bytes());
    }
}

/// Formats a decimal with all fractional digits of its scale.
pub(crate) fn decimal_text(unscaled: i128, key_type: &KeyType) -> String {
    let scale = match key_type {
        KeyType::Decimal { scale, .. } => *scale,
        _ => 0,
    };
    let unit = 10_u128.pow(u32::from(scale));
    let (whole, fraction) = (unscaled.unsigned_abs() / unit, unscaled.unsigned_abs() % unit);
    let mut text = String::new();
    if unscaled < 0 {
        text.push('-');
    }
    // Writing to a String cannot fail.
    let _ = write!(text, "{whole}");
    if scale > 0 {
        let _ = write!(text, ".{fraction:0width$}", width = usize::from(scale));
    }
    text
}

#[cfg(test)]
mod tests;
