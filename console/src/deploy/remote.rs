//! Runs commands on a host through `ssh`, using the operator's SSH configuration, keys and agent.

use super::{
    files,
    host::WriteResult,
    layout::HostLayout,
    plan::{HostPlan, HostProcess, HostWriteRequest, Secrets},
    rollout::HostStartRequest,
};
use serde::{Serialize, de::DeserializeOwned};
use shardline_admin::exit::{ExitReason, Failure};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process::Stdio,
    sync::Arc,
};
use tokio::{io::AsyncWriteExt, process::Command};

/// SSH connection timeout in seconds.
const CONNECT_MAX_S: u32 = 10;
/// Prefix of the error line that `shardline` prints on failure.
const ERROR: &str = "error: ";

/// A host that is reached over SSH, or this machine.
#[derive(Clone, Debug)]
pub struct SshHost {
    /// The host's name in `cluster.yaml`.
    pub name: String,
    /// `None` for this machine.
    destination: Option<String>,
    configuration: Option<PathBuf>,
}

/// The Shardline binary to install on the hosts.
#[derive(Clone, Debug)]
pub struct Build {
    /// Build id, also the name of its directory: `0.1.0-1f2e3d4c`.
    pub version: String,
    bytes: Arc<Vec<u8>>,
}

impl Build {
    /// Reads a binary. Its build id is the version that it prints plus a hash of its contents.
    ///
    /// # Errors
    /// The binary is unreadable or does not run on this machine.
    pub fn read(path: &Path) -> Result<Self, Failure> {
        let wrong = |why: String| {
            Failure::new(
                ExitReason::Usage,
                format!("{} is not a usable Shardline binary: {why}", path.display()),
            )
        };
        let bytes = std::fs::read(path).map_err(|error| wrong(error.to_string()))?;
        let said = std::process::Command::new(path).arg("version").output();
        let said = said.map_err(|error| wrong(error.to_string()))?;
        let text = String::from_utf8_lossy(&said.stdout);
        let number = text.trim().strip_prefix("shardline ").filter(|number| is_plain(number));
        let number =
            number.ok_or_else(|| wrong(format!("unexpected version output {:?}", text.trim())))?;
        let content = xxhash_rust::xxh3::xxh3_64(&bytes);
        Ok(Self { version: format!("{number}-{content:016x}"), bytes: Arc::new(bytes) })
    }
}

/// Returns whether a word is safe in a shell command without quoting.
pub(super) fn is_plain(word: &str) -> bool {
    let plain = |one: char| one.is_ascii_alphanumeric() || ".-+_".contains(one);
    !word.is_empty() && word.len() < 64 && word.chars().all(plain)
}

impl SshHost {
    /// Creates a handle for a host. `configuration` is an alternative SSH configuration file.
    pub fn new(host: &HostLayout, configuration: Option<&Path>) -> Self {
        Self {
            name: host.plan.host.clone(),
            destination: Some(host.destination.clone()),
            configuration: configuration.map(Path::to_owned),
        }
    }

    /// Creates a handle for the host that this process runs on.
    pub fn local(name: &str) -> Self {
        Self { name: name.to_owned(), destination: None, configuration: None }
    }

    /// Copies a binary to the host unless it is already there, without activating it.
    ///
    /// # Errors
    /// The host is unreachable, has another CPU architecture, or is out of disk space.
    pub async fn stage(&self, program: &Build) -> Result<(), Failure> {
        let folder = format!("{}/versions/{}", files::PROGRAMS, program.version);
        let path = format!("{folder}/shardline");
        let look = format!("uname -m; test -x {path} && touch {folder} && echo there || true");
        let said = self.run(&root(&look), &[]).await?;
        let (machine, there) = said.split_once('\n').unwrap_or((&said, ""));
        if machine.trim() != std::env::consts::ARCH {
            let ours = std::env::consts::ARCH;
            let message =
                format!("{}: the binary is built for {ours}, but the host is {machine}", self.name);
            return Err(Failure::new(ExitReason::Precondition, message));
        }
        if !there.is_empty() {
            return Ok(());
        }
        let draft = format!("{path}.new");
        let take =
            format!("mkdir -p {folder} && cat > {draft} && chmod 755 {draft} && mv {draft} {path}");
        self.run(&root(&take), &program.bytes).await.map(|_| ())
    }

    /// Runs `shardline WORDS` on the host with the given build, exchanging JSON.
    ///
    /// # Errors
    /// The command's error, prefixed with the host's name.
    pub async fn ask<T: DeserializeOwned>(
        &self,
        version: &str,
        words: &str,
        input: &impl Serialize,
    ) -> Result<T, Failure> {
        let input = serde_json::to_vec(input).map_err(|e| Failure::new(ExitReason::Failed, e))?;
        let program = format!("{}/versions/{version}/shardline", files::PROGRAMS);
        let said = self.run(&root(&format!("{program} {words}")), &input).await?;
        serde_json::from_str(&said).map_err(|error| {
            let message =
                format!("{}: invalid response from shardline {words}: {error}", self.name);
            Failure::new(ExitReason::Failed, message)
        })
    }

    /// Sends a POST request to the cluster's API from the host, using the host's token.
    ///
    /// # Errors
    /// The API's error, prefixed with the host's name.
    pub async fn call<T: DeserializeOwned>(
        &self,
        path: &str,
        input: &impl Serialize,
    ) -> Result<T, Failure> {
        let input = serde_json::to_vec(input).map_err(|e| Failure::new(ExitReason::Failed, e))?;
        let said =
            self.run(&root(&format!("/usr/local/bin/shardline api POST {path}")), &input).await?;
        serde_json::from_str(&said).map_err(|error| {
            Failure::new(
                ExitReason::Failed,
                format!("{}: invalid response from {path}: {error}", self.name),
            )
        })
    }

    /// Writes the host's files with the plan's own build, which knows their format.
    pub(super) async fn write(
        &self,
        plan: &HostPlan,
        secrets: &Secrets,
    ) -> Result<WriteResult, Failure> {
        let order = HostWriteRequest { plan: plan.clone(), secrets: secrets.clone() };
        self.ask(&plan.program, "host write", &order).await
    }

    /// Restarts a stale metadata node and proxy, and returns once the next host may do the same.
    /// Uses the target build, because the other one may not even start.
    pub(super) async fn renew(
        &self,
        version: &str,
        stale: &BTreeSet<HostProcess>,
    ) -> Result<(), Failure> {
        for part in
            [HostProcess::Meta, HostProcess::Proxy].into_iter().filter(|part| stale.contains(part))
        {
            let order = HostStartRequest { parts: BTreeSet::from([part.clone()]), again: true };
            self.ask::<()>(version, "host start", &order).await?;
            if part == HostProcess::Meta {
                self.ask::<()>(version, "host settle", &()).await?;
            }
        }
        Ok(())
    }

    fn shell(&self, command: &str) -> Command {
        let Some(destination) = &self.destination else {
            let mut shell = Command::new("sh");
            shell.args(["-c", command]);
            return shell;
        };
        let mut ssh = Command::new("ssh");
        if let Some(path) = &self.configuration {
            ssh.arg("-F").arg(path);
        }
        ssh.args(["-o", "BatchMode=yes", "-o"]).arg(format!("ConnectTimeout={CONNECT_MAX_S}"));
        ssh.args(["-o", "ServerAliveInterval=5", destination, command]);
        ssh
    }

    /// Runs a shell command on the host and returns its standard output.
    async fn run(&self, command: &str, input: &[u8]) -> Result<String, Failure> {
        let failed = |reason, why: &str| Failure::new(reason, format!("{}: {why}", self.name));
        let mut ssh = self.shell(command);
        ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = ssh.spawn().map_err(|error| {
            failed(ExitReason::Unavailable, &format!("cannot run ssh: {error}"))
                .hint("install it: apt-get install openssh-client")
        })?;
        let stdin = child.stdin.take();
        let write = async {
            if let Some(mut stdin) = stdin {
                // Ignore write errors: a command that stops reading reports its own error.
                let _ = stdin.write_all(input).await;
            }
        };
        let (output, ()) = tokio::join!(child.wait_with_output(), write);
        let output = output.map_err(|error| failed(ExitReason::Failed, &error.to_string()))?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        Err(self.failure(output.status.code(), &String::from_utf8_lossy(&output.stderr)))
    }

    /// Builds a failure from a command's exit code and standard error.
    fn failure(&self, code: Option<i32>, said: &str) -> Failure {
        // `ssh` exits with 255 for its own errors.
        if let (Some(255), Some(destination)) = (code, &self.destination) {
            let message = format!("{}: ssh {destination}: {}", self.name, said.trim());
            return Failure::new(ExitReason::Unavailable, message)
                .hint("SSH must log in without a prompt: use ssh-copy-id or an SSH agent");
        }
        // Match the last line that starts with the prefix; quoted text may contain it too.
        let begins = said.rfind(&format!("\n{ERROR}")).map(|at| at + 1);
        let Some(at) = begins.or_else(|| said.starts_with(ERROR).then_some(0)) else {
            let last =
                said.trim().lines().last().unwrap_or("a command failed with no error output");
            return Failure::new(ExitReason::Failed, format!("{}: {last}", self.name));
        };
        let (message, hint) = match said[at + ERROR.len()..].split_once("\n  hint: ") {
            Some((message, hint)) => (message, Some(hint.trim())),
            None => (&said[at + ERROR.len()..], None),
        };
        let failure =
            Failure::new(ExitReason::Failed, format!("{}: {}", self.name, message.trim()));
        Failure { hint: hint.map(str::to_owned), ..failure }
    }
}

/// Wraps a command to run as root, through `sudo` if needed. It must not contain quotes.
fn root(command: &str) -> String {
    format!("if [ $(id -u) = 0 ]; then sh -c '{command}'; else sudo -n sh -c '{command}'; fi")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_keep_what_was_said_and_its_hint() {
        let remote =
            SshHost { name: "a".into(), destination: Some("root@a".into()), configuration: None };
        let said =
            "WARN x\nerror: the proxy does not start: no error: no lease\n  hint: journalctl\n";
        let failure = remote.failure(Some(1), said);
        assert_eq!(failure.message, "a: the proxy does not start: no error: no lease");
        assert_eq!(failure.hint.as_deref(), Some("journalctl"));
        assert_eq!(remote.failure(Some(127), "sh: x\n").message, "a: sh: x");
        assert_eq!(remote.failure(Some(255), "no route").reason, ExitReason::Unavailable);
    }

    #[test]
    fn versions_are_words_that_need_no_quotes() {
        assert!(is_plain("0.1.0-rc1"));
        assert!(!is_plain("0.1; rm"));
        assert!(!is_plain(""));
    }
}
