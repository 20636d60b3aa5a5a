//! The captured client statements and the schema they expect.

use anyhow::{Context, Result, bail};

/// Tab-separated lines of `client`, `command` and `statement`.
const STATEMENTS: &str = include_str!("../../../router/testdata/client-statements.tsv");
/// The clients that work in `dj`; the others begin in `shop`.
const IN_DJ: [&str; 4] = ["Django", "TypeORM", "Knex", "ActiveRecord"];

/// The initial schema: a shop with two tables, a view, a trigger and a procedure, and empty
/// databases. Sharding clauses are in comments that a plain server does not execute.
pub(crate) const SET_UP: [&str; 13] = [
    "CREATE DATABASE shop DEFAULT CHARACTER SET latin1",
    "CREATE DATABASE dj DEFAULT CHARACTER SET latin1",
    "CREATE DATABASE rest DEFAULT CHARACTER SET latin1",
    "USE shop",
    "CREATE TABLE customers (id BIGINT UNSIGNED NOT NULL AUTO_INCREMENT, name VARCHAR(100) NOT NULL, email VARCHAR(120), \
     created_at TIMESTAMP NULL DEFAULT current_timestamp(), PRIMARY KEY (id), KEY uk_email (email)) ENGINE=InnoDB \
     /*!999999 SHARD BY HASH (id) */",
    "CREATE TABLE orders (id BIGINT UNSIGNED NOT NULL AUTO_INCREMENT, customer_id BIGINT UNSIGNED NOT NULL, \
     amount DECIMAL(12,2), note TEXT, PRIMARY KEY (id, customer_id), KEY k_c (customer_id), \
     CONSTRAINT fk_c FOREIGN KEY (customer_id) REFERENCES customers (id)) ENGINE=InnoDB \
     /*!999999 SHARD BY HASH (customer_id) COLOCATE (customers) */",
    "INSERT INTO customers (name, email) VALUES ('a', 'a@x'), ('b', 'b@x')",
    "INSERT INTO orders (customer_id, amount) VALUES (1, 10.5)",
    "INSERT INTO orders (customer_id, amount) VALUES (2, 20)",
    "CREATE VIEW v_o AS SELECT id, customer_id, amount, note FROM orders",
    "CREATE TRIGGER tr1 BEFORE INSERT ON orders FOR EACH ROW SET NEW.note = NEW.note",
    "CREATE PROCEDURE p1() SELECT 1",
    "CREATE TABLE s_plain (id INT NOT NULL PRIMARY KEY)",
];

/// The type of a captured command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Query,
    Prepare,
    InitDb,
    FieldList,
    Statistics,
    ChangeUser,
    ResetStatement,
}

/// One captured statement.
#[derive(Clone, Debug)]
pub(crate) struct Captured {
    pub(crate) kind: Kind,
    pub(crate) text: &'static str,
}

/// The statements of one client.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    pub(crate) name: &'static str,
    pub(crate) statements: Vec<Captured>,
}

impl Client {
    /// Returns the client's initial default database.
    pub(crate) fn database(&self) -> &'static str {
        if IN_DJ.iter().any(|name| self.name.starts_with(name)) { "dj" } else { "shop" }
    }
}

/// Returns all captured clients, in order.
pub(crate) fn clients() -> Result<Vec<Client>> {
    let mut clients: Vec<Client> = Vec::new();
    for line in STATEMENTS.lines().filter(|line| !line.starts_with('#')).skip(1) {
        let mut fields = line.splitn(3, '\t');
        let mut next = || fields.next().with_context(|| format!("a field is missing: {line}"));
        let (name, kind, text) = (next()?, kind(next()?)?, next()?);
        let captured = Captured { kind, text };
        match clients.last_mut().filter(|last| last.name == name) {
            Some(last) => last.statements.push(captured),
            None => clients.push(Client { name, statements: vec![captured] }),
        }
    }
    Ok(clients)
}

fn kind(name: &str) -> Result<Kind> {
    Ok(match name {
        "Query" => Kind::Query,
        "Prepare" => Kind::Prepare,
        "Init DB" => Kind::InitDb,
        "Field List" => Kind::FieldList,
        "Statistics" => Kind::Statistics,
        "Change user" => Kind::ChangeUser,
        "Reset stmt" => Kind::ResetStatement,
        other => bail!("no command {other}"),
    })
}

/// Extracts the database from text like `app@127.0.0.1 on dj using TCP/IP`.
pub(crate) fn database_of(text: &str) -> Result<&str> {
    let (_, rest) = text.split_once(" on ").with_context(|| format!("no database: {text}"))?;
    Ok(rest.split(' ').next().unwrap_or(rest))
}
