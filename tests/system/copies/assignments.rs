//! A server converts an expression for the column or variable that it is assigned to, which differs
//! from printing it. Writes and programs that the proxy runs must store the same.

mod slow {
    use anyhow::{Result, ensure};
    use mysql_async::Conn;
    use shardline_tests::{UpCluster, sql};

    const SOURCE: &str = "id INT PRIMARY KEY, big DOUBLE, scaled DOUBLE(8,2), rate DOUBLE(6,4), \
        amount DECIMAL(10,2), f FLOAT, bits BIT(8), y YEAR, padded INT(4) ZEROFILL, digits VARCHAR(20)";
    const ROWS: &str = "(1, 1e20, 999999.99, 0.0376, 100, 1.1, 49, 0, 7, '1.23456789'), \
        (2, 1.23456789, 1234.56, 0.5, 2, 16777217, 0, 2001, 8, '5')";
    const EXPRESSIONS: [&str; 19] = [
        "FLOOR(big)",
        "ROUND(big, 2)",
        "scaled * rate",
        "scaled * scaled",
        "scaled / 7",
        "PI()",
        "PI() * amount",
        "ROUND(digits, 3)",
        "amount / 3",
        "amount / 3 * 3",
        "amount / 4",
        "IF(amount, amount / 3, 0)",
        "1 / 3",
        "0x31",
        "b'110001'",
        "f",
        "bits",
        "y",
        "padded",
    ];

    /// Returns what each kind of assignment stores for the expression.
    async fn stored(side: &mut Conn, value: &str) -> Result<Vec<Vec<String>>> {
        let all = format!("{value}, {value}, {value}, {value}");
        let names = "big, scaled, rate, amount, f, bits, y, padded, digits";
        let columns = names.replace(", ", ", source.");
        let declare =
            SOURCE.split(", ").skip(1).map(|it| format!("DECLARE {it};")).collect::<String>();
        let script = [
            "DELETE FROM target".to_owned(),
            "INSERT INTO target (id) VALUES (1), (2)".to_owned(),
            format!(
                "UPDATE target JOIN source USING (id) SET a = {value}, b = {value}, c = {value}, d = {value}"
            ),
            format!("INSERT INTO target SELECT id + 10, {all} FROM source"),
            "DROP PROCEDURE IF EXISTS assign".to_owned(),
            format!(
                "CREATE PROCEDURE assign(i INT) BEGIN {declare} DECLARE a DECIMAL(50,20); DECLARE b, x DOUBLE; \
                 DECLARE c VARCHAR(70); DECLARE d VARBINARY(70); \
                 DECLARE k CURSOR FOR SELECT source.scaled * source.rate FROM source WHERE id = i; \
                 SELECT source.{columns} INTO {names} FROM source WHERE id = i; \
                 SET a = {value}, b = {value}, c = {value}, d = {value}; OPEN k; FETCH k INTO x; \
                 INSERT INTO target VALUES (i + 20, a, b, c, d), (i + 30, {all}), (i + 40, x, x, x, x); END"
            ),
            "CALL assign(1)".to_owned(),
            "CALL assign(2)".to_owned(),
        ];
        sql::run(side, &script).await?;
        sql::rows(side, "SELECT * FROM target ORDER BY id").await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn expressions_are_stored_as_on_one_server() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2"], None).await?;
        let (mut proxy, mut plain) = (cluster.connect().await?, cluster.connect_shard("s1").await?);
        for (side, name, placement) in
            [(&mut proxy, "d", "SHARD BY HASH (id)"), (&mut plain, "plain", "")]
        {
            let setup = [
                &format!("CREATE DATABASE {name}"),
                &format!("USE {name}"),
                &format!("CREATE TABLE source ({SOURCE}) {placement}"),
                &format!("INSERT INTO source VALUES {ROWS}"),
                &format!(
                    "CREATE TABLE target (id INT PRIMARY KEY, a DECIMAL(50,20), b DOUBLE, c VARCHAR(70), \
                     d VARBINARY(70)) {placement}"
                ),
                "CREATE TABLE other (id INT PRIMARY KEY)",
                "CREATE TRIGGER added AFTER INSERT ON target FOR EACH ROW DELETE FROM other",
                "CREATE TRIGGER changed AFTER UPDATE ON target FOR EACH ROW DELETE FROM other",
            ];
            sql::run(side, &setup).await?;
        }

        let mut differences = Vec::new();
        for expression in EXPRESSIONS {
            let expected = stored(&mut plain, expression).await?;
            let found = stored(&mut proxy, expression).await?;
            ensure!(found.len() == expected.len(), "{expression}: {found:?}");
            let rows = found.iter().zip(&expected).filter(|(found, expected)| found != expected);
            differences.extend(
                rows.map(|(found, expected)| format!("{expression}: {found:?}, not {expected:?}")),
            );
        }
        ensure!(differences.is_empty(), "{}", differences.join("\n"));
        Ok(())
    }
}
