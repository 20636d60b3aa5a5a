//! Tests of individual failover decisions, and of the journal entries for refusals.

use super::*;

fn address(port: u16) -> ServerAddress {
    ServerAddress { host: "db".into(), port, socket: None }
}

fn look(disk_full: bool) -> ShardProbe {
    let history = GtidHistory::parse("0-1-7").expect("a history");
    let leads = ServerStatus {
        disk_full,
        semi_sync: true,
        waits_for_replica: true,
        ..ServerStatus::default()
    };
    let replication = Replication {
        source: "db:1".into(),
        connected: true,
        receiving: true,
        applying: true,
        by_gtid: true,
        ..Replication::default()
    };
    let follows = ServerStatus {
        read_only: true,
        acknowledges: true,
        replication: Some(replication),
        ..ServerStatus::default()
    };
    let seen = |port, status| {
        let status = ServerStatus { history: history.clone(), ..status };
        ServerProbe {
            address: address(port),
            answer: ProbeOutcome::Status(Box::new(status)),
            near: false,
        }
    };
    ShardProbe {
        primary: seen(1, leads),
        replicas: vec![seen(2, follows)],
        distant: false,
        record: GroupRecord::default(),
    }
}

#[test]
fn a_primary_without_room_is_replaced_though_it_answers() {
    let (mut group, start) = (GroupState::new(FailoverLimits::default()), Instant::now());
    let mut step = |ms: u64, full| {
        let now = start + Duration::from_millis(ms);
        let commands = group.step(now, &look(full), None, FailoverPolicy::Auto);
        commands.into_iter().any(|command| matches!(command, Command::BeginFailover(_)))
    };
    assert!((0..5).all(|turn| !step(turn * 200, false)));
    // A briefly full disk is tolerated.
    assert!((5..12).all(|turn| !step(turn * 200, true)));
    assert!(step(3_000, true));
    assert!(!step(3_200, false), "there is room again");
}

#[test]
fn a_shard_whose_primaries_die_one_after_the_other_is_left_alone_for_a_while() {
    let (rules, start) = (FailoverLimits::default(), Instant::now());
    let mut group = GroupState::new(rules);
    (0..rules.failovers_max).for_each(|_| group.promoted(start));
    let mut step = |second: u64, full| {
        group.step(start + Duration::from_secs(second), &look(full), None, FailoverPolicy::Auto)
    };
    let begins = |command: &Command| matches!(command, Command::BeginFailover(_));
    let refuses = |command: &&Command| matches!(command, Command::Note(NoteKind::Refused, text) if text.contains("replaced 8 times"));
    let commands: Vec<Command> = (0..20).flat_map(|second| step(second, second > 4)).collect();
    assert!(!commands.iter().any(begins), "{commands:?}");
    assert_eq!(commands.iter().filter(refuses).count(), 1, "{commands:?}");
    assert!(step(rules.flapping_window.as_secs() + 1, true).iter().any(begins));
}

#[test]
fn replicas_must_catch_up_after_a_pause_of_semisynchronous_replication() {
    let changed = |change: fn(&mut ServerStatus)| {
        let mut probe = look(false);
        let ProbeOutcome::Status(primary) = &mut probe.primary.answer else { panic!("no status") };
        primary.history = GtidHistory::parse("0-1-8").expect("a history");
        change(primary);
        probe
    };
    let pauses: [fn(&mut ServerStatus); 3] =
        [|it| it.semi_sync = false, |it| it.waits_for_replica = false, |it| it.semi_sync_stops = 1];
    for pause in pauses {
        let (mut group, now) = (GroupState::new(FailoverLimits::default()), Instant::now());
        let mut is_promotable = |probe: ShardProbe| {
            group.remember(now, &probe);
            group.check_promotable(&probe).is_ok()
        };
        assert!(is_promotable(look(false)));
        assert!(is_promotable(changed(|_| ())), "lag alone loses nothing");
        assert!(!is_promotable(changed(pause)));
        assert!(!is_promotable(changed(|_| ())));

        let mut caught_up = changed(|_| ());
        let history = caught_up.primary.status().expect("a status").history.clone();
        let ProbeOutcome::Status(replica) = &mut caught_up.replicas[0].answer else {
            panic!("no status")
        };
        replica.history = history;
        assert!(is_promotable(caught_up));
    }
}

#[test]
fn the_only_relay_log_is_applied_before_its_replica_reconnects() {
    let next = |applying: bool, has_other: bool| {
        let (mut group, now) = (GroupState::new(FailoverLimits::default()), Instant::now());
        let mut probe = look(false);
        let other = ServerProbe { address: address(3), ..probe.replicas[0].clone() };
        probe.replicas.extend(has_other.then_some(other));
        group.remember(now, &probe);
        let ProbeOutcome::Status(replica) = &mut probe.replicas[0].answer else {
            panic!("no status")
        };
        let stopped = replica.replication.as_mut().expect("a replica");
        (stopped.connected, stopped.receiving, stopped.applying) = (false, false, applying);
        let primary = probe.primary.status().expect("a status");
        replica::reconcile(&probe, group.record(), &probe.replicas[0], primary)
    };
    assert!(matches!(next(false, false), Some(Command::Drain(_))));
    assert!(matches!(next(true, false), Some(Command::Follow(..))));
    assert!(matches!(next(false, true), Some(Command::Follow(..))));
}

#[test]
fn a_commit_that_a_restarted_primary_shows_is_not_lost_by_a_failover() {
    let (mut group, now) = (GroupState::new(FailoverLimits::default()), Instant::now());
    group.remember(now, &look(false));
    assert_eq!(group.check_promotable(&look(false)), Ok(()));

    let mut restarted = look(false);
    let ProbeOutcome::Status(primary) = &mut restarted.primary.answer else { unreachable!() };
    primary.instance.started_unix_s += 1;
    primary.history = GtidHistory::parse("0-1-8").expect("a history");
    group.remember(now, &restarted);
    assert!(group.check_promotable(&restarted).is_err_and(|it| it.contains("may lack")));
}

#[test]
fn a_removal_takes_effect_while_the_primary_is_down() {
    let (mut group, now) = (GroupState::new(FailoverLimits::default()), Instant::now());
    let mut probe = look(false);
    probe.replicas.push(ServerProbe { address: address(3), ..probe.replicas[0].clone() });
    group.remember(now, &probe);
    assert_eq!(group.check_promotable(&probe), Ok(()));

    probe.record = group.record().clone();
    probe.replicas.pop();
    probe.primary.answer = ProbeOutcome::Gone("refused".to_owned());
    for mut group in [group, GroupState::new(FailoverLimits::default())] {
        group.remember(now, &probe);
        assert!(group.check_promotable(&probe).is_err_and(|it| it.contains("may lack")));
    }
}
