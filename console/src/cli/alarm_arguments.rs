//! What can be written on the command line about alarms.

use super::{inspect_arguments::LanguageArgument, operator_arguments::ApiArguments};
use clap::{Args, Subcommand, ValueEnum, builder::BoolishValueParser};
use shardline_monitor::inspection::Level;

/// `shardline alarm`.
#[derive(Clone, Debug, Subcommand)]
pub enum AlarmVerb {
    /// Show alarms
    List(AlarmListArguments),
    /// Note who looks after an alarm
    Ack(AckArguments),
    /// Tell nobody of some alarms for a while
    #[command(subcommand)]
    Silence(SilenceVerb),
    /// What there are alarms of
    #[command(subcommand)]
    Rule(RuleVerb),
    /// Who is told of alarms
    #[command(subcommand)]
    Receiver(ReceiverVerb),
}

/// `shardline alarm list`.
#[derive(Args, Clone, Debug)]
pub struct AlarmListArguments {
    /// Those that are over too
    #[arg(long, env = "SHARDLINE_ALL", value_parser = BoolishValueParser::new())]
    pub all: bool,
    /// en or zh
    #[arg(long, env = "SHARDLINE_LANG", value_name = "LANGUAGE", default_value = "en")]
    pub lang: LanguageArgument,
    /// The cluster.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// `shardline alarm ack`.
#[derive(Args, Clone, Debug)]
pub struct AckArguments {
    /// Its number
    #[arg(env = "SHARDLINE_ALARM")]
    pub id: u64,
    /// Who looks after it [default: whoever asks]
    #[arg(long, env = "SHARDLINE_OWNER", value_name = "NAME")]
    pub owner: Option<String>,
    /// What there is to say
    #[arg(long, env = "SHARDLINE_NOTE", value_name = "TEXT")]
    pub note: Option<String>,
    /// The cluster.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// `shardline alarm silence`.
#[derive(Clone, Debug, Subcommand)]
pub enum SilenceVerb {
    /// Show silences
    List(ApiArguments),
    /// Begin one
    Add(SilenceArguments),
    /// End one
    End(SilenceIdArguments),
}

/// `shardline alarm silence add`.
#[derive(Args, Clone, Debug)]
pub struct SilenceArguments {
    /// Alarms of this rule alone
    #[arg(long, env = "SHARDLINE_RULE", value_name = "RULE")]
    pub rule: Option<String>,
    /// Alarms about what has this in its name alone
    #[arg(long, env = "SHARDLINE_SUBJECT", value_name = "TEXT")]
    pub subject: Option<String>,
    /// For how long
    #[arg(long, env = "SHARDLINE_MINUTES", value_name = "N", default_value = "60")]
    pub minutes: u64,
    /// Why
    #[arg(long, env = "SHARDLINE_NOTE", value_name = "TEXT")]
    pub note: Option<String>,
    /// The cluster.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// `shardline alarm silence end`.
#[derive(Args, Clone, Debug)]
pub struct SilenceIdArguments {
    /// Its number
    #[arg(env = "SHARDLINE_SILENCE")]
    pub id: u64,
    /// The cluster.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// `shardline alarm rule`.
#[derive(Clone, Debug, Subcommand)]
pub enum RuleVerb {
    /// Show the rules
    List(ChosenLanguageArguments),
    /// Change a rule; without a flag it is as it was at first
    Set(RuleArguments),
}

/// A language and a cluster.
#[derive(Args, Clone, Debug)]
pub struct ChosenLanguageArguments {
    /// en or zh
    #[arg(long, env = "SHARDLINE_LANG", value_name = "LANGUAGE", default_value = "en")]
    pub lang: LanguageArgument,
    /// The cluster.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// `shardline alarm rule set`.
#[derive(Args, Clone, Debug)]
pub struct RuleArguments {
    /// The rule
    #[arg(env = "SHARDLINE_RULE")]
    pub id: String,
    /// true or false: whether it is on
    #[arg(long, env = "SHARDLINE_ENABLED", value_name = "BOOL")]
    pub enabled: Option<bool>,
    /// high, medium or low
    #[arg(long, env = "SHARDLINE_LEVEL", value_name = "LEVEL")]
    pub level: Option<Level>,
    /// From where on it is too much
    #[arg(long, env = "SHARDLINE_LIMIT", value_name = "N")]
    pub limit: Option<u64>,
    /// For how many seconds it must be so
    #[arg(long, env = "SHARDLINE_FOR_S", value_name = "SECONDS")]
    pub for_s: Option<u64>,
    /// The cluster.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// `shardline alarm receiver`.
#[derive(Clone, Debug, Subcommand)]
pub enum ReceiverVerb {
    /// Show who is told
    List(ApiArguments),
    /// Add or change one
    Set(ReceiverArguments),
    /// Take one away
    Remove(ReceiverNameArguments),
    /// Tell one of an alarm that is none
    Test(ReceiverNameArguments),
}

/// What a receiver reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum FormArgument {
    /// The alarm as JSON.
    Json,
    /// A robot of DingTalk.
    Dingtalk,
    /// A robot of WeCom.
    Wecom,
    /// A robot of Feishu.
    Feishu,
}

/// `shardline alarm receiver set`.
#[derive(Args, Clone, Debug)]
pub struct ReceiverArguments {
    /// What it is called here
    #[arg(env = "SHARDLINE_RECEIVER")]
    pub name: String,
    /// Its address: https://HOST/PATH, or a server for e-mail: smtps://USER:PASSWORD@HOST
    #[arg(long, env = "SHARDLINE_URL", hide_env_values = true, value_name = "URL")]
    pub url: String,
    /// The signing secret of a DingTalk or Feishu robot
    #[arg(long, env = "SHARDLINE_SECRET", hide_env_values = true, value_name = "SECRET")]
    pub secret: Option<String>,
    /// Whom an e-mail goes to: dba@example.com, several with commas
    #[arg(long, env = "SHARDLINE_TO", value_name = "ADDRESS")]
    pub to: Option<String>,
    /// Who writes it [default: the first of them]
    #[arg(long, env = "SHARDLINE_FROM", value_name = "ADDRESS")]
    pub from: Option<String>,
    /// What it reads
    #[arg(long, env = "SHARDLINE_FORM", value_name = "FORM", default_value = "json")]
    pub form: FormArgument,
    /// en or zh
    #[arg(long, env = "SHARDLINE_LANG", value_name = "LANGUAGE", default_value = "en")]
    pub lang: LanguageArgument,
    /// The cluster.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// A receiver of alarms.
#[derive(Args, Clone, Debug)]
pub struct ReceiverNameArguments {
    /// Its name
    #[arg(env = "SHARDLINE_RECEIVER")]
    pub name: String,
    /// The cluster.
    #[command(flatten)]
    pub api: ApiArguments,
}
