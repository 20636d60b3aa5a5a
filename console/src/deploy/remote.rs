//! A host as the operator reaches it: through `ssh`, whose own configuration, keys and agents hold.

use super::{files, layout::HostLayout};
use serde::{Serialize, de::DeserializeOwned};
use shardline_admin::exit::{Failure, Reason};
use std::{
    path::{Path, PathBuf},
    process::Stdio,
    sync::Arc,
};
use tokio::{io::AsyncWriteExt, process::Command};

/// How long a host may take to let one in, in seconds.
const CONNECT_MAX_S: u32 = 10;
/// The words in front of what the program says when it fails.
const ERROR: &str = "error: ";

/// A host and the way there.
#[derive(Clone, Debug)]
pub struct Remote {
    /// Its name in `cluster.yaml`.
    pub name: String,
    destination: String,
    configuration: Option<PathBuf>,
}

/// The program that hosts are to run.
#[derive(Clone, Debug)]
pub struct Program {
    /// What its folder is called: `0.1.0-1f2e3d4c`.
    pub version: String,
    bytes: Arc<Vec<u8>>,
}

impl Program {
    /// Reads a program. Its version is what it says of itself, and what is in it.
    ///
    /// # Errors
    /// It cannot be read, or does not run here.
    pub fn read(path: &Path) -> Result<Self, Failure> {
        let wrong = |why: String| {
            Failure::new(
                Reason::Usage,
                format!("{} is no shardline program: {why}", path.display()),
            )
        };
        let bytes = std::fs::read(path).map_err(|error| wrong(error.to_string()))?;
        let said = std::process::Command::new(path).arg("version").output();
        let said = said.map_err(|error| wrong(error.to_string()))?;
        let text = String::from_utf8_lossy(&said.stdout);
        let number = text.trim().strip_prefix("shardline ").filter(|number| is_plain(number));
        let number = number.ok_or_else(|| wrong(format!("it says {:?}", text.trim())))?;
        let content = xxhash_rust::xxh3::xxh3_64(&bytes);
        Ok(Self { version: format!("{number}-{content:016x}"), bytes: Arc::new(bytes) })
    }
}

/// Whether a shell takes a word as it is.
fn is_plain(word: &str) -> bool {
    let plain = |one: char| one.is_ascii_alphanumeric() || ".-+_".contains(one);
    !word.is_empty() && word.len() < 64 && word.chars().all(plain)
}

impl Remote {
    /// The way to a host of a layout, with a configuration of `ssh` other than the usual.
    pub fn new(host: &HostLayout, configuration: Option<&Path>) -> Self {
        Self {
            name: host.plan.host.clone(),
            destination: host.destination.clone(),
            configuration: configuration.map(Path::to_owned),
        }
    }

    /// Brings a program there, unless it is there; nothing runs it yet.
    ///
    /// # Errors
    /// The host cannot be reached, is of another kind, or has no room.
    pub async fn stage(&self, program: &Program) -> Result<(), Failure> {
        let folder = format!("{}/versions/{}", files::PROGRAMS, program.version);
        let path = format!("{folder}/shardline");
        let look = format!("uname -m; test -x {path} && touch {folder} && echo there || true");
        let said = self.run(&root(&look), &[]).await?;
        let (machine, there) = said.split_once('\n').unwrap_or((&said, ""));
        if machine.trim() != std::env::consts::ARCH {
            let ours = std::env::consts::ARCH;
            let message = format!("{}: a program for {ours} does not run on {machine}", self.name);
            return Err(Failure::new(Reason::Precondition, message));
        }
        if !there.is_empty() {
            return Ok(());
        }
        let draft = format!("{path}.new");
        let take =
            format!("mkdir -p {folder} && cat > {draft} && chmod 755 {draft} && mv {draft} {path}");
        self.run(&root(&take), &program.bytes).await.map(|_| ())
    }

    /// Asks a version of the program there for something: `words` follow `shardline`.
    ///
    /// # Errors
    /// What the program says, with the host's name.
    pub async fn ask<T: DeserializeOwned>(
        &self,
        version: &str,
        words: &str,
        input: &impl Serialize,
    ) -> Result<T, Failure> {
        let input = serde_json::to_vec(input).map_err(|e| Failure::new(Reason::Failed, e))?;
        let program = format!("{}/versions/{version}/shardline", files::PROGRAMS);
        let said = self.run(&root(&format!("{program} {words}")), &input).await?;
        serde_json::from_str(&said).map_err(|error| {
            let message = format!("{}: shardline {words}: the answer: {error}", self.name);
            Failure::new(Reason::Failed, message)
        })
    }

    /// Asks the cluster's API by way of the host, which has a token for it.
    ///
    /// # Errors
    /// What the API says, with the host's name.
    pub async fn call<T: DeserializeOwned>(
        &self,
        path: &str,
        input: &impl Serialize,
    ) -> Result<T, Failure> {
        let input = serde_json::to_vec(input).map_err(|e| Failure::new(Reason::Failed, e))?;
        let said =
            self.run(&root(&format!("/usr/local/bin/shardline api POST {path}")), &input).await?;
        serde_json::from_str(&said).map_err(|error| {
            Failure::new(Reason::Failed, format!("{}: {path}: the answer: {error}", self.name))
        })
    }

    /// Runs a command of a shell there; what it prints.
    async fn run(&self, command: &str, input: &[u8]) -> Result<String, Failure> {
        let failed = |reason, why: &str| Failure::new(reason, format!("{}: {why}", self.name));
        let mut ssh = Command::new("ssh");
        if let Some(path) = &self.configuration {
            ssh.arg("-F").arg(path);
        }
        ssh.args(["-o", "BatchMode=yes", "-o"]).arg(format!("ConnectTimeout={CONNECT_MAX_S}"));
        ssh.args(["-o", "ServerAliveInterval=5", &self.destination, command]);
        ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = ssh.spawn().map_err(|error| {
            failed(Reason::Unavailable, &format!("cannot run ssh: {error}"))
                .hint("apt-get install openssh-client")
        })?;
        let stdin = child.stdin.take();
        let write = async {
            if let Some(mut stdin) = stdin {
                // A command that does not read it all says itself why.
                let _ = stdin.write_all(input).await;
            }
        };
        let (output, ()) = tokio::join!(child.wait_with_output(), write);
        let output = output.map_err(|error| failed(Reason::Failed, &error.to_string()))?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        Err(self.failure(output.status.code(), &String::from_utf8_lossy(&output.stderr)))
    }

    /// A failure from what a command wrote to its standard error.
    fn failure(&self, code: Option<i32>, said: &str) -> Failure {
        // Of ssh itself.
        if code == Some(255) {
            let message = format!("{}: ssh {}: {}", self.name, self.destination, said.trim());
            return Failure::new(Reason::Unavailable, message)
                .hint("ssh must get there without a question: ssh-copy-id, or an agent");
        }
        // The last line that begins so: what it quotes may have the same words.
        let begins = said.rfind(&format!("\n{ERROR}")).map(|at| at + 1);
        let Some(at) = begins.or_else(|| said.starts_with(ERROR).then_some(0)) else {
            let last = said.trim().lines().last().unwrap_or("a command failed and said nothing");
            return Failure::new(Reason::Failed, format!("{}: {last}", self.name));
        };
        let (message, hint) = match said[at + ERROR.len()..].split_once("\n  hint: ") {
            Some((message, hint)) => (message, Some(hint.trim())),
            None => (&said[at + ERROR.len()..], None),
        };
        let failure = Failure::new(Reason::Failed, format!("{}: {}", self.name, message.trim()));
        Failure { hint: hint.map(str::to_owned), ..failure }
    }
}

/// The same command for root, as whoever logs in. It holds no quotes.
fn root(command: &str) -> String {
    format!("if [ $(id -u) = 0 ]; then sh -c '{command}'; else sudo -n sh -c '{command}'; fi")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_keep_what_was_said_and_its_hint() {
        let remote = Remote { name: "a".into(), destination: "root@a".into(), configuration: None };
        let said =
            "WARN x\nerror: the proxy does not start: no error: no lease\n  hint: journalctl\n";
        let failure = remote.failure(Some(1), said);
        assert_eq!(failure.message, "a: the proxy does not start: no error: no lease");
        assert_eq!(failure.hint.as_deref(), Some("journalctl"));
        assert_eq!(remote.failure(Some(127), "sh: x\n").message, "a: sh: x");
        assert_eq!(remote.failure(Some(255), "no route").reason, Reason::Unavailable);
    }

    #[test]
    fn versions_are_words_that_need_no_quotes() {
        assert!(is_plain("0.1.0-rc1"));
        assert!(!is_plain("0.1; rm"));
        assert!(!is_plain(""));
    }
}
