//! Column types of a `TABLE_MAP_EVENT`: a type code and its type-specific metadata.

use crate::error::DecodeError;
use crate::reader::Reader;

/// A column type, with the metadata needed to decode its values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ColumnType {
    /// An integer of 1, 2, 3, 4 or 8 bytes.
    Int {
        /// Storage size in bytes.
        bytes: u8,
    },
    /// `FLOAT`.
    Float,
    /// `DOUBLE`.
    Double,
    /// `DECIMAL`, in the packed binary format.
    Decimal {
        /// Total number of digits, 1 to 65.
        precision: u8,
        /// Number of digits after the decimal point.
        scale: u8,
    },
    /// `BIT(n)`.
    Bit {
        /// Width in bits, 1 to 64.
        bits: u8,
    },
    /// `YEAR`.
    Year,
    /// `DATE`.
    Date,
    /// `TIME` in the old format: from before MySQL 5.6, or in a MariaDB table created with
    /// `mysql56_temporal_format=OFF`.
    OldTime {
        /// Fractional seconds precision, 0 to 6. It is not logged: see
        /// [`TableMap::with_precisions`](crate::TableMap::with_precisions).
        digits: u8,
    },
    /// `DATETIME` in the old format.
    OldDateTime {
        /// Fractional seconds precision, as in [`ColumnType::OldTime`].
        digits: u8,
    },
    /// `TIMESTAMP` in the old format.
    OldTimestamp {
        /// Fractional seconds precision, as in [`ColumnType::OldTime`].
        digits: u8,
    },
    /// `TIME` (`MYSQL_TYPE_TIME2`).
    Time {
        /// Fractional seconds precision, 0 to 6.
        digits: u8,
    },
    /// `DATETIME` (`MYSQL_TYPE_DATETIME2`).
    DateTime {
        /// Fractional seconds precision, 0 to 6.
        digits: u8,
    },
    /// `TIMESTAMP` (`MYSQL_TYPE_TIMESTAMP2`).
    Timestamp {
        /// Fractional seconds precision, 0 to 6.
        digits: u8,
    },
    /// `CHAR`, `BINARY`, and MariaDB's UUID, INET4 and INET6.
    Char {
        /// Maximum length in bytes; the exact length for binary types.
        bytes: u16,
    },
    /// `VARCHAR` and `VARBINARY`.
    VarChar {
        /// Maximum length in bytes.
        bytes: u16,
        /// Whether each value may be compressed (MariaDB's `COMPRESSED`).
        compressed: bool,
    },
    /// `TEXT` and `BLOB` of all sizes.
    Blob {
        /// Size of the length prefix in bytes, 1 to 4.
        length_bytes: u8,
        /// Whether each value may be compressed (MariaDB's `COMPRESSED`).
        compressed: bool,
    },
    /// `ENUM`.
    Enum {
        /// Storage size in bytes, 1 or 2.
        bytes: u8,
    },
    /// `SET`.
    Set {
        /// Storage size in bytes, 1 to 8.
        bytes: u8,
    },
    /// MySQL's binary JSON.
    Json {
        /// Size of the length prefix in bytes, 1 to 4.
        length_bytes: u8,
    },
    /// A spatial type, stored as an SRID followed by Well-Known Binary (WKB).
    Geometry {
        /// Size of the length prefix in bytes, 1 to 4.
        length_bytes: u8,
    },
    /// MySQL's `VECTOR` of single-precision floats.
    Vector {
        /// Size of the length prefix in bytes, 1 to 4.
        length_bytes: u8,
    },
}

impl ColumnType {
    /// Reads the metadata for type code `kind`. Returns `Ok(None)` for an unsupported type.
    pub(crate) fn decode(kind: u8, metadata: &mut Reader) -> Result<Option<Self>, DecodeError> {
        const FIELD: &str = "column metadata";
        Ok(Some(match kind {
            1 => Self::Int { bytes: 1 },
            2 => Self::Int { bytes: 2 },
            9 => Self::Int { bytes: 3 },
            3 => Self::Int { bytes: 4 },
            8 => Self::Int { bytes: 8 },
            4 => match metadata.u8(FIELD)? {
                4 => Self::Float,
                8 => Self::Double,
                _ => return Err(DecodeError::Invalid { field: FIELD }),
            },
            5 => match metadata.u8(FIELD)? {
                8 => Self::Double,
                _ => return Err(DecodeError::Invalid { field: FIELD }),
            },
            246 => {
                let [precision, scale] = metadata.array(FIELD)?;
                if !(1..=65).contains(&precision) || scale > 38 || scale > precision {
                    return Err(DecodeError::Invalid { field: "decimal precision" });
                }
                Self::Decimal { precision, scale }
            }
            16 => {
                let [bits, bytes] = metadata.array(FIELD)?;
                let bits = u16::from(bytes) * 8 + u16::from(bits);
                match u8::try_from(bits) {
                    Ok(bits @ 1..=64) => Self::Bit { bits },
                    _ => return Err(DecodeError::Invalid { field: "bits" }),
                }
            }
            13 => Self::Year,
            10 | 14 => Self::Date,
            11 => Self::OldTime { digits: 0 },
            12 => Self::OldDateTime { digits: 0 },
            7 => Self::OldTimestamp { digits: 0 },
            19 => Self::Time { digits: digits(metadata)? },
            18 => Self::DateTime { digits: digits(metadata)? },
            17 => Self::Timestamp { digits: digits(metadata)? },
            15 | 253 => Self::VarChar { bytes: metadata.u16(FIELD)?, compressed: false },
            141 => Self::VarChar { bytes: metadata.u16(FIELD)?, compressed: true },
            247 | 248 | 254 => Self::string(metadata.array(FIELD)?)?,
            249..=252 => Self::Blob { length_bytes: length_bytes(metadata)?, compressed: false },
            140 => Self::Blob { length_bytes: length_bytes(metadata)?, compressed: true },
            245 => Self::Json { length_bytes: length_bytes(metadata)? },
            255 => Self::Geometry { length_bytes: length_bytes(metadata)? },
            242 => Self::Vector { length_bytes: length_bytes(metadata)? },
            _ => return Ok(None),
        }))
    }

    /// CHAR, ENUM and SET share a type code, and the metadata holds the real type. A length over
    /// 255 bytes has its two highest bits in the first byte, inverted.
    fn string([kind, length]: [u8; 2]) -> Result<Self, DecodeError> {
        if kind & 0x30 != 0x30 {
            let bytes = u16::from((kind & 0x30) ^ 0x30) << 4 | u16::from(length);
            return Ok(Self::Char { bytes });
        }
        match (kind, length) {
            (247, 1 | 2) => Ok(Self::Enum { bytes: length }),
            (248, 1..=4 | 8) => Ok(Self::Set { bytes: length }),
            (254, _) => Ok(Self::Char { bytes: u16::from(length) }),
            _ => Err(DecodeError::Invalid { field: "column metadata" }),
        }
    }

    /// The precision of a type whose precision is not logged.
    pub(crate) fn unlogged_precision(&mut self) -> Option<&mut u8> {
        match self {
            Self::OldTime { digits }
            | Self::OldDateTime { digits }
            | Self::OldTimestamp { digits } => Some(digits),
            _ => None,
        }
    }

    /// Whether the table map's `SIGNEDNESS` bitmap has a bit for this type.
    pub fn is_numeric(self) -> bool {
        matches!(
            self,
            Self::Int { .. } | Self::Float | Self::Double | Self::Decimal { .. } | Self::Year
        )
    }

    /// Whether the table map's character set metadata has an entry for this type.
    pub fn is_text(self) -> bool {
        matches!(self, Self::Char { .. } | Self::VarChar { .. } | Self::Blob { .. })
    }
}

fn digits(metadata: &mut Reader) -> Result<u8, DecodeError> {
    let field = "fractional seconds precision";
    metadata.u8(field).and_then(|digits| match digits {
        0..=6 => Ok(digits),
        _ => Err(DecodeError::Invalid { field }),
    })
}

fn length_bytes(metadata: &mut Reader) -> Result<u8, DecodeError> {
    let field = "length prefix size";
    metadata.u8(field).and_then(|bytes| match bytes {
        1..=4 => Ok(bytes),
        _ => Err(DecodeError::Invalid { field }),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn decoded(kind: u8, metadata: &'static [u8]) -> Result<Option<ColumnType>, DecodeError> {
        ColumnType::decode(kind, &mut Reader::new(Bytes::from_static(metadata)))
    }

    #[test]
    fn strings_hide_other_types_and_long_lengths() {
        assert_eq!(decoded(254, &[254, 16]), Ok(Some(ColumnType::Char { bytes: 16 })));
        // CHAR(255) of utf8mb4: 1,020 bytes.
        assert_eq!(decoded(254, &[0xce, 0xfc]), Ok(Some(ColumnType::Char { bytes: 1020 })));
        assert_eq!(decoded(254, &[247, 2]), Ok(Some(ColumnType::Enum { bytes: 2 })));
        assert_eq!(decoded(254, &[248, 8]), Ok(Some(ColumnType::Set { bytes: 8 })));
        assert!(decoded(254, &[248, 5]).is_err());
        assert!(decoded(254, &[250, 5]).is_err());
    }

    #[test]
    fn metadata_out_of_range_is_refused() {
        assert_eq!(decoded(16, &[3, 1]), Ok(Some(ColumnType::Bit { bits: 11 })));
        for (kind, metadata) in
            [(16, &[1, 8]), (16, &[0, 0]), (246, &[66, 0]), (246, &[5, 6]), (19, &[7, 0])]
        {
            assert!(decoded(kind, metadata).is_err(), "{kind} {metadata:?}");
        }
        assert_eq!(decoded(20, &[]), Ok(None));
        assert!(decoded(4, &[5]).is_err());
        assert!(decoded(252, &[5]).is_err());
    }
}
