//! How `cluster.yaml` writes privileges and addresses, for both plans and exports.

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
