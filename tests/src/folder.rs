//! A temporary directory with a short path (unix sockets need that) whose logs outlive it.

use anyhow::{Context, Result};
use std::{
    fs, io,
    path::{Path, PathBuf},
};
use tempfile::TempDir;

/// How many directory levels are searched for logs.
const DEPTH_MAX: usize = 6;

/// A directory that is removed when dropped, unless `SHARDLINE_KEEP` is set.
///
/// A test that returns an error drops its directories before anything knows that it failed. So
/// every `*.log` file is first copied to `target/test-logs/[PART/]TEST/`, and that path is printed; the
/// test runner shows the output of failed tests only.
#[derive(Debug)]
pub struct Folder {
    inner: TempDir,
    /// The test that created it.
    test: String,
}

impl Folder {
    /// Creates a directory under `TMPDIR`.
    pub fn new() -> Result<Self> {
        let inner = tempfile::Builder::new()
            .prefix("sl-")
            .disable_cleanup(std::env::var_os("SHARDLINE_KEEP").is_some())
            .tempdir()
            .context("making a temporary folder")?;
        let test = std::thread::current().name().unwrap_or("unnamed").replace("::", ".");
        Ok(Self { inner, test })
    }

    /// Returns the directory's path.
    pub fn path(&self) -> &Path {
        self.inner.path()
    }

    /// Returns the directory that keeps the logs after this one is dropped.
    fn kept_logs(&self) -> PathBuf {
        let name = self.path().file_name().unwrap_or_default();
        let of_part = std::env::var_os("SHARDLINE_TEST_LOGS").map(PathBuf::from);
        let logs = of_part.unwrap_or_else(|| crate::checkout().join("target/test-logs"));
        logs.join(&self.test).join(name)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let (path, logs) = (self.path(), self.kept_logs());
        match copy_logs(path, &logs, DEPTH_MAX) {
            Ok(0) => {}
            Ok(_) => eprintln!("logs of {}: {}", path.display(), logs.display()),
            Err(error) => eprintln!("cannot keep the logs of {}: {error}", path.display()),
        }
    }
}

/// Copies the `*.log` files below `from`, and returns how many. Data directories are left out:
/// servers keep transaction logs with that extension there.
fn copy_logs(from: &Path, to: &Path, depth: usize) -> io::Result<usize> {
    let mut copied = 0;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (kind, name, path) = (entry.file_type()?, entry.file_name(), entry.path());
        if kind.is_dir() && depth > 0 && name != "data" && name != "template" {
            copied += copy_logs(&path, &to.join(name), depth - 1)?;
        } else if kind.is_file() && path.extension().is_some_and(|found| found == "log") {
            fs::create_dir_all(to)?;
            fs::copy(&path, to.join(name))?;
            copied += 1;
        }
    }
    Ok(copied)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_outlive_the_directory_without_a_panic() -> Result<()> {
        let folder = Folder::new()?;
        fs::create_dir(folder.path().join("logs"))?;
        fs::write(folder.path().join("logs/proxy.log"), "why it failed")?;
        fs::write(folder.path().join("rows.ibd"), "large")?;
        let kept = folder.kept_logs();
        drop(folder);
        assert_eq!(fs::read_to_string(kept.join("logs/proxy.log"))?, "why it failed");
        assert!(!kept.join("rows.ibd").exists());
        Ok(())
    }
}
