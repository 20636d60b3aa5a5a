//! Tests rarely used prepared statement features: cursors and bulk execution. The same packets go
//! to a single server and a cluster, and the responses must match.

use anyhow::{Context, Result, ensure};
use bytes::{Bytes, BytesMut};
use mysql_async::{Row, Value, prelude::Queryable};
use shardline_tests::{Cluster, ClusterConfig, Server, server, sql};
use shardline_wire::{
    Capabilities, OkPacket, Status,
    client::{self, Address, Backend, ConnectOptions},
    column::{self, ColumnDefinition},
    command::{Command, code},
    response::{EOF, ERR, ErrPacket, decode_rows_end},
    statement::{CURSOR_READ_ONLY, PrepareOk, encode_execute},
};

const TABLE: [&str; 3] = [
    "CREATE DATABASE p",
    "CREATE TABLE p.t (id INT NOT NULL PRIMARY KEY AUTO_INCREMENT, v VARCHAR(20) DEFAULT 'd') \
     /*!999999 SHARD BY HASH (id) */",
    "CREATE TABLE p.log (id INT NOT NULL PRIMARY KEY, v INT)",
];

/// A raw MySQL protocol client.
struct Peer {
    backend: Backend,
}

impl Peer {
    async fn connect(options: ConnectOptions, without: Capabilities) -> Result<Self> {
        let wanted = Capabilities::CLIENT.union(Capabilities::BULK_OPERATIONS).difference(without);
        let database = Some("p".to_owned());
        let options = ConnectOptions { capabilities: wanted, database, ..options };
        Ok(Self { backend: client::connect(&options).await? })
    }

    async fn send(&mut self, payload: &[u8]) -> Result<()> {
        let connection = &mut self.backend.connection;
        connection.set_sequence(0);
        connection.queue_packet(payload);
        Ok(connection.flush().await?)
    }

    async fn read(&mut self) -> Result<Bytes> {
        Ok(self.backend.connection.read_packet().await?)
    }

    async fn prepare(&mut self, sql: &str) -> Result<u32> {
        let mut payload = BytesMut::new();
        Command::StmtPrepare(sql.as_bytes()).encode(&mut payload);
        self.send(&payload).await?;
        let ok = PrepareOk::decode(&self.read().await?)?;
        for definitions in [ok.parameters, ok.columns] {
            let ends = definitions > 0 && !self.backend.capabilities.deprecate_eof();
            for _ in 0..definitions + u16::from(ends) {
                self.read().await?;
            }
        }
        Ok(ok.statement_id)
    }

    /// Reads packets up to EOF. Returns its `CURSOR_EXISTS` and `LAST_ROW_SENT` flags.
    async fn until_end(&mut self, packets: &mut Vec<Bytes>) -> Result<(bool, bool)> {
        loop {
            let packet = self.read().await?;
            match packet.first() {
                Some(&EOF) => {
                    let status = decode_rows_end(&packet, self.backend.capabilities)?.status;
                    let has = |flag| status.contains(flag);
                    return Ok((has(Status::CURSOR_EXISTS), has(Status::LAST_ROW_SENT)));
                }
                Some(&ERR) => return Err(ErrPacket::decode(&packet)?.into()),
                _ => packets.push(packet),
            }
        }
    }

    /// Fetches a cursor's rows in batches, running another statement between fetches.
    async fn through_cursor(&mut self, query: &str, portion: u32) -> Result<Vec<String>> {
        let id = self.prepare(query).await?;
        let mut execute = BytesMut::new();
        encode_execute(id, CURSOR_READ_ONLY, &[], &[], &mut execute)?;
        self.send(&execute).await?;
        let mut packets = vec![self.read().await?];
        let columns = column::decode_count(&packets[0])?;
        for _ in 0..columns {
            packets.push(self.read().await?);
        }
        let mut said = vec![format!("{:?}", self.until_end(&mut packets).await?)];
        ensure!(packets.len() == columns + 1, "rows came without being asked for");
        loop {
            self.send(&[code::PING]).await?;
            OkPacket::decode(&self.read().await?, self.backend.capabilities)?;
            let mut fetch = BytesMut::new();
            Command::StmtFetch { statement_id: id, rows: portion }.encode(&mut fetch);
            self.send(&fetch).await?;
            let before = packets.len();
            let (exists, last) = self.until_end(&mut packets).await?;
            said.push(format!("{} {exists} {last}", packets.len() - before));
            if last {
                break;
            }
        }
        // A server reads the rows from a table that it has made for them, whose columns are in no index.
        let kept = packets.iter().enumerate().map(|(index, packet)| match index {
            index if (1..=columns).contains(&index) => {
                let column = ColumnDefinition::decode(packet)?;
                Ok(format!("{:?} {:?} {}", column.name, column.kind, column.length))
            }
            _ => Ok(format!("{packet:?}")),
        });
        said.extend(kept.collect::<Result<Vec<_>>>()?);
        self.send(&[&[code::STMT_FETCH][..], &id.to_le_bytes(), &[9, 0, 0, 0]].concat()).await?;
        let over = self.until_end(&mut Vec::new()).await.err().context("it goes on")?;
        said.push(over.downcast::<ErrPacket>()?.code.to_string());
        Ok(said)
    }

    /// Runs a MariaDB bulk execute with rows of parameters; returns the OK packet's counters.
    async fn bulk(&mut self, sql: &str, types: &[u8], rows: &[u8]) -> Result<(u64, u64)> {
        let id = self.prepare(sql).await?;
        let head = [&[code::STMT_BULK_EXECUTE][..], &id.to_le_bytes(), &[128, 0]].concat();
        self.send(&[&head, types, rows].concat()).await?;
        let packet = self.read().await?;
        if packet.first() == Some(&ERR) {
            return Err(ErrPacket::decode(&packet)?.into());
        }
        let ok = OkPacket::decode(&packet, self.backend.capabilities)?;
        Ok((ok.affected_rows, ok.last_insert_id))
    }
}

async fn both() -> Result<(Server, Cluster, [ConnectOptions; 2])> {
    let server = Server::start().await?;
    let config = ClusterConfig { shards: 3, meta: 1, proxies: 1, ..Default::default() };
    let cluster = Cluster::start(config).await?;
    sql::run(&mut server.connect().await?, &TABLE).await?;
    sql::run(&mut cluster.connect(0).await?, &TABLE).await?;
    let account = server::account();
    let mut one = ConnectOptions::new(Address::Unix(server.socket().clone()), account.user);
    one.password = account.password;
    let address = Address::Tcp("127.0.0.1".to_owned(), cluster.proxies[0].port());
    Ok((server, cluster, [one, ConnectOptions::new(address, "root")]))
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_are_fetched_in_portions() -> Result<()> {
    let (server, cluster, options) = both().await?;
    let rows: Vec<String> = (1..=5_000).map(|id| format!("({id}, REPEAT('x', 20))")).collect();
    let fill = format!("INSERT INTO p.t VALUES {}", rows.join(", "));
    sql::run(&mut server.connect().await?, &[&fill]).await?;
    sql::run(&mut cluster.connect(0).await?, &[&fill]).await?;
    for without in [Capabilities::NONE, Capabilities::DEPRECATE_EOF] {
        // The last one is more than is kept in memory.
        for (query, portion) in [
            ("SELECT id, v FROM t WHERE id = 7", 10),
            ("SELECT id, v FROM t WHERE id = 0", 10),
            ("SELECT COUNT(*), MAX(v) FROM t", 1_000),
            ("SELECT id, v FROM t ORDER BY id", 999),
        ] {
            let mut said = Vec::new();
            for options in &options {
                let mut peer = Peer::connect(options.clone(), without).await?;
                said.push(peer.through_cursor(query, portion).await.context(query)?);
            }
            ensure!(said[0] == said[1], "{query}: {:?} {:?}", said[0], said[1]);
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn many_rows_of_parameters_are_one_command() -> Result<()> {
    ensure!(!server::is_mysql(), "COM_STMT_BULK_EXECUTE is MariaDB's: skip this test on MySQL");
    let (server, cluster, options) = both().await?;
    // An INT, and a text: (1, 'a'), (2, NULL), (3, DEFAULT).
    let pairs = [3, 0, 253, 0];
    let rows =
        [&[0, 1, 0, 0, 0, 0, 1, b'a'][..], &[0, 2, 0, 0, 0, 1], &[0, 3, 0, 0, 0, 2]].concat();
    // 'x' where the id is 1, 'yy' where it is 3.
    let changes = [&[0, 1, b'x', 0, 1, 0, 0, 0][..], &[0, 2, b'y', b'y', 0, 3, 0, 0, 0]].concat();
    let mut said = Vec::new();
    for options in options {
        let mut peer = Peer::connect(options, Capabilities::NONE).await?;
        let mut all = vec![
            peer.bulk("INSERT INTO t (id, v) VALUES (?, ?)", &pairs, &rows).await?,
            peer.bulk("UPDATE t SET v = ? WHERE id = ?", &[253, 0, 3, 0], &changes).await?,
            peer.bulk("INSERT INTO log VALUES (?, 1)", &[3, 0], &[0, 1, 0, 0, 0, 0, 2, 0, 0, 0])
                .await?,
            peer.bulk("DELETE FROM t WHERE id = ?", &[3, 0], &[0, 2, 0, 0, 0, 0, 9, 0, 0, 0])
                .await?,
        ];
        let again = peer.bulk("INSERT INTO t (id, v) VALUES (?, ?)", &pairs, &rows).await;
        let twice = again.err().context("a key is there twice")?.downcast::<ErrPacket>()?;
        all.push((u64::from(twice.code), 0));
        let generated =
            peer.bulk("INSERT INTO t (v) VALUES (?)", &[253, 0], &[0, 1, b'g', 1]).await?;
        ensure!(generated.1 > 3, "{generated:?}");
        all.push((generated.0, 0));
        said.push(all);
    }
    ensure!(said[0] == said[1], "one server: {:?}, the cluster: {:?}", said[0], said[1]);
    let kept = "SELECT v FROM p.t ORDER BY id";
    let one = sql::rows(&mut server.connect().await?, kept).await?;
    let all = sql::rows(&mut cluster.connect(0).await?, kept).await?;
    ensure!(one == all && one.len() == 4, "one server: {one:?}, the cluster: {all:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_of_the_session_take_parameters() -> Result<()> {
    let (server, cluster, _) = both().await?;
    let mut said = Vec::new();
    for mut client in [server.connect().await?, cluster.connect(0).await?] {
        sql::run(&mut client, &["USE p", "INSERT INTO t (id) VALUES (1), (2), (3), (4)"]).await?;
        client.exec_drop("SET @a = ?, @b = ?, time_zone = ?", ("it's \\", 2.5, "+02:00")).await?;
        client.exec_drop("CREATE TABLE copy AS SELECT id FROM t WHERE id > ?", (1,)).await?;
        let mut rows = Vec::new();
        for (query, value) in [
            ("SELECT @a, @b + ?, @@time_zone, COUNT(*) FROM copy", "1"),
            (
                "SET STATEMENT max_statement_time = 60 FOR SELECT id FROM t WHERE id > ? ORDER BY 1",
                "2",
            ),
            ("SHOW COLUMNS FROM t WHERE Field = ?", "v"),
            ("SHOW STATUS WHERE Variable_name IN (?, 'Compression')", "Ssl_version"),
        ] {
            let found: Vec<Row> = client.exec(query, (value,)).await.context(query)?;
            ensure!(!found.is_empty(), "{query}");
            rows.extend(found.into_iter().map(Row::unwrap));
        }
        let status: Option<Row> =
            client.exec_first("SHOW TABLE STATUS WHERE Name = ?", ("t",)).await?;
        let made: Option<Value> = status.and_then(|row| row.get("Create_time"));
        ensure!(matches!(made, Some(Value::Date(2000.., ..))), "{made:?}");
        // The statement is brought to UTF-8 for its names, and its values stay what they were.
        sql::run(&mut client, &["SET NAMES latin1", "CREATE VIEW `é` AS SELECT id FROM t"]).await?;
        let found: Vec<Row> = client.exec("SELECT HEX(?), SUM(id) FROM `é`", ("ü",)).await?;
        rows.extend(found.into_iter().map(Row::unwrap));
        said.push(rows);
    }
    ensure!(said[0] == said[1], "{:?} {:?}", said[0], said[1]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn surplus_parameters_are_ignored() -> Result<()> {
    let (_server, _cluster, [one, cluster]) = both().await?;
    let (seven, eight) = (7_i32.to_le_bytes(), 8_i32.to_le_bytes());
    // After the header: the null bitmap, "types follow", the types (3 is INT) and the values.
    let plain = [&[0, 1, 3, 0][..], &seven, &eight].concat();
    // With query attributes a count comes first, and each type has a name.
    let counted = [&[2, 0, 1, 3, 0, 0, 3, 0, 0][..], &seven, &eight].concat();
    for (options, with, values) in [
        (one, Capabilities::NONE, &plain),
        (cluster.clone(), Capabilities::NONE, &plain),
        (cluster, Capabilities::QUERY_ATTRIBUTES, &counted),
    ] {
        let capabilities = Capabilities::CLIENT.union(with);
        let options = ConnectOptions { capabilities, database: Some("p".to_owned()), ..options };
        let mut peer = Peer { backend: client::connect(&options).await? };
        ensure!(peer.backend.capabilities.contains(with));
        for sql in ["INSERT INTO t (id) VALUES (?)", "DELETE FROM t WHERE id = 7"] {
            let id = peer.prepare(sql).await?.to_le_bytes();
            peer.send(&[&[code::STMT_EXECUTE][..], &id, &[0, 1, 0, 0, 0], values].concat()).await?;
            let packet = peer.read().await?;
            ensure!(packet.first() != Some(&ERR), "{sql}: {:?}", ErrPacket::decode(&packet));
            ensure!(OkPacket::decode(&packet, peer.backend.capabilities)?.affected_rows == 1);
        }
    }
    Ok(())
}
