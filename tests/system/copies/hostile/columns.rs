//! Every column type and character set, with its edge values and a default that is hard to print.

use anyhow::Result;
use mysql_async::Conn;
use shardline_tests::{random::Random, sql};

/// A column of a generated table.
#[derive(Clone)]
pub(crate) struct Column {
    /// The name, in backticks.
    pub(crate) name: String,
    /// The type and attributes.
    pub(crate) definition: String,
    /// The expressions to store; none for a generated column.
    pub(crate) values: Vec<String>,
}

/// One column per line: its name, its definition and its values, separated by ` | `.
pub(crate) fn parse(lines: &str) -> Vec<Column> {
    let column = |line: &str| {
        let mut parts = line.trim().split(" | ").map(str::to_owned);
        let name = format!("`{}`", parts.next()?.replace('`', "``"));
        Some(Column { name, definition: parts.next()?, values: parts.collect() })
    };
    lines.lines().filter_map(column).collect()
}

const TYPES: &str = r#"
    tiny | TINYINT DEFAULT -128 | -128 | 127
    small | SMALLINT(7) ZEROFILL | 0 | 65535
    medium | MEDIUMINT | -8388608 | 8388607
    big | BIGINT | -9223372036854775808 | 9223372036854775807
    unsigned | BIGINT UNSIGNED DEFAULT 18446744073709551615 | 0 | 18446744073709551615
    exact | DECIMAL(65,30) | -99999999999999999999999999999999999.999999999999999999999999999999 | 0.000000000000000000000000000001
    float | FLOAT DEFAULT 1234567.5 | 1234567.5 | 16777215 | 3.4028234e38 | 1.4e-45 | 0.1 | -1.17549435e-38
    scaled | FLOAT(12,4) DEFAULT 7654.321 | 1234567.5 | 0.0001
    double | DOUBLE DEFAULT 0.30000000000000004 | 1.7976931348623157e308 | 4.9e-324 | 0.1e0 | 9007199254740993
    bit | BIT(1) DEFAULT b'1' | 0 | 1
    bits | BIT(64) DEFAULT x'ff00000000000027' | x'ffffffffffffffff' | x'3132' | 0
    date | DATE DEFAULT '0000-00-00' | '0000-00-00' | '2021-02-31' | '2020-00-01' | '9999-12-31'
    time | TIME(6) | '-838:59:59' | '-00:00:00.000001' | '838:59:59'
    datetime | DATETIME(6) | '0000-00-00' | '1000-01-01' | '9999-12-31 23:59:59.999999'
    timestamp | TIMESTAMP(3) NULL DEFAULT '2021-10-31 00:30:00.5' | 0 | FROM_UNIXTIME(1) | FROM_UNIXTIME(2147483647.999)
    year | YEAR | 0 | 1901 | 2000 | 2155
    char | CHAR(9) DEFAULT '👍''\\' | '' | ' a ' | '\0\n\r\Z' | 'NULL' | '),(\',"'
    varchar | VARCHAR(300) DEFAULT 'a\n) 𝄞?,' COMMENT 'it''s,\n) DEFAULT' | 'a  ' | '😀\\' | REPEAT('é', 300)
    text | MEDIUMTEXT | '' | REPEAT('😀\n', 14000) | '/*!99999 x */;'
    legacy | VARCHAR(4) CHARACTER SET cp932 DEFAULT x'8790' | _cp932 x'ed40' | _cp932 x'955c'
    binary | BINARY(4) DEFAULT x'ff01' | x'' | x'00' | x'20202020' | x'5c27ff'
    varbinary | VARBINARY(9) DEFAULT x'0080275c0a' | x'' | x'0000' | x'c328'
    blob | LONGBLOB | x'' | REPEAT(x'00ff275c0a', 14000)
    enum | ENUM('👍','👎','?','','2','a''b\\,c') COLLATE utf8mb4_bin DEFAULT '👎' | '👍' | '👎' | '?' | '' | '2' | 6 | 'invalid'
    legacy enum | ENUM('é','ü') CHARACTER SET latin1 DEFAULT 'ü' | 'é' | 'ü'
    set | SET('🍎','🍐','1','x y') COLLATE utf8mb4_bin DEFAULT '🍐,1' | '' | '🍎' | '🍐,x y' | 15
    json | JSON | 'null' | '{"b": 1.50,  "a": ["😀", "\\u0000", 18446744073709551615]}' | '"text"' | JSON_OBJECT('é', DATE'2020-01-01', 'a."\\\n', JSON_ARRAY('2020-01-01', TIME'-31:02:03.5', '01:02:03.000000'), 'ü', '2020-01-02', 'at', TIMESTAMP'2020-01-01 02:03:04')
    geometry | GEOMETRY | ST_GeomFromText('POINT(0.1 -1e300)') | ST_GeomFromText('LINESTRING(0 0,1 1)', 4326)
    hidden | INT DEFAULT 7 INVISIBLE | 1 | 2
    a`b, 'c' 表? | INT DEFAULT (1 + 2) | 1 | 2
"#;

const MARIADB_TYPES: &str = r"
    uuid | UUID | '00000000-0000-0000-0000-000000000000' | '123e4567-e89b-12d3-a456-426614174000'
    inet6 | INET6 DEFAULT '::1' | '::ffff:1.2.3.4' | '1:2:3:4:5:6:7:88'
    inet4 | INET4 | '0.0.0.0' | '255.255.255.255'
    compressed | TEXT COMPRESSED | '' | 'short' | REPEAT('long', 999)
    blob default | BLOB DEFAULT x'ff00' | x'80'
";

/// A column of every type.
pub(crate) fn types(random: &mut Random, is_mariadb: bool) -> Vec<Column> {
    let mut columns = parse(&[TYPES, if is_mariadb { MARIADB_TYPES } else { "" }].concat());
    for column in &mut columns {
        let (bits, half) = (random.any(), u32::try_from(random.any() >> 32).unwrap_or(0));
        // One cleared bit of the exponent keeps a number finite.
        column.values.extend(match column.name.as_str() {
            "`float`" => Some(format!("{:e}", f32::from_bits(half & !(1 << 23)))),
            "`double`" => Some(format!("{:e}", f64::from_bits(bits & !(1 << 52)))),
            "`bits`" | "`varbinary`" => Some(format!("x'{bits:016x}'")),
            _ => None,
        });
    }
    columns
}

/// Characters that have no Unicode equivalent or share one, or that end in a backslash.
const CHARACTERS: &str =
    "5c 27 7e 80 81 ff 8790 8740 ed40 955c 815f a1c0 8fa2b7 005c d800 eda080 f09f9880 0001f600";

/// A column in each of the oracle's character sets, with random bytes that are valid in it.
pub(crate) async fn texts(oracle: &mut Conn, random: &mut Random) -> Result<Vec<Column>> {
    let sets = "SELECT character_set_name FROM information_schema.character_sets \
                WHERE character_set_name <> 'binary' ORDER BY 1";
    let mut columns = Vec::new();
    for set in sql::rows(oracle, sets).await?.concat() {
        let mut candidates: Vec<String> = CHARACTERS.split(' ').map(str::to_owned).collect();
        candidates.extend((0..24).map(|_| format!("{:04x}", random.below(1 << 16))));
        let mut valid = String::new();
        for candidate in candidates {
            let hex = format!("{valid}{candidate}");
            let check = format!(
                "SELECT LOWER(HEX(CONVERT(x'{hex}' USING {set}))), _{set} x'{hex}00000020'"
            );
            if sql::value(oracle, &check).await.is_ok_and(|stored| stored == hex) {
                valid = hex;
            }
        }
        columns.extend(parse(&format!(
            "{set} | TEXT CHARACTER SET {set} | _{set} x'{valid}' | 'plain ' | ''"
        )));
    }
    Ok(columns)
}
