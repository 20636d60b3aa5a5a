//! Command-line arguments for alarms.

use super::{inspect_arguments::LanguageArgument, operator_arguments::ApiArguments};
use clap::{Args, Subcommand, ValueEnum, builder::BoolishValueParser};
use shardline_monitor::inspection::Level;

/// Subcommands of `shardline alarm`.
#[derive(Clone, Debug, Subcommand)]
pub enum AlarmVerb {
    /// List active alarms
    List(AlarmListArguments),
    /// Acknowledge an alarm and record its owner
    Ack(AckArguments),
    /// Manage silences, which suppress alarm notifications temporarily
    #[command(subcommand)]
    Silence(SilenceVerb),
    /// Manage alarm rules
    #[command(subcommand)]
    Rule(RuleVerb),
    /// Manage the receivers of alarm notifications
    #[command(subcommand)]
    Receiver(ReceiverVerb),
}

/// Arguments of `shardline alarm list`.
#[derive(Args, Clone, Debug)]
pub struct AlarmListArguments {
    /// Include resolved alarms
    #[arg(long, env = "SHARDLINE_ALL", value_parser = BoolishValueParser::new())]
    pub all: bool,
    /// Output language: en or zh
    #[arg(long, env = "SHARDLINE_LANG", value_name = "LANGUAGE", default_value = "en")]
    pub lang: LanguageArgument,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline alarm ack`.
#[derive(Args, Clone, Debug)]
pub struct AckArguments {
    /// Alarm id
    #[arg(env = "SHARDLINE_ALARM")]
    pub id: u64,
    /// Owner of the alarm [default: the current user]
    #[arg(long, env = "SHARDLINE_OWNER", value_name = "NAME")]
    pub owner: Option<String>,
    /// Note to attach to the alarm
    #[arg(long, env = "SHARDLINE_NOTE", value_name = "TEXT")]
    pub note: Option<String>,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Subcommands of `shardline alarm silence`.
#[derive(Clone, Debug, Subcommand)]
pub enum SilenceVerb {
    /// List silences
    List(ApiArguments),
    /// Add a silence
    Add(SilenceArguments),
    /// End a silence
    End(SilenceIdArguments),
}

/// Arguments of `shardline alarm silence add`.
#[derive(Args, Clone, Debug)]
pub struct SilenceArguments {
    /// Silence only alarms raised by this rule
    #[arg(long, env = "SHARDLINE_RULE", value_name = "RULE")]
    pub rule: Option<String>,
    /// Silence only alarms whose subject contains this text
    #[arg(long, env = "SHARDLINE_SUBJECT", value_name = "TEXT")]
    pub subject: Option<String>,
    /// Duration of the silence in minutes
    #[arg(long, env = "SHARDLINE_MINUTES", value_name = "N", default_value = "60")]
    pub minutes: u64,
    /// Reason for the silence
    #[arg(long, env = "SHARDLINE_NOTE", value_name = "TEXT")]
    pub note: Option<String>,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline alarm silence end`.
#[derive(Args, Clone, Debug)]
pub struct SilenceIdArguments {
    /// Silence id
    #[arg(env = "SHARDLINE_SILENCE")]
    pub id: u64,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Subcommands of `shardline alarm rule`.
#[derive(Clone, Debug, Subcommand)]
pub enum RuleVerb {
    /// List alarm rules
    List(ChosenLanguageArguments),
    /// Change an alarm rule; with no options, reset it to its defaults
    Set(RuleArguments),
}

/// Arguments of commands that take only a language and the connection options.
#[derive(Args, Clone, Debug)]
pub struct ChosenLanguageArguments {
    /// Output language: en or zh
    #[arg(long, env = "SHARDLINE_LANG", value_name = "LANGUAGE", default_value = "en")]
    pub lang: LanguageArgument,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline alarm rule set`.
#[derive(Args, Clone, Debug)]
pub struct RuleArguments {
    /// Rule id
    #[arg(env = "SHARDLINE_RULE")]
    pub id: String,
    /// Enable or disable the rule: true or false
    #[arg(long, env = "SHARDLINE_ENABLED", value_name = "BOOL")]
    pub enabled: Option<bool>,
    /// Severity: high, medium or low
    #[arg(long, env = "SHARDLINE_LEVEL", value_name = "LEVEL")]
    pub level: Option<Level>,
    /// Threshold, in the unit shown by `alarm rule list`
    #[arg(long, env = "SHARDLINE_LIMIT", value_name = "N")]
    pub limit: Option<u64>,
    /// Seconds for which the condition must hold before the alarm is raised
    #[arg(long, env = "SHARDLINE_FOR_S", value_name = "SECONDS")]
    pub for_s: Option<u64>,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Subcommands of `shardline alarm receiver`.
#[derive(Clone, Debug, Subcommand)]
pub enum ReceiverVerb {
    /// List receivers
    List(ApiArguments),
    /// Add or update a receiver
    Set(ReceiverArguments),
    /// Remove a receiver
    Remove(ReceiverNameArguments),
    /// Send a test alert to a receiver
    Test(ReceiverNameArguments),
}

/// Message format of a receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum FormArgument {
    /// The alarm as a JSON document.
    Json,
    /// A DingTalk bot message.
    Dingtalk,
    /// A WeCom bot message.
    Wecom,
    /// A Feishu bot message.
    Feishu,
}

/// Arguments of `shardline alarm receiver set`.
#[derive(Args, Clone, Debug)]
pub struct ReceiverArguments {
    /// Receiver name
    #[arg(env = "SHARDLINE_RECEIVER")]
    pub name: String,
    /// Webhook URL (`https://HOST/PATH`) or mail server URL (`smtps://USER:PASSWORD@HOST`)
    #[arg(long, env = "SHARDLINE_URL", hide_env_values = true, value_name = "URL")]
    pub url: String,
    /// Signing secret of a DingTalk or Feishu bot
    #[arg(long, env = "SHARDLINE_SECRET", hide_env_values = true, value_name = "SECRET")]
    pub secret: Option<String>,
    /// Comma-separated email recipients, such as dba@example.com
    #[arg(long, env = "SHARDLINE_TO", value_name = "ADDRESS")]
    pub to: Option<String>,
    /// Email sender [default: the first recipient]
    #[arg(long, env = "SHARDLINE_FROM", value_name = "ADDRESS")]
    pub from: Option<String>,
    /// Message format
    #[arg(long, env = "SHARDLINE_FORM", value_name = "FORMAT", default_value = "json")]
    pub form: FormArgument,
    /// Notification language: en or zh
    #[arg(long, env = "SHARDLINE_LANG", value_name = "LANGUAGE", default_value = "en")]
    pub lang: LanguageArgument,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of commands that act on one alarm receiver.
#[derive(Args, Clone, Debug)]
pub struct ReceiverNameArguments {
    /// Receiver name
    #[arg(env = "SHARDLINE_RECEIVER")]
    pub name: String,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}
