//! Reads the expiry time of a certificate, from a PEM file or from a server's status variable.

use shardline_admin::time::parse_s;
use x509_parser::pem::Pem;

/// The expiry time of the first certificate in a PEM file, in Unix seconds.
pub fn end_of_pem(pem: &[u8]) -> Option<u64> {
    let mut blocks = Pem::iter_from_buffer(pem).map_while(Result::ok);
    let block = blocks.find(|block| block.label == "CERTIFICATE")?;
    block.parse_x509().ok()?.validity().not_after.timestamp().try_into().ok()
}

/// Parses an expiry time as a server reports it: `Dec 18 15:29:00 2027 GMT`.
pub fn end_of_text(text: &str) -> Option<u64> {
    parse_s("%b %d %H:%M:%S %Y GMT", text.trim())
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
    }

    #[test]
    fn what_servers_tell_is_understood() {
        assert_eq!(end_of_text("Jan  1 00:00:00 1970 GMT"), Some(0));
        assert_eq!(end_of_text("Nov 21 00:00:01 2026 GMT"), Some(1_795_219_201));
        assert_eq!(end_of_text("soon"), None);
    }
}
