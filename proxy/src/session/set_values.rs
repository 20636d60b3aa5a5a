//! Values of SET that not any server can tell: of tables, of the session, of sequences and locks. They are planned as the
//! query that they are.

use super::{Session, answer::Protocol, failure::Failure, schema::quoted};
use shardline_backend::state::SqlLiteral;
use shardline_router::{called::is_plain_value, plan::Assignment};
use shardline_wire::connection::Overflow;

/// An OK packet or an error is no longer.
const ANSWER_BYTES_MAX: usize = 64 << 10;

impl Session {
    /// Makes the assignments of a SET. As on a server, all values are there before anything is set.
    pub(super) async fn set(&mut self, assignments: &[Assignment]) -> Result<(), Failure> {
        let (mut plain, mut values, mut names) = (assignments.to_vec(), Vec::new(), Vec::new());
        for assignment in &mut plain {
            if let Assignment::UserVariable { value, .. } | Assignment::Session { value, .. } =
                assignment
                && !is_plain_value(
                    value.as_bytes(),
                    self.mode,
                    self.state.database(),
                    &self.catalog(),
                )
            {
                let name = format!("_shardline_value_{}", names.len());
                values.push(std::mem::replace(value, format!("@{name}")));
                names.push(name);
            }
        }
        match assignments {
            _ if values.is_empty() => self.set_plain(assignments).await,
            [Assignment::UserVariable { name, .. }] => {
                self.assign_by_query(&values, std::slice::from_ref(name)).await
            }
            _ => {
                self.assign_by_query(&values, &names).await?;
                let set = self.set_plain(&plain).await;
                for name in &names {
                    // No limit is in the way of a NULL.
                    let _ = self.state.set_user_variable(name, SqlLiteral::null());
                }
                set
            }
        }
    }

    async fn assign_by_query(
        &mut self,
        values: &[String],
        names: &[String],
    ) -> Result<(), Failure> {
        let names: Vec<String> = names.iter().map(|name| format!("@{}", quoted(name))).collect();
        let sql = format!("SELECT ({}) INTO {} LIMIT 1", values.join("), ("), names.join(", "));
        let (observed, found_rows) = (self.observed.clone(), self.values.found_rows);
        let held =
            Box::pin(self.held(sql.as_bytes(), Protocol::Text, ANSWER_BYTES_MAX, Overflow::Drop))
                .await;
        self.observed.counts_as(&observed);
        self.values.found_rows = found_rows;
        held.map(drop).map_err(Failure::from)
    }
}
