//! Who gets in, by which proof, and whether what was done is still what was written down.

use crate::inspection::{
    Check, Fix, Found,
    Level::{High, Medium},
    Words,
    facts::{AccountFacts, CertificateFacts, ServerFacts},
};
use shardline_local::Account;
use shardline_model::sql::quote_standard_string;

/// How names of the accounts begin that proxies have for one life each.
const OWN: &str = "shardline-";
/// A certificate is renewed before fewer days are left.
const DAYS_MIN: u64 = 30;

pub(super) const CHECKS: &[Check] = &[
    Check {
        id: "certificate_ends",
        level: High,
        title: Words("A certificate ends soon", "证书即将到期"),
        impact: Words(
            "Clients and servers refuse each other from that day on.",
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
                Some(Found::new(&one.name, format!("days = {days}"), fix))
            };
            facts.certificates.iter().filter_map(ends).collect()
        },
    },
    Check {
        id: "server_account_open",
        level: High,
        title: Words("An account of a server needs no password", "数据库服务器存在空密码账号"),
        impact: Words(
            "Whoever reaches the server reads and writes its data, around every right.",
            "任何能连上该服务器的人都可绕过权限读写数据。",
        ),
        look: |facts| {
            accounts(
                facts.answering(),
                |_, account| !account.guarded,
                |name| Fix::server(format!("DROP USER {name}")),
            )
        },
    },
    Check {
        id: "server_account_from_anywhere",
        level: Medium,
        title: Words(
            "A mighty account of a server may come from anywhere",
            "高权限账号允许任意来源登录",
        ),
        impact: Words(
            "A stolen password is enough to take the server over.",
            "密码泄露即可完全控制该服务器。",
        ),
        look: |facts| {
            let open = |server: &ServerFacts, account: &AccountFacts| {
                let own = account.user == Account::USER || account.user.starts_with(OWN);
                // Its password is nobody's choice, and it comes with TLS alone.
                let guarded = own && server.is_on("require_secure_transport") == Some(true);
                account.mighty && account.host == "%" && !guarded
            };
            accounts(facts.answering(), open, |name| {
                let narrow = name.replace("'%'", "'10.%'");
                Fix::server(format!("RENAME USER {name} TO {narrow}"))
            })
        },
    },
    Check {
        id: "client_account_open",
        level: Medium,
        title: Words("Clients get in without a password", "客户端账号没有密码"),
        impact: Words(
            "Whoever reaches a proxy's port reads and writes everything.",
            "任何能连上代理端口的人都可读写全部数据。",
        ),
        look: |facts| {
            let found = |name: &String| {
                let fix = Fix::shell(format!(
                    "shardline up --config cluster.yaml  # users: {{{name}: {{password: ...}}}}"
                ));
                Found::new(name, "password = ''", fix)
            };
            facts.open_accounts.iter().map(found).collect()
        },
    },
    Check {
        id: "audit_broken",
        level: High,
        title: Words("The audit log was altered", "审计日志被篡改"),
        impact: Words("It does not prove any more who did what.", "审计日志不再能证明谁做过什么。"),
        look: |facts| {
            let found = |line: u64| {
                let fix = Fix::shell("shardline audit verify");
                Found::new("audit", format!("line = {line}"), fix)
            };
            facts.audit_broken_at.map(found).into_iter().collect()
        },
    },
];

fn accounts<'a>(
    servers: impl Iterator<Item = &'a ServerFacts>,
    wanted: impl Fn(&ServerFacts, &AccountFacts) -> bool,
    fix: impl Fn(&str) -> Fix,
) -> Vec<Found> {
    let of_one = |server: &ServerFacts| -> Vec<Found> {
        let found = |account: &AccountFacts| {
            let name = format!(
                "{}@{}",
                quote_standard_string(&account.user),
                quote_standard_string(&account.host)
            );
            Found::new(server.name(), name.clone(), fix(&name))
        };
        server.accounts.iter().filter(|account| wanted(server, account)).map(found).collect()
    };
    servers.flat_map(of_one).collect()
}
