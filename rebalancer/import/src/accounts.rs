//! Reads the source's accounts that have privileges on the imported databases, with their password
//! hashes and grants. The import's own is not among them.

mod apply;

use crate::{dialect, error::Result, job::Job, server::Server, tracker::Tracker};
use data_encoding::{BASE64_NOPAD, HEXUPPER_PERMISSIVE};
use shardline_binlog::Family;
use shardline_model::{
    account::ACCOUNTS_VERSION,
    catalog::User,
    pattern,
    roles::Requirement,
    sql::{quote_identifier, quote_string},
};
use shardline_router::lexer::TokenKind;
use shardline_wire::auth::Sha2Verifier;

pub(crate) use apply::{grants_hash, import, set_grants};

/// The accounts that servers and their packages create for themselves.
const SYSTEM: [&str; 7] = [
    "",
    "mariadb.sys",
    "mysql",
    "mysql.sys",
    "mysql.session",
    "mysql.infoschema",
    "debian-sys-maint",
];

/// One line of `SHOW GRANTS`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GrantLine {
    /// The text before `TO`.
    head: String,
    /// The privileges, in capitals.
    pub(crate) privileges: Vec<String>,
    /// The pattern of the database, and the table; `None` for a role or a proxy user.
    pub(crate) scope: Option<(String, String)>,
    may_grant: bool,
}

impl GrantLine {
    pub(crate) fn parse(line: &str) -> Option<Self> {
        let tokens = dialect::tokens(line.as_bytes(), "")?;
        let find = |word: &str| (1..tokens.len()).find(|at| tokens.is_keyword(*at, word));
        let start = |at: usize| tokens.tokens[at].span.start as usize;
        let to = find("TO").filter(|_| tokens.is_keyword(0, "GRANT"))?;
        let on = find("ON").filter(|on| *on < to && tokens.kind(to - 2) == Some(TokenKind::Dot));
        let name = |at: usize| tokens.identifier(at).map_or("%".to_owned(), String::from);
        let privileges = line[start(1)..start(on.unwrap_or(to))].split(',');
        Some(Self {
            head: line[..start(to)].trim_end().to_owned(),
            privileges: privileges.map(|privilege| privilege.trim().to_uppercase()).collect(),
            scope: on.map(|_| (name(to - 3), name(to - 1))),
            may_grant: line.contains(" WITH GRANT OPTION"),
        })
    }

    /// Makes the database's name match only itself.
    pub(crate) fn without_wildcards(mut self) -> Self {
        if let Some((database, _)) = &mut self.scope
            && let Some(start) =
                self.head.strip_suffix(&format!("{}.*", quote_identifier(database)))
        {
            *database = database.replace('\\', "\\\\").replace('_', "\\_").replace('%', "\\%");
            self.head = format!("{start}{}.*", quote_identifier(database));
        }
        self
    }

    pub(crate) fn is_administrative(&self) -> bool {
        self.scope.as_ref().is_some_and(|(database, _)| database == "%")
            && self.privileges.iter().any(|it| ["ALL PRIVILEGES", "SUPER"].contains(&&**it))
    }

    /// Whether it grants anything on `database`.
    pub(crate) fn reaches(&self, database: &str) -> bool {
        let matches = |(pattern, _): &(String, String)| pattern::matches(pattern, database);
        self.privileges != ["USAGE"] && self.scope.as_ref().is_some_and(matches)
    }
}

/// Builds an account from its plugin, its hash and its `SHOW CREATE USER`; the error says why not.
fn account(name: &str, plugin: &str, hash: &[u8], create: &str) -> Result<User, String> {
    let mut user = User { name: name.to_owned(), ..User::default() };
    user.admission.is_locked =
        [" ACCOUNT LOCK", " MAX_USER_CONNECTIONS -1"].iter().any(|it| create.contains(it));
    if create.contains(" REQUIRE SSL") {
        user.admission.requires = Requirement::Tls;
    } else if ["X509", "SUBJECT", "ISSUER", "CIPHER"]
        .iter()
        .any(|it| create.contains(&format!(" REQUIRE {it}")))
    {
        return Err("it requires a client certificate".to_owned());
    }
    let unknown = || format!("its authentication plugin {plugin} or its hash is not supported");
    match (plugin, hash) {
        (_, []) if user.admission.is_locked => {}
        ("mysql_native_password" | "caching_sha2_password", []) => {
            return Err("it has no password, and an imported account gets the host %".to_owned());
        }
        ("mysql_native_password", [b'*', digits @ ..]) if digits.len() == 40 => {
            user.native_verifier = HEXUPPER_PERMISSIVE.decode(digits).map_err(|_| unknown())?;
        }
        ("caching_sha2_password", _) if Sha2Verifier::parse(hash).is_ok() => {
            user.sha2_verifier = String::from_utf8(hash.to_vec()).map_err(|_| unknown())?;
        }
        ("ed25519", _) => {
            let key = BASE64_NOPAD.decode(hash).ok().and_then(|key| key.try_into().ok());
            user.ed25519_key = Some(key.ok_or_else(unknown)?);
        }
        _ => return Err(unknown()),
    }
    Ok(user)
}

/// An account of the source.
struct SourceAccount {
    name: String,
    host: String,
    /// Its grants that concern the import.
    lines: Vec<GrantLine>,
    /// What it is without them, or why it cannot be imported.
    user: Result<User, String>,
}

/// The result of `SHOW GRANTS`.
pub(crate) struct Grants {
    pub(crate) lines: Vec<GrantLine>,
    /// Whether MySQL's partial revokes take something away from them.
    pub(crate) is_restricted: bool,
}

pub(crate) async fn read_grants(server: &mut Server, account: &str) -> Result<Grants> {
    let shown = server.texts::<1>(&format!("SHOW GRANTS FOR {account}")).await?.concat();
    let mut lines = Vec::from_iter(shown.iter().filter_map(|line| GrantLine::parse(line)));
    if server.family() == Family::Mysql
        && !server.is_shardline()
        && server.value("SELECT 0 /*!80016 + @@global.partial_revokes */").await? == "1"
    {
        lines = lines.into_iter().map(GrantLine::without_wildcards).collect();
    }
    Ok(Grants { lines, is_restricted: shown.iter().any(|line| line.starts_with("REVOKE ")) })
}

/// Returns an account's roles, and its grants on the imported databases.
async fn relevant_grants(server: &mut Server, account: &str, job: &Job) -> Result<Grants> {
    let mut grants = read_grants(server, account).await?;
    grants.lines.retain(|line| {
        line.scope.is_none() || job.settings.databases.iter().any(|it| line.reaches(it))
    });
    Ok(grants)
}

/// Whether an account's password has expired, by a statement or by its age.
async fn is_expired(source: &mut Server, name: &str, host: &str) -> Result<bool> {
    let (table, is_marked, changed, days) = match source.family() {
        _ if source.is_shardline() => return Ok(false),
        Family::Mariadb => (
            "global_priv",
            "JSON_VALUE(priv, '$.password_last_changed') = 0",
            "JSON_VALUE(priv, '$.password_last_changed')",
            "NULLIF(JSON_VALUE(priv, '$.password_lifetime'), -1)",
        ),
        Family::Mysql => (
            "user",
            "password_expired = 'Y'",
            "UNIX_TIMESTAMP(password_last_changed)",
            "password_lifetime",
        ),
    };
    let sql = format!(
        "SELECT {is_marked} OR {changed} + 86400 * NULLIF(IFNULL({days}, @@default_password_lifetime), 0) \
         < UNIX_TIMESTAMP() FROM mysql.{table} WHERE user = {} AND host = {}",
        quote_string(name),
        quote_string(host)
    );
    Ok(source.value(&sql).await? == "1")
}

/// Reads the accounts that have such grants, or that were imported.
async fn read_all(source: &mut Server, tracker: &mut Tracker) -> Result<Vec<SourceAccount>> {
    let sql = "SELECT user, host, plugin, HEX(authentication_string) FROM mysql.user \
               WHERE host <> '' ORDER BY user, host <> '%', host";
    let (mut all, job) = (Vec::new(), &mut tracker.job);
    for [name, host, plugin, hash] in source.texts(sql).await? {
        if SYSTEM.contains(&&*name) || name == job.settings.source.user {
            continue;
        }
        let full = format!("{}@{}", quote_string(&name), quote_string(&host));
        let is_followed = job.accounts.get(&name).is_some_and(|known| known.host == host);
        let Grants { mut lines, is_restricted } = relevant_grants(source, &full, job).await?;
        lines.retain(|it| !(is_followed && (is_restricted || it.is_administrative())));
        if lines.is_empty() && !is_followed {
            continue;
        }
        let create =
            source.texts::<1>(&format!("SHOW CREATE USER {full}")).await?.concat().join(";");
        let hash = HEXUPPER_PERMISSIVE.decode(hash.as_bytes()).unwrap_or_default();
        let mut user = account(&name, &plugin, &hash, &create);
        if lines.iter().any(GrantLine::is_administrative) {
            user = Err("it is an administrator of the old server".to_owned());
        } else if is_restricted {
            user = Err("it has partial revokes, which the cluster cannot enforce".to_owned());
        }
        if let Ok(user) = &mut user
            && is_expired(source, &name, &host).await?
        {
            user.password_age.is_expired =
                tracker.importer.meta.catalog().version >= ACCOUNTS_VERSION;
            user.admission.is_locked |= !user.password_age.is_expired;
        }
        // Its objects still need it as their definer.
        let known = tracker.importer.meta.catalog().users.get(&name).cloned();
        if let (Err(reason), Some(known)) = (&user, known.filter(|_| is_followed)) {
            job.leave_out("account", format!("{name}@{host}"), reason.clone());
            let mut locked = User::clone(&known);
            locked.admission.is_locked = true;
            user = Ok(locked);
        }
        all.push(SourceAccount { name, host, lines, user });
    }
    Ok(all)
}

/// Grants `lines` to the quoted account `grantee`, on behalf of `user`.
pub(crate) async fn grant(
    cluster: &mut Server,
    (grantee, user): (&str, &str),
    lines: &[GrantLine],
    job: &mut Job,
) -> Result<()> {
    for line in lines {
        let option = if line.may_grant { " WITH GRANT OPTION" } else { "" };
        match cluster.run(format!("{} TO {grantee}{option}", line.head)).await {
            Err(error) if error.is_rejection() => {
                let name = crate::job::shortened(format!("{} TO {user}", line.head));
                job.leave_out("grant", name, error.to_string());
            }
            granted => granted?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_loses_its_account_and_hash() {
        let line = "GRANT SELECT, SHOW VIEW ON `sh\\_op`.* TO `a`@`%` IDENTIFIED BY PASSWORD '*12'";
        let grant = GrantLine::parse(line).unwrap();
        assert_eq!(grant.head, "GRANT SELECT, SHOW VIEW ON `sh\\_op`.*");
        assert_eq!(grant.privileges, ["SELECT", "SHOW VIEW"]);
        assert!(grant.reaches("sh_op") && !grant.reaches("shxop"));
        let literal = GrantLine::parse("GRANT SELECT ON `a_b`.* TO a").unwrap().without_wildcards();
        assert!(
            literal.reaches("a_b") && !literal.reaches("axb") && literal.head.contains("a\\_b")
        );
        assert!(!GrantLine::parse("GRANT USAGE ON *.* TO `a`@`%`").unwrap().reaches("d"));
        assert_eq!(GrantLine::parse("GRANT `reader` TO `a`@`%`").unwrap().scope, None);
    }

    #[test]
    fn an_account_without_a_password_is_imported_only_if_it_is_locked() {
        let plain = "CREATE USER `a`@`localhost` REQUIRE NONE PASSWORD REQUIRE CURRENT DEFAULT";
        assert!(
            account("a", "mysql_native_password", b"", plain).unwrap_err().contains("no password")
        );
        assert!(account("a", "mysql_native_password", b"", "CREATE USER a ACCOUNT LOCK").is_ok());
        assert!(
            account("a", "ed25519", b"", "CREATE USER a REQUIRE X509")
                .unwrap_err()
                .contains("certificate")
        );
    }
}
