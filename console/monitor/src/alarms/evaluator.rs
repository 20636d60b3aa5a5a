//! Synchronous state machine that raises and resolves alarms from the current facts.
//!
//! Each rule and subject has at most one open alarm. It is raised once the condition has held for
//! the rule's duration, and resolved after a quiet period, so a flapping condition is one alarm.

use super::{Alarm, rule::ActiveRule};
use crate::inspection::{Facts, Level};
use std::collections::{BTreeMap, BTreeSet};

/// Seconds for which a condition must stay clear before its alarm is resolved.
const WELL_S: u64 = 15;
/// Maximum number of open alarms.
pub const OPEN_MAX: usize = 200;

/// An action for the caller of [`AlarmEvaluator::step`] to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AlarmCommand {
    /// Raise an alarm.
    Raise {
        /// Rule id.
        rule: &'static str,
        /// Severity.
        level: Level,
        /// The affected object.
        subject: String,
        /// The observed values.
        evidence: String,
    },
    /// Resolve the alarm with this id.
    Resolve(u64),
}

/// State kept between evaluations. Losing it only restarts the timers.
#[derive(Clone, Debug, Default)]
pub struct AlarmEvaluator {
    /// When each threshold was first exceeded, by rule and subject.
    since: BTreeMap<(&'static str, String), u64>,
    /// When each open alarm's condition cleared, by alarm id.
    well_since: BTreeMap<u64, u64>,
}

impl AlarmEvaluator {
    /// Evaluates the rules against `facts`. `now_s` is in seconds from an arbitrary origin.
    pub fn step(
        &mut self,
        now_s: u64,
        facts: &Facts,
        rules: &[ActiveRule],
        alarms: &[Alarm],
    ) -> Vec<AlarmCommand> {
        let open: BTreeMap<(&str, &str), u64> = alarms
            .iter()
            .filter(|alarm| alarm.is_open())
            .map(|alarm| ((&*alarm.rule, &*alarm.subject), alarm.id))
            .collect();
        let mut room = OPEN_MAX.saturating_sub(open.len());
        let mut commands = Vec::new();
        let mut seen: BTreeSet<(&'static str, String)> = BTreeSet::new();
        for active in rules.iter().filter(|active| active.enabled) {
            for signal in (active.rule.look)(facts, active.limit) {
                let key = (active.rule.id, signal.subject);
                let since = *self.since.entry(key.clone()).or_insert(now_s);
                let is_new = !open.contains_key(&(key.0, &*key.1)) && !seen.contains(&key);
                if is_new && now_s.saturating_sub(since) >= active.for_s && room > 0 {
                    room -= 1;
                    commands.push(AlarmCommand::Raise {
                        rule: key.0,
                        level: active.level,
                        subject: key.1.clone(),
                        evidence: signal.evidence,
                    });
                }
                seen.insert(key);
            }
        }
        self.since.retain(|key, _| seen.contains(key));
        let over = self.resolved_alarms(now_s, facts, rules, &open, &seen);
        commands.extend(over.into_iter().map(AlarmCommand::Resolve));
        commands
    }

    fn resolved_alarms(
        &mut self,
        now_s: u64,
        facts: &Facts,
        rules: &[ActiveRule],
        open: &BTreeMap<(&str, &str), u64>,
        seen: &BTreeSet<(&'static str, String)>,
    ) -> Vec<u64> {
        // Keep an unreachable server's alarms open: its conditions cannot be checked.
        let silent = facts.servers.iter().filter(|server| server.problem.is_some());
        let silent: BTreeSet<String> = silent.map(|server| server.name()).collect();
        let mut over = Vec::new();
        let mut well = BTreeMap::new();
        for ((rule, subject), id) in open {
            let active = rules.iter().find(|active| active.rule.id == *rule && active.enabled);
            let Some(active) = active else {
                over.push(*id);
                continue;
            };
            let goes_on = seen.contains(&(active.rule.id, (*subject).to_owned()));
            if goes_on || silent.contains(*subject) {
                continue;
            }
            let since = self.well_since.get(id).copied().unwrap_or(now_s);
            if now_s.saturating_sub(since) >= WELL_S {
                over.push(*id);
            } else {
                well.insert(*id, since);
            }
        }
        self.well_since = well;
        over
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        alarms::{rule::RuleSetting, rules::RULES},
        inspection::facts::{DiskFacts, ServerFacts},
    };

    fn rules(setting: &RuleSetting) -> Vec<ActiveRule> {
        RULES.iter().map(|rule| ActiveRule::new(rule, setting)).collect()
    }

    fn facts(problem: Option<&str>, free: u64) -> Facts {
        let server = ServerFacts {
            shard: "s1".to_owned(),
            place: "a:1".to_owned(),
            primary: true,
            problem: problem.map(str::to_owned),
            disk: Some(DiskFacts { free, size: 100 }),
            ..ServerFacts::default()
        };
        Facts { servers: vec![server], ..Facts::default() }
    }

    /// Applies `commands` to `alarms` and returns their count.
    fn obey(alarms: &mut Vec<Alarm>, commands: Vec<AlarmCommand>) -> usize {
        let count = commands.len();
        for command in commands {
            match command {
                AlarmCommand::Raise { rule, level, subject, evidence } => {
                    let alarm = Alarm::new(alarms.len() as u64 + 1, rule, level, 1);
                    alarms.push(Alarm { subject, evidence, ..alarm });
                }
                AlarmCommand::Resolve(id) => {
                    let found = alarms.iter_mut().find(|alarm| alarm.id == id);
                    found.expect("an alarm").resolved_unix_s = Some(2);
                }
            }
        }
        count
    }

    #[test]
    fn an_alarm_begins_late_ends_late_and_is_one() {
        let (mut board, mut alarms, usual) =
            (AlarmEvaluator::default(), Vec::new(), RuleSetting::default());
        let rules = rules(&usual);
        let mut step = |board: &mut AlarmEvaluator, now_s, facts: &Facts| {
            let commands = board.step(now_s, facts, &rules, &alarms);
            obey(&mut alarms, commands)
        };
        let (down, well) = (facts(Some("refused"), 50), facts(None, 50));
        assert_eq!(step(&mut board, 0, &down), 0, "not yet");
        assert_eq!(step(&mut board, 2, &well), 0);
        assert_eq!(step(&mut board, 4, &down), 0, "it counts from the beginning again");
        assert_eq!(step(&mut board, 9, &down), 1);
        assert_eq!(step(&mut board, 14, &down), 0, "it is known");
        assert_eq!(step(&mut board, 20, &well), 0);
        assert_eq!(step(&mut board, 30, &down), 0, "it came back");
        assert_eq!(step(&mut board, 40, &well), 0);
        assert_eq!(step(&mut board, 55, &well), 1);
        assert_eq!(step(&mut board, 90, &well), 0);
        assert_eq!(alarms.len(), 1);
        assert!(!alarms[0].is_open() && alarms[0].subject == "s1 a:1");
    }

    #[test]
    fn what_a_silent_server_had_goes_on_and_another_board_takes_over() {
        let (mut board, mut alarms) = (AlarmEvaluator::default(), Vec::new());
        let rules = rules(&RuleSetting { for_s: Some(0), ..RuleSetting::default() });
        let commands = board.step(0, &facts(None, 5), &rules, &alarms);
        obey(&mut alarms, commands);
        let mut board = AlarmEvaluator::default();
        for now_s in [0, 20, 40] {
            let commands = board.step(now_s, &facts(Some("refused"), 0), &rules, &alarms);
            obey(&mut alarms, commands);
        }
        let open: Vec<&str> = alarms.iter().map(|alarm| &*alarm.rule).collect();
        assert_eq!(open, ["disk_full", "server_down"]);
        assert!(alarms.iter().all(Alarm::is_open));
    }

    #[test]
    fn a_rule_that_is_switched_off_ends_its_alarms() {
        let (mut board, mut alarms) = (AlarmEvaluator::default(), Vec::new());
        let on = rules(&RuleSetting { for_s: Some(0), ..RuleSetting::default() });
        let commands = board.step(0, &facts(Some("refused"), 50), &on, &alarms);
        assert_eq!(obey(&mut alarms, commands), 1);
        let off = rules(&RuleSetting { enabled: Some(false), ..RuleSetting::default() });
        let commands = board.step(1, &facts(Some("refused"), 50), &off, &alarms);
        assert_eq!(commands, [AlarmCommand::Resolve(1)]);
        let usual = RuleSetting { enabled: Some(true), limit: Some(90), ..RuleSetting::default() };
        let disk = crate::alarms::rules::find_rule("disk_full").expect("a rule");
        assert_eq!(usual.beside(disk), RuleSetting::default());
        let higher = RuleSetting { limit: Some(99), for_s: Some(0), ..RuleSetting::default() };
        assert!(board.step(2, &facts(None, 5), &rules(&higher), &[]).is_empty());
    }
}
