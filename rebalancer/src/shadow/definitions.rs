//! Notices changes of definition that were made directly on a server during a job. A cutover would
//! undo one of the live table, and publish one of the unused table.

use super::ShadowJob;
use crate::{MoveError, session::Session, state::Direction};
use shardline_binlog::literal;
use shardline_model::{
    catalog::{Catalog, Table},
    sql::quote_string,
    swap::DefinitionSource,
};
use shardline_syntax::ddl::ShownTable;
use std::collections::BTreeSet;

/// Creates the table that stores both definitions as they were when a direction began.
pub(super) const TABLE: &str = "CREATE TABLE IF NOT EXISTS _shardline.shadow_definition (\
    move_id VARBINARY(64) NOT NULL, \
    direction TINYINT UNSIGNED NOT NULL, \
    server_version VARBINARY(255) NOT NULL, \
    live LONGBLOB NOT NULL, \
    unused LONGBLOB NOT NULL, \
    PRIMARY KEY (move_id, direction)) ENGINE=InnoDB";

const WHAT: &str = "comparing the table's definitions";

/// The CREATE TABLE statements of a table's two versions.
pub(super) struct Definitions {
    pub(super) live: String,
    pub(super) unused: String,
}

impl Definitions {
    /// Reads the tables with these databases and names.
    pub(super) async fn read(
        session: &mut Session,
        [live, unused]: &[(String, String); 2],
    ) -> Result<Self, MoveError> {
        Ok(Self {
            live: session.read_table(&live.0, &live.1).await?.create,
            unused: session.read_table(&unused.0, &unused.1).await?.create,
        })
    }

    pub(super) async fn save(
        &self,
        session: &mut Session,
        job: &ShadowJob,
        direction: Direction,
    ) -> Result<(), MoveError> {
        let [id, live, unused] =
            [&job.names.id, &self.live, &self.unused].map(|it| literal::binary(it.as_bytes()));
        let sql = format!(
            "REPLACE INTO _shardline.shadow_definition VALUES ({id}, {}, @@version, {live}, {unused})",
            direction.number()
        );
        session.one(WHAT, &sql).await.map(drop)
    }

    /// Returns the saved definitions; `None` if an earlier release began the direction, or another
    /// server version, which may print them differently.
    pub(super) async fn load(
        session: &mut Session,
        job: &ShadowJob,
        direction: Direction,
    ) -> Result<Option<Self>, MoveError> {
        let sql = format!(
            "SELECT live, unused FROM _shardline.shadow_definition \
             WHERE move_id = {} AND direction = {} AND server_version = CAST(@@version AS BINARY)",
            literal::binary(job.names.id.as_bytes()),
            direction.number()
        );
        let row = session.one(WHAT, &sql).await?;
        Ok(row.text(0).zip(row.text(1)).map(|(live, unused)| Self { live, unused }))
    }

    /// Describes a change since `earlier` that only one of the two versions has had.
    pub(super) fn one_sided_change(&self, earlier: &Self) -> Option<String> {
        let live = changes(&earlier.live, &self.live);
        let unused = changes(&earlier.unused, &self.unused);
        let describe = |table: &str, (is_added, line): &(bool, String)| {
            format!("{table} has {} \"{line}\"", if *is_added { "gained" } else { "lost" })
        };
        let of_live = live.difference(&unused).last().map(|it| describe("it", it));
        of_live.or(unused.difference(&live).last().map(|it| describe("its shadow table", it)))
    }
}

/// Names a foreign key to `table` that only the server has. It would follow the outgoing table's rename.
pub(super) async fn unknown_child(
    session: &mut Session,
    catalog: &Catalog,
    table: &Table,
) -> Result<Option<String>, MoveError> {
    let sql = format!(
        "SELECT constraint_schema, table_name, constraint_name, unique_constraint_schema, \
         referenced_table_name FROM information_schema.referential_constraints \
         WHERE unique_constraint_schema = {} AND referenced_table_name = {}",
        quote_string(&table.database),
        quote_string(&table.name)
    );
    let known = catalog.children_of(table);
    let is_unknown = |row: &&Vec<String>| {
        // The server's comparison ignores letter case.
        row[3..] == [table.database.as_str(), &table.name]
            && !known
                .iter()
                .any(|(child, key)| row[..3] == [child.database.as_str(), &child.name, &key.name])
    };
    let rows = DefinitionSource::texts(session, &sql).await?;
    Ok(rows
        .iter()
        .find(is_unknown)
        .map(|row| format!("'{}' of table {}.{}", row[2], row[0], row[1])))
}

/// Returns each line that was added or removed, and whether it was added.
fn changes(before: &str, after: &str) -> BTreeSet<(bool, String)> {
    let (before, after) = (lines(before), lines(after));
    before.symmetric_difference(&after).map(|it| (after.contains(it), it.clone())).collect()
}

/// A cutover carries foreign keys over, and those of other tables may change them meanwhile.
fn lines(create: &str) -> BTreeSet<String> {
    let own = ShownTable::parse(create).without(|it| it.is_foreign_key());
    ShownTable::parse(&own).comparable_lines()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tables(live: &str, unused: &str) -> Definitions {
        let create =
            |lines| format!("CREATE TABLE `t` (\n  `id` int(11),\n  {lines}\n) ENGINE=InnoDB");
        Definitions { live: create(live), unused: create(unused) }
    }

    #[test]
    fn only_a_change_of_one_version_counts() {
        let earlier = tables("`n` int(11)", "`n` bigint(20)");
        let change = |live, unused| tables(live, unused).one_sided_change(&earlier);
        let indexed = ["`n` int(11),\n  KEY `k` (`n`)", "`n` bigint(20),\n  KEY `k` (`n`)"];
        let child = "`n` int(11),\n  CONSTRAINT `f` FOREIGN KEY (`id`) REFERENCES `p` (`id`)";

        assert_eq!(change(child, "`n` bigint(20)"), None);
        assert_eq!(change(indexed[0], indexed[1]), None);
        assert_eq!(
            change(indexed[0], "`n` bigint(20)").unwrap(),
            "it has gained \"KEY `k` (`n`)\""
        );
        let of_unused = change("`n` int(11)", indexed[1]).unwrap();
        assert!(of_unused.starts_with("its shadow table has gained"), "{of_unused}");
    }

    #[test]
    fn the_order_of_columns_counts_but_not_that_of_indexes() {
        let lines = |one: &str, other: &str| format!("{one},\n  {other}");
        for (one, other, is_change) in
            [("`a` int", "`b` int", true), ("KEY `a` (`id`)", "KEY `b` (`id`)", false)]
        {
            let (before, after) = (lines(one, other), lines(other, one));
            let change = tables(&before, &after).one_sided_change(&tables(&before, &before));
            assert_eq!(change.is_some(), is_change, "{change:?}");
        }
    }

    #[test]
    fn the_table_does_not_change_without_a_new_version() {
        shardline_formats::layout::check("shadow-definition-table", 1, &format!("{TABLE}\n"));
    }
}
