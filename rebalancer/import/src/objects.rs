//! Gives the target the origin's sequences, routines, views, triggers and events.
//!
//! Their statements are not replayed: an object that has changed is created from its current
//! definition, which is safe to repeat. Events are disabled on the target. The old server gets no
//! triggers while it follows, as it would fire them for changes that include their effects.

mod sync;

use crate::{
    definers,
    dialect::Dialect,
    error::Result,
    job::{Job, LeftOut, Name, ObjectKind},
    server::Server,
};
use shardline_binlog::{Family, undo};
use shardline_codec::object::{self, DefinitionEntry, Destination};
use shardline_ddl::information_schema::collation_sql;
use shardline_model::{er, import::Side};
use shardline_router::{definer::Clauses, lexer::SqlMode};
use shardline_syntax::trigger::with_database_collation;

pub(crate) use sync::{Pair, sync};

/// All kinds, in the order in which they are created.
pub(crate) const KINDS: [ObjectKind; 6] = {
    use ObjectKind::{Event, Function, Procedure, Sequence, Trigger, View};
    [Sequence, Function, Procedure, View, Trigger, Event]
};

impl ObjectKind {
    pub(crate) fn word(self) -> &'static str {
        ["sequence", "function", "procedure", "view", "trigger", "event"][self as usize]
    }

    pub(crate) fn is_routine(self) -> bool {
        matches!(self, Self::Function | Self::Procedure)
    }

    /// The kind with this [`Self::word`].
    pub(crate) fn named(word: &str) -> Option<Self> {
        KINDS.into_iter().find(|it| it.word() == word)
    }
}

/// An object of one side.
#[derive(Clone, Debug)]
pub(crate) struct Object {
    pub(crate) kind: ObjectKind,
    pub(crate) name: Name,
    /// Its statement is empty if the account may not see it.
    pub(crate) definition: DefinitionEntry,
}

impl Object {
    pub(crate) fn sql_mode(&self) -> &str {
        self.definition.settings.as_ref().map_or("", |it| &it.sql_mode)
    }

    /// Whether it runs with its definer's privileges.
    pub(crate) fn runs_as_definer(&self) -> bool {
        let clauses = Clauses::of(self.definition.create.as_bytes(), SqlMode::default());
        clauses.or_default("").runs_as().is_some()
    }
}

impl Server {
    /// Lists a database's objects of one kind. A trigger comes with its table, in firing order, and
    /// an event with its status.
    pub(crate) async fn objects(
        &mut self,
        database: &str,
        kind: ObjectKind,
    ) -> Result<Vec<(Name, String)>> {
        let sql = object::list_details_sql(&kind.word().to_uppercase(), database);
        let rows = self.texts(&sql).await?.into_iter();
        Ok(rows.map(|[name, detail]| (Name(database.to_owned(), name), detail)).collect())
    }

    /// Lists a database's packages, which a cluster cannot have.
    pub(crate) async fn packages(&mut self, database: &str) -> Result<Vec<String>> {
        Ok(self.texts::<1>(&object::list_sql("PACKAGE", database)).await?.concat())
    }

    /// Reads an object's definition.
    pub(crate) async fn object(&mut self, kind: ObjectKind, name: &Name) -> Result<Object> {
        // A view's definition omits the current database, so a table could be taken for a CTE or another
        // database's table of its name. MySQL would omit `information_schema` too.
        let own = self.object_in(&name.0, kind, name).await?;
        if kind != ObjectKind::View || own.definition.create.contains("`information_schema`.") {
            return Ok(own);
        }
        let qualified = self.object_in("information_schema", kind, name).await?;
        self.use_database(&name.0).await?;
        Ok(qualified)
    }

    async fn object_in(&mut self, current: &str, kind: ObjectKind, name: &Name) -> Result<Object> {
        self.use_database(current).await?;
        self.run("SET character_set_results = binary").await?;
        let definition = object::read(self, &kind.word().to_uppercase(), &name.0, &name.1).await;
        self.run("SET NAMES utf8mb4").await?;
        Ok(Object { kind, name: name.clone(), definition: definition? })
    }

    /// Reads a listed object; `None` if a client has dropped or renamed it since.
    pub(crate) async fn listed_object(
        &mut self,
        kind: ObjectKind,
        name: &Name,
    ) -> Result<Option<Object>> {
        match self.object(kind, name).await {
            Err(error) if error.is_rejection() => {
                let is_listed = self.objects(&name.0, kind).await?.iter().any(|it| it.0 == *name);
                if is_listed { self.object(kind, name).await.map(Some) } else { Ok(None) }
            }
            read => read.map(Some),
        }
    }

    /// Runs an object's `CREATE` under its own settings.
    async fn run_create(&mut self, object: &DefinitionEntry) -> Result<()> {
        let creation = object.creation(Destination {
            collation: &self.value(&collation_sql(&object.database)).await?,
            may_be_mariadb_proxy: self.family() == Family::Mariadb && self.is_shardline(),
            settings: &undo::SESSION[1..3].join("; "),
        });
        let created = async {
            for sql in &creation.before {
                self.run(sql).await?;
            }
            self.run(&creation.create).await
        };
        let created = created.await;
        for sql in &creation.after {
            self.run(sql).await?;
        }
        created
    }

    pub(crate) async fn drop_object(&mut self, kind: ObjectKind, name: &Name) -> Result<()> {
        let dropped = self.run(format!("DROP {} IF EXISTS {}", kind.word(), name.quoted())).await;
        dropped.map_err(|error| error.during(format!("drop {} {name}", kind.word().to_lowercase())))
    }

    /// Returns the kind of the view or sequence that has this name, which no table can have too.
    pub(crate) async fn table_like_kind(&mut self, name: &Name) -> Result<Option<ObjectKind>> {
        let listed = self.listed(&name.0, Some(&name.1)).await?.pop();
        Ok(listed.and_then(|it| ObjectKind::named(&it.table_type.to_lowercase())))
    }

    /// Drops the view or sequence that has this name.
    pub(crate) async fn free_table_name(&mut self, name: &Name) -> Result<()> {
        match self.table_like_kind(name).await? {
            Some(kind) => self.drop_object(kind, name).await,
            None => Ok(()),
        }
    }

    /// Whether one statement can replace an object, so that no reader misses it, and a routine keeps
    /// the privileges on it.
    fn replaces(&self, kind: ObjectKind) -> bool {
        (kind == ObjectKind::View && self.side == Side::Cluster)
            || (kind.is_routine() && self.family() == Family::Mariadb)
    }

    /// Creates an object, or replaces it if it [can](Self::replaces). Returns false if its definer had to be replaced by the session's account.
    pub(crate) async fn create_object(
        &mut self,
        object: &Object,
        dialect: &Dialect,
        job: &Job,
    ) -> Result<bool> {
        let mut object = object.clone();
        if self.is_shardline() {
            object.definition.transcode_for_proxy(self).await?;
        }
        dialect.adapt_object(&mut object.definition);
        if object.kind == ObjectKind::Event {
            object.definition.disable("DISABLE");
        }
        if self.replaces(object.kind) {
            object.definition.set_or_replace();
        }
        let has_definer =
            self.side != Side::Source || definers::for_source(&mut object, self, job).await?;
        Ok(self.run_as_definer(object.definition).await? && has_definer)
    }

    /// Enables or disables an event. It keeps its definer if the account may, and its settings but for
    /// the collation of its database, which clients are using.
    pub(crate) async fn set_event(&mut self, name: &Name, status: &str) -> Result<()> {
        let mut event = self.object(ObjectKind::Event, name).await?;
        if let Some(definer) =
            definers::definer_of(&event, self).filter(|_| self.side == Side::Cluster)
        {
            event.definition.set_definer(&definer.as_account().exact_definer_clause());
        }
        let mut event = event.definition.with_status(status);
        event.settings.iter_mut().for_each(|it| it.database_collation.clear());
        self.run_as_definer(event).await.map(drop)
    }

    /// Whether [`Self::set_event`] would give the variables of an event another collation.
    pub(crate) async fn would_change_variables(&mut self, name: &Name) -> Result<bool> {
        let Some(event) = self.listed_object(ObjectKind::Event, name).await? else {
            return Ok(false);
        };
        let now = self.value(&collation_sql(&name.0)).await?;
        let create = &event.definition.create;
        let is_older = event.definition.settings.iter().any(|it| it.database_collation != now);
        Ok(is_older && with_database_collation(create, event.sql_mode(), &now, true) != *create)
    }

    /// Returns false if the session's account had to replace the definer.
    async fn run_as_definer(&mut self, mut object: DefinitionEntry) -> Result<bool> {
        match self.run_create(&object).await {
            Err(error) if error.code() == Some(er::SPECIFIC_ACCESS_DENIED_ERROR) => {
                object.set_definer("");
                let created = self.run_create(&object).await;
                created
                    .map(|()| false)
                    .map_err(|error| error.during(format!("define {}", object.label())))
            }
            created => created.map(|()| true),
        }
    }
}

/// Has the origin's routines, views and events created again, since the target may have old ones.
pub(crate) async fn invalidate_programs(origin: &mut Server, job: &mut Job) -> Result<()> {
    for kind in [ObjectKind::Function, ObjectKind::Procedure, ObjectKind::View, ObjectKind::Event] {
        for database in &job.settings.databases {
            let listed = origin.objects(database, kind).await?;
            job.checkpoint.stale.extend(listed.into_iter().map(|(name, _)| (kind, name)));
        }
    }
    job.checkpoint.has_stale_list = true;
    Ok(())
}

/// The [`LeftOut::kind`] of a package.
pub(crate) const PACKAGE: &str = "package";
/// The [`LeftOut::kind`] of the types in a column of MySQL's JSON documents.
pub(crate) const JSON_TYPES: &str = "typed JSON";

/// Returns the objects that a forced cutover has left on the old server, if that is the `target`.
pub(crate) async fn left_behind(target: &mut Server, job: &Job) -> Result<Vec<LeftOut>> {
    let is_unsupported =
        |it: &&LeftOut| [PACKAGE, JSON_TYPES].contains(&&*it.kind) && job.origin == Side::Cluster;
    let mut found = Vec::from_iter(job.left_out.iter().filter(is_unsupported).cloned());
    for kind in KINDS.into_iter().filter(|_| job.origin == Side::Cluster) {
        let listed = Vec::from_iter(job.left_out.iter().filter(|it| it.kind == kind.word()));
        for database in job.settings.databases.iter().filter(|_| !listed.is_empty()) {
            for (name, _) in target.objects(database, kind).await? {
                let entry = listed.iter().find(|it| it.name == name.to_string());
                found.extend(entry.map(|it| LeftOut::clone(it)));
            }
        }
    }
    Ok(found)
}

pub(crate) fn definer_note(kind: ObjectKind, name: &Name) -> String {
    let word = kind.word();
    format!("On the old server, the import's account is now the definer of {word} {name}.")
}
