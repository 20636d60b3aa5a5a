//! Tells others of alarms: one HTTP request to an address that an operator has set, in the form that its receiver
//! reads, or one e-mail.

use super::{Alarm, robot};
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

/// The pauses before it is tried again; then it is given up.
const PAUSES: [Duration; 3] =
    [Duration::from_secs(1), Duration::from_secs(5), Duration::from_secs(25)];
/// How long one attempt may take.
const ATTEMPT_MAX: Duration = Duration::from_secs(10);
/// How much of a response is read, in bytes.
const RESPONSE_BYTES_MAX: usize = 16 << 10;
/// The longest address, in bytes.
const URL_BYTES_MAX: usize = 2_048;

/// What a receiver reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Form {
    /// The alarm as JSON.
    #[default]
    Json,
    /// A robot of DingTalk.
    Dingtalk,
    /// A robot of WeCom.
    Wecom,
    /// A robot of Feishu.
    Feishu,
}

/// A receiver.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Receiver {
    /// What it is called here.
    pub name: String,
    /// `http[s]://HOST[:PORT]/PATH`, or a server for e-mail: `smtp[s]://USER:PASSWORD@HOST[:PORT]`.
    pub url: String,
    /// Whom an e-mail goes to; several with commas.
    pub to: Option<String>,
    /// Who writes it; the first of them unless named.
    pub from: Option<String>,
    /// What it reads.
    pub form: Form,
    /// `en` or `zh`.
    pub lang: Option<String>,
}

/// What others are told.
#[derive(Clone, Debug)]
pub struct Message {
    /// The cluster.
    pub cluster: String,
    /// An alarm with what people read; it goes on or is over.
    pub alarm: Alarm,
}

impl Message {
    /// In a few lines, for people.
    pub fn text(&self) -> String {
        let alarm = &self.alarm;
        let sign = if alarm.is_open() { "▲" } else { "✓" };
        let head = format!("{sign} [{}] {}: {}", self.cluster, alarm.title, alarm.subject);
        match alarm.is_open() {
            true => format!("{head}\n{}\n{}", alarm.evidence, alarm.advice),
            false => head,
        }
    }

    /// As a receiver reads it.
    pub fn body(&self, form: Form) -> Value {
        match form {
            Form::Json => {
                let state = if self.alarm.is_open() { "raised" } else { "resolved" };
                json!({"cluster": self.cluster, "state": state, "text": self.text(), "alarm": self.alarm})
            }
            Form::Dingtalk | Form::Wecom => {
                json!({"msgtype": "text", "text": {"content": self.text()}})
            }
            Form::Feishu => json!({"msg_type": "text", "content": {"text": self.text()}}),
        }
    }
}

impl Receiver {
    /// Whether its address can be used.
    ///
    /// # Errors
    /// Why not.
    pub fn check(&self) -> Result<(), String> {
        let url = self.place()?;
        if robot::secret(&url).is_some() && !matches!(self.form, Form::Dingtalk | Form::Feishu) {
            return Err("only the forms dingtalk and feishu take a signing secret".to_owned());
        }
        if is_mail(&url) { self.people().map(|_| ()) } else { Ok(()) }
    }

    fn place(&self) -> Result<Url, String> {
        let wrong = |why: &str| {
            format!(
                "an address is http[s]://HOST[:PORT]/PATH or smtp[s]://USER:PASSWORD@HOST[:PORT]: {why}"
            )
        };
        if self.url.len() > URL_BYTES_MAX {
            return Err(wrong("this one is too long"));
        }
        let url = Url::parse(&self.url).map_err(|error| wrong(&error.to_string()))?;
        let known = ["http", "https", "smtp", "smtps"].contains(&url.scheme());
        match url.host_str() {
            Some(host) if known && !host.is_empty() => Ok(url),
            Some(_) | None => Err(wrong("this one is neither")),
        }
    }

    /// Who writes an e-mail, and to whom.
    fn people(&self) -> Result<(Mailbox, Mailboxes), String> {
        let wrong = |text: &str, why: &dyn std::fmt::Display| format!("{text:?}: {why}");
        let to =
            self.to.as_deref().ok_or("an e-mail needs somebody to go to: --to ops@example.com")?;
        let all: Mailboxes = to.parse().map_err(|error| wrong(to, &error))?;
        let first = all.iter().next().ok_or("an e-mail needs somebody to go to")?.clone();
        let from =
            self.from.as_deref().map(|from| from.parse().map_err(|error| wrong(from, &error)));
        Ok((from.transpose()?.unwrap_or(first), all))
    }

    /// Tells it, and again when it does not take it.
    ///
    /// # Errors
    /// It took nothing, the last time too.
    pub async fn tell(&self, message: &Message) -> Result<(), String> {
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

    /// Tells it once.
    ///
    /// # Errors
    /// It is not reached, or does not take it.
    pub async fn attempt(&self, message: &Message) -> Result<(), String> {
        let url = self.place()?;
        let told = async {
            if is_mail(&url) { self.write(message).await } else { self.post(url, message).await }
        };
        let told = tokio::time::timeout(ATTEMPT_MAX, told).await;
        told.map_err(|_| format!("no answer within {} s", ATTEMPT_MAX.as_secs()))?
    }

    async fn post(&self, mut url: Url, message: &Message) -> Result<(), String> {
        // What stands in an address may be secret.
        let failed = |error: reqwest::Error| chain(&error.without_url());
        let mut body = message.body(self.form);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        robot::sign(self.form, &mut url, &mut body, now.as_millis());
        let request = shardline_admin::http::client(ATTEMPT_MAX)?.post(url);
        let request = request.header(CONTENT_TYPE, "application/json").body(body.to_string());
        let mut response = request.send().await.map_err(failed)?;
        if !response.status().is_success() {
            return Err(format!("it answers {}", response.status()));
        }
        let mut body = Vec::new();
        while self.form != Form::Json
            && body.len() < RESPONSE_BYTES_MAX
            && let Some(chunk) = response.chunk().await.map_err(failed)?
        {
            body.extend_from_slice(&chunk);
        }
        robot::check_response(self.form, &body)
    }

    async fn write(&self, message: &Message) -> Result<(), String> {
        let (from, to) = self.people()?;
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
        let message = Message { cluster: "bank".to_owned(), alarm };
        let text = message.text();
        assert!(text.starts_with("▲ [bank] 任务失败: job 7\nno room\n"), "{text}");
        assert_eq!(message.body(Form::Json)["alarm"]["rule"], "job_failed");
        assert_eq!(message.body(Form::Wecom)["text"]["content"], text);
        assert_eq!(message.body(Form::Dingtalk)["msgtype"], "text");
        assert_eq!(message.body(Form::Feishu)["content"]["text"], text);
    }
}
