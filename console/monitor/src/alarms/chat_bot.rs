//! Support for DingTalk, WeCom and Feishu chat bots: request signing, and errors that are reported
//! in the body of a 200 response.

use super::receiver::PayloadFormat;
use aws_lc_rs::hmac;
use data_encoding::BASE64;
use reqwest::Url;
use serde_json::Value;

/// A signing secret is the URL's fragment, `#secret=..`, which HTTP never transmits.
pub const SECRET_PREFIX: &str = "secret=";

/// The signing secret of a receiver's URL.
pub(super) fn secret(url: &Url) -> Option<&str> {
    url.fragment()?.strip_prefix(SECRET_PREFIX)
}

/// Adds the signature for the time `unix_ms`, if the URL has a secret.
pub(super) fn sign(form: PayloadFormat, url: &mut Url, body: &mut Value, unix_ms: u128) {
    let Some(secret) = secret(url).map(str::to_owned) else { return };
    match form {
        PayloadFormat::Dingtalk => {
            let signature = mac(&secret, &format!("{unix_ms}\n{secret}"));
            url.query_pairs_mut()
                .append_pair("timestamp", &unix_ms.to_string())
                .append_pair("sign", &signature);
        }
        PayloadFormat::Feishu => {
            let unix_s = unix_ms / 1_000;
            body["timestamp"] = unix_s.to_string().into();
            body["sign"] = mac(&format!("{unix_s}\n{secret}"), "").into();
        }
        PayloadFormat::Json | PayloadFormat::Wecom => {}
    }
}

fn mac(key: &str, message: &str) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes());
    BASE64.encode(hmac::sign(&key, message.as_bytes()).as_ref())
}

/// Returns the error that the body of a successful response reports.
pub(super) fn check_response(form: PayloadFormat, body: &[u8]) -> Result<(), String> {
    let (code, message) = match form {
        PayloadFormat::Json => return Ok(()),
        PayloadFormat::Dingtalk | PayloadFormat::Wecom => ("errcode", "errmsg"),
        PayloadFormat::Feishu => ("code", "msg"),
    };
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    let code = &body[code];
    if code.is_null() || *code == 0 || *code == "0" {
        return Ok(());
    }
    Err(format!("the chat bot rejected the message with code {code}: {}", body[message]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// The expected values come from Python's `hmac` module.
    #[test]
    fn requests_are_signed() {
        let signed = |form| {
            let mut url =
                Url::parse("https://robot.example/send?token=t#secret=SECabc").expect("url");
            let mut body = json!({});
            sign(form, &mut url, &mut body, 1_700_000_000_123);
            (url.query_pairs().map(|(_, value)| value.into_owned()).collect::<Vec<_>>(), body)
        };
        assert_eq!(
            signed(PayloadFormat::Dingtalk).0,
            ["t", "1700000000123", "IqXBU/aLfwMA3S/tDcfRmHx5vWHw9Y1aOgFLBr1Ti9w="]
        );
        assert_eq!(
            signed(PayloadFormat::Feishu).1,
            json!({"timestamp": "1700000000", "sign": "XprR1de+0SSBnwWyU/4k6x2TL+Q2SJlM5NNEdAv7MWg="})
        );
    }

    #[test]
    fn an_error_code_in_the_body_is_a_failure() {
        for (form, body) in [
            (PayloadFormat::Dingtalk, r#"{"errcode":310000,"errmsg":"sign not match"}"#),
            (PayloadFormat::Wecom, r#"{"errcode":93000,"errmsg":"sign not match"}"#),
            (PayloadFormat::Feishu, r#"{"code":19021,"msg":"sign not match"}"#),
        ] {
            let error = check_response(form, body.as_bytes()).expect_err(body);
            assert!(error.contains("sign not match"), "{error}");
            assert_eq!(check_response(form, br#"{"errcode":0,"code":0}"#), Ok(()));
            assert_eq!(check_response(PayloadFormat::Json, body.as_bytes()), Ok(()));
        }
    }
}
