//! Distributed transaction ids (xids). The metadata service issues each incarnation id only once,
//! and the incarnation supplies the counter. No clock is involved.

use shardline_model::id::Incarnation;
use std::{fmt, str::FromStr};

/// The id of a distributed transaction, displayed as `17-4211`.
///
/// Servers store it as `BINARY(16)` with both numbers big-endian, so an incarnation's rows form one
/// primary key range, in the order in which their commits began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Xid {
    /// The incarnation that coordinates the transaction.
    pub incarnation: Incarnation,
    /// Counts the incarnation's distributed commits, from 1.
    pub counter: u64,
}

impl Xid {
    /// Encodes the xid as the servers store it.
    pub fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.incarnation.0) << 64 | u128::from(self.counter)).to_be_bytes()
    }

    /// Decodes an xid from its stored form.
    pub fn from_bytes(bytes: [u8; 16]) -> Self {
        let both = u128::from_be_bytes(bytes);
        Self { incarnation: Incarnation((both >> 64) as u64), counter: both as u64 }
    }
}

impl fmt::Display for Xid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.incarnation.0, self.counter)
    }
}

/// A string that is not a valid xid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a valid distributed transaction id; expected a value such as 17-4211")]
pub struct XidError {
    text: String,
}

impl FromStr for Xid {
    type Err = XidError;

    fn from_str(text: &str) -> Result<Self, XidError> {
        let numbers = text.trim().split_once('-').and_then(|(incarnation, counter)| {
            let digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
            (digits(incarnation) && digits(counter))
                .then(|| Some((incarnation.parse().ok()?, counter.parse().ok()?)))?
        });
        let (incarnation, counter) =
            numbers.ok_or_else(|| XidError { text: text.chars().take(64).collect() })?;
        Ok(Self { incarnation: Incarnation(incarnation), counter })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_keep_the_order_and_come_back() {
        let xid = |incarnation, counter| Xid { incarnation: Incarnation(incarnation), counter };
        let ordered =
            [xid(0, 1), xid(1, 0), xid(1, 255), xid(1, 256), xid(256, 0), xid(u64::MAX, u64::MAX)];
        for pair in ordered.windows(2) {
            assert!(pair[0].to_bytes() < pair[1].to_bytes(), "{} {}", pair[0], pair[1]);
        }
        for one in ordered {
            assert_eq!(Xid::from_bytes(one.to_bytes()), one);
            assert_eq!(one.to_string().parse(), Ok(one));
        }
    }

    #[test]
    fn other_texts_are_refused() {
        for text in ["", "7", "-7", "7-", "+1-2", "1-2-3", "1-99999999999999999999", "a-b"] {
            assert!(text.parse::<Xid>().is_err(), "{text}");
        }
    }
}
