//! The benchmark's tables and statements. Each case reads or writes at most 1,000 rows.

/// Rows per INSERT while loading.
const INSERT_ROWS: usize = 5_000;

/// A table's name, its definition, its shard key, and the values of row `n` among `rows`.
type Table = (&'static str, &'static str, &'static str, fn(u64, u64) -> String);

const TABLES: [Table; 6] = [
    (
        "acct",
        "id BIGINT PRIMARY KEY, grp INT NOT NULL, bal BIGINT NOT NULL, note VARCHAR(60), KEY (grp)",
        "id",
        |n, _| format!("{n},{},100,'note of account {n}'", n / 10),
    ),
    (
        "users",
        "id BIGINT PRIMARY KEY, email VARCHAR(60) NOT NULL UNIQUE, visits INT NOT NULL",
        "id",
        |n, _| format!("{n},'u{n}@example.test',0"),
    ),
    (
        "orders",
        "customer_id BIGINT, id BIGINT, product_id BIGINT NOT NULL, sku VARCHAR(20) NOT NULL, \
         total INT NOT NULL, PRIMARY KEY (customer_id, id), KEY (product_id), KEY (id)",
        "customer_id",
        |n, rows| {
            format!(
                "{},{n},{product},'sku-{product}',{}",
                n / 10,
                n % 997,
                product = n * 7_919 % rows + 1
            )
        },
    ),
    (
        "products",
        "id BIGINT PRIMARY KEY, sku VARCHAR(20) NOT NULL, name VARCHAR(60), KEY (sku)",
        "id",
        |n, _| format!("{n},'sku-{n}','product number {n}'"),
    ),
    (
        "jobs",
        "id BIGINT PRIMARY KEY, state INT NOT NULL, tries INT NOT NULL, KEY (state, id)",
        "id",
        |n, _| format!("{n},0,0"),
    ),
    ("log", "id BIGINT PRIMARY KEY, note VARCHAR(60)", "id", |n, _| format!("{n},'line {n}'")),
];

fn filled_table((name, columns, key, row): Table, rows: u64) -> impl Iterator<Item = String> {
    let create = format!("CREATE TABLE {name} ({columns}) /*!999999 SHARD BY HASH ({key}) */");
    let inserts = (1..=rows).step_by(INSERT_ROWS).map(move |first| {
        let values = (first..=rows).take(INSERT_ROWS).map(|n| row(n, rows));
        format!("INSERT INTO {name} VALUES ({})", Vec::from_iter(values).join("),("))
    });
    [create].into_iter().chain(inserts).chain([format!("ANALYZE TABLE {name}")])
}

/// The statements that create and select a database with `rows` rows per table.
pub(super) fn database(rows: u64) -> impl Iterator<Item = String> {
    let step =
        "SELECT bal INTO b FROM acct WHERE id = k; UPDATE acct SET bal = b + 1 WHERE id = k; ";
    let routines = [
        "CREATE FUNCTION bal_of(k BIGINT) RETURNS BIGINT READS SQL DATA \
         RETURN (SELECT bal FROM acct WHERE id = k)"
            .to_owned(),
        format!(
            "CREATE PROCEDURE ten(k BIGINT) BEGIN DECLARE b BIGINT; START TRANSACTION; {}COMMIT; END",
            step.repeat(4)
        ),
    ];
    let nodes = [
        "CREATE TABLE node (id BIGINT PRIMARY KEY, parent BIGINT, FOREIGN KEY (parent) REFERENCES node (id)) \
         /*!999999 SHARD BY HASH (id) */",
        "INSERT INTO node VALUES (1, NULL)",
    ];
    let create = [format!("CREATE DATABASE of_{rows}"), format!("USE of_{rows}")];
    let tables = TABLES.into_iter().flat_map(move |it| filled_table(it, rows));
    create
        .into_iter()
        .chain(tables)
        .chain(routines)
        .chain(nodes.map(str::to_owned))
        .chain(audited_table(1_000))
}

/// The statements that create the table `audited`, whose trigger records each update in `history`.
pub(super) fn audited_table(rows: u64) -> impl Iterator<Item = String> {
    let audit = [
        "CREATE TABLE history (id BIGINT AUTO_INCREMENT PRIMARY KEY, acct BIGINT, amount BIGINT) \
         /*!999999 SHARD BY HASH (id) */",
        "CREATE TRIGGER audit AFTER UPDATE ON audited FOR EACH ROW \
         INSERT INTO history (acct, amount) VALUES (NEW.id, NEW.bal - OLD.bal)",
    ];
    let table: Table =
        ("audited", "id BIGINT PRIMARY KEY, bal BIGINT NOT NULL", "id", |n, _| format!("{n},100"));
    filled_table(table, rows).chain(audit.map(str::to_owned))
}

/// Statements that are timed together.
pub(super) struct Case {
    pub(super) name: &'static str,
    /// Target: its maximum latency relative to one server.
    pub(super) overhead_max: f64,
    /// Separated by `; `. `{new}` stands for an unused id, `{lines}` for 100 new rows of `log`, and
    /// `{nodes}` for a chain of 1,000 new rows of `node`.
    sql: &'static str,
}

impl Case {
    /// Returns the statements of one run. `fresh` is the last id that was used.
    pub(super) fn statements(&self, fresh: &mut u64) -> Vec<String> {
        let mut sql = self.sql.replace("{new}", &(*fresh + 1).to_string());
        if sql.contains("{lines}") {
            let lines = (*fresh + 1..=*fresh + 100).map(|id| format!("({id},'x')"));
            sql = sql.replace("{lines}", &Vec::from_iter(lines).join(","));
        }
        if sql.contains("{nodes}") {
            let parents = [1].into_iter().chain(*fresh + 1..);
            let nodes = (*fresh + 1..=*fresh + 1_000)
                .zip(parents)
                .map(|(id, parent)| format!("({id},{parent})"));
            sql = sql.replace("{nodes}", &Vec::from_iter(nodes).join(","));
        }
        *fresh += 1_000;
        sql.split("; ").map(str::to_owned).collect()
    }
}

const fn case(name: &'static str, sql: &'static str) -> Case {
    Case { name, overhead_max: 10.0, sql }
}

const fn batch(name: &'static str, sql: &'static str) -> Case {
    Case { name, overhead_max: 8.0, sql }
}

/// With 3 shards, accounts 1 and 2 are on one shard and account 3 on another.
pub(super) const ALL: &[Case] = &[
    case("SELECT by key", "SELECT * FROM acct WHERE id = 77"),
    case("UPDATE by key", "UPDATE acct SET bal = bal + 1 WHERE id = 77"),
    case(
        "Transaction on one shard",
        "BEGIN; UPDATE acct SET bal = bal + 1 WHERE id = 1; \
         UPDATE acct SET bal = bal + 1 WHERE id = 2; COMMIT",
    ),
    case(
        "Transaction on two shards",
        "BEGIN; UPDATE acct SET bal = bal + 1 WHERE id = 1; \
         UPDATE acct SET bal = bal + 1 WHERE id = 3; COMMIT",
    ),
    case("INSERT of 100 rows", "INSERT INTO log VALUES {lines}"),
    case(
        "INSERT with a global unique key",
        "INSERT INTO users VALUES ({new},'n{new}@example.test',0)",
    ),
    case("SELECT by that key", "SELECT * FROM users WHERE email = 'u77@example.test'"),
    case(
        "Upsert of a row of that table",
        "INSERT INTO users VALUES (77,'u77@example.test',0) ON DUPLICATE KEY UPDATE visits = visits + 1",
    ),
    case(
        "The same, conflicting on the global key",
        "INSERT INTO users VALUES ({new},'u77@example.test',0) ON DUPLICATE KEY UPDATE visits = visits + 1",
    ),
    case("SELECT by a local index", "SELECT * FROM acct WHERE grp = 77"),
    case("IN list of 10 keys", "SELECT * FROM acct WHERE id IN (11,22,33,44,55,66,77,88,99,110)"),
    case(
        "Join on an integer",
        "SELECT o.id, p.name FROM orders o JOIN products p ON p.id = o.product_id WHERE o.customer_id = 77",
    ),
    case(
        "Join on a string",
        "SELECT o.id, p.name FROM orders o JOIN products p ON p.sku = o.sku WHERE o.customer_id = 77",
    ),
    case(
        "Join, newest 10 rows",
        "SELECT o.id, p.name FROM orders o LEFT JOIN products p ON p.id = o.product_id \
         ORDER BY o.id DESC LIMIT 10",
    ),
    case(
        "Window in a CTE, filter inside",
        "WITH r AS (SELECT id, ROW_NUMBER() OVER (PARTITION BY product_id ORDER BY total DESC) rn \
         FROM orders WHERE product_id BETWEEN 70 AND 79) SELECT * FROM r WHERE rn = 1",
    ),
    case(
        "Window in a CTE, filter outside",
        "WITH r AS (SELECT id, product_id, ROW_NUMBER() OVER (PARTITION BY product_id ORDER BY total \
         DESC) rn FROM orders) SELECT * FROM r WHERE rn = 1 AND product_id BETWEEN 70 AND 79",
    ),
    batch("UPDATE of 1,000 rows with an audit trigger", "UPDATE audited SET bal = bal + 1"),
    batch("INSERT of 1,000 rows with a self-reference", "INSERT INTO node VALUES {nodes}"),
    batch(
        "INSERT IGNORE of 10 rows from a query",
        "INSERT IGNORE INTO log SELECT {new} + id % 10, sku FROM orders WHERE customer_id = 77",
    ),
    batch(
        "UPDATE of 10 rows by a join",
        "UPDATE acct a JOIN orders o ON o.product_id = a.id SET a.bal = a.bal + 1 WHERE o.customer_id = 77",
    ),
    batch(
        "Upsert of 10 rows from a query",
        "INSERT INTO acct (id, grp, bal) SELECT product_id, 0, total FROM orders WHERE customer_id = 77 \
         ON DUPLICATE KEY UPDATE bal = bal + 1",
    ),
    case(
        "UPDATE with LIMIT 10",
        "UPDATE jobs SET tries = tries + 1 WHERE state = 0 ORDER BY id LIMIT 10",
    ),
    case(
        "Transaction with SKIP LOCKED",
        "BEGIN; SELECT id FROM jobs WHERE state = 0 ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED; COMMIT",
    ),
    case("Function that reads a row", "SELECT bal_of(77)"),
    case("Procedure of 10 statements", "CALL ten(77)"),
];
