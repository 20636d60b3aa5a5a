//! `mysql.user` and SHOW CREATE USER: the cluster's accounts, in place of one server's own.

use shardline_model::{
    account::AccountName, catalog::User, privileges::Privileges, roles::Requirement,
    sql::quote_string,
};

/// The privileges whose column is not named after them.
const COLUMNS: [(&str, &str); 5] = [
    ("create_tmp_table", "CREATE TEMPORARY TABLES"),
    ("grant", "GRANT OPTION"),
    ("repl_client", "REPLICATION CLIENT"),
    ("repl_slave", "REPLICATION SLAVE"),
    ("show_db", "SHOW DATABASES"),
];

/// The value of one column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cell {
    /// A string, unquoted.
    Text(String),
    /// A number.
    Number(u64),
}

/// Returns an account's value in a column. What the cluster does not track is empty.
pub fn cell(account: &User, column: &str) -> Cell {
    let (name, login) = (AccountName::of(&account.name), &account.admission);
    let flag = |is_set: bool| Cell::Text(if is_set { "Y" } else { "N" }.to_owned());
    let text = |text: &str| Cell::Text(text.to_owned());
    let column = column.to_ascii_lowercase();
    if let Some(stem) = column.strip_suffix("_priv") {
        let known = COLUMNS.iter().find(|(column, _)| *column == stem);
        let privilege =
            known.map_or_else(|| stem.to_ascii_uppercase().replace('_', " "), |it| it.1.to_owned());
        let global = account.rights.everywhere();
        return flag(Privileges::named(&privilege).is_some_and(|it| global.contains(it)));
    }
    let is_native = !account.native_verifier.is_empty() || account.sha2_verifier.is_empty();
    match column.as_str() {
        "user" => text(name.user),
        "host" => text(if login.is_role { "" } else { name.host }),
        "is_role" => flag(login.is_role),
        "account_locked" => flag(login.is_locked),
        "password_expired" => flag(account.password_age.is_expired),
        "plugin" if account.native_verifier.is_empty() && account.ed25519_key.is_some() => {
            text("ed25519")
        }
        "plugin" => text(if is_native { "mysql_native_password" } else { "caching_sha2_password" }),
        "password" | "authentication_string" if !account.native_verifier.is_empty() => {
            let digits = account.native_verifier.iter().map(|byte| format!("{byte:02X}"));
            Cell::Text(format!("*{}", String::from_iter(digits)))
        }
        "authentication_string" => match &account.ed25519_key {
            Some(key) => Cell::Text(data_encoding::BASE64_NOPAD.encode(key)),
            None => text(&account.sha2_verifier),
        },
        "max_user_connections" => Cell::Number(login.limits.connections_max.into()),
        "max_statement_time" => Cell::Number(login.limits.statement_ms_max.div_ceil(1_000)),
        "max_questions" | "max_updates" | "max_connections" => Cell::Number(0),
        _ => text(""),
    }
}

/// Returns the statement of SHOW CREATE USER.
pub fn create_statement(account: &User) -> String {
    let login = &account.admission;
    let mut clauses = vec![format!("CREATE USER {}", AccountName::of(&account.name).in_sql())];
    if let [Cell::Text(plugin), Cell::Text(hash)] =
        ["plugin", "authentication_string"].map(|column| cell(account, column))
        && !hash.is_empty()
    {
        clauses.push(format!("IDENTIFIED WITH {plugin} AS {}", quote_string(&hash)));
    }
    if login.requires != Requirement::Nothing {
        clauses.push(format!("REQUIRE {}", login.requires.text()));
    }
    if login.limits != Default::default() {
        clauses.push(format!("WITH{}", login.limits));
    }
    clauses.extend(match login.password_lifetime_days {
        _ if account.password_age.is_expired => Some("PASSWORD EXPIRE".to_owned()),
        None => None,
        Some(0) => Some("PASSWORD EXPIRE NEVER".to_owned()),
        Some(days) => Some(format!("PASSWORD EXPIRE INTERVAL {days} DAY")),
    });
    clauses.extend(login.is_locked.then(|| "ACCOUNT LOCK".to_owned()));
    clauses.join(" ")
}
