//! Expands `${NAME}` and `${NAME:-default}` in `cluster.yaml` values, so that secrets and addresses
//! can come from the environment instead of a file under version control.

use std::path::Path;

const NO_PASSWORD: &str = "for an account without a password, write password: \"\"";

/// Resolves the environment variables and password files that `cluster.yaml` references.
pub struct References<'a> {
    /// Looks up an environment variable; `None` if it is unset.
    pub variable: &'a dyn Fn(&str) -> Option<String>,
    /// Reads a password file, or returns why it cannot be read.
    pub file: &'a dyn Fn(&Path) -> Result<String, String>,
}

impl References<'_> {
    /// Expands the variable references in `text`.
    pub fn expand(&self, text: &str) -> Result<String, String> {
        expand(text, &self.variable)
    }

    /// Expands a password. Only an explicit `""` or `${NAME:-}` may yield an empty one.
    pub fn password(&self, text: &str) -> Result<String, String> {
        let password = self.expand(text)?;
        if password.is_empty() && !text.is_empty() && !text.ends_with(":-}") {
            return Err(format!("the password {text} is empty; {NO_PASSWORD}"));
        }
        Ok(password)
    }

    /// Reads a password from a file, which must not be empty.
    pub fn secret(&self, path: &Path) -> Result<String, String> {
        let text = (self.file)(path);
        let text =
            text.map_err(|why| format!("cannot read password_file {}: {why}", path.display()))?;
        match password_in(&text) {
            "" => Err(format!("password_file {} is empty; {NO_PASSWORD}", path.display())),
            password => Ok(password.to_owned()),
        }
    }
}

/// Strips the byte order mark and trailing line breaks from a password file's contents.
pub fn password_in(text: &str) -> &str {
    text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n'])
}

/// Reads a file from the local disk.
pub fn read_from_disk(path: &Path) -> Result<String, String> {
    std::fs::read_to_string(path).map_err(|error| error.to_string())
}

/// Replaces every reference in `text`; `$$` is a dollar sign.
pub fn expand(text: &str, variable: &impl Fn(&str) -> Option<String>) -> Result<String, String> {
    let mut expanded = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('$') {
        expanded.push_str(&rest[..at]);
        let after = &rest[at + 1..];
        if let Some(tail) = after.strip_prefix('$') {
            expanded.push('$');
            rest = tail;
        } else if let Some(body) = after.strip_prefix('{') {
            let (reference, tail) = body.split_once('}').ok_or_else(|| {
                format!("{text:?} contains ${{ without }}; write $$ for a literal dollar sign")
            })?;
            let (name, default) = match reference.split_once(":-") {
                Some((name, default)) => (name, Some(default)),
                None => (reference, None),
            };
            let value = variable(name).or_else(|| default.map(str::to_owned));
            expanded.push_str(&value.ok_or_else(|| {
                format!("environment variable {name} is not set and has no default")
            })?);
            rest = tail;
        } else {
            return Err(format!(
                "{text:?} contains a lone $; write ${{NAME}}, or $$ for a literal dollar sign"
            ));
        }
    }
    expanded.push_str(rest);
    Ok(expanded)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variables(name: &str) -> Option<String> {
        (name == "SECRET").then(|| "p{w}$".to_owned())
    }

    #[test]
    fn a_password_is_never_empty_by_accident() {
        let file = |path: &Path| Ok(path.display().to_string());
        let references = References { variable: &|_| Some(String::new()), file: &file };
        assert_eq!(references.password(""), Ok(String::new()));
        assert_eq!(references.password("${SET:-}"), Ok(String::new()));
        assert!(references.password("${SET}").expect_err("empty").contains("${SET} is empty"));
        for content in ["", "\n", "\u{feff}\r\n"] {
            assert!(references.secret(Path::new(content)).is_err(), "{content:?}");
        }
        assert_eq!(references.secret(Path::new("\u{feff}pw\r\n")), Ok("pw".into()));
    }

    #[test]
    fn references_defaults_and_dollars() {
        let expand = |text| expand(text, &variables);
        assert_eq!(expand("a${SECRET}b"), Ok("ap{w}$b".into()));
        assert_eq!(expand("${NONE:-x}"), Ok("x".into()));
        assert_eq!(expand("5$$"), Ok("5$".into()));
        assert!(expand("${NONE}").expect_err("unset").contains("NONE is not set"));
        assert!(expand("${OPEN").expect_err("open").contains("without }"));
        assert!(expand("$5").expect_err("lone").contains("lone $"));
    }
}
