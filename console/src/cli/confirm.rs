//! Asks for confirmation before an operation that is irreversible or slow to undo.

use super::operator_arguments::ConsentArguments;
use shardline_admin::exit::{ExitReason, Failure};
use std::io::{IsTerminal, Write};

/// Succeeds if `--yes` was given or the operator types `word`. `what` is a verb phrase.
///
/// # Errors
/// Standard input is not a terminal, or the answer does not match.
pub(super) fn ask(what: &str, word: &str, consent: ConsentArguments) -> Result<(), Failure> {
    if consent.yes {
        return Ok(());
    }
    if !std::io::stdin().is_terminal() {
        return Err(Failure::new(ExitReason::Usage, format!("confirmation required to {what}"))
            .hint("pass --yes to confirm"));
    }
    eprint!("This will {what}. Type {word} to continue: ");
    std::io::stderr().flush().ok();
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).map_err(|error| {
        Failure::new(ExitReason::Failed, format!("cannot read the confirmation: {error}"))
    })?;
    match answer.trim() == word {
        true => Ok(()),
        false => Err(Failure::new(ExitReason::Usage, "not confirmed; nothing was changed")),
    }
}
