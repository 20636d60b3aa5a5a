//! Completes the catalog's records of stored functions that an earlier release has analyzed. It did not
//! notice those that set system variables or run administrative statements, and let shards run them.

use crate::{LEADER_POLL, Operations, SCHEDULE_PAUSE, control::existing_programs::dependencies_of};
use shardline_admin::error::OperationError;
use shardline_backup::logical::{objects, session::Session};
use shardline_model::version::ClusterVersion;

/// Proxies of earlier versions would take a system variable in a record for a user variable.
const SYSTEM_VARIABLES_VERSION: ClusterVersion = ClusterVersion(11);

impl Operations {
    /// Returns when this process has checked all functions once.
    pub(crate) async fn complete_function_records(&self) {
        loop {
            tokio::time::sleep(LEADER_POLL).await;
            if !self.recovery.leads() || self.control.catalog().version < SYSTEM_VARIABLES_VERSION {
                continue;
            }
            match self.analyze_functions().await {
                Ok(()) => return,
                Err(error) => tracing::info!(%error, "cannot check the stored functions yet"),
            }
            tokio::time::sleep(SCHEDULE_PAUSE).await;
        }
    }

    /// Records only grow here, so one that is replaced meanwhile still covers its function.
    async fn analyze_functions(&self) -> Result<(), OperationError> {
        let catalog = self.control.catalog();
        let shard = catalog.shards.values().find(|it| !catalog.is_joining(it.id));
        let Some(shard) = shard.filter(|_| catalog.has_functions()) else { return Ok(()) };
        let mut server = Session::on_server(&shard.primary, &self.control.account).await?;
        let databases = Vec::from_iter(catalog.databases.keys().cloned());
        let is_function = |kind: &str, _: &str, _: &str| kind == "FUNCTION";

        for function in
            objects::read_verbatim(&mut server, &catalog, &objects::KINDS, &databases, is_function)
                .await?
        {
            let (catalog, found) = (self.control.catalog(), dependencies_of(&function));
            let Some(known) = catalog.function(&function.database, &function.name) else {
                continue;
            };
            let mut complete = known.clone();
            complete.needs_proxy |= found.needs_proxy;
            complete.variables.extend(found.system_variables().map(|name| format!("@@{name}")));
            if complete != known
                && let Some(change) =
                    catalog.with_function(&function.database, &function.name, Some(complete))
            {
                self.control.propose(change).await?;
            }
        }
        Ok(())
    }
}
