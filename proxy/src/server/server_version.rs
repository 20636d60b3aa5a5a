//! Adopts the version of the shards' servers, unless one is configured. It selects the SQL dialect in
//! which a proxy reads clients' statements and writes its own.

use super::settings;
use crate::cluster::context::Shared;
use futures_util::{StreamExt, stream::FuturesUnordered};
use shardline_base::Shutdown;
use shardline_mysql::{account::endpoint, connection::Connection};
use std::{sync::Arc, time::Duration};

const ANSWER_MAX: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Makes one attempt, and returns whether the version is settled.
pub(super) async fn adopt(shared: &Shared) -> bool {
    if !shared.settings().config.adopts_server_version {
        return true;
    }
    let account = shared.startup.account();
    let servers = Vec::from_iter(
        shared.meta.catalog().shards.values().map(|it| endpoint(&it.primary, &account)),
    );
    let mut asked: FuturesUnordered<_> = servers.iter().map(Connection::open).collect();
    while let Ok(Some(opened)) = tokio::time::timeout(ANSWER_MAX, asked.next()).await {
        if let Ok(server) = opened {
            settings::set_server_version(shared, greeting(server.version()));
            server.quit();
            return true;
        }
    }
    false
}

/// Tries until the cluster has a shard that responds.
pub(super) async fn run(shared: Arc<Shared>, stop: Shutdown) {
    let adopted = async {
        while !adopt(&shared).await {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    };
    stop.or(adopted).await;
    stop.triggered().await;
}

fn greeting(server: &str) -> String {
    let number = server.trim_start_matches("5.5.5-").split('-').next().unwrap_or_default();
    let family = if server.contains("MariaDB") { "-MariaDB" } else { "" };
    format!("{number}{family}-shardline-{}", env!("CARGO_PKG_VERSION"))
}
