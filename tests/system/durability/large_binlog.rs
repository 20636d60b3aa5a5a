//! A binlog file can be read and resumed beyond 4 GiB, where the positions in its events wrap.

mod slow {
    use anyhow::{Result, ensure};
    use shardline_binlog::Position;
    use shardline_model::catalog::ServerAddress;
    use shardline_mysql::{
        account::{Account, endpoint},
        log_reader::{BinlogItem, LogReader},
    };
    use shardline_tests::{Server, server::account, sql};

    /// Reads to the end of a file, and returns the end of each event.
    async fn read(server: &Server, from: Position) -> Result<Vec<u64>> {
        let socket = Some(server.socket().display().to_string());
        let address = ServerAddress { host: "127.0.0.1".into(), port: server.port(), socket };
        let login = Account { user: account().user, password: account().password, roots: None };
        let mut reader = LogReader::open(&endpoint(&address, &login), &from).await?;
        ensure!(reader.next().await? == BinlogItem::File(from.clone()));
        let mut ends = Vec::new();
        while let BinlogItem::Event(event) = reader.next().await? {
            ends.push(ends.last().unwrap_or(&from.offset) + event.len() as u64);
        }
        Ok(ends)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_file_beyond_4_gib_is_read_and_resumed() -> Result<()> {
        let server = Server::start().await?;
        let mut client = server.connect().await?;
        let mut statements = vec![
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY, n INT, b LONGBLOB)",
            "INSERT INTO d.t VALUES (1, 0, REPEAT('x', 1 << 20))",
            "BEGIN",
        ];
        statements.extend(["UPDATE d.t SET n = n + 1"; 2_060].into_iter().chain(["COMMIT"]));
        sql::run(&mut client, &statements).await?;
        let files = sql::rows(&mut client, "SHOW BINARY LOGS").await?;
        let large = &files[files.len() - 2];
        let at = |offset| Position { file: large[0].clone(), offset };
        let ends = read(&server, at(4)).await?;
        ensure!(ends.last() == Some(&large[1].parse()?), "{:?} of {large:?}", ends.last());
        let rest = &ends[ends.len() - 9..];
        ensure!(rest[0] > 1 << 32);
        ensure!(read(&server, at(rest[0])).await? == rest[1..]);
        Ok(())
    }
}
