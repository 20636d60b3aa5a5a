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
