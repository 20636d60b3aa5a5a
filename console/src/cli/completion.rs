//! The `shardline completion` and `manual` commands: shell completion scripts and man pages.

use super::arguments::{Cli, CompletionArguments, ManualArguments};
use clap::CommandFactory;
use shardline_admin::exit::{Failure, Reason};

pub(super) fn run(arguments: &CompletionArguments) -> Result<(), Failure> {
    clap_complete::generate(
        arguments.shell,
        &mut Cli::command(),
        "shardline",
        &mut std::io::stdout(),
    );
    Ok(())
}

pub(super) fn manual(arguments: &ManualArguments) -> Result<(), Failure> {
    let folder = &arguments.folder;
    std::fs::create_dir_all(folder)
        .and_then(|()| clap_mangen::generate_to(Cli::command(), folder))
        .map_err(|error| {
            Failure::new(
                Reason::Failed,
                format!("cannot write man pages to {}: {error}", folder.display()),
            )
        })
}
