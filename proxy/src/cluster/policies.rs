//! The proxy's background work for statement rules, the SQL audit and slow statements.

use super::context::Shared;
use futures_util::future::join_all;
use shardline_accounts::login::{CatalogUsers, LoginAttempt, PEER_USER};
use shardline_audit::Actor;
use shardline_base::Shutdown;
use shardline_model::{er, retention_clock::RetentionClock};
use shardline_stats::DIGEST_STEP_S;
use shardline_wire::server::AcceptError;
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// Interval between samples of row lock waits, and so the resolution of a statement's lock time.
const LOCK_SAMPLE_PAUSE: Duration = Duration::from_secs(1);

/// Runs until shutdown, and then writes the rest of the audit.
pub(crate) async fn run(shared: Arc<Shared>, stop: Shutdown) {
    let follow = async {
        let mut epochs = shared.meta.subscribe();
        loop {
            let policies = shared.governor.policies(&shared.meta.catalog());
            shared.audit.set_retention_clock(RetentionClock::of(&shared.meta.catalog()));
            shared.audit.configure(&policies.audit);
            if epochs.changed().await.is_err() {
                return;
            }
        }
    };
    let digests = async {
        let mut ticks = tokio::time::interval(Duration::from_secs(DIGEST_STEP_S));
        loop {
            ticks.tick().await;
            shared.statistics.make_digest_points();
        }
    };
    let (deadlines, audit) = (shared.registry.enforce_deadlines(), shared.audit.clone().run());
    stop.or(async { tokio::join!(follow, digests, deadlines, audit, sample_lock_waits(&shared)) })
        .await;
    let _ = tokio::task::spawn_blocking(move || shared.audit.flush()).await;
}

/// Finds out which long writes wait for row locks, which only their servers know.
async fn sample_lock_waits(shared: &Shared) {
    let mut ticks = tokio::time::interval(LOCK_SAMPLE_PAUSE);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let mut long = shared.registry.running_commands();
        long.retain(|it| it.takes_locks && it.since.elapsed() >= LOCK_SAMPLE_PAUSE / 2);
        let mut threads =
            if long.is_empty() { continue } else { shared.registry.backend_threads() };
        threads.retain(|(session, _)| long.iter().any(|it| it.session.id == *session));
        let shards = BTreeSet::from_iter(threads.iter().map(|(_, place)| place.shard));
        let waits = shards.into_iter().map(|shard| super::guard_waiters::waiting_on(shared, shard));
        let waiting = join_all(waits).await.concat();
        threads.retain(|(_, place)| waiting.contains(place));
        for command in long.iter().filter(|it| threads.iter().any(|(id, _)| *id == it.session.id)) {
            command.add_lock_wait(LOCK_SAMPLE_PAUSE);
        }
    }
}

impl Shared {
    /// Returns the accounts that may currently log in. `host` overrides the client's address.
    pub(crate) fn users<'a>(&'a self, host: Option<&'a str>) -> CatalogUsers<'a> {
        let (catalog, peer, counts) = (self.meta.catalog(), self.peer.as_ref(), &self.logins);
        CatalogUsers { catalog, peer, counts, host, attempt: Default::default() }
    }

    /// Ends an authentication. A rejection is counted and audited.
    pub(crate) fn authenticated(
        &self,
        session: u32,
        users: CatalogUsers<'_>,
        error: Option<&AcceptError>,
    ) -> LoginAttempt {
        let number =
            if let Some(AcceptError::Refused(error)) = error { Some(error.code) } else { None };
        let attempt = users.finish(number == Some(er::ACCESS_DENIED_ERROR));
        if let Some(attempt) = attempt.as_ref().filter(|_| number.is_some()) {
            self.audit_login(session, attempt, number);
        }
        attempt.unwrap_or_default()
    }

    /// Records a login in the SQL audit, if the policy asks for it.
    pub(crate) fn audit_login(&self, session: u32, attempt: &LoginAttempt, error: Option<u16>) {
        let is_wanted = attempt.user != PEER_USER || error.is_some();
        if is_wanted && self.governor.policies(&self.meta.catalog()).audit.logins {
            let account = attempt.account.as_ref().map(|it| it.name.as_str());
            self.audit.record_login(
                &Actor { user: &attempt.user, account, host: &attempt.host, session },
                error,
            );
        }
    }
}
