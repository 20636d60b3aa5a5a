//! What depends on the version that a server reports.

use shardline_binlog::Family;

/// Why Shardline cannot run on a server, from its `version` and `binlog_storage_engine` variables.
pub fn unsupported_server(version: &str, binlog_storage_engine: Option<&str>) -> Option<String> {
    let engine = binlog_storage_engine.filter(|engine| !engine.is_empty());
    too_old(version).or(engine.map(|engine| {
        format!(
            "binlog_storage_engine is {engine}, which supports neither binlog file positions nor \
             semisynchronous replication; start the server without this option"
        )
    }))
}

fn too_old(version: &str) -> Option<String> {
    let mariadb = version.contains("MariaDB");
    let (name, least) = if mariadb { ("MariaDB", (10, 6)) } else { ("MySQL", (8, 0)) };
    let mut numbers = version.split(|one: char| !one.is_ascii_digit()).map(str::parse::<u32>);
    let found = (numbers.next()?.ok()?, numbers.next()?.ok()?);
    let (major, minor) = least;
    (found < least).then(|| {
        format!("the server version is {version} but must be {name} {major}.{minor} or later")
    })
}

/// Derives the server family from the version in its handshake.
pub fn family(server_version: &str) -> Family {
    if server_version.contains("MariaDB") { Family::Mariadb } else { Family::Mysql }
}

/// The statement that returns the end of the binlog. MySQL 8.2 renamed it.
pub fn status_statement(server_version: &str) -> &'static str {
    let mut numbers = server_version.split('.').map(|part| part.parse::<u32>().unwrap_or(0));
    let version = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
    match family(server_version) {
        Family::Mysql if version >= (8, 2) => "SHOW BINARY LOG STATUS",
        Family::Mariadb | Family::Mysql => "SHOW MASTER STATUS",
    }
}
