//! The DEFINER and SQL SECURITY attributes of views and stored routines.

use crate::account::AccountName;
use serde::{Deserialize, Serialize};

/// Whose privileges apply to the statements inside a view or routine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SqlSecurity {
    /// The privileges of the account that defined the object.
    Definer,
    /// The privileges of the account that uses the object.
    Invoker,
}

/// The attributes of one view or routine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definer {
    /// The name of a cluster account, which need not exist.
    pub account: String,
    /// Whose privileges apply.
    pub security: SqlSecurity,
}

impl Definer {
    /// Returns the account whose privileges apply, or None if they are the invoker's.
    pub fn runs_as(&self) -> Option<&str> {
        (self.security == SqlSecurity::Definer).then_some(&self.account)
    }

    /// Returns the `DEFINER=` clause.
    pub fn clause(&self) -> String {
        format!("DEFINER={}", AccountName::of(&self.account).in_sql())
    }

    /// Puts these attributes into a shard's SHOW CREATE VIEW or SHOW CREATE FUNCTION. On the shards,
    /// views and functions belong to a backend account and have SQL SECURITY INVOKER.
    pub fn rewrite_show_create(&self, create: &str) -> String {
        let Some((head, rest)) = create.split_once("DEFINER=") else { return create.to_owned() };
        let kinds = [" SQL SECURITY ", " FUNCTION "];
        let Some(end) = kinds.iter().filter_map(|kind| rest.find(kind)).min() else {
            return create.to_owned();
        };
        let rest = &rest[end..];
        let rest = match (self.security, rest.starts_with(" FUNCTION ")) {
            (SqlSecurity::Invoker, _) => rest.to_owned(),
            (SqlSecurity::Definer, true) => rest.replacen("\n    SQL SECURITY INVOKER\n", "\n", 1),
            (SqlSecurity::Definer, false) => rest.replacen("INVOKER", "DEFINER", 1),
        };
        format!("{head}{}{rest}", self.clause())
    }
}

/// Whether `account` is one that proxies use on the shards. Dumps and backups of Shardline 0.2 and
/// earlier name it as every object's definer.
pub fn is_backend_account(account: &str) -> bool {
    let number = account.strip_prefix("shardline-");
    account == "shardline" || number.is_some_and(|number| number.parse::<u64>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backend_account_is_replaced() {
        let ann = Definer { account: "a`n".into(), security: SqlSecurity::Definer };
        assert_eq!(
            ann.rewrite_show_create(
                "CREATE DEFINER=`shardline-1`@`%` SQL SECURITY INVOKER VIEW `v` AS select 1"
            ),
            "CREATE DEFINER=`a``n`@`%` SQL SECURITY DEFINER VIEW `v` AS select 1"
        );
        assert_eq!(
            ann.rewrite_show_create(
                "CREATE DEFINER=`shardline-1`@`%` FUNCTION `f`() RETURNS int\n    SQL SECURITY INVOKER\nRETURN 1"
            ),
            "CREATE DEFINER=`a``n`@`%` FUNCTION `f`() RETURNS int\nRETURN 1"
        );
    }
}
