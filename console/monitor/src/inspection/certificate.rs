//! When a certificate ends: its validity is read out of the file, nothing else is understood (RFC 5280, 4.1).

use shardline_admin::time::unix_s;
use tokio_rustls::rustls::pki_types::{CertificateDer, pem::PemObject};

const SEQUENCE: u8 = 0x30;
const VERSION: u8 = 0xa0;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
const MONTHS: [&str; 12] =
    ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

/// The end of the first certificate of a PEM file, in seconds since 1970.
pub fn end_of_pem(pem: &[u8]) -> Option<u64> {
    end_of_der(&CertificateDer::from_pem_slice(pem).ok()?)
}

/// The end as a server tells it: `Dec 18 15:29:00 2027 GMT`.
pub fn end_of_text(text: &str) -> Option<u64> {
    let mut words = text.split_whitespace();
    let month = words.next()?;
    let month = MONTHS.iter().position(|known| *known == month)? as u64 + 1;
    let day = words.next()?.parse().ok()?;
    let mut clock = words.next()?.split(':').map(|part| part.parse::<u64>().ok());
    let clock = [clock.next()??, clock.next()??, clock.next()??];
    unix_s(words.next()?.parse().ok()?, month, day, clock)
}

fn end_of_der(der: &[u8]) -> Option<u64> {
    let certificate = content(der, SEQUENCE)?;
    let mut rest = content(certificate, SEQUENCE)?;
    if rest.first() == Some(&VERSION) {
        rest = element(rest)?.2;
    }
    // Its number, the kind of its signature, and who issued it.
    for _ in 0..3 {
        rest = element(rest)?.2;
    }
    let validity = content(rest, SEQUENCE)?;
    let (tag, end, _) = element(element(validity)?.2)?;
    let text = std::str::from_utf8(end).ok()?.strip_suffix('Z')?;
    let two = |at: usize| text.get(at..at + 2)?.parse::<u64>().ok();
    let (year, at) = match tag {
        UTC_TIME => (two(0)? + if two(0)? < 50 { 2_000 } else { 1_900 }, 2),
        GENERALIZED_TIME => (two(0)? * 100 + two(2)?, 4),
        _ => return None,
    };
    unix_s(year, two(at)?, two(at + 2)?, [two(at + 4)?, two(at + 6)?, two(at + 8)?])
}

fn content(bytes: &[u8], wanted: u8) -> Option<&[u8]> {
    element(bytes).filter(|(tag, ..)| *tag == wanted).map(|(_, content, _)| content)
}

/// The first element: its tag, its content, and what stands behind it.
fn element(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (tag, first) = (*bytes.first()?, *bytes.get(1)?);
    let (length, start) = match first {
        0..=0x7f => (usize::from(first), 2),
        0x81..=0x84 => {
            let digits = usize::from(first & 0x7f);
            let length = bytes.get(2..2 + digits)?;
            (length.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte)), 2 + digits)
        }
        _ => return None,
    };
    let end = start.checked_add(length)?;
    Some((tag, bytes.get(start..end)?, &bytes[end..]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    #[test]
    fn the_end_is_read_out_of_the_file() {
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).expect("parameters");
        for (year, wanted) in [(2030, 1_893_456_000), (2050, 2_524_608_000)] {
            params.not_after = date_time_ymd(year, 1, 1);
            let key = KeyPair::generate().expect("a key");
            let pem = params.self_signed(&key).expect("a certificate").pem();
            assert_eq!(end_of_pem(pem.as_bytes()), Some(wanted), "{year}");
        }
        assert_eq!(end_of_pem(b"nothing"), None);
        assert_eq!(end_of_der(&[0x30, 0x84, 0xff, 0xff, 0xff, 0xff]), None);
    }

    #[test]
    fn what_servers_tell_is_understood() {
        assert_eq!(end_of_text("Jan  1 00:00:00 1970 GMT"), Some(0));
        assert_eq!(end_of_text("Nov 21 00:00:01 2026 GMT"), Some(1_795_219_201));
        assert_eq!(end_of_text("soon"), None);
    }
}
