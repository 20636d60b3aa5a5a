//! Tests of the encoding and of one gate. `tests/sim` runs several proxies under faults.

use super::{
    gate::{CONTENDED_PERIOD, HoldState, OVERDUE_AFTER},
    *,
};
use crate::lock_key::{AffectedKeys, LockSpace};
use proptest::prelude::*;
use shardline_model::{id::GroupId, lock_scope::LockScope};

const SHARD: ShardId = ShardId(2);
const SPACE: LockSpace = LockSpace::Group(GroupId(1));
const LIMIT: Duration = Duration::from_millis(50);

fn keys(key: u8) -> AffectedKeys {
    AffectedKeys::Keys(vec![(vec![key], LockScope::Key)])
}

fn check(key: u8) -> LockCheck {
    LockCheck::of(SPACE, &keys(key))
}

fn xid(key: u8) -> Xid {
    Xid { incarnation: Incarnation(1), counter: key.into() }
}

fn commit(key: u8) -> Arc<Announcement> {
    let mut locks = LockSet::default();
    locks.add(SPACE, &keys(key)).unwrap();
    let (branches, anchor) = (vec![(SHARD, locks)], Some(LockSet::default()));
    Arc::new(Announcement { xid: xid(key), order: key.into(), branches, anchor })
}

#[test]
fn messages_do_not_change_without_a_new_version() {
    let mut layout = String::new();
    for message in [
        Message::Announce(commit(1)),
        Message::Running(Arc::new(Announcement { anchor: None, ..(*commit(2)).clone() })),
        Message::Admit(xid(3)),
        Message::End(xid(4), Ending::Clean),
        Message::End(xid(5), Ending::Compensated),
        Message::Renew { at_us: 6 },
        Message::Renewed { at_us: 7 },
        Message::Goodbye,
    ] {
        let mut bytes = Vec::new();
        message.encode(&mut bytes);
        assert!((0..bytes.len()).all(|end| Message::decode(&bytes[..end]) == Ok(None)));
        assert_eq!(Message::decode(&bytes), Ok(Some((message, bytes.len()))));
        layout += &(data_encoding::HEXLOWER.encode(&bytes) + "\n");
    }
    shardline_formats::layout::check("announcements", message::PROTOCOL_VERSION as u32, &layout);
}

proptest! {
    #[test]
    fn any_frame_is_decoded_or_rejected(tag in 0..10_u8, body in prop::collection::vec(0..3_u8, 0..80)) {
        let frame = [&(body.len() as u32 + 1).to_be_bytes()[..], &[tag], &body].concat();
        prop_assert_ne!(Message::decode(&frame), Ok(None));
    }
}

#[test]
fn holds_and_commits_take_turns() {
    let (mut gate, now) = (Gate::default(), Instant::now());
    gate.announce(now, commit(1));
    let first = gate.request_hold(now, LockCheck::everything(), LIMIT);
    gate.announce(now, commit(2));
    assert!(gate.hold_state(first) == HoldState::Waiting && !gate.is_running(xid(2)));
    gate.end(now, xid(1), Ending::Clean);
    assert_eq!(gate.hold_state(first), HoldState::Wanted(now));
    let second = gate.request_hold(now, LockCheck::everything(), LIMIT);
    let unrelated = gate.request_hold(now, check(9), LIMIT);
    gate.release(now, first);
    assert!(gate.is_running(xid(2)));
    assert_eq!(
        [second, unrelated].map(|it| gate.hold_state(it)),
        [HoldState::Waiting, HoldState::Granted]
    );
}

#[test]
fn neither_a_hold_nor_a_commit_blocks_the_other_for_long() {
    let (mut gate, now) = (Gate::default(), Instant::now());
    let slow = gate.request_hold(now, check(1), LIMIT);
    gate.announce(now, commit(1));
    gate.tick(now + LIMIT);
    assert!(gate.is_running(xid(1)) && gate.hold_state(slow) == HoldState::Ended);
    let next = gate.request_hold(now + LIMIT, check(1), LIMIT);
    gate.tick(now + LIMIT + OVERDUE_AFTER);
    assert_eq!(gate.overdue(next), [commit(1)]);
}

#[test]
fn a_blocked_write_turns_the_lock_check_on_for_a_while() {
    let (mut gate, start) = (Gate::default(), Instant::now());
    let write = gate.begin_write(start, SHARD, &check(1)).unwrap();
    gate.announce(start, commit(1));
    let now = start + LIMIT;
    gate.tick(now);
    assert!(!gate.is_running(xid(1)) && gate.blocking_writes(now) == [write]);
    gate.end_write(now, write);
    assert!(gate.is_running(xid(1)) && gate.begin_write(now, SHARD, &check(2)).is_none());
    gate.tick(now + CONTENDED_PERIOD);
    let begun = [1, 2].map(|key| gate.begin_write(now + CONTENDED_PERIOD, SHARD, &check(key)));
    assert_eq!(begun.map(|write| write.is_some()), [false, true]);
}
