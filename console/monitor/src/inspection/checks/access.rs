//! Security checks: certificates, accounts and audit log integrity.

use crate::inspection::{
    Check, Fix,
    Level::{High, Medium},
    LocalizedText, RawFinding,
    facts::{AccountFacts, CertificateFacts, ServerFacts},
};
use shardline_local::Account;
use shardline_model::sql::quote_standard_string;

/// Name prefix of the backend accounts of proxy incarnations.
const OWN: &str = "shardline-";
/// Minimum remaining validity of a certificate, in days.
const DAYS_MIN: u64 = 30;

pub(super) const CHECKS: &[Check] = &[
    Check {
        id: "certificate_ends",
        level: High,
        title: LocalizedText("Certificate expires soon", "证书即将到期"),
        impact: LocalizedText(
            "TLS connections fail once the certificate has expired.",
            "到期后客户端与服务器将无法建立连接。",
        ),
        look: |facts| {
            let ends = |one: &CertificateFacts| {
                let until = one.until_unix_s?;
                let days = until.saturating_sub(facts.now_unix_s) / 86_400;
                if days >= DAYS_MIN {
                    return None;
                }
                let fix = Fix::shell(format!("openssl x509 -noout -enddate -in {}", one.name));
                Some(RawFinding::new(&one.name, format!("days = {days}"), fix))
            };
            facts.certificates.iter().filter_map(ends).collect()
        },
    },
    Check {
        id: "server_account_open",
        level: High,
        title: LocalizedText("Server account has no password", "数据库服务器存在空密码账号"),
        impact: LocalizedText(
            "Anyone who reaches the server can read and write its data, bypassing privileges.",
            "任何能连上该服务器的人都可绕过权限读写数据。",
        ),
        look: |facts| {
            accounts(
                facts.reachable_servers(),
                |_, account| !account.guarded,
                |name| Fix::server(format!("DROP USER {name}")),
            )
        },
    },
    Check {
        id: "server_account_from_anywhere",
        level: Medium,
        title: LocalizedText(
            "Privileged server account allows any host",
            "高权限账号允许任意来源登录",
        ),
        impact: LocalizedText(
            "A stolen password is enough to take over the server.",
            "密码泄露即可完全控制该服务器。",
        ),
        look: |facts| {
            let open = |server: &ServerFacts, account: &AccountFacts| {
                let own = account.user == Account::USER || account.user.starts_with(OWN);
                // Exempt our own accounts if TLS is required: their passwords are generated.
                let guarded = own && server.is_on("require_secure_transport") == Some(true);
                account.has_super && account.host == "%" && !guarded
            };
            accounts(facts.reachable_servers(), open, |name| {
                let narrow = name.replace("'%'", "'10.%'");
                Fix::server(format!("RENAME USER {name} TO {narrow}"))
            })
        },
    },
    Check {
        id: "client_account_open",
        level: Medium,
        title: LocalizedText("Client account has no password", "客户端账号没有密码"),
        impact: LocalizedText(
            "Anyone who can reach a proxy's port can read and write all data.",
            "任何能连上代理端口的人都可读写全部数据。",
        ),
        look: |facts| {
            let found = |name: &String| {
                let fix = Fix::shell(format!(
                    "shardline up --config cluster.yaml  # users: {{{name}: {{password: ...}}}}"
                ));
                RawFinding::new(name, "password = ''", fix)
            };
            facts.open_accounts.iter().map(found).collect()
        },
    },
    Check {
        id: "audit_broken",
        level: High,
        title: LocalizedText("Audit log was altered", "审计日志被篡改"),
        impact: LocalizedText(
            "The log no longer proves who did what.",
            "审计日志不再能证明谁做过什么。",
        ),
        look: |facts| {
            let found = |line: u64| {
                let fix = Fix::shell("shardline audit verify");
                RawFinding::new("audit", format!("line = {line}"), fix)
            };
            facts.audit_broken_at.map(found).into_iter().collect()
        },
    },
];

fn accounts<'a>(
    servers: impl Iterator<Item = &'a ServerFacts>,
    wanted: impl Fn(&ServerFacts, &AccountFacts) -> bool,
    fix: impl Fn(&str) -> Fix,
) -> Vec<RawFinding> {
    let of_one = |server: &ServerFacts| -> Vec<RawFinding> {
        let found = |account: &AccountFacts| {
            let name = format!(
                "{}@{}",
                quote_standard_string(&account.user),
                quote_standard_string(&account.host)
            );
            RawFinding::new(server.name(), name.clone(), fix(&name))
        };
        server.accounts.iter().filter(|account| wanted(server, account)).map(found).collect()
    };
    servers.flat_map(of_one).collect()
}
