//! Generates statements that touch a few rows of indexed tables, for the cost and lock oracles.
//! Row `n` of each table refers to rows near `n`, and is the same whatever the tables' size.

use super::pair::Pair;
use anyhow::Result;
use shardline_tests::random::Random;

/// A table: its name, its definition, the column that numbers its rows, and its primary key.
type Table = (&'static str, &'static str, &'static str, &'static [&'static str]);

/// Every table also has an unindexed column `v`.
const TABLES: [Table; 5] = [
    (
        "customers",
        "id INT PRIMARY KEY, email VARCHAR(40) NOT NULL UNIQUE, joined DATE, uid BINARY(6), \
         code CHAR(12) CHARSET latin1, v INT, KEY (joined), KEY (uid), KEY (code)) \
         /*!999999 SHARD BY HASH (id) */",
        "id",
        &["id"],
    ),
    (
        "orders",
        "id BIGINT PRIMARY KEY, customer INT, sku VARCHAR(12), day DATE, total DECIMAL(9,2), \
         v INT, KEY (customer), KEY (sku), KEY (day), KEY (total)) /*!999999 SHARD BY HASH (id) */",
        "id",
        &["id"],
    ),
    (
        "products",
        "sku VARCHAR(12) PRIMARY KEY, id INT NOT NULL, price DECIMAL(7,1), uid BINARY(6), v INT, \
         KEY (id), KEY (price), KEY (uid)) /*!999999 SHARD BY HASH (sku) */",
        "id",
        &["id", "sku"],
    ),
    (
        "items",
        "order_id BIGINT, n INT, customer INT, product INT, v INT, PRIMARY KEY (order_id, n), \
         KEY (customer), KEY (product)) /*!999999 SHARD BY HASH (order_id) */",
        "order_id",
        &["order_id", "n"],
    ),
    (
        "notes",
        "id INT PRIMARY KEY, order_id BIGINT, v INT, KEY (order_id)) /*!999999 SINGLE ON s2 */",
        "id",
        &["id"],
    ),
];

/// Pairs of columns that can be joined, as (table, column).
const JOINS: [[(usize, &str); 2]; 10] = [
    [(1, "customer"), (0, "id")],
    [(1, "sku"), (2, "sku")],
    [(1, "day"), (0, "joined")],
    [(1, "total"), (2, "price")],
    [(0, "uid"), (2, "uid")],
    [(0, "code"), (2, "sku")],
    [(3, "order_id"), (1, "id")],
    [(3, "product"), (2, "id")],
    [(3, "customer"), (1, "customer")],
    [(4, "order_id"), (1, "id")],
];

const FUNCTIONS: [&str; 3] = [
    "CREATE FUNCTION total_of(k INT) RETURNS DECIMAL(9,2) READS SQL DATA \
     RETURN (SELECT total FROM orders WHERE id = k)",
    "CREATE FUNCTION stock(s VARCHAR(12), k BIGINT UNSIGNED) RETURNS INT READS SQL DATA BEGIN \
     DECLARE found INT DEFAULT -1; SELECT COUNT(*) INTO found FROM products WHERE sku = s; \
     IF EXISTS (SELECT 1 FROM items WHERE customer = k AND v > 1) THEN RETURN found + 10; END IF; \
     RETURN found; END",
    "CREATE FUNCTION next_total(k INT) RETURNS DECIMAL(9,2) READS SQL DATA BEGIN \
     SET k = k + 3; RETURN (SELECT total FROM orders WHERE id = k); END",
];

fn row(table: &str, n: i64) -> String {
    // Three rows refer to the same one; some refer to none.
    let near = n - n % 3 + 1;
    let reference = |value: String| if n % 11 == 0 { "NULL".to_owned() } else { value };
    let day = |n: i64| format!("'2000-01-01' + INTERVAL {n} DAY");
    let (v, parent) = (n * 7 % 5, reference(near.to_string()));
    match table {
        "customers" => {
            format!("({n}, 'c{n}@example.test', {}, 'u{n}', 'SKU-é{near}', {v})", day(n))
        }
        "orders" => {
            let sku = reference(format!("'{}-é{near}'", if n % 2 == 0 { "sku" } else { "SKU" }));
            format!("({n}, {parent}, {sku}, {}, {near}.5, {v})", reference(day(near)))
        }
        "products" => format!("('sku-é{n}', {n}, {n}.5, 'u{near}', {v})"),
        "items" => format!("({near}, {}, {parent}, {n}, {v})", n % 3),
        _ => format!("({n}, {parent}, {v})"),
    }
}

/// Creates a database with `rows` rows in each table, and selects it.
pub(crate) async fn create(pair: &mut Pair, rows: i64) -> Result<()> {
    let create = format!("CREATE DATABASE of_{rows} CHARSET utf8mb4 COLLATE utf8mb4_general_ci");
    pair.both(&[&create, &format!("USE of_{rows}")]).await?;
    for (name, definition, ..) in TABLES {
        let values: Vec<String> = (1..=rows).map(|n| row(name, n)).collect();
        pair.both(&[
            &format!("CREATE TABLE {name} ({definition}"),
            &format!("INSERT INTO {name} VALUES {}", values.join(",")),
            &format!("ANALYZE TABLE {name}"),
        ])
        .await?;
    }
    pair.both(&FUNCTIONS).await
}

/// A generated statement.
pub(crate) struct Case {
    pub(crate) sql: String,
    /// The name of its form.
    pub(crate) form: &'static str,
    /// The table that it changes.
    pub(crate) changes: Option<&'static str>,
    /// Whether it takes row locks.
    pub(crate) locks: bool,
}

/// The parts that statements are built from. The driving table is `a`, and its partner is `b`.
struct Parts {
    a: &'static str,
    b: &'static str,
    /// The column of `a` that numbers its rows, and the joined columns.
    at: &'static str,
    x: &'static str,
    y: &'static str,
    /// A condition that selects a few rows of `a`.
    few: String,
    /// A condition and an order that start at the same rows, with a LIMIT.
    from: String,
    first: String,
    /// A condition on `b.v`, which no index serves.
    some: String,
    /// `JOIN` or `LEFT JOIN`.
    join: &'static str,
    /// A join of a third table `c`, or nothing.
    third: String,
    n: i64,
}

fn partner(random: &mut Random, of: usize) -> (&'static str, usize, &'static str) {
    let both = JOINS.iter().flat_map(|[one, other]| [(*one, *other), (*other, *one)]);
    let all: Vec<_> = both.filter(|(own, _)| own.0 == of).collect();
    let (own, other) = *random.pick(&all);
    (own.1, other.0, other.1)
}

impl Parts {
    fn new(random: &mut Random, n: i64) -> Self {
        let table = *random.pick(&[0, 1, 1, 2, 3, 4]);
        let ((a, _, at, key), (x, other, y)) = (TABLES[table], partner(random, table));
        let few = [
            format!("{at} = {n}"),
            format!("{at} IN ({n}, {}, {})", n + 1, n + 3),
            format!("{at} BETWEEN {n} AND {}", n + 6),
        ];
        let (sign, direction) = *random.pick(&[(">=", ""), ("<=", " DESC")]);
        let order: Vec<String> =
            key.iter().map(|column| format!("a.{column}{direction}")).collect();
        let (z, last, w) = partner(random, other);
        let third = format!(
            " {} {} c ON c.{w} = b.{z}",
            random.pick(&["JOIN", "LEFT JOIN"]),
            TABLES[last].0
        );
        Self {
            a,
            b: TABLES[other].0,
            at,
            x,
            y,
            few: format!("a.{}", random.pick(&few)),
            from: format!("a.{at} {sign} {n}{}", random.pick(&["", " AND a.v < 4"])),
            first: format!("ORDER BY {} LIMIT {}", order.join(", "), random.pick(&[1, 2, 5])),
            some: format!("b.v {}", random.pick(&["< 4", "<> 2", "IN (0, 1, 3)"])),
            join: *random.pick(&["JOIN", "LEFT JOIN"]),
            third: random.pick(&[String::new(), String::new(), third]).clone(),
            n,
        }
    }

    fn reads(&self) -> Vec<(&'static str, String)> {
        let Self { a, b, at, x, y, few, from, first, some, join, third, n } = self;
        let on = format!("{b} b ON b.{y} = a.{x}");
        let own = format!("SELECT a.{at}, a.v FROM {a} a");
        let partners = format!("SELECT b.{y} FROM {b} b WHERE");
        let rank = format!("SELECT {at}, v, RANK() OVER (PARTITION BY {at} ORDER BY v) r FROM {a}");
        vec![
            ("join", format!("SELECT a.{at}, b.v FROM {a} a {join} {on}{third} WHERE {few}")),
            (
                "filtered join",
                format!("SELECT a.{at}, b.v FROM {a} a {join} {on} AND {some} WHERE {few}"),
            ),
            ("first of a join", format!("{own} {join} {on}{third} WHERE {from} {first}")),
            (
                "page of a join",
                format!("{own} {join} {on} WHERE {from} AND {some} {first} OFFSET 3"),
            ),
            (
                "first with EXISTS",
                format!(
                    "{own} WHERE {from} AND EXISTS ({partners} b.{y} = a.{x} AND {some}) {first}"
                ),
            ),
            (
                "first with NOT EXISTS",
                format!(
                    "{own} WHERE {from} AND NOT EXISTS ({partners} b.{y} = a.{x} AND {some}) {first}"
                ),
            ),
            (
                "IN",
                format!(
                    "SELECT b.v FROM {b} b WHERE b.{y} IN (SELECT a.{x} FROM {a} a WHERE {few})"
                ),
            ),
            ("EXISTS", format!("{own} WHERE {few} AND EXISTS (SELECT 1 FROM {b} b WHERE {some})")),
            (
                "correlated subquery",
                format!(
                    "SELECT a.{at}, (SELECT SUM(b.v) FROM {b} b WHERE b.{y} = a.{x}) s FROM {a} a WHERE {few}"
                ),
            ),
            (
                "scalar subquery",
                format!(
                    "SELECT b.v FROM {b} b WHERE b.{y} = (SELECT a.{x} FROM {a} a WHERE {from} {first} OFFSET 0)"
                ),
            ),
            (
                "limited derived table",
                format!(
                    "SELECT d.k, b.v FROM (SELECT a.{x} AS k FROM {a} a WHERE {from} {first}) d {join} {b} b ON b.{y} = d.k"
                ),
            ),
            (
                "derived table",
                format!("SELECT a.{at}, b.v FROM (SELECT * FROM {a}) a {join} {on} WHERE {few}"),
            ),
            (
                "grouped derived table",
                format!(
                    "SELECT a.{at}, b.s FROM {a} a {join} (SELECT {y}, SUM(v) s FROM {b} GROUP BY {y}) b ON b.{y} = a.{x} WHERE {few}"
                ),
            ),
            (
                "window in a CTE",
                format!("WITH a AS ({rank}) SELECT * FROM a WHERE r = 1 AND {few}"),
            ),
            (
                "window over other keys",
                format!(
                    "SELECT * FROM (SELECT {at}, SUM(v) OVER (PARTITION BY v) s FROM {a} WHERE {at} BETWEEN {n} AND {n} + 20) a WHERE {few}"
                ),
            ),
            (
                "CTE read twice",
                format!(
                    "WITH t AS (SELECT {at}, v FROM {a} WHERE {at} BETWEEN {n} AND {n} + 20) SELECT a.{at}, COUNT(*) FROM t a JOIN t b ON a.v = b.v WHERE {few} GROUP BY a.{at}"
                ),
            ),
            ("function", format!("SELECT total_of({n}), total_of(NULL), stock('SKU-É{n}', {n})")),
            (
                "function of columns",
                format!("SELECT a.{at}, total_of(a.{at}) FROM {a} a WHERE {few}"),
            ),
            (
                "function in WHERE",
                format!(
                    "SELECT id FROM orders WHERE id BETWEEN {n} AND {n} + 6 AND stock(sku, customer) > 0"
                ),
            ),
            ("function that changes its parameter", format!("SELECT next_total({n})")),
            (
                "USING",
                format!(
                    "SELECT a.id, b.v FROM orders a {join} items b USING (customer) WHERE a.id = {n}"
                ),
            ),
        ]
    }

    fn locking_reads(&self) -> Vec<(&'static str, String)> {
        let Self { a, b, at, x, y, few, from, first, join, n, .. } = self;
        let (own, on) =
            (format!("SELECT a.{at}, a.v FROM {a} a"), format!("{b} b ON b.{y} = a.{x}"));
        vec![
            ("locked rows", format!("{own} WHERE {few} FOR UPDATE")),
            ("locked first rows", format!("{own} WHERE {from} {first} FOR UPDATE")),
            ("locked page", format!("{own} WHERE {from} {first} OFFSET 2 LOCK IN SHARE MODE")),
            ("first unlocked rows", format!("{own} WHERE {from} {first} FOR UPDATE SKIP LOCKED")),
            (
                "locked row by a global key",
                format!("SELECT id, v FROM customers WHERE email = 'c{n}@example.test' FOR UPDATE"),
            ),
            ("locked join", format!("{own} {join} {on} WHERE {few} FOR UPDATE")),
            (
                "locked first of a join",
                format!("{own} {join} {on} WHERE {from} {first} FOR UPDATE"),
            ),
        ]
    }

    /// Each with the table that it changes.
    fn writes(&self) -> Vec<(&'static str, String, &'static str)> {
        let Self { a, b, at, x, y, few, from, first, some, join, n, .. } = self;
        let (plain, on) =
            (format!("{from} {first}").replace("a.", ""), format!("{b} b ON b.{y} = a.{x}"));
        let new = format!(
            "(id, v) SELECT a.{at} * 2 - {n}, MAX(a.v) FROM {a} a WHERE {few} GROUP BY a.{at}"
        );
        let mail = format!("({n} + 100000, CONCAT('C', {n}, '@example.test'))");
        vec![
            ("UPDATE with LIMIT", format!("UPDATE {a} SET v = v + 10 WHERE {plain}"), *a),
            ("DELETE with LIMIT", format!("DELETE FROM {a} WHERE {plain}"), *a),
            ("UPDATE of a join", format!("UPDATE {a} a JOIN {on} SET b.v = 10 WHERE {few}"), *b),
            (
                "UPDATE from a join",
                format!("UPDATE {a} a {join} {on} SET a.v = 10 WHERE {few} AND {some}"),
                *a,
            ),
            ("DELETE of a join", format!("DELETE b FROM {a} a JOIN {on} WHERE {few}"), *b),
            (
                "UPDATE with IN",
                format!(
                    "UPDATE {b} b SET v = 10 WHERE b.{y} IN (SELECT a.{x} FROM {a} a WHERE {few})"
                ),
                *b,
            ),
            (
                "UPDATE with a scalar subquery",
                format!(
                    "UPDATE {b} b SET v = 10 WHERE b.{y} = (SELECT a.{x} FROM {a} a WHERE a.{at} = {n})"
                ),
                *b,
            ),
            (
                "UPDATE with a correlated subquery",
                format!(
                    "UPDATE {a} a SET v = (SELECT SUM(b.v) FROM {b} b WHERE b.{y} = a.{x}) WHERE {few}"
                ),
                *a,
            ),
            (
                "UPDATE of a queue",
                format!(
                    "UPDATE orders o JOIN (SELECT id FROM orders WHERE id >= {n} ORDER BY id LIMIT 3 FOR UPDATE SKIP LOCKED) d ON d.id = o.id SET o.v = 10"
                ),
                "orders",
            ),
            (
                "upsert from a query",
                format!(
                    "INSERT INTO orders {new} ON DUPLICATE KEY UPDATE orders.v = orders.v + 10"
                ),
                "orders",
            ),
            (
                "UPDATE with a function",
                format!("UPDATE notes SET v = total_of({n}) WHERE id = {n}"),
                "notes",
            ),
            ("REPLACE from a query", format!("REPLACE INTO notes {new}"), "notes"),
            (
                "upsert by a global key",
                format!(
                    "INSERT INTO customers (id, email) VALUES {mail} ON DUPLICATE KEY UPDATE v = 10"
                ),
                "customers",
            ),
            (
                "UPDATE by a global key",
                format!("UPDATE customers SET v = 10 WHERE email = 'c{n}@example.test'"),
                "customers",
            ),
            (
                "upsert by the primary key",
                format!(
                    "INSERT INTO customers (id, email) VALUES ({n}, 'p{n}') ON DUPLICATE KEY UPDATE v = 10"
                ),
                "customers",
            ),
            (
                "upsert of a new key",
                format!(
                    "INSERT INTO customers (id, email) VALUES ({}, 'n{n}') ON DUPLICATE KEY UPDATE v = 10",
                    n + 100_000
                ),
                "customers",
            ),
        ]
    }
}

/// Generates a statement on the rows near `n`.
pub(crate) fn case(random: &mut Random, n: i64) -> Case {
    let parts = Parts::new(random, n);
    let read = |locks| move |(form, sql)| Case { sql, form, changes: None, locks };
    let write = |(form, sql, table)| Case { sql, form, changes: Some(table), locks: true };
    let mut all: Vec<Case> = parts.reads().into_iter().map(read(false)).collect();
    all.extend(parts.locking_reads().into_iter().map(read(true)));
    all.extend(parts.writes().into_iter().map(write));
    all.swap_remove(random.below(all.len()))
}

/// Whether `limits.txt` exempts the case from an oracle.
pub(crate) fn is_exempt(oracle: &str, case: &Case) -> bool {
    include_str!("limits.txt").lines().filter(|line| !line.starts_with('#')).any(|line| {
        let fields: Vec<&str> = line.split(" | ").collect();
        matches!(fields[..], [of, form, text, _reason]
            if of == oracle && ["*", case.form].contains(&form) && case.sql.contains(text))
    })
}
