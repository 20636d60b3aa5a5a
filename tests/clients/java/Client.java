// Drives a Shardline proxy with MariaDB's or MySQL's Connector/J: the same steps as every other client.
import module java.sql;

Connection db;
boolean isMysql;

/** With `mysql` it is that driver. */
void main(String[] arguments) throws Exception {
    isMysql = List.of(arguments).contains("mysql");
    // By texts, and by statements that the server prepares; each with half of the rows.
    db = connect(false);
    schema();
    fill(1, 45);
    db.close();
    db = connect(true);
    fill(46, 90);
    read();
    write();
    fails(1062, "INSERT INTO t_hash (id, name) VALUES (1, 'again')");
    fails(1146, "SELECT * FROM t_missing");
    same(rows("SELECT 1"), "1");
    db.close();
    System.out.println("ok");
}

Connection connect(boolean prepares) throws SQLException {
    String authority = System.getenv().getOrDefault("SL_CA", "");
    String place = (isMysql ? "jdbc:mysql://" : "jdbc:mariadb://") + System.getenv("SL_HOST") + ":"
        + System.getenv("SL_PORT") + "/" + System.getenv("SL_DATABASE") + "?useServerPrepStmts=" + prepares;
    if (isMysql) {
        // Its trust stores are of Java's own kind. The rows come in portions, through cursors.
        place += "&useCursorFetch=true&defaultFetchSize=7&sslMode=" + (authority.isEmpty() ? "DISABLED" : "REQUIRED");
    } else if (authority.isEmpty()) {
        place += "&sslMode=disable";
    } else {
        // Debian's version 2 knows only `useSsl`.
        place += "&sslMode=verify-full&useSsl=true&serverSslCert=" + authority;
    }
    return DriverManager.getConnection(place, System.getenv("SL_USER"), System.getenv("SL_PASSWORD"));
}

void same(Object found, Object wanted) {
    if (!found.equals(wanted)) {
        throw new IllegalStateException(found + " is not " + wanted);
    }
}

int change(String sql, Object... values) throws SQLException {
    try (PreparedStatement statement = db.prepareStatement(sql)) {
        for (int at = 0; at < values.length; at++) {
            statement.setObject(at + 1, values[at]);
        }
        return statement.executeUpdate();
    }
}

/** Rows as one text. */
String rows(String sql, Object... values) throws SQLException {
    List<String> all = new ArrayList<>();
    try (PreparedStatement statement = db.prepareStatement(sql)) {
        for (int at = 0; at < values.length; at++) {
            statement.setObject(at + 1, values[at]);
        }
        ResultSet found = statement.executeQuery();
        while (found.next()) {
            List<String> row = new ArrayList<>();
            for (int column = 1; column <= found.getMetaData().getColumnCount(); column++) {
                row.add(found.getString(column));
            }
            all.add(String.join(",", row));
        }
    }
    return String.join(" ", all);
}

void fails(int number, String sql) {
    try (PreparedStatement statement = db.prepareStatement(sql)) {
        statement.execute();
    } catch (SQLException error) {
        same(error.getErrorCode(), number);
        return;
    }
    throw new IllegalStateException("no error from " + sql);
}

void schema() throws SQLException {
    change("CREATE TABLE t_hash (id BIGINT NOT NULL PRIMARY KEY, name VARCHAR(40), amount DECIMAL(10,2)) SHARD BY HASH (id)");
    change("CREATE TABLE t_range (id INT NOT NULL, day DATE NOT NULL, PRIMARY KEY (id, day)) SHARD BY RANGE (day) "
        + "(VALUES LESS THAN ('2025-01-01') ON s1, VALUES LESS THAN ('2026-01-01') ON s2, VALUES LESS THAN (MAXVALUE) ON s3)");
    change("CREATE TABLE t_list (region VARCHAR(10) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL, id INT NOT NULL, "
        + "PRIMARY KEY (region, id)) SHARD BY LIST (region) (VALUES IN ('north') ON s1, VALUES IN ('south') ON s2, DEFAULT ON s3)");
}

void fill(int first, int last) throws SQLException {
    try (PreparedStatement batch = db.prepareStatement("INSERT INTO t_hash (id, name, amount) VALUES (?, ?, ?)")) {
        for (int id = first; id <= last; id++) {
            batch.setLong(1, id);
            batch.setString(2, "name " + id);
            batch.setBigDecimal(3, new BigDecimal(id + ".50"));
            batch.addBatch();
        }
        same(batch.executeBatch().length, last - first + 1);
    }
    for (int id = first; id <= last; id += 3) {
        change("INSERT INTO t_range (id, day) VALUES (?, '2024-06-01'), (?, '2025-06-01'), (?, '2026-06-01')", id, id + 1, id + 2);
        change("INSERT INTO t_list (region, id) VALUES ('north', ?), ('south', ?), ('west', ?)", id, id + 1, id + 2);
    }
}

void read() throws SQLException {
    same(rows("SELECT name, amount FROM t_hash WHERE id = ?", 42), "name 42,42.50");
    StringBuilder scan = new StringBuilder("6");
    for (int id = 7; id <= 25; id++) {
        scan.append(' ').append(id);
    }
    same(rows("SELECT id FROM t_hash ORDER BY id LIMIT 20 OFFSET 5"), scan.toString());
    same(rows("SELECT COUNT(*), SUM(amount) FROM t_hash"), "90,4140.00");
    same(rows("SELECT region, COUNT(*) FROM t_list GROUP BY region ORDER BY region"), "north,30 south,30 west,30");
}

void write() throws SQLException {
    db.setAutoCommit(false);
    same(change("UPDATE t_hash SET amount = amount + 1 WHERE id = ?", 7), 1);
    db.commit();
    change("DELETE FROM t_hash WHERE id = ?", 7);
    db.rollback();
    db.setAutoCommit(true);
    same(rows("SELECT amount FROM t_hash WHERE id = 7"), "8.50");
}
