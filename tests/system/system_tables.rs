//! Tests that `information_schema` and DESCRIBE match a single server with the same tables.

use anyhow::{Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{Cluster, ClusterConfig, Server, sql};

const TABLES: [&str; 7] = [
    "CREATE DATABASE d",
    "USE d",
    "CREATE TABLE t (id INT NOT NULL PRIMARY KEY, mail VARCHAR(40) UNIQUE, a INT, b INT, UNIQUE KEY ab (a, b), KEY b (b)) \
     /*!999999 SHARD BY HASH (id) */",
    "CREATE TABLE u (id INT NOT NULL PRIMARY KEY, v INT) /*!999999 SHARD BY HASH (id) */",
    "CREATE TRIGGER filled BEFORE INSERT ON u FOR EACH ROW SET NEW.v = COALESCE(NEW.v, 7)",
    "CREATE TABLE country (code CHAR(2) NOT NULL PRIMARY KEY) /*!999999 BROADCAST */",
    "INSERT INTO country VALUES ('at'), ('ch'), ('de')",
];

const QUERIES: [&str; 21] = [
    "SELECT * FROM information_schema.applicable_roles",
    "SELECT role_name FROM information_schema.enabled_roles",
    "SELECT schema_name FROM information_schema.schemata WHERE schema_name LIKE '%shard%' OR schema_name = 'd'",
    "SELECT Table_name, table_rows FROM information_schema.tables WHERE table_schema = 'd' ORDER BY 1",
    "SELECT t.TABLE_NAME n, t.TABLE_ROWS FROM INFORMATION_SCHEMA.TABLES AS t WHERE t.TABLE_SCHEMA = DATABASE() ORDER BY n",
    "SELECT SUM(table_rows) FROM information_schema.tables WHERE table_schema = 'd'",
    "SELECT COUNT(*) FROM information_schema.tables WHERE table_schema LIKE '%shard%' OR table_name LIKE '%shard%'",
    "SELECT * FROM information_schema.table_constraints WHERE table_schema = 'd' ORDER BY table_name, constraint_name",
    "SELECT * FROM information_schema.key_column_usage WHERE table_schema = 'd' \
     ORDER BY table_name, constraint_name, ordinal_position",
    "SELECT k.column_name FROM information_schema.table_constraints c JOIN information_schema.key_column_usage k \
     USING (constraint_schema, constraint_name, table_name) WHERE table_name = 't' AND constraint_type = 'UNIQUE' \
     ORDER BY constraint_name, ordinal_position",
    "SELECT index_name, seq_in_index, column_name, non_unique FROM information_schema.statistics \
     WHERE table_schema = 'd' ORDER BY table_name, index_name, seq_in_index",
    "SELECT column_name, column_key, column_type FROM information_schema.columns WHERE table_schema = 'd' \
     ORDER BY table_name, ordinal_position",
    "SELECT information_schema.columns.column_key FROM information_schema.columns WHERE table_name = 't' ORDER BY 1",
    "SELECT t.table_name, COUNT(c.column_name) FROM information_schema.tables t LEFT JOIN information_schema.columns c \
     ON c.table_schema = t.table_schema AND c.table_name = t.table_name WHERE t.table_schema = 'd' GROUP BY 1 ORDER BY 1",
    "SELECT trigger_name, action_statement FROM information_schema.triggers WHERE trigger_schema = 'd'",
    "SELECT code, (SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = 'd') FROM country ORDER BY 1",
    "DESCRIBE t",
    "DESC d.t mail",
    "SHOW COLUMNS FROM t LIKE 'm%'",
    "SHOW FULL FIELDS IN t FROM d",
    "SHOW TABLES",
];

/// Returns the column names, followed by the rows.
async fn answer(client: &mut Conn, query: &str) -> Result<Vec<Vec<String>>> {
    let answer = client.query_iter(query).await?;
    let names = answer.columns_ref().iter().map(|column| column.name_str().into_owned()).collect();
    drop(answer);
    let mut told = vec![names];
    told.extend(sql::rows(client, query).await?);
    Ok(told)
}

#[tokio::test(flavor = "multi_thread")]
async fn definitions_and_figures_are_those_of_one_server() -> Result<()> {
    let alone = Server::start().await?;
    let cluster = Cluster::start(ClusterConfig { meta: 1, ..Default::default() }).await?;
    let (mut one, mut all) = (alone.connect().await?, cluster.connect(0).await?);
    let ids: Vec<String> = (1..=300).map(|id| format!("({id}, 'm{id}', {id}, 1)")).collect();
    let rows = format!("INSERT INTO t VALUES {}", ids.join(", "));
    for client in [&mut one, &mut all] {
        sql::run(client, &TABLES).await?;
        sql::run(client, &[&rows]).await?;
        client.query_drop("ANALYZE TABLE t, u, country").await?;
    }
    for query in QUERIES {
        let (expected, found) = (answer(&mut one, query).await?, answer(&mut all, query).await?);
        ensure!(found == expected, "{query}\none server: {expected:?}\nShardline: {found:?}");
    }
    // As prepared statements too, with values.
    let query = "SELECT table_rows FROM information_schema.tables WHERE table_schema = ? AND table_name = ?";
    let rows: Option<u64> = all.exec_first(query, ("d", "t")).await?;
    ensure!(rows == Some(300), "{rows:?}");
    Ok(())
}
