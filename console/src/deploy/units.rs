//! The systemd units of a host's processes, and their environment variables.

use super::{
    files,
    plan::{CONSOLE_PORT, HostPlan, HostProcess},
};
use std::net::SocketAddr;

/// Unit template for a database server. A Shardline upgrade does not restart it, because the
/// running process is the server binary itself.
const SERVER: &str = "\
[Unit]
Description=Shardline: database server %i
After=network-online.target
Wants=network-online.target
StartLimitIntervalSec=0

[Service]
Type=notify
User=shardline
Group=shardline
ExecStart=/opt/shardline/current/shardline host server %i
Restart=always
RestartSec=1
TimeoutStartSec=infinity
TimeoutStopSec=900
LimitNOFILE=1048576
OOMScoreAdjust=-600
NoNewPrivileges=yes
ProtectSystem=full
PrivateTmp=yes

[Install]
WantedBy=multi-user.target
";

/// Unit template for the metadata node and the proxy; `VERB` and `WHAT` are placeholders.
const PROCESS: &str = "\
[Unit]
Description=Shardline: WHAT
After=network-online.target
Wants=network-online.target
StartLimitIntervalSec=0

[Service]
Type=notify
User=shardline
Group=shardline
EnvironmentFile=/etc/shardline/VERB.env
EnvironmentFile=-/etc/shardline/VERB.local.env
ExecStart=/opt/shardline/current/shardline VERB
Restart=always
RestartSec=1
TimeoutStartSec=120
TimeoutStopSec=30
LimitNOFILE=1048576
NoNewPrivileges=yes
ProtectSystem=full
ProtectHome=yes
PrivateTmp=yes

[Install]
WantedBy=multi-user.target
";

/// Unit template for the service that performs a staged upgrade; `BUILD` and `PREVIOUS` are
/// placeholders. It runs as root, because it writes units and restarts them.
const UPGRADE_AGENT: &str = "\
[Unit]
Description=Shardline: staged upgrade to BUILD
After=network-online.target
Wants=network-online.target
StartLimitIntervalSec=0

[Service]
Type=exec
ExecStart=/opt/shardline/versions/BUILD/shardline host upgrade BUILD PREVIOUS
Restart=on-failure
RestartSec=5

[Install]
WantedBy=multi-user.target
";

/// Returns the unit of the service that upgrades a host from `previous` to `build`.
pub fn upgrade_agent(build: &str, previous: &str) -> String {
    UPGRADE_AGENT.replace("BUILD", build).replace("PREVIOUS", previous)
}

/// Returns a unit's file name and text. Unlike MariaDB, not every MySQL build notifies systemd when
/// it is ready.
pub fn unit(part: &HostProcess, mariadb: bool) -> (&'static str, String) {
    let process = |verb: &str, what: &str| PROCESS.replace("VERB", verb).replace("WHAT", what);
    match part {
        HostProcess::Server(_) => {
            let text = if mariadb { SERVER.to_owned() } else { SERVER.replace("notify", "exec") };
            ("shardline-server@.service", text)
        }
        HostProcess::Meta => ("shardline-meta.service", process("meta", "metadata node")),
        HostProcess::Proxy => ("shardline-proxy.service", process("proxy", "proxy")),
    }
}

/// Returns the metadata node's environment.
pub fn meta(plan: &HostPlan, number: u64) -> Vec<(&'static str, String)> {
    let peers = plan.members.iter().map(|(number, address)| format!("{number}={address}"));
    let mut variables = vec![
        ("SHARDLINE_NODE_ID", number.to_string()),
        ("SHARDLINE_META_LISTEN", super::layout::member(plan.address)),
        ("SHARDLINE_PEERS", peers.collect::<Vec<_>>().join(",")),
        ("SHARDLINE_DATA_DIR", format!("{}/meta", files::DATA)),
    ];
    variables.extend(trust());
    variables
}

/// Returns the proxy's environment. `greeting` is the server version to report to clients.
pub fn proxy(plan: &HostPlan, port: u16, greeting: Option<String>) -> Vec<(&'static str, String)> {
    let mut variables = vec![
        ("SHARDLINE_META", members(plan)),
        ("SHARDLINE_LISTEN", SocketAddr::new(plan.address, port).to_string()),
        ("SHARDLINE_BACKEND_PASSWORD_FILE", files::PASSWORD.to_owned()),
        ("SHARDLINE_BACKUPS", format!("{}/backups", files::DATA)),
        ("SHARDLINE_LEASE_FILE", format!("{}/proxy.lease", files::DATA)),
        ("SHARDLINE_BACKEND_TLS_CA", files::AUTHORITY.to_owned()),
        ("SHARDLINE_TLS_CERT", files::CERTIFICATE.to_owned()),
        ("SHARDLINE_TLS_KEY", files::KEY.to_owned()),
        ("SHARDLINE_ADMIN_LISTEN", SocketAddr::new(plan.address, CONSOLE_PORT).to_string()),
        ("SHARDLINE_ADMIN_TLS_CERT", files::CERTIFICATE.to_owned()),
        ("SHARDLINE_ADMIN_TLS_KEY", files::KEY.to_owned()),
        ("SHARDLINE_ADMIN_TOKEN_FILE", files::TOKEN.to_owned()),
    ];
    variables.extend(greeting.map(|version| ("SHARDLINE_SERVER_VERSION", version)));
    variables.extend(trust());
    variables
}

/// Returns the environment for commands that an operator runs on the host.
pub fn client(plan: &HostPlan) -> Vec<(&'static str, String)> {
    let mut variables = vec![("SHARDLINE_META", members(plan))];
    if let Some(port) = plan.sql_port {
        let console = SocketAddr::new(plan.address, CONSOLE_PORT);
        variables.extend([
            ("SHARDLINE_API", format!("https://{console}")),
            ("SHARDLINE_API_CA", files::AUTHORITY.to_owned()),
            ("SHARDLINE_TOKEN_FILE", files::TOKEN.to_owned()),
            ("SHARDLINE_HOST", plan.address.to_string()),
            ("SHARDLINE_SQL_PORT", port.to_string()),
        ]);
    }
    variables.extend(trust());
    variables
}

fn members(plan: &HostPlan) -> String {
    plan.members.values().cloned().collect::<Vec<_>>().join(",")
}

fn trust() -> [(&'static str, String); 3] {
    [
        ("SHARDLINE_META_TLS_CA", files::AUTHORITY.to_owned()),
        ("SHARDLINE_META_TLS_CERT", files::CERTIFICATE.to_owned()),
        ("SHARDLINE_META_TLS_KEY", files::KEY.to_owned()),
    ]
}
