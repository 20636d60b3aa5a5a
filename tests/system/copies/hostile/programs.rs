//! The triggers, routines, events, views and sequences of the hostile database. Each behaves
//! differently if it loses its order, SQL mode, character set, time zone or definer.

use super::{Feature, SETTINGS, shuffle};
use shardline_tests::random::Random;

/// One statement per line. `¤` stands for the byte E9, which is not UTF-8.
pub(super) const SCHEMA: &str = r#"
    CREATE TABLE prices (id INT PRIMARY KEY, price BIGINT, note VARCHAR(200)) /*!999999 SHARD BY HASH (id) */
    CREATE TABLE orders (id INT PRIMARY KEY, code VARCHAR(3)) /*!999999 SHARD BY HASH (id) */
    CREATE TABLE journal (id INT PRIMARY KEY, who VARCHAR(90))
    CREATE DEFINER = owner TRIGGER audit AFTER INSERT ON orders FOR EACH ROW INSERT INTO journal VALUES (NEW.id, CURRENT_USER())
    SET sql_mode = 'STRICT_ALL_TABLES'
    CREATE DEFINER = owner PROCEDURE strict_put(n INT, v TEXT) INSERT INTO orders VALUES (n, v)
    SET sql_mode = ''
    CREATE DEFINER = owner PROCEDURE lax_put(n INT, v TEXT) SQL SECURITY INVOKER COMMENT 'it''s' INSERT INTO orders VALUES (n, v)
    SET sql_mode = 'ANSI_QUOTES,PIPES_AS_CONCAT,NO_BACKSLASH_ESCAPES', collation_connection = utf8mb4_bin
    CREATE DEFINER = owner TRIGGER "a note" BEFORE INSERT ON prices FOR EACH ROW SET NEW."note" = '👍\n' || ('a' = 'A') || NEW."id"
    CREATE DEFINER = owner FUNCTION joined("a" INT) RETURNS VARCHAR(20) DETERMINISTIC RETURN "a" || '👍\n' || ('a' = 'A')
    CREATE DEFINER = owner FUNCTION listed(a INT) RETURNS ENUM('a\n', 'b''\') DETERMINISTIC RETURN a
    CREATE DEFINER = owner VIEW quoted AS SELECT "id", "id" || 'é\n' AS "a b" FROM prices
    SET time_zone = '-03:30'
    CREATE DEFINER = owner EVENT nightly ON SCHEDULE EVERY 1 DAY STARTS '2036-01-01 01:00:00' COMMENT 'é''\n\' DO DELETE FROM "journal"
    SET NAMES latin1 COLLATE latin1_german1_ci, sql_mode = 'NO_UNSIGNED_SUBTRACTION', time_zone = '+08:00'
    CREATE DEFINER = owner FUNCTION legacy() RETURNS VARCHAR(60) DETERMINISTIC RETURN CONCAT(HEX('¤'), COLLATION('a'), CAST(0 AS UNSIGNED) - 1)
    CREATE DEFINER = owner PROCEDURE legacy() COMMENT '¤' SELECT HEX('¤') AS a, COLLATION('a') AS b, CURRENT_USER() AS c
    CREATE DEFINER = owner EVENT once ON SCHEDULE AT '2036-06-01 00:00:00' DISABLE COMMENT '¤' DO DELETE FROM journal
    CREATE DEFINER = owner FUNCTION legacy_listed(a INT) RETURNS SET('¤', 'b') CHARSET utf8mb4 DETERMINISTIC RETURN a
    SET NAMES utf8mb4, collation_connection = utf16_general_ci
    CREATE DEFINER = owner VIEW wide AS SELECT id FROM journal
    SET NAMES utf8mb4 COLLATE utf8mb4_general_ci, sql_mode = ''
    CREATE DEFINER = owner FUNCTION inherited(a VARCHAR(9)) RETURNS VARCHAR(60) DETERMINISTIC RETURN COLLATION(a)
    CREATE DEFINER = owner VIEW z_inner AS SELECT id, price, '👍' AS mark FROM prices WHERE id > 0
    CREATE DEFINER = owner EVENT marked ON SCHEDULE AT '2036-06-02 00:00:00' DISABLE DO SET @mark = '👍'
    CREATE DEFINER = owner VIEW checked AS SELECT id FROM journal WHERE id > 0 WITH CHECK OPTION
    CREATE DEFINER = owner VIEW named (a, b) AS SELECT id, who FROM journal
    CREATE ALGORITHM = TEMPTABLE DEFINER = owner VIEW m_middle AS SELECT id, mark, joined(id) AS j FROM z_inner
    CREATE DEFINER = owner SQL SECURITY INVOKER VIEW a_outer AS SELECT * FROM m_middle
"#;

const SEQUENCES: &str = "
    CREATE SEQUENCE numbers START WITH 5 INCREMENT BY 3 NOCACHE
    CREATE SEQUENCE countdown START WITH 2 INCREMENT BY -1 MINVALUE -2 MAXVALUE 2 NOCACHE CYCLE
";

const STALE_VIEWS: &str = "
    CREATE TABLE gone (id INT PRIMARY KEY, a INT)
    CREATE TABLE narrowed (id INT PRIMARY KEY, a INT)
    CREATE FUNCTION lost(a INT) RETURNS INT DETERMINISTIC RETURN a
    CREATE DEFINER = owner VIEW stale_table AS SELECT g.a, n.id FROM gone g JOIN narrowed n ON g.id = n.id
    CREATE DEFINER = owner VIEW stale_column AS SELECT a FROM narrowed
    CREATE DEFINER = owner VIEW stale_function AS SELECT lost(id) AS a FROM narrowed
    CREATE DEFINER = owner VIEW stale_nested AS SELECT a FROM stale_table
    DROP TABLE gone
    ALTER TABLE narrowed DROP COLUMN a
    DROP FUNCTION lost
";

/// Makes the stale views valid, and reads them.
pub(super) const REPAIR: [&str; 9] = [
    "CREATE TABLE gone (id INT PRIMARY KEY, a INT)",
    "ALTER TABLE narrowed ADD COLUMN a INT",
    "CREATE FUNCTION lost(a INT) RETURNS INT DETERMINISTIC RETURN a + 7",
    "INSERT INTO gone VALUES (1, 2)",
    "INSERT INTO narrowed VALUES (1, 3)",
    "SELECT * FROM stale_table",
    "SELECT * FROM stale_column",
    "SELECT * FROM stale_function",
    "SELECT * FROM stale_nested",
];

/// Queries that a shard's server answers as a proxy does.
pub(super) const READS: [&str; 11] = [
    "SELECT table_name, check_option, IF(table_name = 'named', is_updatable, '') FROM information_schema.views \
     WHERE table_schema = 'hostile' AND table_name NOT LIKE 'stale%'",
    "SELECT table_name, table_type FROM information_schema.tables \
     WHERE table_schema = 'hostile' AND table_name NOT LIKE '\\_shardline%'",
    "SELECT CONCAT(table_name, '.', column_name), ordinal_position, column_type, collation_name, \
     is_nullable, extra, column_comment FROM information_schema.columns \
     WHERE table_schema = 'hostile' AND CONCAT(table_name, column_name) NOT LIKE '%\\_shardline%' \
     AND table_name NOT IN ('quoted', 'z_inner', 'm_middle', 'a_outer') AND table_name NOT LIKE 'stale%'",
    "SELECT routine_name, routine_type, sql_mode, character_set_client, collation_connection, \
     database_collation, routine_comment FROM information_schema.routines WHERE routine_schema = 'hostile'",
    "SELECT trigger_name, action_order, sql_mode, collation_connection \
     FROM information_schema.triggers WHERE trigger_schema = 'hostile'",
    "SELECT * FROM prices",
    "SELECT * FROM orders",
    "SELECT * FROM journal",
    "SELECT * FROM quoted",
    "SELECT * FROM a_outer",
    "SELECT joined(1), legacy(), inherited('a'), listed(1), listed(2), legacy_listed(3)",
];

/// The statements that create everything.
pub(super) fn generate(random: &mut Random, is_mariadb: bool, without: &[Feature]) -> Vec<Vec<u8>> {
    let mut script = format!("{SCHEMA}{SETTINGS}\n");
    // The order of firing is that of neither the names nor the creation.
    let mut digits = [1, 2, 3, 4];
    shuffle(random, &mut digits);
    for (at, digit) in digits.iter().enumerate() {
        let order = match at {
            2 => format!("PRECEDES digit{}", digits[0]),
            3 => format!("FOLLOWS digit{}", digits[0]),
            _ => String::new(),
        };
        script += &format!(
            "CREATE DEFINER = owner TRIGGER digit{digit} BEFORE INSERT ON prices FOR EACH ROW \
             {order} SET NEW.price = NEW.price * 10 + {digit}\n"
        );
    }
    script += if is_mariadb { SEQUENCES } else { "" };
    script += if without.contains(&Feature::StaleViews) { "" } else { STALE_VIEWS };
    let encode = |line: &str| line.split('¤').map(str::as_bytes).collect::<Vec<_>>().join(&0xe9);
    script.lines().map(str::trim).filter(|line| !line.is_empty()).map(encode).collect()
}

/// Statements that use the programs. Some must fail.
pub(super) fn calls(round: usize, is_mariadb: bool) -> Vec<String> {
    let first = round * 100;
    let insert = |id| format!("INSERT INTO prices (id, price) VALUES ({id}, 9)");
    let mut calls: Vec<String> = (first..first + 12).map(insert).collect();
    calls.extend([
        format!("CALL strict_put({first}, 'too long')"),
        format!("CALL lax_put({first}, 'too long')"),
        "CALL legacy()".to_owned(),
        "SELECT table_name, security_type FROM information_schema.views WHERE table_schema = 'hostile' AND table_name NOT LIKE 'stale%'".to_owned(),
        "SELECT routine_name, routine_type, security_type FROM information_schema.routines WHERE routine_schema = 'hostile'".to_owned(),
        format!("UPDATE named SET b = 'named' WHERE a = {first}"),
        "SELECT event_name, definer, time_zone, sql_mode, collation_connection, execute_at, starts, \
         status, on_completion, event_comment, event_definition FROM information_schema.events \
         WHERE event_schema = 'hostile'"
            .to_owned(),
    ]);
    let next = "SELECT NEXTVAL(numbers), NEXTVAL(countdown), NEXTVAL(countdown)";
    calls.extend(is_mariadb.then(|| next.to_owned()));
    calls
}
