//! Sends alarm notifications to a receiver configured by the operator: one HTTP request in the
//! receiver's format, or one email.

use super::{Alarm, chat_bot};
use lettre::{
    AsyncSmtpTransport, AsyncTransport, Tokio1Executor,
    message::{Mailbox, Mailboxes, header::ContentType},
};
use reqwest::{Url, header::CONTENT_TYPE};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use shardline_base::chain;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Delay before each retry. The notification is dropped after the last one.
const PAUSES: [Duration; 3] =
    [Duration::from_secs(1), Duration::from_secs(5), Duration::from_secs(25)];
/// Timeout of one delivery attempt.
const ATTEMPT_MAX: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 16 << 10;
const URL_BYTES_MAX: usize = 2_048;

/// Payload format of a receiver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[serde(rename = "Form")]
pub enum PayloadFormat {
    /// The alarm as JSON.
    #[default]
    Json,
    /// DingTalk chat bot.
    Dingtalk,
    /// WeCom chat bot.
    Wecom,
    /// Feishu chat bot.
    Feishu,
}

/// A destination for alarm notifications.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Receiver {
    /// Receiver name.
    pub name: String,
    /// `http[s]://HOST[:PORT]/PATH`, or `smtp[s]://USER:PASSWORD@HOST[:PORT]` for email.
    pub url: String,
    /// Email recipients, separated by commas.
    pub to: Option<String>,
    /// Email sender. Defaults to the first recipient.
    pub from: Option<String>,
    /// Payload format.
    pub form: PayloadFormat,
    /// Message language: `en` or `zh`.
    pub lang: Option<String>,
}

/// An alarm notification.
#[derive(Clone, Debug)]
pub struct Notification {
    /// Cluster name.
    pub cluster: String,
    /// The open or resolved alarm, with its display fields filled in.
    pub alarm: Alarm,
}

impl Notification {
    /// Formats the notification as a few lines of plain text.
    pub fn text(&self) -> String {
        let alarm = &self.alarm;
        let sign = if alarm.is_open() { "▲" } else { "✓" };
        let head = format!("{sign} [{}] {}: {}", self.cluster, alarm.title, alarm.subject);
        match alarm.is_open() {
            true => format!("{head}\n{}\n{}", alarm.evidence, alarm.advice),
            false => head,
        }
    }

    /// Builds the JSON request body for `form`.
    pub fn body(&self, form: PayloadFormat) -> Value {
        match form {
            PayloadFormat::Json => {
                let state = if self.alarm.is_open() { "raised" } else { "resolved" };
                json!({"cluster": self.cluster, "state": state, "text": self.text(), "alarm": self.alarm})
            }
            PayloadFormat::Dingtalk | PayloadFormat::Wecom => {
                json!({"msgtype": "text", "text": {"content": self.text()}})
            }
            PayloadFormat::Feishu => json!({"msg_type": "text", "content": {"text": self.text()}}),
        }
    }
}

impl Receiver {
    /// Validates the receiver's settings.
    ///
    /// # Errors
    /// The URL, the signing secret or an email address is invalid.
    pub fn check(&self) -> Result<(), String> {
        let url = self.parse_url()?;
        if chat_bot::secret(&url).is_some()
            && !matches!(self.form, PayloadFormat::Dingtalk | PayloadFormat::Feishu)
        {
            return Err("only the dingtalk and feishu formats accept a signing secret".to_owned());
        }
        if is_mail(&url) { self.parse_mailboxes().map(|_| ()) } else { Ok(()) }
    }

    fn parse_url(&self) -> Result<Url, String> {
        let wrong = |why: &str| {
            format!(
                "invalid URL: {why}; use http[s]://HOST[:PORT]/PATH or \
                 smtp[s]://USER:PASSWORD@HOST[:PORT]"
            )
        };
        if self.url.len() > URL_BYTES_MAX {
            return Err(wrong("too long"));
        }
        let url = Url::parse(&self.url).map_err(|error| wrong(&error.to_string()))?;
        let known = ["http", "https", "smtp", "smtps"].contains(&url.scheme());
        match url.host_str() {
            Some(host) if known && !host.is_empty() => Ok(url),
            Some(_) | None => Err(wrong("unsupported scheme or missing host")),
        }
    }

    /// Parses the email sender and recipients.
    fn parse_mailboxes(&self) -> Result<(Mailbox, Mailboxes), String> {
        let wrong = |text: &str, why: &dyn std::fmt::Display| format!("{text:?}: {why}");
        let to = self
            .to
            .as_deref()
            .ok_or("an email receiver needs a recipient: --to ops@example.com")?;
        let all: Mailboxes = to.parse().map_err(|error| wrong(to, &error))?;
        let first = all.iter().next().ok_or("an email receiver needs a recipient")?.clone();
        let from =
            self.from.as_deref().map(|from| from.parse().map_err(|error| wrong(from, &error)));
        Ok((from.transpose()?.unwrap_or(first), all))
    }

    /// Sends `message`, retrying on failure.
    ///
    /// # Errors
    /// All attempts failed; returns the last error.
    pub async fn tell(&self, message: &Notification) -> Result<(), String> {
        let mut result = self.attempt(message).await;
        for pause in PAUSES {
            if result.is_ok() {
                break;
            }
            tokio::time::sleep(pause).await;
            result = self.attempt(message).await;
        }
        result
    }

    /// Sends `message` once.
    ///
    /// # Errors
    /// The receiver is unreachable or rejects the message.
    pub async fn attempt(&self, message: &Notification) -> Result<(), String> {
        let url = self.parse_url()?;
        let told = async {
            if is_mail(&url) {
                self.send_email(message).await
            } else {
                self.post(url, message).await
            }
        };
        let told = tokio::time::timeout(ATTEMPT_MAX, told).await;
        told.map_err(|_| format!("no response within {} s", ATTEMPT_MAX.as_secs()))?
    }

    async fn post(&self, mut url: Url, message: &Notification) -> Result<(), String> {
        // Keep the URL out of errors: it may contain secrets.
        let failed = |error: reqwest::Error| chain(&error.without_url());
        let mut body = message.body(self.form);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        chat_bot::sign(self.form, &mut url, &mut body, now.as_millis());
        let request = shardline_admin::http::client(ATTEMPT_MAX)?.post(url);
        let request = request.header(CONTENT_TYPE, "application/json").body(body.to_string());
        let mut response = request.send().await.map_err(failed)?;
        if !response.status().is_success() {
            return Err(format!("the receiver returned HTTP {}", response.status()));
        }
        let mut body = Vec::new();
        while self.form != PayloadFormat::Json
            && body.len() < RESPONSE_BYTES_MAX
            && let Some(chunk) = response.chunk().await.map_err(failed)?
        {
            body.extend_from_slice(&chunk);
        }
        chat_bot::check_response(self.form, &body)
    }

    async fn send_email(&self, message: &Notification) -> Result<(), String> {
        let (from, to) = self.parse_mailboxes()?;
        let text = message.text();
        let mail = lettre::Message::builder()
            .from(from)
            .mailbox(lettre::message::header::To::from(to))
            .subject(text.lines().next().unwrap_or_default())
            .header(ContentType::TEXT_PLAIN)
            .body(text.clone())
            .map_err(|error| chain(&error))?;
        let server = AsyncSmtpTransport::<Tokio1Executor>::from_url(&self.url)
            .map_err(|error| chain(&error))?
            .build();
        server.send(mail).await.map(|_| ()).map_err(|error| chain(&error))
    }
}

fn is_mail(url: &Url) -> bool {
    url.scheme().starts_with("smtp")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inspection::{Language, Level};

    fn receiver(url: &str) -> Receiver {
        Receiver { url: url.to_owned(), ..Receiver::default() }
    }

    #[test]
    fn addresses_are_checked() {
        for good in ["http://a.b/c?d=e", "https://[::1]:8443", "http://u:p@a/"] {
            receiver(good).check().expect(good);
        }
        for wrong in ["ftp://a/", "http://", "http://a:x/", "a.b/c", "smtp://mail.bank"] {
            assert!(receiver(wrong).check().is_err(), "{wrong}");
        }
        let mail = |to: &str| Receiver {
            to: Some(to.to_owned()),
            ..receiver("smtps://alarms:secret@mail.bank:465")
        };
        mail("DBA <dba@bank.example>, ops@bank.example").check().expect("two people");
        assert!(mail("dba").check().is_err());
    }

    #[test]
    fn each_receiver_gets_its_form() {
        let alarm = Alarm {
            subject: "job 7".to_owned(),
            evidence: "no room".to_owned(),
            ..Alarm::new(1, "job_failed", Level::High, 5)
        };
        let alarm = alarm.told(Language::Chinese, &[], 5);
        let message = Notification { cluster: "bank".to_owned(), alarm };
        let text = message.text();
        assert!(text.starts_with("▲ [bank] 任务失败: job 7\nno room\n"), "{text}");
        assert_eq!(message.body(PayloadFormat::Json)["alarm"]["rule"], "job_failed");
        assert_eq!(message.body(PayloadFormat::Wecom)["text"]["content"], text);
        assert_eq!(message.body(PayloadFormat::Dingtalk)["msgtype"], "text");
        assert_eq!(message.body(PayloadFormat::Feishu)["content"]["text"], text);
    }
}
