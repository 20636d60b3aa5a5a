//! Gives the target the origin's sequences, routines, views, triggers and events.
//!
//! Their statements are not replayed: an object that has changed is created from its current
//! definition, which is safe to repeat. Events are disabled on the target. The old server gets no
//! triggers while it follows, as it would fire them for changes that include their effects.

use crate::{
    definers,
    dialect::{self, Dialect},
    error::{ImportError, Result},
    job::{Job, LeftOut, Name, ObjectKind},
    literal_bytes::restore_strings,
    server::Server,
};
use shardline_binlog::{Family, undo};
use shardline_codec::Query;
use shardline_ddl::information_schema::collation_sql;
use shardline_meta_client::MetaClient;
use shardline_model::{
    import::Side,
    sql::{quote_identifier, quote_string},
};
use shardline_router::{definer::Clauses, lexer::SqlMode, utf8_literal};
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

/// ER_SPECIFIC_ACCESS_DENIED_ERROR: the account may not name another definer.
const DEFINER_DENIED: u16 = 1227;
const DEFINER_WAIT_MAX: Duration = Duration::from_secs(10);

/// All kinds, in the order in which they are created.
pub(crate) const KINDS: [ObjectKind; 6] = {
    use ObjectKind::{Event, Function, Procedure, Sequence, Trigger, View};
    [Sequence, Function, Procedure, View, Trigger, Event]
};

impl ObjectKind {
    pub(crate) fn word(self) -> &'static str {
        ["sequence", "function", "procedure", "view", "trigger", "event"][self as usize]
    }
}

/// An object's definition.
#[derive(Clone, Debug)]
pub(crate) struct Object {
    pub(crate) kind: ObjectKind,
    pub(crate) name: Name,
    /// Empty if the account may not see it.
    pub(crate) create: String,
    pub(crate) sql_mode: String,
    /// An event's time zone.
    time_zone: Option<String>,
    /// The `character_set_client` that it was created with.
    character_set: String,
    /// The `collation_connection`, which its string literals have.
    collation: String,
    /// Set if its database has had another collation since, which its variables do not follow.
    database_collations: Option<DatabaseCollations>,
}

#[derive(Clone, Debug)]
struct DatabaseCollations {
    at_creation: String,
    current: String,
}

impl Object {
    /// Its `DEFINER` clause, and the user that this names.
    pub(crate) fn definer(&self) -> Option<(&str, String)> {
        let (clause, user) = dialect::definer(&self.create, &self.sql_mode)?;
        Some((&self.create[clause], user))
    }

    /// The user whose privileges it runs with, unless that is its invoker.
    pub(crate) fn runs_as(&self) -> Option<String> {
        let clauses = Clauses::of(self.create.as_bytes(), SqlMode::default());
        let definer = clauses.or_default("");
        self.definer().map(|(_, user)| user).filter(|_| definer.runs_as().is_some())
    }

    /// Replaces its `DEFINER` clause.
    pub(crate) fn set_definer(&mut self, clause: &str) {
        match dialect::definer(&self.create, &self.sql_mode) {
            Some((own, _)) => self.create.replace_range(own, clause),
            None if self.create.starts_with("CREATE ") => {
                self.create.insert_str("CREATE ".len(), &format!("{clause} "));
            }
            None => {}
        }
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
        let (schema, word) = (utf8_literal(database), kind.word().to_uppercase());
        let sql = match kind {
            ObjectKind::Sequence | ObjectKind::View => format!(
                "SELECT table_name FROM information_schema.tables \
                 WHERE table_schema = {schema} AND table_type = '{word}'"
            ),
            ObjectKind::Function | ObjectKind::Procedure => format!(
                "SELECT routine_name FROM information_schema.routines \
                 WHERE routine_schema = {schema} AND routine_type = '{word}'"
            ),
            ObjectKind::Trigger => format!(
                "SELECT trigger_name, event_object_table FROM information_schema.triggers \
                 WHERE trigger_schema = {schema} ORDER BY action_order"
            ),
            ObjectKind::Event => format!(
                "SELECT event_name, status FROM information_schema.events WHERE event_schema = {schema}"
            ),
        };
        let rows = self.texts(&sql).await?.into_iter();
        Ok(rows.map(|[name, detail]| (Name(database.to_owned(), name), detail)).collect())
    }

    /// Reads an object's definition.
    pub(crate) async fn object(&mut self, kind: ObjectKind, name: &Name) -> Result<Object> {
        // A view's definition omits the current database.
        self.use_database(&name.0).await?;
        let show = format!("SHOW CREATE {} {}", kind.word(), name.quoted());
        let row: [String; 7] = self.texts(&show).await?.into_iter().next().unwrap_or_default();
        let mut values = row.into_iter().skip(1);
        let mut next = |is_shown: bool| is_shown.then(|| values.next().unwrap_or_default());
        let sql_mode =
            next(!matches!(kind, ObjectKind::Sequence | ObjectKind::View)).unwrap_or_default();
        let time_zone = next(kind == ObjectKind::Event);
        let [mut create, character_set, collation, at_creation] =
            [(); 4].map(|()| next(true).unwrap_or_default());

        // A character that cannot be converted becomes a question mark.
        if kind != ObjectKind::Sequence && (!create.is_ascii() || create.contains('?')) {
            let place =
                1 + usize::from(kind != ObjectKind::View) + usize::from(time_zone.is_some());
            let stored = self.unconverted(&show, place).await?;
            create = restore_strings(&create, &stored, &character_set, &sql_mode).unwrap_or(create);
        }
        let mut database_collations = None;
        if !at_creation.is_empty() && kind != ObjectKind::Event {
            let current = self.value(&collation_sql(&name.0)).await?;
            database_collations =
                (current != at_creation).then_some(DatabaseCollations { at_creation, current });
        }
        Ok(Object {
            kind,
            name: name.clone(),
            create,
            sql_mode,
            time_zone,
            character_set,
            collation,
            database_collations,
        })
    }

    /// Returns a column of a statement's row as the server stores it.
    async fn unconverted(&mut self, sql: &str, place: usize) -> Result<Vec<u8>> {
        self.run("SET character_set_results = binary").await?;
        let rows = self.query(sql.as_bytes()).await;
        self.run("SET NAMES utf8mb4").await?;
        Ok(rows?.first().and_then(|row| row.get(place)?.as_deref()).unwrap_or_default().to_vec())
    }

    /// Runs an object's `CREATE` while its database has the collation that it had then.
    async fn create_in_database(&mut self, object: &Object, dialect: &Dialect) -> Result<()> {
        let collations = object
            .database_collations
            .as_ref()
            .and_then(|it| dialect.collation(&it.at_creation).zip(dialect.collation(&it.current)));
        let Some((at_creation, current)) = collations else {
            return self.run_create(object, dialect).await;
        };
        let database = quote_identifier(&object.name.0);
        let collate =
            |name: &str| format!("ALTER DATABASE {database} COLLATE {}", quote_string(name));
        self.run(collate(at_creation)).await?;

        // A proxy's pooled connection to MariaDB remembers the collation of its current database.
        let mut object = object.clone();
        if matches!(object.kind, ObjectKind::Function | ObjectKind::Procedure)
            && self.family() == Family::Mariadb
        {
            object.create = dialect::qualified(&object.create, &object.sql_mode, &database);
            self.use_database("information_schema").await?;
        }
        let created = self.run_create(&object, dialect).await;
        self.run(collate(current)).await.and(created)
    }

    /// Runs an object's `CREATE` with its collation. A routine also keeps its character set.
    async fn run_create(&mut self, object: &Object, dialect: &Dialect) -> Result<()> {
        let (mut create, set) = (object.create.clone().into_bytes(), &object.character_set);
        // One statement sets all, because no mode's name is found in a collation of utf16.
        let mut settings =
            format!("SET sql_mode = {}", quote_string(&dialect.sql_mode(&object.sql_mode)));
        if let Some(collation) = dialect.collation(&object.collation) {
            settings += &format!(", collation_connection = {}", quote_string(collation));
            if matches!(object.kind, ObjectKind::Function | ObjectKind::Procedure)
                && !set.starts_with("utf8")
            {
                let (text, set) = (utf8_literal(&object.create), quote_string(set));
                let digits =
                    self.value(&format!("SELECT HEX(CONVERT({text} USING {set}))")).await?;
                create = data_encoding::HEXUPPER.decode(digits.as_bytes()).unwrap_or_default();
                settings += &format!(", character_set_client = {set}");
            }
        }
        self.run(settings).await?;
        let done = self.run(create).await;
        self.run("SET NAMES utf8mb4").await?;
        self.run(undo::SESSION[1]).await.and(done)
    }

    pub(crate) async fn drop_object(&mut self, kind: ObjectKind, name: &Name) -> Result<()> {
        self.run(format!("DROP {} IF EXISTS {}", kind.word(), name.quoted())).await
    }

    /// Creates an object. Returns false if its definer had to be replaced by the session's account.
    pub(crate) async fn create_object(
        &mut self,
        object: &Object,
        dialect: &Dialect,
    ) -> Result<bool> {
        self.use_database(&object.name.0).await?;
        let (mut object, sql_mode) = (object.clone(), dialect.sql_mode(&object.sql_mode));
        object.create = dialect.adapt(&object.create, &sql_mode);
        if let Some(zone) = &object.time_zone {
            object.create = dialect::disabled(&object.create, &sql_mode);
            self.run(format!("SET time_zone = {}", quote_string(zone))).await?;
        }
        let has_definer =
            self.side != Side::Source || definers::for_source(&mut object, self).await?;
        let mut created = self.create_in_database(&object, dialect).await.map(|()| has_definer);
        if created.as_ref().is_err_and(|error| error.code() == Some(DEFINER_DENIED)) {
            object.set_definer("");
            created = self.create_in_database(&object, dialect).await.map(|()| false);
        }
        if object.time_zone.is_some() {
            self.run("SET time_zone = '+00:00'").await?;
        }
        created
    }

    /// Enables or disables an event, and keeps its definer if the account may.
    pub(crate) async fn set_event(&mut self, name: &Name, status: &str) -> Result<()> {
        let event = self.object(ObjectKind::Event, name).await?;
        let alter = |definer: &str| format!("ALTER {definer} EVENT {} {status}", name.quoted());
        let own = alter(event.definer().map_or("", |(clause, _)| clause));
        match self.run_unless(own.as_bytes(), &[DEFINER_DENIED]).await? {
            true => Ok(()),
            false => self.run(alter("")).await,
        }
    }
}

/// Both sides, for [`sync`].
pub(crate) struct Pair<'p> {
    pub(crate) origin: &'p mut Server,
    pub(crate) target: &'p mut Server,
    pub(crate) dialect: &'p Dialect,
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

/// Returns the objects that a forced cutover has left on the old server, if that is the `target`.
pub(crate) async fn left_behind(target: &mut Server, job: &Job) -> Result<Vec<LeftOut>> {
    let mut found = Vec::new();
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

/// Makes the target's objects of these kinds equal to the origin's, but keeps those that were
/// [`left_behind`]. Those that it rejects are recorded as left out.
pub(crate) async fn sync(
    pair: Pair<'_>,
    kinds: &[ObjectKind],
    job: &mut Job,
    meta: &MetaClient,
) -> Result<()> {
    let Pair { origin, target, dialect } = pair;
    let (mut missing, mut kept) = (Vec::new(), left_behind(target, job).await?);
    let has_triggers = target.side == Side::Cluster;
    // An interrupted attempt may have left a database with the collation of one of its programs.
    for database in job.settings.databases.iter().filter(|_| kinds.contains(&ObjectKind::Function))
    {
        crate::tables::define_database((origin, target), dialect, database).await?;
    }
    for &kind in kinds.iter().filter(|kind| has_triggers || **kind != ObjectKind::Trigger) {
        for database in job.settings.databases.clone() {
            let wanted = origin.objects(&database, kind).await?;
            let is = |entry: &LeftOut, name: &Name| {
                entry.kind == kind.word() && entry.name == name.to_string()
            };
            kept.retain(|entry| !wanted.iter().any(|(name, _)| is(entry, name)));
            let mut present = target.objects(&database, kind).await?;
            present.retain(|(name, _)| !kept.iter().any(|entry| is(entry, name)));
            let outdated = outdated(kind, [&wanted, &present], &job.checkpoint.stale);
            for (name, _) in present.iter().filter(|(name, _)| outdated.contains(name)) {
                target.drop_object(kind, name).await?;
            }
            for (name, _) in wanted.iter().filter(|(name, _)| outdated.contains(name)) {
                missing.push((kind, name.clone(), String::new()));
            }
        }
    }
    // A view may need one that comes later.
    for _ in 0..missing.len() {
        let (before, mut rejected) = (missing.len(), Vec::new());
        for (kind, name, _) in missing {
            let created = async {
                let mut object = origin.object(kind, &name).await?;
                match target.side {
                    Side::Source => {
                        await_definer(&mut object, origin, meta).await?;
                        definers::restore_recorded(&mut object, job);
                    }
                    Side::Cluster => {
                        definers::for_cluster(&mut object, origin, &meta.catalog(), job.id)
                    }
                }
                target.create_object(&object, dialect).await
            };
            match created.await {
                Ok(true) => {}
                Ok(false) => job.note(definer_note(kind, &name)),
                Err(error) if error.is_rejection() => {
                    rejected.push((kind, name, error.to_string()))
                }
                Err(error) => return Err(error),
            }
        }
        missing = rejected;
        if missing.len() == before || missing.is_empty() {
            break;
        }
    }
    job.left_out.retain(|it| kept.contains(it) || kinds.iter().all(|kind| kind.word() != it.kind));
    for (kind, name, reason) in missing {
        job.leave_out(kind.word(), name.to_string(), reason);
    }
    job.checkpoint.stale.retain(|(kind, _)| !kinds.contains(kind));
    Ok(())
}

/// While the cluster creates or renames a view, it shows the shard's definer and `SQL SECURITY`.
async fn await_definer(object: &mut Object, cluster: &mut Server, meta: &MetaClient) -> Result<()> {
    let deadline = Instant::now() + DEFINER_WAIT_MAX;
    while object.kind == ObjectKind::View
        && definers::definer_of(object, cluster).is_none()
        && meta
            .catalog()
            .table(&object.name.0, &object.name.1)
            .is_none_or(|it| it.definer.is_some())
    {
        if Instant::now() >= deadline {
            return Err(ImportError::Blocked(format!(
                "a change of view {} has not ended",
                object.name
            )));
        }
        tokio::time::sleep(crate::POLL_INTERVAL).await;
        *object = cluster.object(object.kind, &object.name).await?;
    }
    Ok(())
}

pub(crate) fn definer_note(kind: ObjectKind, name: &Name) -> String {
    let word = kind.word();
    format!("On the old server, the import's account is now the definer of {word} {name}.")
}

/// The objects that only one side has, or that have changed. Triggers fire in the order of their
/// creation, so all those of a table are replaced together.
fn outdated(
    kind: ObjectKind,
    [wanted, present]: [&[(Name, String)]; 2],
    stale: &BTreeSet<(ObjectKind, Name)>,
) -> BTreeSet<Name> {
    let has = |list: &[(Name, String)], name: &Name| list.iter().any(|it| it.0 == *name);
    let changed = wanted.iter().chain(present).filter(|(name, _)| {
        !has(wanted, name) || !has(present, name) || stale.contains(&(kind, name.clone()))
    });
    let changed: Vec<_> = changed.collect();
    let is_outdated = |(name, table): &&(Name, String)| {
        changed.iter().any(|it| it.0 == *name || (kind == ObjectKind::Trigger && it.1 == *table))
    };
    wanted.iter().chain(present).filter(is_outdated).map(|(name, _)| name.clone()).collect()
}
