//! The applications: where `.ci/applications` puts them, how each creates its tables, and what the
//! two sites are made to do.

use crate::client::{Target, succeed};
use anyhow::{Context, Result, bail, ensure};
use shardline_tests::checkout;
use std::{
    fs,
    path::{Path, PathBuf},
    process::Stdio,
};
use tokio::process::Command;

/// Camunda's scripts, in the order in which its engine runs them.
const CAMUNDA_SCRIPTS: [&str; 7] = [
    "engine",
    "history",
    "identity",
    "case.engine",
    "case.history",
    "decision.engine",
    "decision.history",
];
/// The WordPress pages that are compared, by their query strings.
const WORDPRESS_PAGES: [&str; 10] = [
    "",
    "paged=2",
    "name=post-4",
    "name=post-9",
    "pagename=about",
    "category_name=topic-1",
    "tag=tag-2",
    "m=202402",
    "s=number+7",
    "feed=comments-rss2",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Application {
    Camunda,
    MediaWiki,
    Roundcube,
    WordPress,
    Zabbix,
}

/// Returns a path in the unpacked applications.
fn unpacked(path: &str) -> Result<PathBuf> {
    let home = PathBuf::from(std::env::var_os("HOME").context("HOME is not set")?);
    let path = home.join(".cache/shardline/applications").join(path);
    ensure!(path.exists(), "{} is missing: run `.ci/dependencies schemas`", path.display());
    Ok(path)
}

fn php(script: &Path) -> Command {
    let mut command = Command::new("php");
    command.arg(script).stdin(Stdio::null());
    command
}

impl Application {
    /// The name of its database, and of its file of rules.
    pub(crate) fn database(self) -> &'static str {
        match self {
            Self::Camunda => "camunda",
            Self::MediaWiki => "mediawiki",
            Self::Roundcube => "roundcube",
            Self::WordPress => "wordpress",
            Self::Zabbix => "zabbix",
        }
    }

    /// Returns the `cluster.yaml` that shards its largest tables.
    pub(crate) fn rules(self) -> Result<String> {
        let path = checkout().join(format!("tests/schemas/rules/{}.yaml", self.database()));
        fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))
    }

    /// Creates its database and installs it. A site keeps its settings in `folder`.
    pub(crate) async fn install(self, target: &Target, folder: &Path) -> Result<()> {
        let options = match self {
            Self::Zabbix => "CHARACTER SET utf8mb4 COLLATE utf8mb4_bin",
            Self::Camunda | Self::MediaWiki | Self::Roundcube | Self::WordPress => "",
        };
        let create = folder.join("create.sql");
        fs::write(&create, format!("CREATE DATABASE {} {options};", self.database()))?;
        let mut refused = target.source(&create, None).await?;
        let scripts = match self {
            Self::Camunda => {
                CAMUNDA_SCRIPTS.map(|it| format!("camunda/activiti.mariadb.create.{it}.sql")).into()
            }
            Self::Roundcube => vec!["usr/share/roundcube/SQL/mysql.initial.sql".to_owned()],
            Self::Zabbix => ["schema", "images", "data"]
                .map(|it| format!("usr/share/zabbix-server-mysql/{it}.sql"))
                .into(),
            Self::MediaWiki => install_mediawiki(target, folder).await.map(|()| Vec::new())?,
            Self::WordPress => wordpress(target, &["install"]).await.map(|_| Vec::new())?,
        };
        for script in scripts {
            refused.extend(target.source(&unpacked(&script)?, Some(self.database())).await?);
        }
        ensure!(refused.is_empty(), "installing {self:?}:\n{}", refused.join("\n"));
        Ok(())
    }

    /// Edits an installed site, reads it, and returns everything that it printed.
    pub(crate) async fn exercise(self, target: &Target, folder: &Path) -> Result<String> {
        match self {
            Self::WordPress => {
                let mut output = wordpress(target, &["edit"]).await?;
                for page in WORDPRESS_PAGES {
                    output += &wordpress(target, &["view", page]).await?;
                }
                Ok(output)
            }
            Self::MediaWiki => {
                let mut command = php(&checkout().join("tests/schemas/php/mediawiki.php"));
                command.env("MW_INSTALL_PATH", unpacked("usr/share/mediawiki")?);
                command.arg("--conf").arg(folder.join("LocalSettings.php"));
                Ok(String::from_utf8(succeed(&mut command).await?)?)
            }
            Self::Camunda | Self::Roundcube | Self::Zabbix => {
                bail!("{self:?} is only a schema here")
            }
        }
    }
}

async fn wordpress(target: &Target, arguments: &[&str]) -> Result<String> {
    let mut command = php(&checkout().join("tests/schemas/php/wordpress.php"));
    command.args(arguments).env("SL_WORDPRESS", unpacked("usr/share/wordpress")?);
    command.env("SL_PORT", target.port.to_string()).env("SL_USER", &target.user);
    Ok(String::from_utf8(succeed(command.env("SL_PASSWORD", &target.password)).await?)?)
}

async fn install_mediawiki(target: &Target, folder: &Path) -> Result<()> {
    let mut command = php(&unpacked("usr/share/mediawiki/maintenance/install.php")?);
    command.arg(format!("--dbserver=127.0.0.1:{}", target.port));
    command.args([format!("--dbuser={}", target.user), format!("--dbpass={}", target.password)]);
    command.args(["--dbname=mediawiki", "--server=http://127.0.0.1:1", "--scriptpath=/w"]);
    command.args(["--skins=Vector", "--pass=a password for tests", "--confpath"]).arg(folder);
    succeed(command.args(["Wiki", "Admin"])).await?;
    // Caches go to the database, and nothing is written into the unpacked application.
    let settings = folder.join("LocalSettings.php");
    let more = "\n$wgMainCacheType = CACHE_DB;\n$wgCacheDirectory = false;\n$wgPingback = false;\n\
                $wgShowExceptionDetails = true;\n$wgRateLimits = [];\n";
    Ok(fs::write(&settings, fs::read_to_string(&settings)? + more)?)
}
