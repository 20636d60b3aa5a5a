//! Values of every type go through the triggers, procedures and writes that the proxy runs itself.

use super::hostile::columns::{self, Column};
use anyhow::{Result, ensure};
use mysql_async::Conn;
use shardline_tests::{
    UpCluster,
    random::{self, Random},
    server::is_mysql,
    sql,
};

/// Types whose values differ as numbers, strings and JSON.
const TYPES: &str = r#"
    float | FLOAT | 1234567.5 | 0.1 | -1e-60 | 0
    scaled | DOUBLE(10,2) | 0.1 | 3
    legacy | VARCHAR(4) CHARACTER SET cp932 | x'ed40' | x'8790'
    latin | VARCHAR(4) CHARACTER SET latin1 | x'e981'
    enum | ENUM('low','high','1') | 'HIGH' | 3 | 'invalid'
    empty member | ENUM('low','') | '' | 'invalid'
    set | SET('a','b','c') | 'c,a' | 2
    bit | BIT(16) | b'1' | 12594
    zerofill | INT(5) ZEROFILL | 7 | 0x10
    date | DATE | '2020-01-02'
    json | JSON | JSON_OBJECT('a', 1.10) | '"text"'
"#;

/// Returns the rows that each way of copying a value stores. `converts` also assigns it to columns
/// of other types.
async fn copies(
    side: &mut Conn,
    placement: &str,
    column: &Column,
    converts: bool,
) -> Result<Vec<String>> {
    let ends = [" DEFAULT", " NULL", " COMPRESSED"].map(|word| column.definition.find(word));
    let kind =
        &column.definition[..ends.into_iter().flatten().min().unwrap_or(column.definition.len())];
    // MySQL needs a variable's character set before its collation.
    let kind = match kind.split_once(" COLLATE ").filter(|_| !kind.contains(" CHAR")) {
        Some((head, name)) => {
            format!("{head} CHARSET {} COLLATE {name}", name.split('_').next().unwrap_or(name))
        }
        None => kind.to_owned(),
    };
    let kind = kind.as_str();
    let uses = |v: &str| match kind {
        _ if !converts => format!("{v}, NULL, NULL, NULL, NULL, NULL"),
        "JSON" => format!("{v}, {v}, NULL, NULL, JSON_ARRAY({v}), {v}"),
        _ => format!("{v}, {v}, {v}, {v} + 0, CONCAT({v}), {v}"),
    };
    let rows = column.values.iter().enumerate().map(|(id, value)| format!("({id}, {value})"));
    let columns = format!(
        "id INT PRIMARY KEY, v {kind} NULL, printed BLOB, number DOUBLE, sum DOUBLE, joined BLOB, short VARBINARY(40)"
    );
    let script = [
        "DROP TABLE IF EXISTS source, target".to_owned(),
        "DROP PROCEDURE IF EXISTS copy_rows".to_owned(),
        format!(
            "CREATE TABLE source (id INT PRIMARY KEY, v {kind} NULL, assigned {kind} NULL) {placement}"
        ),
        format!("CREATE TABLE target ({columns}) {placement}"),
        "CREATE TRIGGER by_row BEFORE INSERT ON target FOR EACH ROW DELETE FROM other".to_owned(),
        format!(
            "CREATE TRIGGER added BEFORE INSERT ON source FOR EACH ROW BEGIN \
             INSERT INTO target VALUES (NEW.id + 100, {}); SET NEW.assigned = NEW.v; END",
            uses("NEW.v")
        ),
        format!(
            "CREATE TRIGGER removed AFTER DELETE ON source FOR EACH ROW INSERT INTO target VALUES (OLD.id + 200, {})",
            uses("OLD.v")
        ),
        format!(
            "CREATE PROCEDURE copy_rows() BEGIN DECLARE i INT; DECLARE x, y {kind}; \
             DECLARE c CURSOR FOR SELECT id, v FROM source; DECLARE EXIT HANDLER FOR NOT FOUND BEGIN END; \
             OPEN c; LOOP FETCH c INTO i, x; SET y = x; INSERT INTO target VALUES (i + 300, {}); END LOOP; END",
            uses("y")
        ),
        format!("INSERT INTO source (id, v) VALUES {}", Vec::from_iter(rows).join(",")),
        format!("INSERT INTO target SELECT id + 400, {} FROM source", uses("assigned")),
        "CALL copy_rows()".to_owned(),
        "DELETE FROM source".to_owned(),
    ];
    sql::run(side, &script).await?;

    let is_numeric = ["FLOAT", "DOUBLE", "ENUM", "SET"].iter().any(|it| kind.starts_with(it));
    let stored = if is_numeric {
        "CONCAT(v * 1e0, ' ', ATAN2(v, -1) < 0)"
    } else {
        "MD5(CAST(v AS BINARY))"
    };
    let read = format!(
        "SELECT id, {stored}, HEX(printed), number, sum, HEX(joined), HEX(short) FROM target ORDER BY id"
    );
    Ok(sql::rows(side, &read).await?.iter().map(|row| row.join(" ")).collect())
}

async fn compare(is_hostile: bool) -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let (mut proxy, mut plain) = (cluster.connect().await?, cluster.connect_shard("s1").await?);
    for (side, name) in [(&mut proxy, "d"), (&mut plain, "plain")] {
        let setup = [
            "SET NAMES utf8mb4, sql_mode = 'ALLOW_INVALID_DATES'",
            &format!("CREATE DATABASE {name} COLLATE utf8mb4_general_ci"),
            &format!("USE {name}"),
            "CREATE TABLE other (id INT PRIMARY KEY)",
        ];
        sql::run(side, &setup).await?;
    }
    let mut all = columns::parse(TYPES);
    if is_hostile {
        let mut random = Random::new(random::number("SHARDLINE_SEED", 1));
        all = columns::types(&mut random, !is_mysql());
        all.extend(columns::texts(&mut plain, &mut random).await?);
    }

    let mut differences = Vec::new();
    for column in &all {
        let expected = copies(&mut plain, "", column, !is_hostile).await?;
        match copies(&mut proxy, "SHARD BY HASH (id)", column, !is_hostile).await {
            Ok(found) if found.len() == expected.len() => {
                let rows =
                    found.iter().zip(&expected).filter(|(found, expected)| found != expected);
                differences.extend(
                    rows.map(|(found, expected)| {
                        format!("{}: {found}, not {expected}", column.name)
                    }),
                );
            }
            other => differences.push(format!("{}: {other:?}", column.name)),
        }
    }
    ensure!(differences.is_empty(), "{}", differences.join("\n"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn programs_convert_values_as_one_server_does() -> Result<()> {
    compare(false).await
}

mod slow {
    #[tokio::test(flavor = "multi_thread")]
    async fn programs_keep_the_bytes_of_every_type() -> anyhow::Result<()> {
        super::compare(true).await
    }
}
