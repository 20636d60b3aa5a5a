//! The names of clients' savepoints on the shards. The proxy, the servers and every reader of their
//! binary logs must agree on which names are equal, so only a hash reaches them. A binary log does not show
//! which savepoints are a trigger's or a function's, so no client's may have such a name either. No I/O.

use shardline_model::general_ci_weight;
use shardline_router::lexer::SqlMode;
use xxhash_rust::xxh3::xxh3_64;

/// The version of MariaDB from which accents distinguish names.
const ACCENT_SENSITIVE_FROM: u32 = 110_500;

/// Returns the same text for all names that a server takes for one savepoint.
pub(crate) fn canonical(name: &str, mode: SqlMode) -> String {
    let folded: String = if mode.server_version >= ACCENT_SENSITIVE_FROM {
        name.chars().flat_map(char::to_lowercase).collect()
    } else {
        name.chars().map(|it| general_ci_weight(it).to_ascii_lowercase()).collect()
    };
    format!("_shardline_client_{:016x}", xxh3_64(folded.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_equal_as_on_each_server() {
        for (server, ignores_accents) in [("10.11.0", true), ("8.4.0", true), ("11.8.0", false)] {
            let name = |it| canonical(it, SqlMode::of_server(server));
            assert_eq!(name("é") == name("E"), ignores_accents);
            assert_eq!(name("ß") == name("s"), ignores_accents);
            assert_eq!(name("Ж"), name("ж"));
            assert_ne!(name("a "), name("a"));
            assert!(!name("_shardline_zone +01:00").contains(' '));
        }
    }
}
