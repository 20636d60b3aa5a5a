//! The `shardline completion` and `manual` commands: shell completion scripts and man pages.

use super::{
    arguments::{CompletionArguments, ManualArguments},
    help,
};
use shardline_admin::exit::{ExitReason, Failure};

pub(super) fn run(arguments: &CompletionArguments) -> Result<(), Failure> {
    clap_complete::generate(
        arguments.shell,
        &mut help::command(),
        "shardline",
        &mut std::io::stdout(),
    );
    Ok(())
}

pub(super) fn manual(arguments: &ManualArguments) -> Result<(), Failure> {
    let folder = &arguments.folder;
    std::fs::create_dir_all(folder)
        .and_then(|()| clap_mangen::generate_to(help::command(), folder))
        .map_err(|error| {
            Failure::new(
                ExitReason::Failed,
                format!("cannot write man pages to {}: {error}", folder.display()),
            )
        })
}
