//! Tests from a dump's bytes to the advice.

use super::*;
use flate2::{Compression, write::GzEncoder};
use proptest::prelude::*;
use std::io::{Read, Write};

const SHOP: &str = include_str!("../testdata/shop.sql");
const SLOW_LOG: &str = include_str!("../testdata/slow.log");

fn advice_with(mut dump: &[u8], workload: &Workload) -> Result<Advice, AdviseError> {
    let advice = advise(&read_dump(&mut dump, None, u64::MAX)?, workload, Options::default())?;
    let parsed = shardline_config::parse(&advice.yaml, |_| None);
    assert!(parsed.is_ok(), "{parsed:?}\n{}", advice.yaml);
    Ok(advice)
}

fn advice(dump: impl AsRef<[u8]>) -> Advice {
    advice_with(dump.as_ref(), &Workload::default()).unwrap()
}

/// Returns the tables that have a rule, as `table(key)`, `table(key)~colocated` or `table*`.
fn rules(advice: &Advice) -> String {
    let rule = |it: &TableAdvice| match (&it.shard_key, &it.colocate) {
        (Some(key), Some(other)) => format!("{}({key})~{other}", it.table),
        (Some(key), None) => format!("{}({key})", it.table),
        (None, _) => format!("{}*", it.table),
    };
    let ruled = advice.tables.iter().filter(|it| it.placement != Placement::Single);
    ruled.map(rule).collect::<Vec<_>>().join(" ")
}

fn findings(advice: &Advice) -> Vec<String> {
    let listed = advice.findings.iter().filter(|it| it.impact != Impact::Note);
    let line = |it: &Finding| format!("{:?} {} {} {}", it.kind, it.table, it.object, it.detail);
    listed.map(|it| line(it).split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

fn rows(table: &str, count: usize) -> String {
    format!("INSERT INTO {table} VALUES {};\n", vec!["(1,'x')"; count].join(","))
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn a_schema_alone_gives_keys_groups_and_findings() {
    let advice = advice(SHOP);
    assert_eq!(rules(&advice), "country* customer(id) order_line(order_id)~orders orders(id)");
    let expected = [
        "Engine shop.audit MYISAM",
        "FullText shop.orders words (note)",
        "ForeignKey shop.orders placed_by (customer_id) shop.customer",
        "GlobalIndex shop.customer email (email) id",
        "Trigger shop.orders audited shop.audit",
    ];
    assert_eq!(findings(&advice), expected);
    let country = advice.tables.iter().find(|it| it.table == "country").unwrap();
    assert_eq!(country.rows, Some(2));
}

#[test]
fn the_workload_decides_the_key_and_its_values_are_not_shown() {
    let mut workload = Workload::default();
    read_slow_log(&mut SLOW_LOG.as_bytes(), &mut workload, u64::MAX).unwrap();
    let advice = advice_with(SHOP.as_bytes(), &workload).unwrap();
    assert_eq!(advice.statements, 4);
    assert!(rules(&advice).contains("orders(customer_id)~customer"), "{}", rules(&advice));
    let statements = findings(&advice).into_iter().filter(|it| it.contains("SELECT"));
    let scatter = "Scatter shop.orders SELECT COUNT (*) FROM orders WHERE note = ? OR \
                   customer_id = ? 25.0%";
    assert_eq!(statements.collect::<Vec<_>>(), [scatter]);
}

#[test]
fn statements_are_classified_by_the_shards_that_they_need() {
    let cases = [
        ("SELECT * FROM `orders` WHERE `id` IN (...) AND `status` = ?", None),
        ("SELECT * FROM orders o, order_line l WHERE (l.order_id = o.id AND 5 = o.id)", None),
        ("SELECT * FROM customer JOIN country k ON k.code = country WHERE email = 'a'", None),
        ("UPDATE customer SET id = 1 WHERE created_at < NOW()", Some(FindingKind::Scatter)),
        ("DELETE FROM orders WHERE id NOT IN (1, 2)", Some(FindingKind::Scatter)),
        ("SELECT * FROM orders, audit WHERE id = 1 AND what = note", Some(FindingKind::Join)),
        ("INSERT INTO orders (id) VALUES (1), (2) ON DUPLICATE KEY UPDATE id = 3", None),
        ("SELECT * FROM orders WHERE id = 1 AND note = 'cut sho", None),
    ];
    for (statement, expected) in cases {
        let mut workload = Workload::default();
        workload.add("shop", statement.as_bytes(), 1);
        let advice = advice_with(SHOP.as_bytes(), &workload).unwrap();
        let mut kinds = advice.findings.iter().map(|it| it.kind);
        let found = kinds.find(|kind| matches!(kind, FindingKind::Scatter | FindingKind::Join));
        assert_eq!((advice.statements, found), (1, expected), "{statement}");
    }
}

#[test]
fn a_dump_reads_alike_however_it_was_saved() {
    let utf16 = format!("\u{feff}{SHOP}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let (first, second) = SHOP.as_bytes().split_at(700);
    let forms: [Vec<u8>; 8] = [
        SHOP.replace('\n', "\r\n").into(),
        SHOP.replace('\n', "\r").into(),
        format!("\u{feff}{SHOP}").into(),
        format!("mysqldump: [Warning] it's insecure\n{SHOP}").into(),
        SHOP.replace('`', "\"").replace("\"root\"@\"localhost\"", "root").into(),
        utf16,
        gzip(format!("\u{feff}{SHOP}").as_bytes()),
        [gzip(first), gzip(second)].concat(),
    ];
    for (index, form) in forms.iter().enumerate() {
        assert_eq!(advice(form), advice(SHOP), "form {index}");
    }
}

#[test]
fn one_statement_can_be_larger_than_any_buffer() {
    let row = "(1,'a\\'),(;'),".repeat(100_000);
    let start = "CREATE TABLE t (id INT PRIMARY KEY, a TEXT); INSERT INTO t (id, a) VALUES ";
    let mut input: Box<dyn Read> = Box::new(start.as_bytes());
    for _ in 0..4 {
        input = Box::new(input.chain(row.as_bytes()));
    }
    let schema = read_dump(&mut input.chain(&b"(2,'')"[..]), Some("d"), u64::MAX).unwrap();
    let advice = advise(&schema, &Workload::default(), Options::default()).unwrap();
    assert_eq!((advice.tables[0].rows, advice.tables[0].reason), (Some(400_001), Reason::Large));
}

#[test]
fn sizes_decide_and_names_link_tables_without_foreign_keys() {
    let schema = "CREATE TABLE wp_posts (ID BIGINT PRIMARY KEY, title TEXT);
        CREATE TABLE wp_meta (meta_id BIGINT PRIMARY KEY, post_id BIGINT NOT NULL, KEY (post_id));
        CREATE TABLE wp_options (id INT PRIMARY KEY, changed DATETIME);";
    let dump = [schema, &rows("wp_posts", 1_000), &rows("wp_meta", 3_000), &rows("wp_options", 9)];
    assert_eq!(rules(&advice(dump.concat())), "wp_meta(post_id)~wp_posts wp_posts(ID)");
    let schema = read_dump(&mut dump.concat().as_bytes(), None, u64::MAX).unwrap();
    let options = Options { rows_min: Some(2_000), ..Options::default() };
    let advice = advise(&schema, &Workload::default(), options).unwrap();
    assert_eq!(rules(&advice), "wp_meta(meta_id)");
}

#[test]
fn a_tenant_key_wins_although_it_has_few_values() {
    let child = |name: &str| {
        format!(
            "CREATE TABLE {name} (w SMALLINT, id INT, PRIMARY KEY (w, id),
               FOREIGN KEY (w) REFERENCES warehouse (id)); {}",
            rows(name, 2_000)
        )
    };
    let parent = format!("CREATE TABLE warehouse (id SMALLINT KEY); {}", rows("warehouse", 4));
    let advice = advice([child("a"), child("b"), child("c"), parent].concat());
    assert_eq!(rules(&advice), "a(w)~warehouse b(w)~warehouse c(w)~warehouse warehouse(id)");
    assert!(advice.findings.iter().any(|it| it.kind == FindingKind::FewValues));
}

#[test]
fn keys_that_are_added_later_count_and_collations_must_agree() {
    let dump = |collation: &str| {
        format!(
            "create table a (id varchar(64), at datetime, old int) collate utf8mb3_bin;
             create table b (id varchar(64) not null, a_ varchar(64) {collation} not null,
               at datetime) default charset=utf8mb3 collate=utf8mb3_bin;
             alter table a add primary key (id), drop column old;
             create unique index u on a (at, id(8));
             alter table b add constraint f foreign key (a_) references a (id);"
        )
    };
    assert_eq!(rules(&advice(dump(""))), "a(id) b(a_)~a");
    assert_eq!(findings(&advice(dump(""))), ["GlobalIndex a u (at, id) id"]);
    assert!(!rules(&advice(dump("collate latin1_swedish_ci"))).contains('~'));
}

#[test]
fn what_cannot_be_sharded_stays_single() {
    let dump = [
        "CREATE TABLE v (id INT PRIMARY KEY, y YEAR(2)) WITH SYSTEM VERSIONING;",
        "CREATE TABLE f (x FLOAT, t TEXT, j JSON);",
        "CREATE TABLE `a*` (id INT PRIMARY KEY);",
        &rows("v", 1_000),
        &rows("f", 1_000),
        &rows("`a*`", 1_000),
    ];
    let advice = advice(dump.concat());
    assert!(advice.tables.iter().all(|it| it.reason == Reason::Blocked), "{:?}", advice.tables);
    assert_eq!(
        findings(&advice),
        ["SystemVersioning v", "NoKey a*", "NoKey f", "Column v y YEAR(2)"]
    );
}

#[test]
fn names_stay_text_in_the_yaml() {
    let table = "null\n  x: {\"${HOME}\"} # 表";
    let dump = format!("USE `no: `; CREATE TABLE `{table}` (`a)``b` INT PRIMARY KEY, at DATE);");
    let file = shardline_config::parse(&advice(dump).yaml, |_| None).unwrap();
    let rule = shardline_config::clause::render(&file.databases["no: "].value.tables[table].value);
    assert_eq!(rule.as_deref(), Ok("SHARD BY HASH (`a)``b`)"));
}

#[test]
fn bad_input_is_named() {
    let compressed = gzip(SHOP.as_bytes());
    let cases: [(&[u8], &str); 9] = [
        (b"", "defines no table"),
        (b"id,name\n1,x\n", "defines no table"),
        (b"\x00\x01\x02", "a binary file"),
        (b"\x28\xb5\x2f\xfd", "zstd -dc"),
        (b"--\n-- PostgreSQL database dump\n", "a PostgreSQL dump"),
        (b"\n\nCREATE TABLE t (a INT,\n", "line 3: the input ends inside a statement"),
        (b"CREATE TABLE t (a INT);\nCREATE TABLE u (a);", "line 2: cannot read the statement"),
        (b"CREATE TABLE caf\xe9 (a INT);", "not in UTF-8"),
        (&compressed[..compressed.len() / 2], "cannot read it"),
    ];
    for (dump, expected) in cases {
        let error = advice_with(dump, &Workload::default()).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    let error = |database, limit| read_dump(&mut &compressed[..], database, limit).unwrap_err();
    assert!(error(None, 100).to_string().contains("exceeds 100 bytes"));
    let other = read_dump(&mut &b"USE a; CREATE TABLE t (i INT)"[..], Some("b"), u64::MAX);
    assert!(other.unwrap_err().to_string().ends_with("only in: a"));
    let log = read_slow_log(&mut SHOP.as_bytes(), &mut Workload::default(), u64::MAX);
    assert!(matches!(log, Err(AdviseError::NoLogEntries)));
}

proptest! {
    #[test]
    fn a_damaged_dump_gives_valid_advice_or_an_error(
        edits in prop::collection::vec((0..SHOP.len(), 0..SHOP.len(), 0..30usize), 1..6),
    ) {
        let (mut dump, mut workload) = (SHOP.as_bytes().to_vec(), Workload::default());
        for (from, to, length) in edits {
            let piece = &SHOP.as_bytes()[from..SHOP.len().min(from + length)];
            dump.splice(to..to, piece.iter().copied());
            workload.add("shop", &[b"SELECT 1 FROM orders WHERE ", piece].concat(), 1);
        }
        if let Ok(advice) = advice_with(&dump, &workload) {
            prop_assert!(!advice.tables.is_empty());
        }
    }
}
