//! Resolves overlapping patterns of database names and hosts. A server applies only the most specific
//! one, and MySQL and MariaDB differ in which that is. No I/O.

use shardline_model::{
    pattern,
    privileges::{Grant, Privileges, Scope},
};
use std::{collections::BTreeMap, net::Ipv4Addr};

/// The level of exactly one database.
pub(super) fn database_scope(name: &str) -> Scope {
    Scope::Database(name.replace('\\', "\\\\").replace('_', "\\_").replace('%', "\\%"))
}

fn without_escapes(pattern: &str) -> String {
    pattern.replace("\\\\", ".").replace("\\_", ".").replace("\\%", ".")
}

/// How a server chooses among the patterns that match a name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PatternOrder {
    /// As MariaDB, or as MySQL without roles.
    #[default]
    Unknown,
    /// The pattern that matches the fewest names.
    Mariadb,
    /// The one whose first wildcard comes last.
    Mysql,
    /// With an active role, MySQL takes a name without wildcards, or else the first in byte order.
    MysqlWithRoles,
}

impl PatternOrder {
    /// Whether the server prefers `one`. If it prefers neither, either may apply.
    fn prefers(self, one: &str, other: &str) -> bool {
        let [own, others] = [one, other].map(without_escapes);
        match self {
            Self::Unknown => Self::Mariadb.prefers(one, other) && Self::Mysql.prefers(one, other),
            Self::Mariadb => {
                let rank = |letters: &str| match letters.contains('%') {
                    true => (false, letters.replace('%', "").chars().count()),
                    false => (true, letters.replace('_', "").chars().count()),
                };
                rank(&own) > rank(&others)
            }
            Self::Mysql => {
                let rank = |letters: &str| {
                    (letters.find(['%', '_']).unwrap_or(usize::MAX), letters != "%")
                };
                rank(&own) > rank(&others)
            }
            Self::MysqlWithRoles => {
                (one.contains(['%', '_']), one) < (other.contains(['%', '_']), other)
            }
        }
    }
}

/// Whether all servers prefer the host `one`.
pub(super) fn precedes(one: &str, other: &str) -> bool {
    PatternOrder::Unknown.prefers(one, other)
}

/// Whether a server accepts this network as a host, but lets no client match it. A cluster would.
pub(super) fn matches_no_client(host: &str, is_mysql: bool) -> bool {
    let Some((_, mask)) = host.split_once('/') else { return false };
    match mask.parse::<Ipv4Addr>().map(Ipv4Addr::to_bits) {
        Ok(bits) => bits == 0 || (is_mysql && bits.leading_ones() != bits.count_ones()),
        // Only MySQL knows prefix lengths.
        Err(_) => !is_mysql || mask.parse() == Ok(0_u8),
    }
}

/// Whether some name may match both patterns.
pub(super) fn may_overlap(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|it| it.replace('\\', ""));
    let mut starts = one.chars().zip(other.chars()).take_while(|(a, b)| *a != '%' && *b != '%');
    let has_fixed_length = !one.contains('%') && !other.contains('%');
    starts.all(|(a, b)| a == b || a == '_' || b == '_')
        && (!has_fixed_length || one.chars().count() == other.chars().count())
}

/// Turns an account's privileges by pattern into grants that mean the same on every server, also
/// without those that concern none of `databases`. Patterns that overlap become grants on single
/// databases. Where `order` leaves a choice, these have what all candidates allow.
pub(super) fn resolve(
    all: &BTreeMap<&str, Privileges>,
    order: PatternOrder,
    databases: &[String],
) -> Vec<Grant> {
    let is_kept = |own: &str| {
        !databases.iter().any(|database| pattern::matches(own, database))
            || all.keys().all(|other| *other == own || !may_overlap(own, other))
    };
    let kept = all.iter().filter(|(name, _)| is_kept(name));
    let kept = kept.map(|(name, held)| Grant {
        privileges: *held,
        scope: Scope::Database((*name).to_owned()),
    });
    let single = databases.iter().filter_map(|database| {
        let matching =
            all.iter().filter(|(name, _)| pattern::matches(name, database) && !is_kept(name));
        let first = matching
            .clone()
            .filter(|(own, _)| !matching.clone().any(|(it, _)| order.prefers(it, own)));
        let privileges = first.map(|(_, held)| *held).reduce(Privileges::intersection)?;
        Some(Grant { privileges, scope: database_scope(database) })
    });
    kept.chain(single).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_patterns_give_no_more_than_any_server() {
        for (reads, updates, expected) in [
            ("my%", "other", "SELECT ON `my%`.*; UPDATE ON `other`.*"),
            ("%", "other", r"UPDATE ON `other`.*; SELECT ON `my\_b`.*"),
            ("%", "my_b", r"UPDATE ON `my\_b`.*"),
            ("my_b", r"my\_b", r"UPDATE ON `my\_b`.*"),
            (r"my\_%", "my_b", r"USAGE ON `my\_b`.*"),
        ] {
            let all = [(reads, Privileges::SELECT), (updates, Privileges::UPDATE)].into();
            let grants = Vec::from_iter(
                resolve(&all, PatternOrder::Unknown, &["my_b".into()]).iter().map(Grant::to_string),
            );
            assert_eq!(grants.join("; "), expected);
        }
    }

    #[test]
    fn each_server_prefers_another_pattern() {
        use PatternOrder::{Mariadb, Mysql, MysqlWithRoles};
        for (one, other, expected) in [
            ("pay_db", "pay%", [true, false, false]),
            ("______", "pay%", [true, false, true]),
            ("pay%", "%ay_db", [false, true, false]),
            ("pay%", r"pay\_db", [false, false, true]),
            ("paydb", "%", [true; 3]),
        ] {
            let found = [Mariadb, Mysql, MysqlWithRoles].map(|it| it.prefers(one, other));
            assert_eq!(found, expected, "{one} before {other}");
        }
    }

    #[test]
    fn a_server_ignores_some_netmasks() {
        for (mask, on_mariadb, on_mysql) in [
            ("255.255.0.0", false, false),
            ("0.0.0.0", true, true),
            ("255.0.255.0", false, true),
            ("8", true, false),
            ("0", true, true),
        ] {
            let found = [false, true].map(|it| matches_no_client(&format!("10.0.0.0/{mask}"), it));
            assert_eq!(found, [on_mariadb, on_mysql], "{mask}");
        }
    }
}
