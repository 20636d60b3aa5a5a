//! An online ALTER keeps the values that the server's own keeps when it runs in place.

mod slow {
    use crate::online_alter::conversions::Pair;
    use anyhow::{Result, ensure};

    #[tokio::test(flavor = "multi_thread")]
    async fn values_that_one_server_keeps_in_place_are_not_converted() -> Result<()> {
        let mut pair = Pair::start().await?;
        let unique = "ADD UNIQUE (id)";
        let compares = "s VARCHAR(9) COLLATE utf8mb4_bin, v INT AS (s = 'A') STORED";
        let recollates = "MODIFY s VARCHAR(9) COLLATE utf8mb4_general_ci";
        for (mode, columns, row, change) in [
            ("", "v INT DEFAULT 5", "NULL", "MODIFY v INT NOT NULL DEFAULT 7"),
            ("", "v FLOAT DEFAULT 1.2345678", "NULL", "MODIFY v FLOAT NOT NULL"),
            ("", "v TEXT DEFAULT ('a')", "NULL", "MODIFY v TEXT NOT NULL"),
            (
                "",
                "v ENUM('a','b') DEFAULT 'b'",
                "NULL",
                "MODIFY v ENUM('a','b','c') NOT NULL DEFAULT 'c'",
            ),
            ("", "v TIMESTAMP NULL", "NULL", "MODIFY v TIMESTAMP NOT NULL DEFAULT '2020-01-01'"),
            ("", "v INT DEFAULT 5", "NULL", "MODIFY v INT NOT NULL, ALGORITHM = COPY"),
            ("", "v ENUM('a','A')", "'A'", "MODIFY v ENUM('a','A') COLLATE utf8mb4_general_ci"),
            ("TRADITIONAL", "v DOUBLE(12,4)", "1.25", "MODIFY v DOUBLE(12,2)"),
            ("TRADITIONAL", "v DOUBLE(12,4)", "1.2345", "MODIFY v DOUBLE(12,2), ALGORITHM = COPY"),
            (
                "TRADITIONAL",
                "v DATE NOT NULL DEFAULT '0000-00-00'",
                "'2020-01-01'",
                "MODIFY v DATETIME NULL",
            ),
            ("TRADITIONAL", "v FLOAT", "-1e-300", "FORCE"),
            ("TRADITIONAL", "v FLOAT", "-1e-300", "FORCE, ALGORITHM = COPY"),
            ("TRADITIONAL", "v INT(4) ZEROFILL", "1", "MODIFY v INT(6) ZEROFILL"),
            ("TRADITIONAL", "n INT, v INT AS (1 DIV n) STORED", "0, DEFAULT", unique),
            ("TRADITIONAL", "n INT, v TINYINT AS (n) STORED", "300, DEFAULT", unique),
            (
                "TRADITIONAL",
                "n INT, v TINYINT AS (n) STORED",
                "300, DEFAULT",
                "FORCE, ALGORITHM = COPY",
            ),
            ("TRADITIONAL", compares, "'a', DEFAULT", &format!("{recollates}, ALGORITHM = COPY")),
        ] {
            pair.fill(&format!("id INT PRIMARY KEY, {columns}"), &format!("VALUES (1, {row})"))
                .await?;
            let difference = pair.compare(mode, change).await?;
            ensure!(difference.is_none(), "{change}: {difference:?}");
        }

        // No INSERT can store what the server keeps here, so the job either stops or has its values.
        for (columns, row, change) in [
            ("v DOUBLE(12,4)", "1.2345", "MODIFY v DOUBLE(12,2)"),
            (compares, "'a', DEFAULT", recollates),
        ] {
            pair.fill(&format!("id INT PRIMARY KEY, {columns}"), &format!("VALUES (1, {row})"))
                .await?;
            let difference = pair.compare("TRADITIONAL", change).await?;
            let is_exact = difference.as_ref().is_none_or(|it| it.contains("LOCK=EXCLUSIVE"));
            ensure!(is_exact, "{change}: {difference:?}");
        }
        Ok(())
    }
}
