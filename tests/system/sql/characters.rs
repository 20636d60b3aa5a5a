//! Tests multibyte character sets whose characters contain quote or backslash bytes: a single
//! server and a cluster must store and return the same bytes.

use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, Row, Value, prelude::Queryable};
use shardline_router::lexer::multibyte::AsciiUnsafeCharset;
use shardline_tests::{Database, sql};

/// 誠 and 中 in GBK; the second byte of the first is a backslash.
const HONEST: &[u8] = b"\xd5\x5c";
const MIDDLE: &[u8] = b"\xd6\xd0";

/// Every accepted character is decoded as the servers decode it.
#[tokio::test(flavor = "multi_thread")]
async fn characters_are_those_of_the_servers() -> Result<()> {
    let database = Database::create(&[]).await?;
    let mut server = database.connect_shard(0).await?;
    for (wide, count_min) in [(AsciiUnsafeCharset::Gbk, 21_000), (AsciiUnsafeCharset::Cp932, 9_000)]
    {
        let mut known = 0;
        for lead in 0x80..=0xFF_u8 {
            let trails = 0x30..=0xFF_u8;
            let fields = trails.clone().map(|trail| {
                format!(
                    "CONVERT(CONVERT(x'{lead:02X}{trail:02X}' USING {}) USING utf8mb4)",
                    wide.name()
                )
            });
            let sql = format!("SELECT {}", fields.collect::<Vec<_>>().join(","));
            let row: Row = server.query_first(sql).await?.context("a row")?;
            for (trail, value) in trails.zip(row.unwrap()) {
                let bytes = [lead, trail];
                let Ok(ours) = wide.utf8(&bytes) else { continue };
                let Value::Bytes(theirs) = value else { continue };
                ensure!(ours.as_bytes() == theirs, "{wide:?} {lead:02X}{trail:02X}: {ours}");
                known += 1;
            }
        }
        ensure!(known > count_min, "{wide:?}: {known} characters");
    }
    Ok(())
}

/// Encodes text as GBK, replacing `H` and `M` with `HONEST` and `MIDDLE`.
fn in_gbk(text: &str) -> Vec<u8> {
    let character = |byte: u8| match byte {
        b'~' => HONEST.to_vec(),
        b'^' => MIDDLE.to_vec(),
        byte => vec![byte],
    };
    text.bytes().flat_map(character).collect()
}

async fn answers(client: &mut Conn, sharding: &str) -> Result<Vec<Vec<Value>>> {
    let create = format!(
        "CREATE TABLE z (id INT PRIMARY KEY, a VARCHAR(20) CHARACTER SET utf8mb4, \
         b VARCHAR(20) CHARACTER SET gbk, c VARBINARY(20)) {sharding}"
    );
    sql::run(client, &[&create, "SET NAMES gbk"]).await?;
    let insert = "INSERT INTO z VALUES (1, '~', '^~', _binary'~'), (2, '^', '~\\'', '~'), (3, 'x~', '^', '')";
    client.query_drop(in_gbk(insert)).await?;
    let mut rows = Vec::new();
    for text in [
        "SELECT *, HEX(a), HEX(b), HEX(c), '~' FROM z ORDER BY id",
        "SELECT id FROM z WHERE a = '~'",
        "SELECT GROUP_CONCAT(a ORDER BY id SEPARATOR '^'), MAX(b) FROM z",
        "SELECT a FROM z WHERE b LIKE '%~%' ORDER BY a DESC",
    ] {
        let found: Vec<Row> = client.query(in_gbk(text)).await.with_context(|| text.to_owned())?;
        rows.extend(found.into_iter().map(Row::unwrap));
    }
    for value in [HONEST, MIDDLE] {
        let found: Vec<Row> =
            client.exec("SELECT id, a, ? FROM z WHERE a = ?", (value, value)).await?;
        rows.extend(found.into_iter().map(Row::unwrap));
    }
    client.exec_drop("UPDATE z SET b = ? WHERE id = 3", (HONEST,)).await?;
    let found: Vec<Row> = client.query("SELECT HEX(b) FROM z WHERE id = 3").await?;
    rows.extend(found.into_iter().map(Row::unwrap));
    // What is no character is refused by either.
    let wrong = client.query_drop(&b"SELECT a FROM z WHERE a = '\xff'"[..]).await;
    ensure!(sharding.is_empty() || wrong.is_err(), "{wrong:?}");
    sql::run(client, &["SET NAMES utf8mb4"]).await?;
    let found: Vec<Row> = client.query("SELECT a FROM z WHERE a = '誠'").await?;
    rows.extend(found.into_iter().map(Row::unwrap));
    Ok(rows)
}

#[tokio::test(flavor = "multi_thread")]
async fn gbk_is_what_it_is_on_one_server() -> Result<()> {
    let database = Database::create(&[]).await?;
    let one = answers(&mut database.connect_shard(0).await?, "").await?;
    sql::run(&mut database.connect_shard(0).await?, &["DROP TABLE z"]).await?;
    let all = answers(&mut database.connect(0).await?, "SHARD BY HASH (id)").await?;
    ensure!(one == all, "{one:?}\n{all:?}");
    ensure!(one.len() > 8, "{one:?}");
    Ok(())
}
