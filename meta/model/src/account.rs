//! Account names with hosts, and the limits and password state of an account.
//!
//! The catalog keys an account that may log in from anywhere by its user name, and any other by
//! `'user'@'host'`. Hosts are addresses: as with `skip_name_resolve`, no name is looked up.

use crate::{
    catalog::{Catalog, User},
    pattern,
    sql::quote_identifier,
    version::ClusterVersion,
};
use serde::{Deserialize, Serialize};
use std::{
    cmp::Reverse,
    fmt::{self, Display, Formatter},
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

/// The cluster version from which every proxy enforces hosts, limits and column privileges.
pub const ACCOUNTS_VERSION: ClusterVersion = ClusterVersion(10);
/// The host that matches every client.
pub const ANY_HOST: &str = "%";
/// Maximum length of a host, in bytes.
pub const HOST_BYTES_MAX: usize = 255;
const LOCALHOST: &str = "localhost";
const SEPARATOR: &str = "'@'";

/// The user name and host of an account. Displays as `user@host`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AccountName<'a> {
    /// The name that clients log in with.
    pub user: &'a str,
    /// An address, a pattern, a network or `localhost`.
    pub host: &'a str,
}

impl<'a> AccountName<'a> {
    /// Splits a key of [`Catalog::users`].
    pub fn of(key: &'a str) -> Self {
        let inner = key.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\''));
        match inner.and_then(|inner| inner.rsplit_once(SEPARATOR)) {
            Some((user, host)) => Self { user, host },
            None => Self { user: key, host: ANY_HOST },
        }
    }

    /// Returns the account's key in [`Catalog::users`].
    pub fn key(self) -> String {
        match self.host {
            ANY_HOST | "" => self.user.to_owned(),
            host => format!("'{}{SEPARATOR}{}'", self.user, host.to_ascii_lowercase()),
        }
    }

    /// Formats the name as error messages do: `'user'@'host'`.
    pub fn in_message(self) -> String {
        format!("'{}{SEPARATOR}{}'", self.user, self.host)
    }

    /// Formats a `DEFINER` clause for a proxy, which otherwise ignores the host of a missing account.
    pub fn exact_definer_clause(self) -> String {
        format!("DEFINER={}@`%`", quote_identifier(&self.key()))
    }

    /// Formats the name for SQL, with backticks.
    pub fn in_sql(self) -> String {
        format!("{}@{}", quote_identifier(self.user), quote_identifier(self.host))
    }

    /// Whether the host is a name, which no client matches.
    pub fn needs_name_lookup(self) -> bool {
        let is_of_address = |c: char| c.is_ascii_digit() || ".%_/".contains(c);
        self.host != LOCALHOST && !self.host.contains(':') && !self.host.chars().all(is_of_address)
    }

    /// Ranks how specifically the host matches `client`; `None` if it does not match.
    fn rank(self, client: &str) -> Option<(u8, usize)> {
        let address = client.parse::<IpAddr>().ok();
        let is_local = address.is_none_or(|address| address.is_loopback());
        if self.host == client {
            return Some((4, 0));
        }
        if self.host == LOCALHOST {
            return is_local.then_some((3, 0));
        }
        if let Some((network, mask)) = self.host.split_once('/') {
            let Some(IpAddr::V4(address)) = address else { return None };
            let mask = match mask.parse::<u32>() {
                Ok(bits) => u32::MAX.checked_shl(32_u32.checked_sub(bits)?).unwrap_or(0),
                Err(_) => mask.parse::<Ipv4Addr>().ok()?.to_bits(),
            };
            let is_inside = address.to_bits() & mask == network.parse::<Ipv4Addr>().ok()?.to_bits();
            return is_inside.then_some((2, mask.count_ones() as usize));
        }
        let literal = self.host.chars().filter(|c| !['%', '_'].contains(c)).count();
        let has_fixed_length = usize::from(!self.host.contains('%'));
        pattern::matches(self.host, client).then_some((1, 2 * literal + has_fixed_length))
    }
}

impl Display for AccountName<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.user, self.host)
    }
}

impl Catalog {
    /// Returns the account of `user` whose host matches `client` most specifically.
    pub fn account_for(&self, user: &str, client: &str) -> Option<&Arc<User>> {
        let prefix = format!("'{user}{SEPARATOR}");
        let with_host = self.users.range(prefix.clone()..);
        let with_host = with_host.take_while(|(key, _)| key.starts_with(&prefix));
        let ranked =
            with_host.chain(self.users.get_key_value(user)).filter_map(|(key, account)| {
                let name = AccountName::of(key);
                let can_log_in = name.user == user && !account.admission.is_role;
                Some(((name.rank(client).filter(|_| can_log_in)?, Reverse(key)), account))
            });
        ranked.max_by_key(|(rank, _)| *rank).map(|(_, account)| account)
    }
}

/// The resource limits of an account. 0 means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountLimits {
    /// Maximum number of sessions on one proxy.
    pub connections_max: u32,
    /// Maximum duration of a statement, in milliseconds.
    pub statement_ms_max: u64,
    /// Maximum number of rows that a query returns.
    pub rows_max: u64,
}

/// The age of an account's password.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PasswordAge {
    /// When it was set, in Unix seconds; 0 if that is unknown.
    pub changed_unix_s: u64,
    /// Whether PASSWORD EXPIRE has expired it.
    pub is_expired: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_host_wins() {
        let hosts = [
            "%",
            "10.%",
            "10.1.%",
            "10.7.7.%",
            "10.7.7._",
            "10.1.2.0/24",
            "10.1.2.3",
            "localhost",
            "10.9.0.0/255.255.0.0",
        ];
        let mut catalog = Catalog::default();
        for host in hosts {
            let name = AccountName { user: "app", host }.key();
            catalog.users.insert(name.clone(), Arc::new(User { name, ..User::default() }));
        }
        for (client, host) in [
            ("10.1.2.3", "10.1.2.3"),
            ("10.1.2.4", "10.1.2.0/24"),
            ("10.1.3.4", "10.1.%"),
            ("10.2.3.4", "10.%"),
            ("10.7.7.7", "10.7.7._"),
            ("10.9.3.4", "10.9.0.0/255.255.0.0"),
            ("127.0.0.1", "localhost"),
            ("localhost", "localhost"),
            ("fd00::1", "%"),
        ] {
            let found = catalog.account_for("app", client).expect("an account");
            assert_eq!(AccountName::of(&found.name).host, host, "{client}");
        }
        assert!(catalog.account_for("ap", "10.1.2.3").is_none());
        assert!(catalog.account_for("'app'@'10.%'", "10.1.2.3").is_none());
        assert_eq!(AccountName::of("li@example.com").host, "%");
    }
}
