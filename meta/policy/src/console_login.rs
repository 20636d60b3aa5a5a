//! Login to the console through an LDAP directory or an OpenID Connect provider.

use crate::Policy;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_model::access::Role;
use std::collections::BTreeMap;
use url::Url;

/// The placeholder for the login name in `bind_dn` and `user_filter`.
pub const USER_PLACEHOLDER: &str = "{user}";

/// The identity providers of the console. Its own users can always log in.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ConsoleLoginPolicy {
    /// The directory that checks the password of a name that is not a console user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ldap: Option<LdapLogin>,
    /// The provider for single sign-on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oidc: Option<OidcLogin>,
}

/// An LDAP directory. It is searched with the user's own credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LdapLogin {
    /// `ldaps://HOST[:PORT]`, or `ldap://`, which uses StartTLS except on loopback.
    pub url: String,
    /// The name to bind as, with `{user}` for the login name.
    pub bind_dn: String,
    /// The subtree that holds the users and their groups.
    pub base_dn: String,
    /// Finds the user's entry. Default: by `uid` or `sAMAccountName`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_filter: Option<String>,
    /// Roles by the distinguished name of a group.
    pub roles: GroupRoles,
}

/// An OpenID Connect provider. A client secret, if it needs one, is read from the proxies'
/// environment variable `SHARDLINE_OIDC_CLIENT_SECRET`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OidcLogin {
    /// The issuer URL; `https` except on loopback.
    pub issuer: String,
    /// The client id registered for the console.
    pub client_id: String,
    /// The console's address, as registered with the provider.
    pub redirect_url: String,
    /// The scopes to request. Default: `openid profile groups`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scopes: Option<String>,
    /// The claim with the user name. Default: `preferred_username`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_claim: Option<String>,
    /// The claim with the user's groups. Default: `groups`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub groups_claim: Option<String>,
    /// Roles by group.
    pub roles: GroupRoles,
}

/// Console roles by group. A user in none of the groups cannot log in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupRoles(#[schemars(with = "BTreeMap<String, String>")] BTreeMap<String, Role>);

impl GroupRoles {
    /// Returns the highest role among the groups for which `is_member` holds.
    pub fn highest(&self, is_member: impl Fn(&str) -> bool) -> Option<Role> {
        let has = |role: &Role| self.0.iter().any(|(group, of)| of == role && is_member(group));
        [Role::Admin, Role::Dba, Role::Operator, Role::Auditor, Role::Viewer].into_iter().find(has)
    }

    fn check(&self, provider: &str) -> Result<(), String> {
        match self.0.is_empty() {
            true => Err(format!("{provider}.roles is empty, so nobody could log in")),
            false => Ok(()),
        }
    }
}

/// Whether a URL's host is this machine.
pub fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|it| it.is_loopback())
}

/// Parses a URL that may receive credentials.
///
/// # Errors
/// It is neither `https`, nor `http` on loopback.
pub fn secure_url(name: &str, text: &str) -> Result<Url, String> {
    let is_secure =
        |url: &Url| url.scheme() == "https" || (url.scheme() == "http" && is_loopback(url));
    let wrong = || format!("{name} must be an https URL, or an http URL on loopback, not {text:?}");
    Url::parse(text).ok().filter(is_secure).ok_or_else(wrong)
}

impl LdapLogin {
    /// Parses the directory's URL.
    ///
    /// # Errors
    /// It is not an LDAP URL.
    pub fn address(&self) -> Result<Url, String> {
        let is_ldap = |url: &Url| ["ldap", "ldaps"].contains(&url.scheme()) && url.has_host();
        let wrong = || format!("ldap.url must be ldaps://HOST or ldap://HOST, not {:?}", self.url);
        Url::parse(&self.url).ok().filter(is_ldap).ok_or_else(wrong)
    }
}

impl Policy for ConsoleLoginPolicy {
    const NAME: &'static str = "console_login";

    fn check(&self) -> Result<(), String> {
        if let Some(ldap) = &self.ldap {
            ldap.address()?;
            let templates =
                [("bind_dn", Some(&ldap.bind_dn)), ("user_filter", ldap.user_filter.as_ref())];
            for (name, template) in templates {
                if template.is_some_and(|it| !it.contains(USER_PLACEHOLDER)) {
                    return Err(format!("ldap.{name} must contain {USER_PLACEHOLDER}"));
                }
            }
            ldap.roles.check("ldap")?;
        }
        if let Some(oidc) = &self.oidc {
            secure_url("oidc.issuer", &oidc.issuer)?;
            secure_url("oidc.redirect_url", &oidc.redirect_url)?;
            oidc.roles.check("oidc")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_travel_without_tls_only_on_loopback() {
        for good in
            ["https://id.example.com", "http://127.0.0.1:9", "http://[::1]", "http://localhost"]
        {
            assert!(secure_url("url", good).is_ok(), "{good}");
        }
        for bad in ["http://id.example.com", "http://localhost.example.com", "javascript:1", ""] {
            assert!(secure_url("url", bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn the_highest_role_wins() {
        let roles: GroupRoles =
            serde_json::from_str(r#"{"a": "auditor", "d": "dba", "v": "viewer"}"#).expect("roles");
        assert_eq!(roles.highest(|_| true), Some(Role::Dba));
        assert_eq!(roles.highest(|group| group != "d"), Some(Role::Auditor));
        assert_eq!(roles.highest(|_| false), None);
    }
}
