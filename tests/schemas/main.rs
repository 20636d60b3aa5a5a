//! The schemas of real applications, restored through Shardline and compared with one server.
//!
//! `make test-schemas` fetches the applications and runs everything. After that, a test runs alone
//! by its name: `cargo test --test schemas zabbix::by_rules`.

mod application;
mod client;
mod contents;
mod generator;
mod import;
mod original;
mod restore;
mod sites;
mod writes;

use application::Application;
use restore::Way;

/// Defines one test for each way of sharding an application, and runs a site in two of them.
macro_rules! tests {
    ($($module:ident: $application:ident $(, $site:ident)?;)*) => {$(
        mod $module {
            use super::*;

            tests!(@one by_rules, restore::check, $application, Rules);
            tests!(@one by_alter_table, restore::check, $application, AlterTable);
            tests!(@one by_advice, restore::check, $application, Advice);
            tests!(@one by_primary_keys, restore::check, $application, PrimaryKeys);
            $(
                tests!(@one runs_on_rules, $site::check, $application, Rules);
                tests!(@one runs_on_primary_keys, $site::check, $application, PrimaryKeys);
            )?
        }
    )*};
    (@one $name:ident, $check:path, $application:ident, $way:ident) => {
        #[tokio::test(flavor = "multi_thread")]
        async fn $name() -> anyhow::Result<()> {
            $check(Application::$application, Way::$way).await
        }
    };
}

tests! {
    camunda: Camunda;
    mediawiki: MediaWiki, sites;
    roundcube: Roundcube;
    wordpress: WordPress, sites;
    zabbix: Zabbix;
}
