//! Who may give a server orders: one connection at a time, for as long as it lives. A process may stand still
//! anywhere and wake in another world; whoever has changed that world has ended its connection first.
//! See `docs/decisions/0052-claims.md`.

use crate::{
    SupervisorError,
    member::{Member, ORDER_MAX, PAUSE},
};
use shardline_base::chain;
use shardline_meta_client::MetaClient;
use shardline_model::{
    catalog::{Catalog, ServerAddress, Shard},
    id::{Epoch, ShardId},
};
use std::{
    ops::{Deref, DerefMut},
    time::{Duration, Instant},
};

/// The named lock of a server that its claim is.
pub(super) const LOCK: &str = "'shardline.claim'";
/// How long somebody else may go on who has the claim: longer than most deeds take.
const PATIENCE: Duration = Duration::from_millis(300);
/// How long the newest catalog may take to arrive.
const CATALOG_MAX: Duration = Duration::from_secs(1);

/// What the catalog said of a shard when a deed was decided.
#[derive(Clone, Debug)]
pub struct Premise {
    shard: ShardId,
    fact: Fact,
}

#[derive(Clone, Debug)]
enum Fact {
    Parts {
        primary: ServerAddress,
        /// The primary too, in any order.
        servers: Vec<ServerAddress>,
        /// Since when the primary is being replaced, if it is.
        handover: Option<Epoch>,
    },
    Outside(ServerAddress),
}

impl Premise {
    /// The shard is like this, in the handover that began at an epoch or in none.
    pub fn new(shard: &Shard, handover: Option<Epoch>) -> Self {
        Self::led_by(shard, &shard.primary, handover)
    }

    /// The same with any of its servers for the primary.
    pub(super) fn led_by(shard: &Shard, primary: &ServerAddress, handover: Option<Epoch>) -> Self {
        let servers = shard.replicas.iter().chain([&shard.primary]).cloned().collect();
        Premise {
            shard: shard.id,
            fact: Fact::Parts { primary: primary.clone(), servers, handover },
        }
    }

    /// A server is none of the shard's.
    pub fn outside(shard: ShardId, server: &ServerAddress) -> Self {
        Premise { shard, fact: Fact::Outside(server.clone()) }
    }

    fn holds_in(&self, catalog: &Catalog) -> bool {
        let Some(now) = catalog.shards.get(&self.shard) else { return false };
        match &self.fact {
            Fact::Parts { primary, servers, handover } => {
                now.primary == *primary
                    && now.replicas.len() + 1 == servers.len()
                    && now.replicas.iter().all(|replica| servers.contains(replica))
                    && catalog.handovers.get(&self.shard).map(|one| one.since) == *handover
            }
            Fact::Outside(server) => now.primary != *server && !now.replicas.contains(server),
        }
    }

    /// A majority of the metadata nodes says that it was so after this was called.
    ///
    /// # Errors
    /// [`SupervisorError::Moved`] when it was not, [`SupervisorError::Metadata`] when nobody can say.
    pub async fn confirm(&self, meta: &MetaClient) -> Result<(), SupervisorError> {
        let unknown = |why: &str| SupervisorError::Metadata(why.to_owned());
        let status = meta.cluster_status().await.map_err(|error| unknown(&chain(&error)))?;
        if !status.confirmed {
            return Err(unknown("no majority answers"));
        }
        let deadline = Instant::now() + CATALOG_MAX;
        while meta.catalog().epoch < status.epoch {
            if Instant::now() >= deadline {
                return Err(unknown("the newest catalog does not arrive"));
            }
            tokio::time::sleep(PAUSE).await;
        }
        match self.holds_in(&meta.catalog()) {
            true => Ok(()),
            false => Err(SupervisorError::Moved(
                "the shard's servers have changed their parts meanwhile".to_owned(),
            )),
        }
    }
}

/// A server that takes orders from us alone. It ends with this value, or when somebody else claims the server: then
/// every order fails.
pub struct Claim(Member);

impl Claim {
    /// Claims a server, from whoever has it.
    ///
    /// # Errors
    /// The premise is not confirmed, or the server does not answer.
    pub async fn new(
        mut member: Member,
        premise: &Premise,
        meta: &MetaClient,
    ) -> Result<Self, SupervisorError> {
        member.connect().await?;
        member.pin();
        let begun = Instant::now();
        let in_the_way =
            format!("SELECT IF(GET_LOCK({LOCK}, 0), NULL, IFNULL(IS_USED_LOCK({LOCK}), 0))");
        while let Some(other) = member.value(&in_the_way).await? {
            if begun.elapsed() >= ORDER_MAX {
                return Err(member.error(format!("connection {other} keeps its claim")).into());
            }
            if begun.elapsed() >= PATIENCE {
                // Confirmed after the other was seen: it cannot act by a newer catalog.
                premise.confirm(meta).await?;
                // It may have ended by itself.
                drop(member.ask(&format!("KILL CONNECTION {other}"), ORDER_MAX).await);
            }
            tokio::time::sleep(PAUSE).await;
        }
        // Confirmed after the lock was had: who acts by a newer catalog has yet to take it from us.
        premise.confirm(meta).await?;
        Ok(Claim(member))
    }
}

impl Deref for Claim {
    type Target = Member;

    fn deref(&self) -> &Member {
        &self.0
    }
}

impl DerefMut for Claim {
    fn deref_mut(&mut self) -> &mut Member {
        &mut self.0
    }
}
