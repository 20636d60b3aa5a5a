//! Compares MySQL's user-defined spatial reference systems, which the binlog follower does not copy.

use crate::{
    error::{ImportError, Result},
    link::Link,
};
use shardline_binlog::Family;
use shardline_model::result_settings::{ResultSettings, reference_systems_sql};

impl Link {
    /// Fails if the target lacks one of the origin's, or defines it differently.
    pub(super) async fn refuse_missing_reference_systems(&mut self) -> Result<()> {
        if [self.origin.family(), self.target.family()] != [Family::Mysql; 2] {
            return Ok(());
        }
        let sql = reference_systems_sql();
        let wanted = ResultSettings::of_rows(self.origin.texts::<2>(&sql).await?);
        let found = ResultSettings::of_rows(self.target.texts::<2>(&sql).await?);
        let Some(changed) = wanted.changes(&found).next() else { return Ok(()) };
        Err(ImportError::Blocked(format!(
            "the serving side has the {} '{}', and the other side has '{}'; run CREATE OR REPLACE \
             SPATIAL REFERENCE SYSTEM on each of its primaries, or pass --force",
            changed.name, changed.old, changed.new
        )))
    }
}
