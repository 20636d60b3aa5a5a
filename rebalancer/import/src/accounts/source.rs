//! Reads the source's accounts and roles.

use super::{
    grants::{Grants, SourceName},
    patterns::{PatternOrder, matches_no_client, precedes},
};
use crate::{dialect, error::Result, server::Server};
use data_encoding::{BASE64_NOPAD, HEXUPPER_PERMISSIVE};
use shardline_binlog::Family;
use shardline_model::{account::ANY_HOST, catalog::User, er, pattern, roles::Requirement};
use shardline_router::{cursor::Cursor, utf8_literal};
use shardline_wire::auth::Sha2Verifier;
use std::collections::{BTreeMap, BTreeSet};

/// The errors of `SHOW CREATE USER` for an account that has just been dropped.
const DROPPED: [u16; 2] = [er::PASSWORD_NO_MATCH, er::CANNOT_USER];

/// What was read.
#[derive(Default)]
pub(super) struct SourceAccounts {
    /// Each account without its privileges, or why the cluster cannot authenticate it.
    pub(super) logins: BTreeMap<SourceName, Result<User, String>>,
    /// The grants of those, of the definers that exist, and of their roles.
    pub(super) grants: BTreeMap<SourceName, Grants>,
    /// The definers whose grants the import's account may not read.
    pub(super) unreadable: BTreeSet<SourceName>,
    /// What MariaDB grants to every account.
    pub(super) public: Grants,
    /// The accounts without a user name, for clients on other machines.
    pub(super) anonymous: Vec<SourceName>,
    /// The accounts that have a second password or plugin.
    pub(super) with_alternatives: BTreeSet<SourceName>,
    /// The users of MySQL's accounts with an empty host, which means any.
    pub(super) without_host: Vec<String>,
    /// On MySQL, a definer has the privileges of its default roles.
    pub(super) is_mysql: bool,
}

/// Reads the `definers`, and if `with_logins`, all other accounts.
pub(super) async fn read(
    server: &mut Server,
    with_logins: bool,
    definers: &BTreeSet<SourceName>,
) -> Result<SourceAccounts> {
    let is_mysql = server.family() == Family::Mysql && !server.is_shardline();
    let mut all = SourceAccounts { is_mysql, ..SourceAccounts::default() };
    if with_logins {
        all.logins = read_logins(server).await?;
        let sql = "SELECT host FROM mysql.user WHERE user = '' AND host <> 'localhost'";
        all.anonymous
            .extend(server.texts(sql).await?.iter().map(|[host]| SourceName::new("", host)));
        all.with_alternatives = read_alternatives(server).await?;
        if is_mysql {
            let sql = "SELECT user FROM mysql.user WHERE user <> '' AND host = ''";
            all.without_host = server.texts::<1>(sql).await?.concat();
        }
    }
    let settings = if is_mysql { MysqlSettings::read(server).await? } else { Default::default() };
    let public = SourceName::new("PUBLIC", "");
    let mut names = Vec::from_iter(all.logins.keys().chain(definers).cloned());
    names.extend((!is_mysql && !server.is_shardline()).then(|| public.clone()));
    let mut seen = BTreeSet::new();
    while let Some(name) = names.pop() {
        if !seen.insert(name.clone()) {
            continue;
        }
        let mut account = name.clone();
        let mut shown = show_grants(server, &account).await;
        if shown.as_ref().is_err_and(|it| it.code() == Some(er::NONEXISTING_GRANT))
            && definers.contains(&name)
            && !all.logins.contains_key(&name)
            && let Some(matching) = matching_account(server, &name).await?
        {
            shown = show_grants(server, &matching).await;
            account = matching;
        }
        match shown {
            Ok(lines) => {
                let mut grants = Grants::parse(&lines, Some(&account));
                settings.apply(&account, &mut grants);
                let has_roles = all.is_role(&name) || grants.roles.values().any(|it| it.is_default);
                grants.order = match server.family() {
                    _ if server.is_shardline() => PatternOrder::Unknown,
                    Family::Mariadb => PatternOrder::Mariadb,
                    Family::Mysql if has_roles => PatternOrder::MysqlWithRoles,
                    Family::Mysql => PatternOrder::Mysql,
                };
                names.extend(grants.roles.keys().cloned());
                all.grants.insert(name, grants);
            }
            Err(error) if error.code() == Some(er::NONEXISTING_GRANT) => {
                drop(all.logins.remove(&name))
            }
            Err(error) if error.is_rejection() && !all.logins.contains_key(&name) => {
                all.unreadable.insert(name);
            }
            Err(error) => return Err(error),
        }
    }
    all.public = all.grants.remove(&public).unwrap_or_default();
    all.logins.remove(&public);
    Ok(all)
}

async fn read_alternatives(server: &mut Server) -> Result<BTreeSet<SourceName>> {
    let sql = match server.family() {
        _ if server.is_shardline() => return Ok(BTreeSet::new()),
        Family::Mariadb => {
            "SELECT user, host FROM mysql.global_priv WHERE JSON_LENGTH(priv, '$.auth_or') > 1"
        }
        Family::Mysql => {
            "SELECT user, host FROM mysql.user \
             WHERE 0 /*!80014 OR JSON_CONTAINS_PATH(user_attributes, 'one', '$.additional_password') */"
        }
    };
    Ok(server.texts(sql).await?.iter().map(|[user, host]| SourceName::new(user, host)).collect())
}

async fn show_grants(server: &mut Server, name: &SourceName) -> Result<Vec<String>> {
    Ok(server.texts::<1>(&format!("SHOW GRANTS FOR {}", name.in_sql())).await?.concat())
}

/// A server runs the objects of a missing definer as the account whose host pattern matches best.
async fn matching_account(server: &mut Server, definer: &SourceName) -> Result<Option<SourceName>> {
    if definer.host.is_empty() || server.is_shardline() {
        return Ok(None);
    }
    let sql = format!("SELECT host FROM mysql.user WHERE user = {}", utf8_literal(&definer.user));
    let hosts = match server.texts::<1>(&sql).await {
        Err(error) if error.is_rejection() => vec![ANY_HOST.to_owned()],
        hosts => hosts?.concat(),
    };
    let matching = hosts.into_iter().filter(|host| pattern::matches(host, &definer.host));
    let best = matching.reduce(|best, host| if precedes(&host, &best) { host } else { best });
    Ok(best.map(|host| SourceName::new(&definer.user, &host)))
}

/// What decides on MySQL's privileges, besides `SHOW GRANTS`.
#[derive(Default)]
struct MysqlSettings {
    has_partial_revokes: bool,
    activates_all_roles: bool,
    mandatory_roles: Vec<SourceName>,
    /// Pairs of an account and a role.
    default_roles: BTreeSet<(SourceName, SourceName)>,
}

impl MysqlSettings {
    async fn read(server: &mut Server) -> Result<Self> {
        let sql = "SELECT 0 /*!80016 + @@global.partial_revokes */, \
                   @@global.activate_all_roles_on_login, @@global.mandatory_roles";
        let [partial, all, mandatory] = server.texts(sql).await?.pop().unwrap_or_default();
        let mandatory = mandatory.replace("@%", "@'%'");
        let tokens = dialect::tokens(mandatory.as_bytes(), "");
        let mut mandatory_roles =
            tokens.map(|it| SourceName::take_list(&mut Cursor::new(&it))).unwrap_or_default();
        for role in mandatory_roles.iter_mut().filter(|role| role.host.is_empty()) {
            ANY_HOST.clone_into(&mut role.host);
        }
        let sql =
            "SELECT user, host, default_role_user, default_role_host FROM mysql.default_roles";
        let rows = match server.texts(sql).await {
            Err(error) if error.is_rejection() => Vec::new(),
            rows => rows?,
        };
        let default_roles = rows.iter().map(|[user, host, role, role_host]| {
            (SourceName::new(user, host), SourceName::new(role, role_host))
        });
        Ok(Self {
            has_partial_revokes: partial == "1",
            activates_all_roles: all == "1",
            mandatory_roles,
            default_roles: default_roles.collect(),
        })
    }

    fn apply(&self, name: &SourceName, grants: &mut Grants) {
        if self.has_partial_revokes {
            grants.escape_wildcards();
        }
        grants.mandatory_roles.clone_from(&self.mandatory_roles);
        grants.mandatory_roles.retain(|role| !grants.roles.contains_key(role));
        for role in &grants.mandatory_roles {
            grants.roles.entry(role.clone()).or_default();
        }
        for (role, membership) in &mut grants.roles {
            membership.is_default |= self.activates_all_roles
                || self.default_roles.contains(&(name.clone(), role.clone()));
        }
    }
}

async fn read_logins(server: &mut Server) -> Result<BTreeMap<SourceName, Result<User, String>>> {
    let (is_role, age, tables) = match server.family() {
        _ if server.is_shardline() => ("host = ''", "password_expired = 'Y', NULL, NULL", ""),
        Family::Mariadb => (
            "is_role = BINARY 'Y'",
            "JSON_VALUE(priv, '$.password_last_changed') = 0, \
             JSON_VALUE(priv, '$.password_last_changed'), \
             IFNULL(NULLIF(JSON_VALUE(priv, '$.password_lifetime'), -1), \
             NULLIF(@@default_password_lifetime, 0))",
            "JOIN mysql.global_priv USING (user, host)",
        ),
        // What CREATE ROLE makes.
        Family::Mysql => (
            "account_locked = 'Y' AND password_expired = 'Y' AND authentication_string = ''",
            "password_expired = 'Y', UNIX_TIMESTAMP(password_last_changed), \
             IFNULL(password_lifetime, NULLIF(@@default_password_lifetime, 0))",
            "",
        ),
    };
    let sql = format!(
        "SELECT user, host, plugin, HEX(authentication_string), {is_role}, {age} FROM mysql.user {tables}"
    );
    let mut logins = BTreeMap::new();
    for [user, host, plugin, hash, is_role, is_expired, changed, days] in server.texts(&sql).await?
    {
        let name = SourceName::new(&user, &host);
        let mut account = User { name: name.key(), ..User::default() };
        account.admission.is_role = is_role == "1";
        if account.admission.is_role {
            logins.insert(name, Ok(account));
            continue;
        }
        let is_inert =
            !server.is_shardline() && matches_no_client(&host, server.family() == Family::Mysql);
        if user.is_empty() || host.is_empty() || is_inert {
            continue;
        }
        let create = match server.texts::<1>(&format!("SHOW CREATE USER {}", name.in_sql())).await {
            Err(error) if error.code().is_some_and(|code| DROPPED.contains(&code)) => continue,
            shown => shown?.concat().join(" "),
        };
        account.password_age.is_expired = is_expired == "1";
        account.password_age.changed_unix_s = changed.parse().unwrap_or(0);
        account.admission.password_lifetime_days = days.parse().ok();
        let hash = HEXUPPER_PERMISSIVE.decode(hash.as_bytes()).unwrap_or_default();
        let account =
            with_options(account, &create).and_then(|it| with_password(it, &plugin, &hash));
        logins.insert(name, account);
    }
    Ok(logins)
}

/// Adds the restrictions of a `SHOW CREATE USER`.
fn with_options(mut user: User, create: &str) -> Result<User, String> {
    let tokens = &dialect::tokens(create.as_bytes(), "").ok_or("its definition is malformed")?;
    let find = |words: &str| (0..tokens.len()).find(|&index| Cursor { tokens, index }.are(words));
    let number = |option: &str| {
        let rest = &create[tokens.tokens[find(option)?].span.end as usize..];
        rest.split_whitespace().next()?.parse::<f64>().ok()
    };
    if ["X509", "SUBJECT", "ISSUER", "CIPHER"].into_iter().any(|it| find(it).is_some()) {
        return Err("it requires a client certificate".to_owned());
    }
    if find("AND IDENTIFIED").is_some() {
        return Err("it uses multifactor authentication".to_owned());
    }
    let (login, connections) = (&mut user.admission, number("MAX_USER_CONNECTIONS").unwrap_or(0.0));
    login.is_locked = find("ACCOUNT LOCK").is_some() || connections < 0.0;
    login.requires = find("REQUIRE SSL").map_or(Requirement::Nothing, |_| Requirement::Tls);
    login.limits.connections_max = connections as u32;
    login.limits.statement_ms_max =
        (number("MAX_STATEMENT_TIME").unwrap_or(0.0) * 1e3).ceil() as u64;
    login.limits.rows_max = number("MAX_ROWS").unwrap_or(0.0) as u64;
    Ok(user)
}

fn with_password(mut user: User, plugin: &str, hash: &[u8]) -> Result<User, String> {
    let unknown = || format!("its authentication plugin {plugin} or its hash is not supported");
    match (plugin, hash) {
        ("mysql_native_password" | "caching_sha2_password", []) if user.admission.is_locked => {}
        ("mysql_native_password" | "caching_sha2_password", []) => {
            return Err("it has no password".to_owned());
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

#[cfg(test)]
mod tests {
    use super::*;

    fn account(create: &str) -> Result<User, String> {
        with_password(with_options(User::default(), create)?, "mysql_native_password", b"")
    }

    #[test]
    fn an_account_without_a_password_is_imported_only_if_it_is_locked() {
        let plain = "CREATE USER ` ACCOUNT LOCK` REQUIRE NONE PASSWORD REQUIRE CURRENT DEFAULT";
        assert!(account(plain).unwrap_err().contains("no password"));
        assert!(account("CREATE USER a REQUIRE X509").unwrap_err().contains("certificate"));
        let barred = account("CREATE USER a WITH MAX_USER_CONNECTIONS -1 MAX_STATEMENT_TIME 1.50");
        assert_eq!(barred.unwrap().admission.limits.statement_ms_max, 1500);
    }
}
