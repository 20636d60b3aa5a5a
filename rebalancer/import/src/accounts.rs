//! Imports the accounts that have privileges on the imported databases, with their password hashes.
//! An account that the cluster already has stays as it is, and the import's own is not imported.

use crate::{Importer, dialect, error::Result, job::Job, server::Server};
use data_encoding::{BASE64_NOPAD, HEXUPPER_PERMISSIVE};
use shardline_model::{
    catalog::User,
    change::Change,
    pattern,
    roles::Requirement,
    sql::{quote_identifier, quote_string},
};
use shardline_router::lexer::TokenKind;
use shardline_wire::auth::Sha2Verifier;
use std::collections::BTreeSet;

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

    fn is_administrative(&self) -> bool {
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
    user.admission.is_locked = create.contains(" ACCOUNT LOCK");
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

/// Creates the source's accounts in the cluster.
pub(crate) async fn import(
    importer: &Importer,
    (source, cluster): (&mut Server, &mut Server),
    job: &mut Job,
) -> Result<()> {
    let sql = "SELECT user, host, plugin, HEX(authentication_string) FROM mysql.user \
               WHERE host <> '' ORDER BY user, host <> '%', host";
    let mut imported = BTreeSet::new();
    for [name, host, plugin, hash] in source.texts(sql).await? {
        let known = importer.meta.catalog().users.get(&name).cloned();
        if SYSTEM.contains(&&*name) || name == job.settings.source.user {
            continue;
        }
        let (full, shown) =
            (format!("{}@{}", quote_string(&name), quote_string(&host)), format!("{name}@{host}"));
        let lines = source.texts(&format!("SHOW GRANTS FOR {full}")).await?;
        let lines = lines.iter().filter_map(|[line]| GrantLine::parse(line));
        let is_wanted = |line: &GrantLine| {
            line.scope.is_none() || job.settings.databases.iter().any(|it| line.reaches(it))
        };
        let lines: Vec<GrantLine> = lines.filter(is_wanted).collect();
        if lines.is_empty() {
            continue;
        }
        if known.is_none() && lines.iter().any(GrantLine::is_administrative) {
            job.leave_out("account", shown, "it is an administrator of the old server".into());
            continue;
        }
        if imported.contains(&name) {
            job.leave_out(
                "account",
                shown,
                "an imported account gets the host %, and another of this name is imported".into(),
            );
            continue;
        }
        let create = source.value(&format!("SHOW CREATE USER {full}")).await?;
        let hash = HEXUPPER_PERMISSIVE.decode(hash.as_bytes()).unwrap_or_default();
        let user = account(&name, &plugin, &hash, &create);
        let has_hash = |user: &User, known: &User| {
            (&user.native_verifier, &user.sha2_verifier, user.ed25519_key)
                == (&known.native_verifier, &known.sha2_verifier, known.ed25519_key)
        };
        match (user, known) {
            // An earlier attempt created it, and may have been interrupted before its grants.
            (Ok(user), Some(known)) if has_hash(&user, &known) => {}
            (_, Some(_)) => {
                job.note(format!(
                    "The cluster already has the account {name}, which is unchanged."
                ));
                continue;
            }
            (Ok(user), None) => {
                importer.meta.propose(Change::PutUser(user)).await?;
            }
            (Err(reason), None) => {
                job.leave_out("account", shown, reason);
                continue;
            }
        }
        if host != "%" {
            job.note(format!("The account {shown} can log in to the cluster from any host."));
        }
        grant(cluster, &name, &lines, job).await?;
        imported.insert(name);
    }
    Ok(())
}

async fn grant(cluster: &mut Server, user: &str, lines: &[GrantLine], job: &mut Job) -> Result<()> {
    for line in lines {
        let option = if line.may_grant { " WITH GRANT OPTION" } else { "" };
        match cluster.run(format!("{} TO {}{option}", line.head, quote_identifier(user))).await {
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
