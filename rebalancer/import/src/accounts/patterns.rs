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

/// Whether all servers prefer `one`. MySQL compares where the first wildcard is, and MariaDB how
/// many characters are literal.
pub(super) fn precedes(one: &str, other: &str) -> bool {
    let rank = |pattern: &str| {
        let letters = without_escapes(pattern);
        let literal = letters.chars().filter(|it| !"%_".contains(*it)).count();
        letters.find(['%', '_']).map_or([usize::MAX; 2], |first| [first, literal])
    };
    (other == "%" && one != other) || rank(one).into_iter().zip(rank(other)).all(|(a, b)| a > b)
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
/// databases. Where servers disagree, these have what all candidates allow.
pub(super) fn resolve(all: &BTreeMap<&str, Privileges>, databases: &[String]) -> Vec<Grant> {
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
        let first =
            matching.clone().filter(|(own, _)| !matching.clone().any(|(it, _)| precedes(it, own)));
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
            let grants =
                Vec::from_iter(resolve(&all, &["my_b".into()]).iter().map(Grant::to_string));
            assert_eq!(grants.join("; "), expected);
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
