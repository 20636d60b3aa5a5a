// Drives a Shardline proxy with libmariadb: the same steps as every other client.
#include <mysql.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static MYSQL *db;

static void fail(const char *what, const char *why) {
    fprintf(stderr, "%s: %s\n", what, why);
    exit(1);
}

static void change(const char *sql) {
    if (mysql_query(db, sql)) fail(sql, mysql_error(db));
}

// The rows must be this text: values with commas between them, rows with spaces.
static void same(const char *sql, const char *wanted) {
    char found[4096] = "";
    change(sql);
    MYSQL_RES *result = mysql_store_result(db);
    if (!result) fail(sql, "no rows");
    for (MYSQL_ROW row; (row = mysql_fetch_row(result));) {
        for (unsigned at = 0; at < mysql_num_fields(result); at++) {
            if (*found) strcat(found, at ? "," : " ");
            strcat(found, row[at] ? row[at] : "NULL");
        }
    }
    mysql_free_result(result);
    if (strcmp(found, wanted)) fail(sql, found);
}

static void fails(unsigned number, const char *sql) {
    if (!mysql_query(db, sql)) fail(sql, "no error");
    if (mysql_errno(db) != number) fail(sql, mysql_error(db));
}

// Rows by a statement that the server has prepared once.
static void fill(void) {
    const char *sql = "INSERT INTO t_hash (id, name, amount) VALUES (?, ?, ?)";
    long long id;
    char name[40], amount[40];
    unsigned long name_length, amount_length;
    MYSQL_BIND values[3];
    memset(values, 0, sizeof values);
    values[0].buffer_type = MYSQL_TYPE_LONGLONG;
    values[0].buffer = &id;
    values[1].buffer_type = MYSQL_TYPE_STRING;
    values[1].buffer = name;
    values[1].length = &name_length;
    values[2].buffer_type = MYSQL_TYPE_STRING;
    values[2].buffer = amount;
    values[2].length = &amount_length;
    MYSQL_STMT *insert = mysql_stmt_init(db);
    if (mysql_stmt_prepare(insert, sql, strlen(sql)) || mysql_stmt_bind_param(insert, values)) fail(sql, mysql_stmt_error(insert));
    for (id = 1; id <= 90; id++) {
        name_length = sprintf(name, "name %lld", id);
        amount_length = sprintf(amount, "%lld.50", id);
        if (mysql_stmt_execute(insert) || mysql_stmt_affected_rows(insert) != 1) fail(sql, mysql_stmt_error(insert));
    }
    mysql_stmt_close(insert);
    for (int at = 1; at <= 90; at += 3) {
        char text[300];
        sprintf(text, "INSERT INTO t_range (id, day) VALUES (%d, '2024-06-01'), (%d, '2025-06-01'), (%d, '2026-06-01')", at, at + 1, at + 2);
        change(text);
        sprintf(text, "INSERT INTO t_list (region, id) VALUES ('north', %d), ('south', %d), ('west', %d)", at, at + 1, at + 2);
        change(text);
    }
}

int main(void) {
    const char *authority = getenv("SL_CA");
    db = mysql_init(nullptr);
    if (authority && *authority) {
        my_bool verify = 1;
        mysql_options(db, MYSQL_OPT_SSL_CA, authority);
        mysql_options(db, MYSQL_OPT_SSL_VERIFY_SERVER_CERT, &verify);
    }
    if (!mysql_real_connect(db, getenv("SL_HOST"), getenv("SL_USER"), getenv("SL_PASSWORD"), getenv("SL_DATABASE"), atoi(getenv("SL_PORT")), nullptr, 0)) fail("connecting", mysql_error(db));
    if (authority && *authority && !mysql_get_ssl_cipher(db)) fail("connecting", "without TLS");
    change("CREATE TABLE t_hash (id BIGINT NOT NULL PRIMARY KEY, name VARCHAR(40), amount DECIMAL(10,2)) SHARD BY HASH (id)");
    change("CREATE TABLE t_range (id INT NOT NULL, day DATE NOT NULL, PRIMARY KEY (id, day)) SHARD BY RANGE (day) (VALUES LESS THAN ('2025-01-01') ON s1, VALUES LESS THAN ('2026-01-01') ON s2, VALUES LESS THAN (MAXVALUE) ON s3)");
    change("CREATE TABLE t_list (region VARCHAR(10) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL, id INT NOT NULL, PRIMARY KEY (region, id)) SHARD BY LIST (region) (VALUES IN ('north') ON s1, VALUES IN ('south') ON s2, DEFAULT ON s3)");
    fill();
    same("SELECT name, amount FROM t_hash WHERE id = 42", "name 42,42.50");
    same("SELECT id FROM t_hash ORDER BY id LIMIT 5 OFFSET 5", "6 7 8 9 10");
    same("SELECT COUNT(*), SUM(amount) FROM t_hash", "90,4140.00");
    same("SELECT region, COUNT(*) FROM t_list GROUP BY region ORDER BY region", "north,30 south,30 west,30");
    change("BEGIN");
    change("UPDATE t_hash SET amount = amount + 1 WHERE id = 7");
    if (mysql_affected_rows(db) != 1) fail("UPDATE", "it has not changed one row");
    change("COMMIT");
    change("BEGIN");
    change("DELETE FROM t_hash WHERE id = 7");
    change("ROLLBACK");
    same("SELECT amount FROM t_hash WHERE id = 7", "8.50");
    fails(1062, "INSERT INTO t_hash (id, name) VALUES (1, 'again')");
    fails(1146, "SELECT * FROM t_missing");
    same("SELECT 1", "1");
    mysql_close(db);
    puts("ok");
    return 0;
}
