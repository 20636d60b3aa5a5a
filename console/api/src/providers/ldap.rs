//! Checks a password by binding to an LDAP directory, and reads the user's groups there.

use super::{ExternalUser, TIMEOUT, failure};
use ldap3::{LdapConnAsync, LdapConnSettings, LdapError, Scope, SearchEntry, ldap_escape};
use shardline_admin::error::OperationError;
use shardline_policy::console_login::{LdapLogin, USER_PLACEHOLDER, is_loopback};

const USER_FILTER: &str = "(|(uid={user})(sAMAccountName={user}))";
const INVALID_CREDENTIALS: u32 = 49;
const NAME_MAX: usize = 64;
/// The attribute list that asks for no attributes.
const NO_ATTRIBUTES: [&str; 1] = ["1.1"];

/// Returns the user; `None` if the name or the password is wrong.
pub(crate) async fn authenticate(
    directory: &LdapLogin,
    name: &str,
    password: &str,
) -> Result<Option<ExternalUser>, OperationError> {
    // These characters need no escaping. An empty password would be an anonymous bind.
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    if !(1..=NAME_MAX).contains(&name.len()) || !name.bytes().all(is_plain) || password.is_empty() {
        return Ok(None);
    }
    let name = name.to_ascii_lowercase();
    let url = directory.address().map_err(|why| failure("LDAP", why))?;
    let settings =
        LdapConnSettings::new().set_starttls(url.scheme() == "ldap" && !is_loopback(&url));
    let groups = tokio::time::timeout(TIMEOUT, groups(directory, settings, &name, password)).await;
    let groups = groups.map_err(|_| failure("LDAP", "the directory did not answer in time"))?;
    let Some(groups) = groups.map_err(|error| failure("LDAP", error))? else { return Ok(None) };
    let role = directory.roles.highest(|group| groups.iter().any(|one| is_same_dn(one, group)));
    Ok(Some(ExternalUser { name, role }))
}

/// Returns the distinguished names of the user's groups; `None` if the bind is rejected.
async fn groups(
    directory: &LdapLogin,
    settings: LdapConnSettings,
    name: &str,
    password: &str,
) -> Result<Option<Vec<String>>, LdapError> {
    let (connection, mut ldap) = LdapConnAsync::with_settings(settings, &directory.url).await?;
    let (base, filter) = (&directory.base_dn, directory.user_filter.as_deref());
    let search = async move {
        let bound =
            ldap.simple_bind(&directory.bind_dn.replace(USER_PLACEHOLDER, name), password).await?;
        if bound.rc == INVALID_CREDENTIALS {
            return Ok(None);
        }
        bound.success()?;
        let filter = filter.unwrap_or(USER_FILTER).replace(USER_PLACEHOLDER, name);
        let (found, _) =
            ldap.search(base, Scope::Subtree, &filter, ["memberOf"]).await?.success()?;
        // With two entries of that name, it is unknown whose password was checked.
        let Ok([user]) = <[_; 1]>::try_from(found) else { return Ok(Some(Vec::new())) };
        let user = SearchEntry::construct(user);
        let dn = ldap_escape(&user.dn);
        let filter = format!("(|(member={dn})(uniqueMember={dn})(memberUid={name}))");
        let (found, _) =
            ldap.search(base, Scope::Subtree, &filter, NO_ATTRIBUTES).await?.success()?;
        let listing = found.into_iter().map(|group| SearchEntry::construct(group).dn);
        Ok(Some(user.attrs.into_values().flatten().chain(listing).collect()))
    };
    // The connection ends when the search drops its handle.
    tokio::join!(connection.drive(), search).1
}

/// Compares distinguished names, ignoring case and the spaces around their parts.
fn is_same_dn(one: &str, other: &str) -> bool {
    let parts = |dn: &str| Vec::from_iter(dn.split(',').map(|part| part.trim().to_lowercase()));
    parts(one) == parts(other)
}
