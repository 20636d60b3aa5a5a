//! Errors about databases, tables, views and keys that are missing or already exist.

use super::{RetryClass, SqlError};
use shardline_model::er;

impl SqlError {
    /// A table that is not in the catalog.
    pub fn no_such_table(database: &str, table: &str) -> Self {
        Self::new(
            1146,
            b"42S02",
            "no_such_table",
            RetryClass::Never,
            format!("Table '{database}.{table}' doesn't exist"),
        )
    }

    /// CREATE TABLE of a table that already exists.
    pub fn table_exists(table: &str) -> Self {
        Self::new(
            1050,
            b"42S01",
            "table_exists",
            RetryClass::Never,
            format!("Table '{table}' already exists"),
        )
    }

    /// DROP of a table that does not exist.
    pub fn unknown_table(names: &str) -> Self {
        Self::new(
            1051,
            b"42S02",
            "unknown_table",
            RetryClass::Never,
            format!("Unknown table '{names}'"),
        )
    }

    /// A table where a view is expected, or vice versa.
    pub fn wrong_object(database: &str, name: &str, wanted: &str) -> Self {
        let text = format!("'{database}.{name}' is not of type '{wanted}'");
        Self::new(1347, b"HY000", "wrong_object", RetryClass::Never, text)
    }

    /// DROP PRIMARY KEY of a table that was declared without one.
    pub fn no_primary_key_to_drop() -> Self {
        let text = "Can't DROP 'PRIMARY'; check that column/key exists";
        Self::new(1091, b"42000", "no_such_key", RetryClass::Never, text.to_owned())
    }

    /// DROP TABLE of a view.
    pub fn is_a_view(database: &str, name: &str) -> Self {
        let text = format!("'{database}.{name}' is a view");
        Self::new(1965, b"42S02", "is_a_view", RetryClass::Never, text)
    }

    /// DROP VIEW of a view that does not exist.
    pub fn unknown_view(names: &str) -> Self {
        let text = format!("Unknown VIEW: '{names}'");
        Self::new(er::UNKNOWN_VIEW, b"42S02", "unknown_view", RetryClass::Never, text)
    }

    /// CREATE DATABASE of a database that already exists.
    pub fn database_exists(name: &str) -> Self {
        Self::new(
            1007,
            b"HY000",
            "database_exists",
            RetryClass::Never,
            format!("Can't create database '{name}'; database exists"),
        )
    }

    /// DROP of a database that does not exist.
    pub fn no_database_to_drop(name: &str) -> Self {
        Self::new(
            1008,
            b"HY000",
            "database_drop_missing",
            RetryClass::Never,
            format!("Can't drop database '{name}'; database doesn't exist"),
        )
    }
}
