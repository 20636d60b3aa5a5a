//! Reads and creates views and stored programs with everything that determines their behaviour:
//! their bytes, their order, and the settings of the session that created them. Backups, server
//! dumps and new shards share it.

mod references;
mod stand_ins;

use super::{
    manifest::{DefinitionEntry, ObjectSettings},
    part::SETTINGS,
    session::Session,
};
use data_encoding::HEXLOWER;
use references::References;
use shardline_admin::error::OperationError;
use shardline_model::{
    catalog::{Catalog, TableKind},
    id::ShardId,
    sql::{quote_identifier, quote_qualified, quote_string},
};
use shardline_router::{
    lexer::{Lexer, SqlMode},
    utf8_literal,
};
use stand_ins::StandIns;

/// The kinds of objects, in the order of their creation.
pub const KINDS: [&str; 5] = ["FUNCTION", "PROCEDURE", "VIEW", "TRIGGER", "EVENT"];
/// MariaDB's packages. They can only be created on a server, so only server dumps have them.
pub const PACKAGE_KINDS: [&str; 2] = ["PACKAGE", "PACKAGE BODY"];
/// Must precede the other settings after an object's: in a collation of utf16, no time zone is found.
pub(crate) const RESET_NAMES: &str = "SET NAMES utf8mb4";
/// Added to the default SQL mode, in turn, for a program whose mode is unknown.
const SYNTAX_MODES: [&str; 4] = ["", ",ANSI_QUOTES", ",NO_BACKSLASH_ESCAPES", ",ORACLE"];

/// The query for the names of a database's objects of one of the [`KINDS`], or else of its tables.
/// Triggers are in firing order.
pub fn list_sql(kind: &str, database: &str) -> String {
    let (noun, rest) = match kind {
        "FUNCTION" | "PROCEDURE" | "PACKAGE" | "PACKAGE BODY" => {
            ("routine", format!("AND routine_type = '{kind}' ORDER BY"))
        }
        "TRIGGER" => ("trigger", "ORDER BY action_order,".to_owned()),
        "EVENT" => ("event", "ORDER BY".to_owned()),
        "VIEW" => ("table", "AND table_type = 'VIEW' ORDER BY".to_owned()),
        _ => ("table", "AND table_type NOT IN ('VIEW', 'TEMPORARY') ORDER BY".to_owned()),
    };
    let name = quote_string(database);
    format!(
        "SELECT {noun}_name FROM information_schema.{noun}s WHERE {noun}_schema = {name} \
         AND (@@lower_case_table_names OR CAST({noun}_schema AS BINARY) = {name}) {rest} 1"
    )
}

/// Reads the objects of `databases` from a server, in the order for [`create`]. Omits its events,
/// which belong to that server alone.
///
/// # Errors
/// A query fails, or the account may not see a definition.
pub async fn read(
    server: &mut Session,
    databases: &[String],
) -> Result<Vec<DefinitionEntry>, OperationError> {
    let mut all = read_verbatim(server, &KINDS, databases, |kind, _, _| kind != "EVENT").await?;
    // A trigger runs as the backend account, whose host may differ between servers.
    all.iter_mut().filter(|it| it.kind == "TRIGGER").for_each(|it| it.set_definer(""));
    Ok(all)
}

/// The names of the triggers whose tables the cluster does not serve from `shard`, or from any.
///
/// # Errors
/// A query fails.
pub async fn stray_triggers(
    server: &mut Session,
    shard: Option<ShardId>,
    catalog: &Catalog,
    database: &str,
) -> Result<Vec<String>, OperationError> {
    let list = format!(
        "SELECT trigger_name, event_object_table FROM information_schema.triggers WHERE CAST(trigger_schema AS BINARY) = {0} \
         AND event_object_schema = {0} AND @@lower_case_table_names = 0",
        quote_string(database)
    );
    let is_served = |name: &str| {
        catalog.table(database, name).is_some_and(|table| match table.kind {
            TableKind::Single { shard: owner } => shard.is_none_or(|it| it == owner),
            TableKind::Broadcast | TableKind::Sharded(_) => true,
        })
    };
    let rows = server.texts(&list).await?.into_iter();
    Ok(rows.filter(|row| !is_served(&row[1])).map(|mut row| row.swap_remove(0)).collect())
}

/// Reads the objects whose kind, database and name `is_wanted` accepts, as the server prints them.
///
/// # Errors
/// See [`read`].
pub async fn read_verbatim(
    server: &mut Session,
    kinds: &[&str],
    databases: &[String],
    is_wanted: impl Fn(&str, &str, &str) -> bool,
) -> Result<Vec<DefinitionEntry>, OperationError> {
    // A view's definition omits the current database.
    server.run("USE information_schema").await?;
    server.run("SET character_set_results = binary").await?;
    let mut all = Vec::new();
    for &kind in kinds {
        for database in databases {
            for name in server.texts(&list_sql(kind, database)).await?.concat() {
                if is_wanted(kind, database, &name) {
                    all.push(read_one(server, kind, database, name).await?);
                }
            }
        }
    }
    Ok(all)
}

async fn read_one(
    server: &mut Session,
    kind: &str,
    database: &str,
    name: String,
) -> Result<DefinitionEntry, OperationError> {
    let show = format!("SHOW CREATE {kind} {}", quote_qualified(database, &name));
    let mut values = server.rows(&show).await?.concat().into_iter().skip(1);
    let mut next = |is_shown: bool| is_shown.then(|| values.next()?).flatten().unwrap_or_default();
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    let (sql_mode, time_zone) = (text(next(kind != "VIEW")), text(next(kind == "EVENT")));
    let mut create = next(true);
    let [character_set, collation, database_collation] = [(); 3].map(|()| text(next(true)));
    if create.is_empty() {
        let message = format!("{show} returned no definition; check the account's privileges");
        return Err(OperationError::failed("definition", message));
    }
    if !matches!(kind, "VIEW" | "TRIGGER") {
        let label = (kind, name.as_str(), character_set.as_str(), sql_mode.as_str());
        encode_name_and_comment(server, &mut create, label).await?;
    }
    let settings =
        Some(ObjectSettings { sql_mode, time_zone, character_set, collation, database_collation });
    let (kind, database) = (kind.to_owned(), database.to_owned());
    let mut entry = DefinitionEntry { kind, database, name, settings, ..Default::default() };
    entry.set_statement(&create);
    Ok(entry)
}

/// A server prints a routine's name and comment, and an event's name, in UTF-8 with backslash escapes, whatever the
/// character set and SQL mode of the rest. Rewrites them to match the rest.
async fn encode_name_and_comment(
    server: &mut Session,
    create: &mut Vec<u8>,
    (kind, name, character_set, sql_mode): (&str, &str, &str, &str),
) -> Result<(), OperationError> {
    const COMMENT: &[u8] = b"\n    COMMENT '";
    let comment = find(create, COMMENT).filter(|_| kind != "EVENT").and_then(|at| {
        let start = at + COMMENT.len();
        Some(start..start + find(&create[start..], b"'\n")?)
    });
    let name = find(create, name.as_bytes()).map(|at| at..at + name.len());
    for (range, is_escaped) in [(comment, true), (name, false)] {
        let Some(range) = range else { continue };
        let Ok(mut text) = String::from_utf8(create[range.clone()].to_vec()) else { continue };
        if is_escaped && sql_mode.contains("NO_BACKSLASH_ESCAPES") {
            let plain = |it: &str| it.replace("\\n", "\n").replace("\\r", "\r");
            text = text.split("\\\\").map(plain).collect::<Vec<_>>().join("\\");
        }
        let encoded = if text.is_ascii() {
            text.into_bytes()
        } else {
            let convert = format!("SELECT CONVERT({} USING {character_set})", utf8_literal(&text));
            server.rows(&convert).await?.concat().pop().flatten().unwrap_or_default()
        };
        create.splice(range, encoded);
    }
    Ok(())
}

fn find(text: &[u8], part: &[u8]) -> Option<usize> {
    text.windows(part.len().max(1)).position(|window| window == part)
}

impl DefinitionEntry {
    /// The kind and the qualified name, for messages.
    pub fn label(&self) -> String {
        format!("{} {}.{}", self.kind, self.database, self.name)
    }

    /// Whether both have the same kind and name.
    pub fn is_same_object(&self, other: &Self) -> bool {
        (&self.name, &self.kind, &self.database) == (&other.name, &other.kind, &other.database)
    }

    /// Whether it is the same object with the same text and SQL mode, whatever its definer's host.
    pub fn has_definition_of(&self, other: &Self) -> bool {
        let essence = |it: &Self| {
            let mut it = it.clone();
            it.set_definer("");
            (it.statement(), it.settings.map(|settings| settings.sql_mode))
        };
        self.is_same_object(other) && essence(self) == essence(other)
    }

    /// The labels of the views and functions that it uses, if it is a view.
    pub(crate) fn dependencies(&self) -> Vec<String> {
        let used =
            References::of(if self.kind == "VIEW" { &self.create } else { "" }, &self.database);
        let views = used.tables.into_keys().map(|name| ("VIEW", name));
        let all = views.chain(used.functions.into_keys().map(|name| ("FUNCTION", name)));
        all.map(|(kind, (database, name))| format!("{kind} {database}.{name}")).collect()
    }

    /// The bytes of the `CREATE` statement.
    pub(crate) fn statement(&self) -> Vec<u8> {
        let exact = self.create_hex.as_ref().and_then(|hex| HEXLOWER.decode(hex.as_bytes()).ok());
        exact.unwrap_or_else(|| self.create.clone().into_bytes())
    }

    fn set_statement(&mut self, bytes: &[u8]) {
        self.create = String::from_utf8_lossy(bytes).into_owned();
        self.create_hex = (self.create.as_bytes() != bytes).then(|| HEXLOWER.encode(bytes));
    }

    /// Edits the statement as text. Each byte that is not UTF-8 appears as a private-use character.
    pub(crate) fn edit(&mut self, edit: impl FnOnce(&str) -> String) {
        const BYTE_ZERO: u32 = 0x0010_ff00;
        if self.create_hex.is_none() {
            self.create = edit(&self.create);
            return;
        }
        let escape = |byte: &u8| char::from_u32(BYTE_ZERO + u32::from(*byte));
        let (mut text, mut bytes) = (String::new(), Vec::new());
        for chunk in self.statement().utf8_chunks() {
            for one in chunk.valid().chars() {
                match u32::from(one) < BYTE_ZERO {
                    true => text.push(one),
                    false => text.extend(one.to_string().as_bytes().iter().filter_map(escape)),
                }
            }
            text.extend(chunk.invalid().iter().filter_map(escape));
        }
        for one in edit(&text).chars() {
            match u8::try_from(u32::from(one).wrapping_sub(BYTE_ZERO)) {
                Ok(byte) => bytes.push(byte),
                Err(_) => bytes.extend_from_slice(one.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        self.set_statement(&bytes);
    }

    /// Gives an event that is enabled another status.
    pub(crate) fn disable(&mut self, status: &str) {
        self.edit(|text| match text.split_once(" PRESERVE ") {
            Some((head, tail)) if tail.starts_with("ENABLE") => {
                format!("{head} PRESERVE {}", tail.replacen("ENABLE", status, 1))
            }
            Some(_) | None => text.to_owned(),
        });
    }

    /// The statement up to its kind, which has the `DEFINER` clause and lexes in any SQL mode.
    pub fn head(&self) -> &str {
        let kind = format!(" {} ", self.kind);
        let mut heads =
            self.create.match_indices(&kind).map(|it| &self.create[..it.0 + kind.len()]);
        heads.find(|it| Lexer::tokenize(it.as_bytes(), SqlMode::default()).is_ok()).unwrap_or("")
    }

    /// Adds, replaces or removes the `DEFINER` clause.
    pub fn set_definer(&mut self, clause: &str) {
        let head = self.head();
        let ends = [" SQL SECURITY ", " AGGREGATE ", &format!(" {} ", self.kind)];
        let Some(end) = ends.iter().find_map(|word| head.rfind(word)) else { return };
        let start = head[..end].find(" DEFINER=").unwrap_or(end);
        let (old, new) = (head[..end].to_owned(), format!("{} {clause}", &head[..start]));
        self.edit(|text| text.replacen(&old, new.trim_end(), 1));
    }
}

/// Creates objects on a server or through a proxy, and returns the labels of those that it rejects.
/// A view on something that no longer exists is created too, by briefly changing `databases`.
///
/// # Errors
/// The connection fails.
pub async fn create(
    session: &mut Session,
    objects: &[DefinitionEntry],
    databases: &[String],
) -> Result<Vec<(String, OperationError)>, OperationError> {
    let mut rejected = Vec::new();
    for kind in KINDS {
        let mut left: Vec<_> = objects.iter().filter(|it| it.kind == kind).collect();
        // Repeat for views that use later ones.
        let mut before = usize::MAX;
        while kind == "VIEW" && left.len() < before {
            before = left.len();
            for view in std::mem::take(&mut left) {
                left.extend(create_one(session, view).await?.map(|_| view));
            }
        }
        for object in left {
            let mut stand_ins = StandIns::default();
            if kind == "VIEW"
                && let Err(error) = stand_ins.create(session, object, databases).await
            {
                tracing::warn!(view = object.label(), %error, "cannot create what a view lacks");
            }
            let rejection = create_one(session, object).await;
            stand_ins.remove(session).await?;
            rejected.extend(rejection?.map(|error| (object.label(), error)));
        }
    }
    Ok(rejected)
}

/// Creates an object under its own settings, and puts the session's back. Returns its rejection.
async fn create_one(
    session: &mut Session,
    object: &DefinitionEntry,
) -> Result<Option<OperationError>, OperationError> {
    let database = quote_identifier(&object.database);
    session.run(&format!("USE {database}")).await?;
    let collate = |name: &str| format!("ALTER DATABASE {database} COLLATE {}", quote_string(name));
    let mut undo = vec![RESET_NAMES.to_owned(), SETTINGS.to_owned()];
    let created = async {
        let Some(settings) = &object.settings else {
            return create_in_unknown_mode(session, object).await;
        };
        // Parameters and variables keep the collation that the database had at the time.
        if !settings.database_collation.is_empty() {
            let query = shardline_ddl::information_schema::collation_sql(&object.database);
            let current = session.texts(&query).await?.concat().concat();
            if current != settings.database_collation {
                session.run(&collate(&settings.database_collation)).await?;
                undo.push(collate(&current));
            }
        }
        // A proxy's pooled connection remembers the collation of its current database. MySQL gives
        // parameters that collation even if the routine is in another one.
        let mut object = object.clone();
        let can_qualify = database.is_ascii() || settings.character_set.starts_with("utf8");
        if matches!(object.kind.as_str(), "FUNCTION" | "PROCEDURE")
            && can_qualify
            && session.is_mariadb().await?
        {
            let head = object.head().to_owned();
            object.edit(|text| text.replacen(&head, &format!("{head}{database}."), 1));
            session.run("USE information_schema").await?;
        }
        session.run(&settings.sql()).await?;
        session.run_with_retries(&object.statement()).await
    };
    let rejection = created.await.err();
    for sql in undo {
        session.run(&sql).await?;
    }
    Ok(rejection)
}

async fn create_in_unknown_mode(
    session: &mut Session,
    object: &DefinitionEntry,
) -> Result<(), OperationError> {
    if object.kind == "VIEW" {
        return session.run(&object.create).await;
    }
    let (usual, mut first) = (session.texts("SELECT @@global.sql_mode").await?.concat(), None);
    for mode in SYNTAX_MODES {
        let set = session.run(&format!("SET sql_mode = '{}{mode}'", usual.concat())).await;
        match if set.is_ok() { session.run(&object.create).await } else { set } {
            Ok(()) => return Ok(()),
            Err(error) => first = first.or(Some(error)),
        }
    }
    first.map_or(Ok(()), Err)
}

impl ObjectSettings {
    /// The statement that applies them.
    pub(crate) fn sql(&self) -> String {
        let optional = [
            ("time_zone", &self.time_zone),
            ("character_set_client", &self.character_set),
            ("collation_connection", &self.collation),
        ];
        let known = optional.into_iter().filter(|(_, value)| !value.is_empty());
        let all = known.chain([("sql_mode", &self.sql_mode)]);
        let all: Vec<_> = all.map(|(name, it)| format!("{name} = {}", quote_string(it))).collect();
        format!("SET {}", all.join(", "))
    }
}
