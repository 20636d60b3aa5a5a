//! The driver's connection to one shard of a schema change. It holds a named lock, and a new driver
//! kills the holder, so a replaced driver changes nothing. Every step starts from the state on the
//! server, and a step that fails or is dropped closes the connection.

use super::{
    ShadowJob,
    conversion::{Conversion, SIGNED_SUBTRACTION},
    definitions::{self, Definitions},
    dropped_values::{self, DroppedValues},
    members::numbered_columns,
    replay::{self, CHUNK_ROWS, Replay, SIDE},
    sql::CopySql,
    verify::{Verification, added_columns},
};
use crate::{
    MoveError, MovedRows, Progress, TableSpec,
    binlog_stream::{self, Stream},
    copy, estimate, flow, preflight,
    progress::ProgressCounters,
    session::{Session, WRITING},
    state::{self, Direction},
    surviving_copy,
    table::Table,
};
use shardline_binlog::{
    Family,
    literal::{self, quote_identifier},
    position::Position,
};
use shardline_codec::{stopwords::Stopwords, virtual_index::zone_dependent_indexes};
use shardline_model::{
    catalog::Catalog,
    id::ShardId,
    replay::is_unlogged,
    shadow::{Algorithm, RowMapping, Version},
    sql::quote_string,
    swap::INTERNAL_DATABASE,
};
use shardline_mysql::account::Endpoint;
use shardline_replicate::verify::{
    programs,
    virtual_index::{SAMPLE_ROWS, is_from_other_zone},
};
use shardline_replicate::{checkpoint::CopyProgress, chunk::KeyedTable, copy::Copier};
use shardline_syntax::ddl::ShownTable;
use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

const WHAT: &str = "preparing the shadow table";
/// Lets replicas, too, create a table that fails the strict checks. The dry run has made them.
const LENIENT: &str = "/*M! SET STATEMENT innodb_strict_mode = 0 FOR */ ";
const REVERT_MODE: &str = "STRICT_ALL_TABLES,ALLOW_INVALID_DATES";
/// How long a step copies before the driver looks at the catalog again.
const SLICE: Duration = Duration::from_millis(300);
/// The same at full speed. The shards wait for each other after a step.
const UNLIMITED_SLICE: Duration = Duration::from_secs(3);
/// For how long a verification shows that a server can read the table, unless the connection ends.
const READ_VALID_FOR: Duration = Duration::from_secs(10);

/// One shard of a schema change.
pub(crate) struct ShardLink {
    pub(crate) shard: ShardId,
    pub(super) endpoint: Endpoint,
    pub(super) job: Arc<ShadowJob>,
    pub(super) session: Option<Session>,
    pub(super) replay: Option<Replay>,
    /// Where the next replay starts, if this process recorded it. It saves a search by GTID.
    pub(super) start: Option<(String, Position)>,
    verification: Option<Verification>,
    /// When a verification on the current connection last finished reading both versions.
    read_at: Option<Instant>,
    meter: ProgressCounters,
    /// How long the last catch-up took.
    lag: Option<Duration>,
}

impl ShardLink {
    pub(crate) fn new(shard: ShardId, endpoint: Endpoint, job: Arc<ShadowJob>) -> Self {
        let meter = ProgressCounters::default();
        Self {
            shard,
            endpoint,
            job,
            session: None,
            replay: None,
            start: None,
            verification: None,
            read_at: None,
            meter,
            lag: None,
        }
    }

    /// Takes the connection out for one step, which puts it back if it succeeds.
    pub(super) async fn take_session(&mut self) -> Result<Session, MoveError> {
        if let Some(session) = self.session.take() {
            return Ok(session);
        }
        (self.replay, self.read_at) = (None, None);
        let mut session = Session::open(SIDE, &self.endpoint, WRITING).await?;
        let is_owner = || match (self.job.is_owner)() {
            true => Ok(()),
            false => Err(MoveError::NotOwner { id: self.job.names.id.clone() }),
        };
        is_owner()?;
        let lock = quote_string(&format!("_shardline.{}", self.job.shadow.prefix));
        if let Some(holder) =
            session.one(WHAT, &format!("SELECT IS_USED_LOCK({lock})")).await?.text(0)
        {
            // The holder may have gone meanwhile.
            let _ = session.one(WHAT, &shardline_model::sql::kill_connection(holder)).await;
        }
        let locked = session.one(WHAT, &format!("SELECT GET_LOCK({lock}, 10)")).await?.text(0);
        if locked.as_deref() != Some("1") {
            let reason = "the previous connection of this job has not ended".to_owned();
            return Err(MoveError::Lost { side: SIDE, reason });
        }
        is_owner()?;
        Ok(session)
    }

    /// Returns the running direction, and whether its copy is complete.
    pub(crate) fn running(&self) -> Option<(Direction, bool)> {
        let replay = self.replay.as_ref().filter(|_| self.session.is_some())?;
        Some((replay.direction, replay.copier.progress().done))
    }

    pub(crate) fn progress(&self) -> Progress {
        let lag_ms = self.lag.map(|lag| u64::try_from(lag.as_millis()).unwrap_or(u64::MAX));
        Progress { lag_ms, ..self.meter.progress(self.running().is_some_and(|it| it.1)) }
    }

    pub(crate) fn stop(&mut self) {
        (self.session, self.replay, self.lag) = (None, None, None);
    }

    /// Creates an empty shadow table, and records where its changes begin.
    async fn create(&mut self, mut session: Session) -> Result<(), MoveError> {
        if let Some(problems) = preflight::check_server(&mut session, SIDE).await? {
            return Err(MoveError::Step {
                id: self.job.names.id.clone(),
                step: "begin",
                reason: problems,
            });
        }
        let (job, name) = (self.job.clone(), self.job.shadow.sql_name(Version::New));
        flow::transaction(&mut session, WHAT, &self.forget()).await?;
        session.one(WHAT, &format!("DROP TABLE IF EXISTS {name}")).await?;
        // The ALTER TABLE replaces these stopwords with its session's wherever the server's own would.
        let (database, table) = (&job.table.database, &job.table.name);
        let live = session.read_table(database, table).await?.create;
        let stopwords = Stopwords::read(&mut session, database, table, &live).await;
        if let Some(list) = stopwords.as_ref().map(|it| &it.table).filter(|it| !it.is_empty()) {
            let set = format!("SET innodb_ft_user_stopword_table = {}", quote_string(list));
            // A server uses the built-in list once that table is gone.
            let _ = session.one(WHAT, &set).await;
        }
        let create = format!("{LENIENT}CREATE TABLE {name} LIKE {}", job.sql_name());
        for sql in Stopwords::around(stopwords.as_ref(), vec![create]) {
            session.one(WHAT, &sql).await?;
        }
        let settings = &job.settings;
        let database = settings.database.as_ref().unwrap_or(&job.table.database);
        session.one(WHAT, &format!("USE {}", quote_identifier(database))).await?;
        let variables =
            settings.variables.iter().map(|(name, value)| format!(", {name} = {value}"));
        let set = format!(
            "SET sql_mode = DEFAULT, time_zone = DEFAULT, innodb_ft_user_stopword_table = DEFAULT, \
             character_set_client = {}, collation_connection = {}{}",
            quote_string(&settings.client),
            quote_string(&settings.collation),
            variables.collect::<String>()
        );
        session.one(WHAT, &set).await?;
        session.run(WHAT, &[LENIENT.as_bytes(), &job.shadow.alter].concat()).await?;
        // The client's settings end with this connection.
        drop(session);
        let mut session = self.take_session().await?;
        session.one(WHAT, &job.names.begin_tables(1)).await?;
        self.record_start(&mut session, Direction::Forward).await?;
        self.session = Some(session);
        Ok(())
    }

    /// Records that the table which receives rows in `direction` lacks no change so far, and both
    /// tables' definitions.
    pub(super) async fn record_start(
        &mut self,
        session: &mut Session,
        direction: Direction,
    ) -> Result<(), MoveError> {
        // A cutover that an earlier release has begun may end here.
        session.one(WHAT, definitions::TABLE).await?;
        self.use_client_database(session).await;
        let definitions = Definitions::read(session, &table_names(&self.job, direction)).await?;
        definitions.save(session, &self.job, direction).await?;

        let server = binlog_stream::server_name(session, SIDE).await?;
        let position = binlog_stream::end_of_log(session, SIDE).await?;
        let gtids = binlog_stream::gtid_state(session).await?;
        session.one(WHAT, &replay::save_position(&self.job, direction, &gtids)).await?;
        self.start = Some((server, position));
        Ok(())
    }

    /// A default may call DATABASE(), which MariaDB may evaluate when it opens the table.
    async fn use_client_database(&self, session: &mut Session) {
        if let Some(database) = &self.job.settings.database {
            // The database may have been dropped since.
            let _ = session.one(WHAT, &format!("USE {}", quote_identifier(database))).await;
        }
    }

    /// Starts or resumes copying in `direction`.
    pub(crate) async fn start(&mut self, direction: Direction) -> Result<(), MoveError> {
        if self.running().is_some_and(|running| running.0 == direction) {
            return Ok(());
        }
        let (job, mut session) = (self.job.clone(), self.take_session().await?);
        let cannot_revert = |reason: &str| MoveError::Step {
            id: job.names.id.clone(),
            step: "be reverted",
            reason: format!("{reason}; finish the job"),
        };
        let mapping = job.mapping(direction);
        let mapping =
            mapping.ok_or_else(|| cannot_revert("the old primary key cannot be restored"))?;
        preflight::require_logged(&mut session, SIDE, &job.names.id, &[&job.table.database])
            .await?;
        state::create_tables(&mut session).await?;
        session.one(WHAT, replay::POSITIONS).await?;
        session.one(WHAT, definitions::TABLE).await?;
        let gtids = replay::read_position(&mut session, &job, direction).await?;
        let stream = match (self.start.take(), gtids.filter(|gtids| !gtids.is_empty())) {
            (Some((server, at)), _) => Stream::open(SIDE, &self.endpoint, &server, &at).await?,
            (None, Some(gtids)) => Stream::open_after(SIDE, &self.endpoint, &gtids).await?,
            (None, None) if direction == Direction::Reverse => {
                return Err(cannot_revert("the server has no GTIDs to resume from"));
            }
            (None, None) => {
                self.create(session).await?;
                return Box::pin(self.start(direction)).await;
            }
        };
        session.run(WHAT, WRITING.as_bytes()).await?;
        self.use_client_database(&mut session).await;
        let names = table_names(&job, direction);
        let identity = mapping.identity.iter().map(|column| column.source.clone()).collect();
        let source = read_table(&mut session, &names[0], identity).await?;
        flow::transaction(&mut session, WHAT, &job.names.claim()).await?;
        let saved = flow::read_copy_progress(&mut session, &job.names, 1).await?;
        let copied: CopyProgress = saved.into_iter().next().unwrap_or_default();
        self.meter.begin(copied.rows, copied.bytes);
        if !copied.done && self.meter.rows_estimated.load(Ordering::Relaxed) == 0 {
            let rows = estimate::estimated_rows(&mut session, &source).await?;
            self.meter.rows_estimated.store(rows as u64, Ordering::Relaxed);
        }
        let row_bytes = (copy::row_bytes(&mut session, &source).await? as u64).max(16);
        let mut conversion =
            read_conversion(&mut session, &job, &names, mapping, direction).await?;
        let receiving = session.read_table(&names[1].0, &names[1].1).await?;
        conversion.numbered = numbered_columns(&mut session, &receiving).await?;
        session.one(WHAT, &copy_settings(&job, session.family(), direction)).await?;
        session.one(WHAT, &conversion.key_settings()).await?;
        if direction == Direction::Forward
            && !copied.done
            && job
                .shadow
                .algorithm()
                .map_or(conversion.pairs.iter().all(|it| it.is_unchanged()), |it| {
                    it == Algorithm::InPlace
                })
        {
            check_expression_indexes(&mut session, &names).await?;
        }
        let target = job.versions(direction).0;
        if job.settings.variables.iter().any(|(name, _)| affects_expressions(name))
            || job.shadow.sql_mode.contains(SIGNED_SUBTRACTION)
        {
            // A server may take these settings from the session that opened the table.
            session.one(WHAT, &format!("FLUSH LOCAL TABLES {target}")).await?;
        }
        let dropped =
            DroppedValues::open(&mut session, &job, &names[1], mapping, source.primary.len())
                .await?;
        let sql = CopySql { source, target, mapping: mapping.clone(), conversion, dropped };
        self.replay = Some(Replay {
            direction,
            copier: Copier::new(sql.source.rows.clone(), copied, CHUNK_ROWS),
            sql,
            stream,
            row_bytes,
            pending: Default::default(),
            marks: Default::default(),
            duplicates: Default::default(),
        });
        self.session = Some(session);
        Ok(())
    }

    /// Copies for a moment, as the throttle allows, and catches up. Returns whether it had work.
    pub(crate) async fn advance(&mut self) -> Result<bool, MoveError> {
        let (Some(mut session), Some(replay)) = (self.session.take(), &mut self.replay) else {
            return Err(MoveError::Stopped);
        };
        let (before, begun) = (replay.copier.progress().clone(), Instant::now());
        while begun.elapsed() < slice(&self.job)
            && replay.copy_chunk(&mut session, &self.job).await?
        {}
        let after = replay.copier.progress();
        self.meter.copied(after.rows - before.rows, after.bytes - before.bytes);

        let begun = Instant::now();
        let changes = replay.catch_up(&mut session, &self.job).await?;
        self.meter.rows_streamed.fetch_add(changes, Ordering::Relaxed);
        self.lag = replay.pending.is_empty().then(|| begun.elapsed());
        self.session = Some(session);
        Ok(changes > 0 || !replay.copier.progress().done)
    }

    /// Fails if a version of the table was changed, or is referenced, directly on the server.
    pub(crate) async fn check_definitions(
        &mut self,
        catalog: &Catalog,
        direction: Direction,
    ) -> Result<(), MoveError> {
        let mut session = self.take_session().await?;
        let stop =
            |reason| Err(MoveError::Definition { table: self.job.table.name.clone(), reason });
        let names = table_names(&self.job, direction);
        let (database, unused) = &names[1];
        let programs = programs::read(&mut session, database).await?;
        if let Some(trigger) = programs.iter().find(|it| it.table == *unused) {
            return stop(format!(
                "its shadow table has the trigger {}; drop that, then resume the job",
                trigger.name
            ));
        }

        let known = catalog.table_by_id(self.job.table.id).unwrap_or(&self.job.table);
        if let Some(key) = definitions::unknown_child(&mut session, catalog, known).await? {
            return stop(format!(
                "foreign key {key} was created directly on the server; drop that, then resume the job"
            ));
        }

        let now = Definitions::read(&mut session, &names).await?;
        let live = ShownTable::parse(&now.live);
        if let Some(column) = live.columns().find(|it| known.column(&it.name).is_none()) {
            return stop(format!(
                "its column {} was added directly on the server, and is not copied; drop that, then resume the job",
                column.name
            ));
        }
        let earlier = Definitions::load(&mut session, &self.job, direction).await?;
        if let Some(change) = earlier.and_then(|it| now.one_sided_change(&it)) {
            return stop(format!(
                "{change} directly on the server; undo that, then resume the job"
            ));
        }
        self.session = Some(session);
        Ok(())
    }

    /// Reads the table's triggers.
    pub(crate) async fn triggers(&mut self) -> Result<programs::Programs, MoveError> {
        let mut session = self.take_session().await?;
        let mut triggers = programs::read(&mut session, &self.job.table.database).await?;
        triggers.retain(|it| it.table == self.job.table.name);
        self.session = Some(session);
        Ok(triggers)
    }

    pub(crate) fn is_verified(&self) -> bool {
        self.verification.as_ref().is_some_and(Verification::is_done)
    }

    pub(crate) fn reset_verified(&mut self) {
        self.verification = None;
    }

    /// Catches up, and compares the two versions for a moment, as the throttle allows.
    pub(crate) async fn verify(&mut self) -> Result<(), MoveError> {
        self.advance().await?;
        let (Some(mut session), Some(replay)) = (self.session.take(), &mut self.replay) else {
            return Err(MoveError::Stopped);
        };
        let job = &self.job;
        let verification = match &mut self.verification {
            Some(verification) => verification,
            none => {
                let mut names = table_names(job, replay.direction);
                if replay.direction == Direction::Reverse {
                    names.reverse();
                }
                let old = read_table(&mut session, &names[0], Vec::new()).await?;
                let new = read_table(&mut session, &names[1], Vec::new()).await?;
                let mapping = &job.shadow.forward;
                let forward =
                    read_conversion(&mut session, job, &names, mapping, Direction::Forward).await?;
                let added = match replay.direction {
                    Direction::Forward => added_columns(&mut session, &names[1], mapping).await?,
                    Direction::Reverse => Vec::new(),
                };
                none.insert(Verification::new(old, new, forward, added, replay.direction))
            }
        };

        let begun = Instant::now();
        while !verification.is_done() && begun.elapsed() < slice(job) {
            let chunk_begun = Instant::now();
            verification.advance(&mut session, replay, job).await?;
            if verification.is_done() {
                self.read_at = Some(Instant::now());
            }
            job.pace.yield_to_clients(chunk_begun.elapsed()).await;
        }
        self.session = Some(session);
        Ok(())
    }

    fn forget(&self) -> Vec<String> {
        let id = literal::binary(self.job.names.id.as_bytes());
        let mut statements = self.job.names.forget();
        for table in ["shadow_position", "shadow_definition"] {
            statements.push(format!("DELETE FROM _shardline.{table} WHERE move_id = {id}"));
        }
        statements
    }

    /// Fails if the unused table has rows, and the live one cannot be read. It reads only the
    /// beginning if a verification has just read all of it, or if the copy is incomplete, so that a
    /// cancellation stays quick.
    async fn read_live_table(&self, session: &mut Session) -> Result<(), MoveError> {
        let copied = flow::read_copy_progress(session, &self.job.names, 1).await?;
        let Some(copied) = copied.first().filter(|it| it.done || it.rows > 0) else {
            return Ok(());
        };
        let (table, name) = (&self.job.table, self.job.sql_name());
        match KeyedTable::read(session, &table.database, &table.name).await? {
            Some(rows) => {
                let was_read = self.read_at.is_some_and(|it| it.elapsed() < READ_VALID_FOR);
                let chunks_max = if copied.done && !was_read { u64::MAX } else { 1 };
                surviving_copy::read(session, &table.database, &table.name, &rows, chunks_max).await
            }
            None => Err(MoveError::LastCopy {
                table: name,
                cause: "it is missing, or has no primary key".to_owned(),
            }),
        }
    }

    /// Deletes the copy's state, so that it starts again. Also drops the table that is not in use.
    pub(crate) async fn clear(&mut self) -> Result<(), MoveError> {
        const WHAT: &str = "dropping the unused table";
        (self.replay, self.start, self.lag) = (None, None, None);
        self.reset_verified();
        let mut session = self.take_session().await?;
        session.run(WHAT, WRITING.as_bytes()).await?;
        state::create_tables(&mut session).await?;
        session.one(WHAT, replay::POSITIONS).await?;
        session.one(WHAT, definitions::TABLE).await?;
        self.read_live_table(&mut session).await?;
        flow::transaction(&mut session, WHAT, &self.forget()).await?;
        let (new, old) = self.job.versions(Direction::Forward);
        let dropped = dropped_values::table(&self.job);
        session.one(WHAT, &format!("DROP TABLE IF EXISTS {new}, {old}, {dropped}")).await.map(drop)
    }
}

fn slice(job: &ShadowJob) -> Duration {
    if job.pace.is_unlimited() { UNLIMITED_SLICE } else { SLICE }
}

/// The database and name of each version, while rows are copied in `direction`: source, then target.
fn table_names(job: &ShadowJob, direction: Direction) -> [(String, String); 2] {
    let unused = match direction {
        Direction::Forward => Version::New,
        Direction::Reverse => Version::Old,
    };
    [
        (job.table.database.clone(), job.table.name.clone()),
        (INTERNAL_DATABASE.to_owned(), unused.name(&job.shadow.prefix)),
    ]
}

async fn read_table(
    session: &mut Session,
    name: &(String, String),
    key_columns: Vec<String>,
) -> Result<Table, MoveError> {
    let (database, table) = name.clone();
    let spec = TableSpec {
        database,
        table,
        key_columns,
        key_types: Vec::new(),
        units: MovedRows::All,
        proxies_enforce_keys: true,
    };
    Table::read(session, SIDE, 0, &spec).await
}

/// Reads how `mapping` converts values from the first table to the second.
async fn read_conversion(
    session: &mut Session,
    job: &ShadowJob,
    names: &[(String, String); 2],
    mapping: &RowMapping,
    direction: Direction,
) -> Result<Conversion, MoveError> {
    let mode = match direction {
        Direction::Forward => job.shadow.sql_mode.clone(),
        Direction::Reverse if job.shadow.sql_mode.contains(SIGNED_SUBTRACTION) => {
            format!("{REVERT_MODE},{SIGNED_SUBTRACTION}")
        }
        Direction::Reverse => REVERT_MODE.to_owned(),
    };
    let source = session.read_table(&names[0].0, &names[0].1).await?;
    let target = session.read_table(&names[1].0, &names[1].1).await?;
    let algorithm = job.shadow.algorithm().filter(|_| direction == Direction::Forward);
    let mut conversion =
        Conversion::new(&source, &target, mapping, (&mode, algorithm), &job.settings).ok_or_else(
            || MoveError::Row {
                table: job.sql_name(),
                reason: "a column is missing on this shard; cancel the job".to_owned(),
            },
        )?;
    if direction == Direction::Forward {
        conversion.follow_copy_algorithm(session.family(), algorithm);
        match session.family() {
            Family::Mysql => conversion.keep_nulls_if_in_place(),
            Family::Mariadb => conversion.check_expressions(&source, &target, algorithm),
        }
    }
    Ok(conversion)
}

/// Fails if the copy would rebuild an index in another time zone than its writers'. The server's
/// own ALTER TABLE would leave the index alone.
async fn check_expression_indexes(
    session: &mut Session,
    [old, new]: &[(String, String); 2],
) -> Result<(), MoveError> {
    let kept = zone_dependent_indexes(&session.read_table(&new.0, &new.1).await?);
    if kept.is_empty() {
        return Ok(());
    }
    let schema = session.read_table(&old.0, &old.1).await?;
    for index in zone_dependent_indexes(&schema) {
        if kept.iter().any(|it| it.parts == index.parts)
            && is_from_other_zone(session, &schema, &index, SAMPLE_ROWS).await? == Some(true)
        {
            let reason = format!(
                "index '{}' has values of another time zone; set time_zone to the one that wrote \
                 the rows, or use LOCK=EXCLUSIVE",
                index.name
            );
            return Err(MoveError::Row { table: format!("{}.{}", old.0, old.1), reason });
        }
    }
    Ok(())
}

fn affects_expressions(variable: &str) -> bool {
    const LOGGED: [&str; 3] =
        ["lc_time_names", "character_set_collations", "default_collation_for_utf8mb4"];
    LOGGED.contains(&variable) || is_unlogged(variable)
}

/// The settings that the copy needs beyond [`WRITING`].
fn copy_settings(job: &ShadowJob, family: Family, direction: Direction) -> String {
    let is_in_place = job.shadow.algorithm() == Some(Algorithm::InPlace);
    let own = match family {
        Family::Mariadb if is_in_place && direction == Direction::Forward => {
            "check_constraint_checks = 0"
        }
        Family::Mariadb => "check_constraint_checks = 1",
        Family::Mysql => "sql_require_primary_key = 0",
    };
    let variables = job.settings.variables.iter();
    let client: String = variables
        .filter(|(name, _)| {
            affects_expressions(name)
                || (name == "check_constraint_checks" && !is_in_place)
                || name.starts_with('@')
        })
        .map(|(name, value)| format!(", {name} = {value}"))
        .collect();
    format!("SET explicit_defaults_for_timestamp = 1, {own}{client}")
}
