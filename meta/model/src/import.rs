//! What proxies must know about an import: which side serves its databases, and how to reach the
//! source.

use crate::{
    account::AccountName,
    catalog::Catalog,
    change::Change,
    id::{Epoch, ShardId},
    version::ClusterVersion,
};
use serde::{Deserialize, Serialize, de::IgnoredAny};
use std::ops::Range;

/// The kind of the records that hold an [`ImportRoute`], named by its id.
pub const ROUTES: &str = "import-route";
/// The kind of the records that hold the progress of imports, named by their ids.
pub const JOBS: &str = "import";
/// The kind of the records that list the accounts which follow a source.
pub const ACCOUNTS: &str = "import-accounts";
/// The user name that means the same administrator on a source and in the cluster, whatever its host.
pub const ADMINISTRATOR: &str = "root";
/// How the host of a substitute begins. No client's address matches such a host.
const SUBSTITUTE: &str = "import-";
/// The cluster version from which every proxy honors routes.
pub const IMPORT_VERSION: ClusterVersion = ClusterVersion(9);
/// The shard ids that stand for sources: above those of shards, and below those of read replicas.
const SOURCE_IDS: Range<u32> = 1 << 30..1 << 31;

/// How to log in to the server that an import reads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceLogin {
    /// Host name or IP address.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// User name.
    pub user: String,
    /// The password, encrypted with a key derived from the backend account's password.
    pub sealed_password: String,
    /// The CA certificates that verify the server, in PEM; `None` disables TLS.
    pub tls_ca: Option<String>,
    /// Whether the server is MariaDB rather than MySQL.
    pub is_mariadb: bool,
}

/// One side of an import.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Side {
    /// The server that the databases are imported from.
    Source,
    /// This cluster.
    Cluster,
}

/// Where statements on an import's databases run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportRoute {
    /// The import's id.
    pub id: u32,
    /// The imported databases.
    pub databases: Vec<String>,
    /// The source's primary.
    pub source: SourceLogin,
    /// The side that takes writes. The other one follows it.
    pub serving: Side,
    /// Whether statements pass through while the source serves. If not, the copy is read-only.
    pub passes_through: bool,
    /// Whether new statements wait for a cutover or a rollback.
    pub is_held: bool,
    /// The percentage of passing statements that are rehearsed on the shards.
    pub rehearse_percent: u8,
}

/// The tables of an import's copy that are not in a state that the source had.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unready {
    /// The first copy is not verified yet.
    All,
    /// These are being copied again, or are ahead of the others, by database and name.
    Tables(Vec<(String, String)>),
}

/// The fields of a record of [`JOBS`] that proxies read.
#[derive(Deserialize)]
struct JobProgress {
    state: String,
    checkpoint: RecopiedTables,
}

#[derive(Deserialize)]
struct RecopiedTables {
    #[serde(default)]
    partial: Vec<(String, String)>,
    recopied: Vec<((String, String), IgnoredAny, IgnoredAny)>,
}

impl Unready {
    /// Reads the text of a record of [`JOBS`].
    pub fn of_job(text: &str) -> Self {
        match serde_json::from_str::<JobProgress>(text) {
            Ok(JobProgress { state, checkpoint }) if ["ready", "cut_over"].contains(&&*state) => {
                let ahead = checkpoint.recopied.into_iter().map(|it| it.0);
                Self::Tables(checkpoint.partial.into_iter().chain(ahead).collect())
            }
            _ => Self::All,
        }
    }
}

impl ImportRoute {
    /// The shard id under which statements run on the source.
    pub fn source_id(&self) -> ShardId {
        ShardId(SOURCE_IDS.start + self.id)
    }

    /// Whether the import includes `database`.
    pub fn has(&self, database: &str) -> bool {
        self.databases.iter().any(|name| name == database)
    }

    /// Whether statements run on the source now.
    pub fn is_passing(&self) -> bool {
        self.serving == Side::Source && self.passes_through
    }

    /// The change that stores this route if its record still has version `from`.
    pub fn put(&self, from: Option<Epoch>) -> Change {
        // The type has no map or float, so it always encodes.
        let text = serde_json::to_string(self).unwrap_or_default();
        Change::PutRecord { kind: ROUTES.into(), name: self.id.to_string(), from, text }
    }
}

/// The name of one of an import's [`ACCOUNTS`] records.
pub fn accounts_record(import: u32, part: u64) -> String {
    format!("{import}/{part}")
}

/// The key of the locked account that stands for a definer of an import's source.
pub fn substitute_key(import: u32, AccountName { user, host }: AccountName<'_>) -> String {
    AccountName { user, host: &format!("{SUBSTITUTE}{import}:{host}") }.key()
}

impl AccountName<'_> {
    /// The definer that this account stands for, if it has a [`substitute_key`].
    pub fn substituted(self) -> Option<Self> {
        Some(Self { host: self.host.strip_prefix(SUBSTITUTE)?.split_once(':')?.1, ..self })
    }

    /// Whether it stands for a definer of an import's source.
    pub fn is_substitute(self) -> bool {
        self.substituted().is_some()
    }
}

impl ShardId {
    /// Whether this id stands for the source of an import.
    pub fn is_import_source(self) -> bool {
        SOURCE_IDS.contains(&self.0)
    }
}

impl Catalog {
    /// Whether any import is unfinished.
    pub fn has_imports(&self) -> bool {
        self.records.contains_key(ROUTES)
    }

    /// Returns the routes of the unfinished imports, each with its record's version.
    pub fn import_routes(&self) -> impl Iterator<Item = (ImportRoute, Epoch)> {
        let records = self.records.get(ROUTES).into_iter().flat_map(|records| records.values());
        records.filter_map(|it| Some((serde_json::from_str(&it.text).ok()?, it.version)))
    }

    /// Returns the key of the account that a routine runs as while its database passes through, and
    /// its definition is therefore the source's. `None` if its definer is resolved as usual.
    pub fn passing_definer(&self, database: &str, definer: AccountName<'_>) -> Option<String> {
        let (route, _) =
            self.import_routes().find(|(it, _)| it.is_passing() && it.has(database))?;
        // Earlier releases import accounts without their hosts.
        self.records.get(ACCOUNTS)?.get(&accounts_record(route.id, 0))?;
        let substitute = Some(substitute_key(route.id, definer));
        let own = (definer.user != ADMINISTRATOR).then(|| definer.key());
        substitute.filter(|key| self.users.contains_key(key)).or(own)
    }

    /// Whether an unfinished import has disabled events, which it will enable on the side that then serves.
    pub fn has_paused_events(&self, id: u32) -> bool {
        let record = self.records.get(JOBS).and_then(|all| all.get(&id.to_string()));
        let job = record.and_then(|it| serde_json::from_str::<serde_json::Value>(&it.text).ok());
        job.is_some_and(|it| it.pointer("/switch/paused_events/0").is_some())
            && self.import_route(id).is_some()
    }

    /// Returns the route of one import, with its record's version.
    pub fn import_route(&self, id: u32) -> Option<(ImportRoute, Epoch)> {
        self.import_routes().find(|(route, _)| route.id == id)
    }
}
