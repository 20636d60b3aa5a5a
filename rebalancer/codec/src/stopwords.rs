//! The stopword settings of a table's full-text indexes. InnoDB keeps those of the session that
//! built them, and `SHOW CREATE TABLE` omits them.

use crate::query::{Query, text};
use serde::{Deserialize, Serialize};
use shardline_model::sql::quote_string;
use shardline_syntax::ddl::ShownTable;
use std::fmt;

/// Guards the global variable through which a server shows the settings.
const LOCK: &str = "'_shardline.stopwords'";

/// The words that a table's full-text indexes omit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stopwords {
    /// Whether they omit any.
    pub is_enabled: bool,
    /// The table that lists them, as `database/table`; empty for the built-in list.
    pub table: String,
}

impl Stopwords {
    /// Reads those of the table with the definition `create`. `None` if it has no InnoDB full-text
    /// index, or the server does not show them, as to an account that cannot set global variables.
    pub async fn read<Q: Query>(
        server: &mut Q,
        database: &str,
        name: &str,
        create: &str,
    ) -> Option<Self> {
        let shown = ShownTable::parse(create);
        if !(shown.has_fulltext_index() && shown.has_engine("InnoDB")) {
            return None;
        }

        let lock = format!("SELECT GET_LOCK({LOCK}, 10), @@global.innodb_ft_aux_table");
        let row = server.query(lock.as_bytes()).await.ok()?.concat();
        if text(&row, 0) != "1" {
            return None;
        }
        let read = Self::read_locked(server, database, name).await;
        // The server rejects the name of a table that has been dropped.
        for earlier in ["NULL".to_owned(), quote_string(&text(&row, 1))] {
            if earlier != "''" {
                let _ = server.query(show_table(&earlier).as_bytes()).await;
            }
        }
        let _ = server.query(format!("DO RELEASE_LOCK({LOCK})").as_bytes()).await;
        read
    }

    async fn read_locked<Q: Query>(server: &mut Q, database: &str, name: &str) -> Option<Self> {
        let path = quote_string(&innodb_name(server, database, name).await?);
        server.query(show_table(&path).as_bytes()).await.ok()?;

        let rows = server.query(b"SELECT * FROM information_schema.innodb_ft_config").await.ok()?;
        let value = |key: &str| rows.iter().find(|row| text(row, 0) == key).map(|row| text(row, 1));
        let is_enabled = value("use_stopword")? != "0";
        let table = value("stopword_table_name").filter(|_| is_enabled).unwrap_or_default();
        Some(Self { is_enabled, table })
    }

    /// Surrounds `statements`, which build full-text indexes, with those that enable or disable stopwords.
    /// The table that lists them is not set, because another server may lack it.
    pub fn around(stopwords: Option<&Self>, mut statements: Vec<String>) -> Vec<String> {
        let set = |value: &str| format!("SET innodb_ft_enable_stopword = {value}");
        if let Some(stopwords) = stopwords.filter(|_| !statements.is_empty()) {
            statements.insert(0, set(if stopwords.is_enabled { "1" } else { "0" }));
            statements.push(set("DEFAULT"));
        }
        statements
    }
}

/// InnoDB's name of a table, in which other characters than ASCII letters and digits are encoded.
async fn innodb_name<Q: Query>(server: &mut Q, database: &str, name: &str) -> Option<String> {
    let encode = |character: char| match character {
        'a'..='z' | 'A'..='Z' | '0'..='9' | '_' => character.to_string(),
        _ if character.is_ascii() => format!("@{:04x}", u32::from(character)),
        // Some letters have a code of two characters instead of their number.
        _ => format!("@(..|{:04x})", u32::from(character)),
    };
    let path = [database, name].map(|it| String::from_iter(it.chars().map(encode))).join("/");
    if database.is_ascii() && name.is_ascii() {
        return Some(path);
    }

    for tables in ["innodb_sys_tables", "innodb_tables"] {
        let list = format!(
            "SELECT name FROM information_schema.{tables} WHERE name REGEXP '(?-i)^{path}$'"
        );
        if let Ok([only]) = server.query(list.as_bytes()).await.as_deref() {
            return Some(text(only, 0));
        }
    }
    None
}

fn show_table(literal: &str) -> String {
    format!("SET GLOBAL innodb_ft_aux_table = {literal}")
}

impl fmt::Display for Stopwords {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.is_enabled, self.table.as_str()) {
            (false, _) => out.write_str("no stopwords"),
            (true, "") => out.write_str("the built-in stopwords"),
            (true, table) => write!(out, "the stopwords of {table}"),
        }
    }
}
