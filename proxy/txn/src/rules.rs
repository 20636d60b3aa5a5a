//! The protocol's safety rules, named so that the simulator can disable one and verify that it
//! detects the resulting violation. Without the `fault-points` feature no rule can be disabled:
//! [`Rules::keeps`] is then the constant `true`.

/// A safety rule of the protocol. The code that checks a rule gives its reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// The commit decision is made only after every branch has confirmed its prepare.
    DecideAfterAllPrepared,
    /// A lost response to the decide packet is not an abort until the anchor confirms it.
    LostDecisionIsUnknown,
    /// A missing `gtx` row proves nothing; only inserting ABORTED decides.
    AbsenceDecidesNothing,
    /// The branches are forgotten before the `gtx` row.
    ForgetDecisionLast,
    /// `gtx` rows are deleted only below the watermark, which rejects later decisions.
    WatermarkGuardsForgotten,
    /// A tombstone is deleted only after its incarnation is fenced on all shards.
    SweepAfterFencing,
    /// A guard is on only after every proxy has acknowledged it or is fenced.
    GuardAfterAcknowledgement,
    /// Snapshots are opened only after every proxy enforces the barrier or is fenced.
    BarrierBeforeSnapshots,
    /// Snapshots are valid only if the requester ended the barrier, proving it was up throughout.
    BarrierStoodToTheEnd,
    /// A proxy admits a commit only after its unchecked writes on the same rows have ended.
    AdmitAfterUncheckedWrites,
    /// A proxy admits no commit on rows whose snapshots a reader is opening.
    HoldExcludesCommits,
    /// A read that ran beside a compensated commit on its rows is discarded.
    AbortInvalidatesReads,
    /// A proxy stops relying on announcements when a subscription is not renewed.
    SubscriptionExpires,
    /// A commit passes a silent proxy only after that proxy's backend connections are gone.
    SilentProxyIsDisconnected,
    /// A new proxy waits for the earlier ones, which may not know about it yet.
    NewProxyAnnounces,
    /// Writes run the lock check while a shard has a prepared branch of a fenced proxy.
    OrphansAreChecked,
}

/// The set of enforced rules; by default, all of them.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rules {
    #[cfg(feature = "fault-points")]
    broken: Option<Rule>,
}

impl Rules {
    /// Enforces all rules but one, for the simulator.
    #[cfg(feature = "fault-points")]
    pub fn all_but(rule: Rule) -> Self {
        Self { broken: Some(rule) }
    }

    /// Whether a rule is enforced.
    #[cfg(feature = "fault-points")]
    pub fn keeps(self, rule: Rule) -> bool {
        self.broken != Some(rule)
    }

    /// Whether a rule is enforced; always true in this build.
    #[cfg(not(feature = "fault-points"))]
    pub const fn keeps(self, _rule: Rule) -> bool {
        true
    }
}
