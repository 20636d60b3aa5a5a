//! How `cluster.yaml` writes strings, privileges and addresses, for both plans and exports.

use shardline_model::{
    catalog::ServerAddress,
    privileges::{AccountPrivileges, Grant, Privileges},
    roles::Membership,
    sql::quote_identifier,
};

/// Renders privileges in GRANT syntax, one string per grant or role.
pub fn lines(rights: &AccountPrivileges) -> Vec<String> {
    let line = |grant: &Grant| match grant.privileges.contains(Privileges::GRANT_OPTION) {
        true => format!("{grant} WITH GRANT OPTION"),
        false => grant.to_string(),
    };
    let role = |(name, membership): (&String, &Membership)| {
        let begin = if membership.is_default { "DEFAULT ROLE " } else { "" };
        let end = if membership.may_grant { " WITH ADMIN OPTION" } else { "" };
        format!("{begin}{}{end}", quote_identifier(name))
    };
    rights.grants().iter().map(line).chain(rights.roles.iter().map(role)).collect()
}

/// Formats an address as `host:port`, with IPv6 addresses in brackets.
pub fn address(server: &ServerAddress) -> String {
    match server.host.contains(':') {
        true => format!("[{}]:{}", server.host, server.port),
        false => format!("{}:{}", server.host, server.port),
    }
}

/// Renders a YAML string, unquoted only if every YAML parser would read it as a string.
pub fn scalar(text: &str) -> String {
    const WORDS: [&str; 9] = ["true", "false", "null", "yes", "no", "on", "off", "y", "n"];
    let inside = |byte: u8| byte.is_ascii_alphanumeric() || b"_-()".contains(&byte);
    let plain = text.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
        && text.bytes().all(inside)
        && !WORDS.iter().any(|word| text.eq_ignore_ascii_case(word));
    if plain { text.to_owned() } else { quoted(text) }
}

pub(crate) fn quoted(text: &str) -> String {
    let mut quoted = String::from("\"");
    for c in text.chars() {
        match c {
            '"' | '\\' => quoted.extend(['\\', c]),
            // Escape characters that a parser may reject or treat as a line break.
            c if c.is_control() || ['\u{2028}', '\u{2029}', '\u{feff}'].contains(&c) => {
                quoted.push_str(&format!("\\u{:04x}", u32::from(c)));
            }
            c => quoted.push(c),
        }
    }
    quoted.push('"');
    quoted
}
