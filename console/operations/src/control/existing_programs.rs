//! Registers the stored programs that a server had in a database before the cluster did. The catalog
//! learns what each function uses, and the other shards get copies. The originals stay as they are.

use super::ControlPlane;
use shardline_admin::error::OperationError;
use shardline_backup::logical::{manifest::DefinitionEntry, objects, session::Session};
use shardline_model::{account::AccountName, function::FunctionDependencies};
use shardline_router::{
    definer::Clauses, function_dependencies, lexer::SqlMode, trigger::unwrap_body,
};

fn sql_mode_of(program: &DefinitionEntry) -> SqlMode {
    let mode = program.settings.as_ref().map_or("", |it| &it.sql_mode);
    SqlMode::parse(mode).unwrap_or(SqlMode { ansi_quotes: true, ..SqlMode::default() })
}

/// Analyzes a function that was read from a server.
pub(crate) fn dependencies_of(function: &DefinitionEntry) -> FunctionDependencies {
    function_dependencies(&function.create, sql_mode_of(function), &function.database)
}

impl ControlPlane {
    /// Returns a message for each program that does not work as it did on its server.
    pub(crate) async fn register_programs(
        &self,
        database: String,
    ) -> Result<Vec<String>, OperationError> {
        let (catalog, databases) = (self.catalog(), [database]);
        let (mut servers, mut programs, mut problems) = (Vec::new(), Vec::new(), Vec::new());
        for shard in catalog.shards.values().filter(|it| !catalog.is_joining(it.id)) {
            let mut server = Session::on_server(&shard.primary, &self.account).await?;
            let events = server.texts(&objects::list_sql("EVENT", &databases[0])).await?.concat();
            problems.extend(events.iter().map(|name| {
                format!(
                    "EVENT {name} stays on the server of shard {}; create it through a proxy, and drop it there",
                    shard.name
                )
            }));
            let packages =
                server.texts(&objects::list_sql("PACKAGE", &databases[0])).await?.concat();
            problems.extend(
                packages.iter().map(|it| format!("PACKAGE {it} is not supported; backups omit it")),
            );
            let own = objects::read(&mut server, &catalog, &databases).await?;
            let stray =
                objects::stray_triggers(&mut server, Some(shard.id), &catalog, &databases[0])
                    .await?;
            for program in own.iter().filter(|it| it.kind != "VIEW") {
                if program.kind == "TRIGGER" && stray.contains(&program.name) {
                    continue;
                }
                match programs.iter().find(|it| program.is_same_object(it)) {
                    Some(first) if program.has_definition_of(first) => {}
                    Some(_) => problems
                        .push(format!("{} differs between shards; replace it", program.label())),
                    None => programs.push(program.clone()),
                }
            }
            servers.push((&shard.name, server, own));
        }

        let triggers = programs
            .iter()
            .filter(|it| it.kind == "TRIGGER" && unwrap_body(&it.create) == it.create);
        problems.extend(triggers.map(|it| {
            format!("{} sees one shard, and the proxy's account as USER(); create it again through a proxy", it.label())
        }));
        for function in programs.iter_mut().filter(|it| it.kind == "FUNCTION") {
            if self.catalog().function(&function.database, &function.name).is_none() {
                problems.extend(self.record_function(function).await?);
            }
            function.set_definer("");
        }
        // Each shard would aggregate only its own rows.
        programs.retain(|it| !it.head().ends_with(" AGGREGATE FUNCTION "));
        for (shard, mut server, own) in servers {
            let missing =
                programs.iter().filter(|it| !own.iter().any(|own| own.is_same_object(it)));
            let missing: Vec<_> = missing.cloned().collect();
            for (program, error) in objects::create(&mut server, &missing, &[]).await? {
                problems.push(format!("cannot copy {program} to shard {shard}: {}", error.message));
            }
        }
        Ok(problems)
    }

    /// Proxies check privileges and plan calls by this record. Returns a message if the cluster lacks
    /// the function's definer.
    async fn record_function(
        &self,
        function: &DefinitionEntry,
    ) -> Result<Option<String>, OperationError> {
        let (DefinitionEntry { database, name, create, .. }, catalog) = (function, self.catalog());
        let declared = Clauses::of(create.as_bytes(), sql_mode_of(function))
            .in_catalog(&catalog)
            .or_default(&self.account.user);
        let problem = declared.runs_as().filter(|it| !catalog.users.contains_key(*it)).map(|it| {
            format!(
                "{} runs with its invoker's privileges, because the cluster has no account {}",
                function.label(),
                AccountName::of(it).user
            )
        });
        let definer = problem.is_none().then_some(declared);
        let uses = FunctionDependencies { definer, ..dependencies_of(function) };
        if let Some(change) = catalog.with_function(database, name, Some(uses)) {
            self.propose(change).await?;
        }
        Ok(problem)
    }
}
