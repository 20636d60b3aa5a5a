//! Alarms. The process that leads supervision evaluates the rules periodically and stores alarms in
//! the catalog. Any process can list, acknowledge and silence them.

use super::{Monitoring, facts::FactDepth};
use crate::control::records::{VersionedRecord, numeric_record_name};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::{
    error::OperationError,
    records::{RECEIVERS, RULE_SETTINGS},
};
use shardline_base::{Shutdown, unix_s};
use shardline_monitor::{
    alarms::{
        Alarm, AlarmCommand, AlarmEvaluator, Rule, RuleSetting, Silence,
        events::EventDetector,
        receiver::{Notification, Receiver},
        rule::ActiveRule,
        rules::{self, RULES},
    },
    inspection::{Facts, Language, Level},
};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::mpsc;

const ALARMS: &str = "alarm";
const SILENCES: &str = "silence";

/// Interval between rule evaluations.
const LOOK_PAUSE: Duration = Duration::from_secs(5);
/// Maximum number of resolved alarms retained.
const OVER_MAX: usize = 200;
/// Maximum number of active silences.
const SILENCES_MAX: usize = 100;
/// Maximum silence duration, in seconds.
const SILENCE_MAX_S: u64 = 31 * 86_400;
const RECEIVERS_MAX: usize = 10;
/// Capacity of the notification queue.
const MESSAGES_MAX: usize = 256;
/// Maximum length of user-supplied text, in characters.
const TEXT_CHARS_MAX: usize = 500;

/// A request to acknowledge an alarm.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AckRequest {
    /// Person who handles the alarm. Defaults to the caller.
    pub owner: Option<String>,
    /// Comment, up to 500 characters.
    pub note: Option<String>,
}

/// A request to suppress notifications for matching alarms temporarily.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SilenceRequest {
    /// Match only alarms of this rule.
    pub rule: Option<String>,
    /// Match only alarms whose subject contains this text.
    pub subject: Option<String>,
    /// Duration in minutes, up to 31 days.
    pub minutes: u64,
    /// Reason for the silence.
    pub note: Option<String>,
}

/// An alarm rule with its effective settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RuleView {
    /// Rule id.
    pub id: String,
    /// Whether the rule is enabled.
    pub enabled: bool,
    /// Severity of the rule's alarms.
    pub level: Level,
    /// Short description of the problem.
    pub title: String,
    /// Recommended action.
    pub advice: String,
    /// Threshold at which the rule fires.
    pub limit: u64,
    /// Unit of the threshold.
    pub unit: String,
    /// How long the condition must hold before the rule fires, in seconds.
    pub for_s: u64,
    /// Whether the settings differ from the defaults.
    pub changed: bool,
}

impl RuleView {
    fn new(rule: &'static Rule, setting: &RuleSetting, language: Language) -> Self {
        let active = ActiveRule::new(rule, setting);
        Self {
            id: rule.id.to_owned(),
            enabled: active.enabled,
            level: active.level,
            title: rule.title.in_language(language).to_owned(),
            advice: rule.advice.in_language(language).to_owned(),
            limit: active.limit,
            unit: rule.unit.to_owned(),
            for_s: active.for_s,
            changed: *setting != RuleSetting::default(),
        }
    }
}

impl Monitoring {
    /// Evaluates alarm rules and sends notifications while this process leads. Runs until `stop`.
    pub async fn watch_alarms(self: Arc<Self>, stop: Shutdown) {
        let (messages, queue) = mpsc::channel(MESSAGES_MAX);
        let looking = async {
            let (begun, mut board) = (Instant::now(), AlarmEvaluator::default());
            let mut history = EventDetector::new(&self.control.catalog(), 0);
            let mut sampled_unix_s = 0;
            loop {
                tokio::time::sleep(LOOK_PAUSE).await;
                if !self.supervisor.get().is_some_and(|supervisor| supervisor.leads()) {
                    board = AlarmEvaluator::default();
                    history =
                        EventDetector::new(&self.control.catalog(), begun.elapsed().as_secs());
                    continue;
                }
                let now_s = begun.elapsed().as_secs();
                let mut facts = self.facts(FactDepth::Quick).await;
                if facts.nodes.is_empty() {
                    // Alarms cannot be stored without the metadata service.
                    continue;
                }
                let mut next = history.clone();
                facts.events = next.step(now_s..=begun.elapsed().as_secs(), &facts);
                match self.evaluate_alarms(now_s, &facts, &mut board, &messages).await {
                    Ok(()) => history = next,
                    Err(error) => tracing::warn!(%error, "cannot store alarms"),
                }
                self.record_server_samples(&facts, &mut sampled_unix_s).await;
            }
        };
        let both = futures_util::future::join(looking, self.notify_receivers(queue));
        stop.or(both).await;
    }

    async fn evaluate_alarms(
        &self,
        now_s: u64,
        facts: &Facts,
        board: &mut AlarmEvaluator,
        messages: &mpsc::Sender<Alarm>,
    ) -> Result<(), OperationError> {
        if let Err(error) = self.record_disk_usage(facts).await {
            tracing::warn!(%error, "cannot record disk usage");
        }
        let kept: Vec<VersionedRecord<Alarm>> = self.control.read_records(ALARMS);
        let alarms: Vec<Alarm> = kept.iter().map(|one| one.value.clone()).collect();
        let active: Vec<ActiveRule> = self.active_rules();
        let mut last = alarms.iter().map(|alarm| alarm.id).max().unwrap_or(0);
        for command in board.step(now_s, facts, &active, &alarms) {
            let alarm = match command {
                AlarmCommand::Raise { rule, level, subject, evidence } => {
                    last += 1;
                    let cut = evidence.floor_char_boundary(TEXT_CHARS_MAX);
                    let evidence = evidence[..cut].to_owned();
                    let alarm = Alarm::new(last, rule, level, unix_s());
                    let alarm = Alarm { subject, evidence, ..alarm };
                    self.control.keep(ALARMS, &numeric_record_name(last), None, &alarm).await?;
                    alarm
                }
                AlarmCommand::Resolve(id) => {
                    let Some(old) = kept.iter().find(|one| one.value.id == id) else { continue };
                    let alarm = Alarm { resolved_unix_s: Some(unix_s()), ..old.value.clone() };
                    self.control.keep(ALARMS, &old.name, Some(old.version), &alarm).await?;
                    alarm
                }
            };
            tracing::warn!(
                rule = alarm.rule,
                subject = alarm.subject,
                open = alarm.is_open(),
                "alarm"
            );
            if messages.try_send(alarm).is_err() {
                tracing::warn!("alarm notification dropped: receivers are too slow");
            }
        }
        let over = kept.iter().rev().filter(|one| !one.value.is_open()).skip(OVER_MAX);
        for old in over {
            self.control.forget(ALARMS, &old.name, old.version).await?;
        }
        Ok(())
    }

    async fn notify_receivers(&self, mut queue: mpsc::Receiver<Alarm>) {
        while let Some(alarm) = queue.recv().await {
            let silences = self.silences();
            let told = self.receivers().into_iter().map(|receiver| {
                let language = receiver.lang.as_deref().and_then(|lang| lang.parse().ok());
                let alarm = alarm.clone().told(language.unwrap_or_default(), &silences, unix_s());
                let message =
                    Notification { cluster: self.control.meta.catalog().cluster.clone(), alarm };
                async move {
                    if message.alarm.silenced {
                        return;
                    }
                    if let Err(error) = receiver.tell(&message).await {
                        tracing::warn!(receiver = receiver.name, %error, "cannot send alarm");
                    }
                }
            });
            futures_util::future::join_all(told).await;
        }
    }

    fn settings(&self) -> Vec<VersionedRecord<RuleSetting>> {
        self.control.read_records(RULE_SETTINGS)
    }

    fn active_rules(&self) -> Vec<ActiveRule> {
        let settings = self.settings();
        let usual = RuleSetting::default();
        let setting = |rule: &Rule| settings.iter().find(|one| one.name == rule.id);
        let active = |rule| ActiveRule::new(rule, setting(rule).map_or(&usual, |one| &one.value));
        RULES.iter().map(active).collect()
    }

    /// Lists alarms, newest first; includes resolved alarms if `over_too` is set.
    pub fn alarms(&self, over_too: bool, language: Language) -> Vec<Alarm> {
        let (silences, now) = (self.silences(), unix_s());
        let all = self.control.read_records::<Alarm>(ALARMS).into_iter().rev().map(|one| one.value);
        let wanted = all.filter(|alarm| over_too || alarm.is_open());
        wanted.map(|alarm| alarm.told(language, &silences, now)).collect()
    }

    /// Acknowledges an alarm and records its owner.
    ///
    /// # Errors
    /// The alarm does not exist.
    pub async fn acknowledge_alarm(
        &self,
        id: u64,
        owner: &str,
        request: AckRequest,
    ) -> Result<Alarm, OperationError> {
        let mut kept = self.control.read_records::<Alarm>(ALARMS).into_iter();
        let found = kept.find(|one| one.value.id == id);
        let found = found.ok_or_else(|| {
            OperationError::not_found("alarm", id).hint("run `shardline alarm list --all`")
        })?;
        let mut alarm = found.value;
        alarm.owner = Some(short(request.owner.unwrap_or_else(|| owner.to_owned()))?);
        alarm.note = request.note.map(short).transpose()?;
        self.control.keep(ALARMS, &found.name, Some(found.version), &alarm).await?;
        Ok(alarm.told(Language::English, &self.silences(), unix_s()))
    }

    /// Lists all alarm rules with their effective settings.
    pub fn alarm_rules(&self, language: Language) -> Vec<RuleView> {
        let settings = self.settings();
        let view = |rule: &'static Rule| {
            let setting = settings.iter().find(|one| one.name == rule.id);
            let setting = setting.map(|one| one.value.clone()).unwrap_or_default();
            RuleView::new(rule, &setting, language)
        };
        RULES.iter().map(view).collect()
    }

    /// Updates a rule. Omitted fields are unchanged; an empty change restores the defaults.
    ///
    /// # Errors
    /// The rule does not exist.
    pub async fn set_alarm_rule(
        &self,
        id: &str,
        change: RuleSetting,
    ) -> Result<RuleView, OperationError> {
        let rule = rules::find_rule(id).ok_or_else(|| {
            OperationError::not_found("rule", id).hint("run `shardline alarm rule list`")
        })?;
        let old = self.settings().into_iter().find(|one| one.name == id);
        let version = old.as_ref().map(|one| one.version);
        let setting = match change == RuleSetting::default() {
            true => change,
            false => old.map(|one| one.value).unwrap_or_default().with(change).beside(rule),
        };
        match version {
            Some(version) if setting == RuleSetting::default() => {
                self.control.forget(RULE_SETTINGS, id, version).await?;
            }
            None if setting == RuleSetting::default() => {}
            version => self.control.keep(RULE_SETTINGS, id, version, &setting).await?,
        }
        Ok(RuleView::new(rule, &setting, Language::English))
    }

    /// Lists active silences.
    pub fn silences(&self) -> Vec<Silence> {
        let all = self.control.read_records::<Silence>(SILENCES).into_iter().map(|one| one.value);
        all.filter(|silence| silence.until_unix_s > unix_s()).collect()
    }

    /// Suppresses notifications for matching alarms temporarily.
    ///
    /// # Errors
    /// The duration is out of range, the rule does not exist, or there are too many silences.
    pub async fn add_silence(
        &self,
        owner: &str,
        request: SilenceRequest,
    ) -> Result<Silence, OperationError> {
        if !(1..=SILENCE_MAX_S / 60).contains(&request.minutes) {
            let message = format!("a silence must last 1 to {} minutes", SILENCE_MAX_S / 60);
            return Err(OperationError::usage(message));
        }
        if let Some(unknown) = request.rule.as_ref().filter(|id| rules::find_rule(id).is_none()) {
            return Err(OperationError::usage(format!("unknown alarm rule {unknown:?}"))
                .hint("run `shardline alarm rule list`"));
        }
        let kept: Vec<VersionedRecord<Silence>> = self.control.read_records(SILENCES);
        let id = kept.last().map_or(0, |last| last.value.id) + 1;
        let (open, over): (Vec<_>, Vec<_>) =
            kept.into_iter().partition(|one| one.value.until_unix_s > unix_s());
        if open.len() >= SILENCES_MAX {
            let message = format!("the limit of {SILENCES_MAX} active silences is reached");
            return Err(OperationError::precondition("limit", message)
                .hint("end one: shardline alarm silence end ID"));
        }
        for old in over {
            self.control.forget(SILENCES, &old.name, old.version).await?;
        }
        let silence = Silence {
            id,
            rule: request.rule,
            subject: request.subject.map(short).transpose()?,
            until_unix_s: unix_s() + request.minutes * 60,
            owner: owner.to_owned(),
            note: request.note.map(short).transpose()?,
        };
        self.control.keep(SILENCES, &numeric_record_name(id), None, &silence).await?;
        Ok(silence)
    }

    /// Ends a silence.
    ///
    /// # Errors
    /// The silence does not exist.
    pub async fn end_silence(&self, id: u64) -> Result<(), OperationError> {
        let found = self
            .control
            .read_records::<Silence>(SILENCES)
            .into_iter()
            .find(|one| one.value.id == id);
        let found = found.ok_or_else(|| OperationError::not_found("silence", id))?;
        self.control.forget(SILENCES, &found.name, found.version).await
    }

    /// Lists alarm receivers.
    pub fn receivers(&self) -> Vec<Receiver> {
        self.control.read_records(RECEIVERS).into_iter().map(|one| one.value).collect()
    }

    /// Adds or updates an alarm receiver.
    ///
    /// # Errors
    /// The URL is invalid, or there are too many receivers.
    pub async fn set_receiver(&self, receiver: &Receiver) -> Result<(), OperationError> {
        receiver.check().map_err(OperationError::usage)?;
        if let Some(lang) = &receiver.lang {
            lang.parse::<Language>().map_err(OperationError::usage)?;
        }
        let kept: Vec<VersionedRecord<Receiver>> = self.control.read_records(RECEIVERS);
        let old = kept.iter().find(|one| one.name == receiver.name);
        if old.is_none() && kept.len() >= RECEIVERS_MAX {
            let message = format!("the limit of {RECEIVERS_MAX} receivers is reached");
            return Err(OperationError::precondition("limit", message));
        }
        self.control.keep(RECEIVERS, &receiver.name, old.map(|one| one.version), receiver).await
    }

    /// Removes an alarm receiver.
    ///
    /// # Errors
    /// The receiver does not exist.
    pub async fn remove_receiver(&self, name: &str) -> Result<(), OperationError> {
        let found = self.receiver(name)?;
        self.control.forget(RECEIVERS, &found.name, found.version).await
    }

    /// Sends a test alarm to a receiver, without retries.
    ///
    /// # Errors
    /// The receiver does not exist, or delivery fails.
    pub async fn test_receiver(&self, name: &str) -> Result<(), OperationError> {
        let receiver = self.receiver(name)?.value;
        let alarm = Alarm::new(0, "test", Level::Low, unix_s());
        let alarm = alarm.told(Language::English, &[], unix_s());
        let message = Notification { cluster: self.control.meta.catalog().cluster.clone(), alarm };
        receiver.attempt(&message).await.map_err(|error| {
            OperationError::unavailable("receiver", format!("cannot notify {name}: {error}"))
        })
    }

    fn receiver(&self, name: &str) -> Result<VersionedRecord<Receiver>, OperationError> {
        let found = self
            .control
            .read_records::<Receiver>(RECEIVERS)
            .into_iter()
            .find(|one| one.name == name);
        found.ok_or_else(|| OperationError::not_found("receiver", name))
    }
}

/// Rejects user-supplied text that is too long.
fn short(text: String) -> Result<String, OperationError> {
    match text.chars().count() <= TEXT_CHARS_MAX {
        true => Ok(text),
        false => Err(OperationError::usage(format!("text exceeds {TEXT_CHARS_MAX} characters"))),
    }
}
