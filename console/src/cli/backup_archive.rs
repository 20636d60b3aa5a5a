//! The `shardline backup archive` command.

use super::{access::print_output, backup_arguments::ArchiveVerb, shard::client, show};
use shardline_admin::{
    exit::{ExitReason, Failure},
    time::format_utc,
};
use shardline_backup::{
    archive::{
        fetch::{Fetched, fetch},
        record::DumpFormat,
    },
    logical::{bucket::Bucket, encryption::Identities},
};
use shardline_operations::recovery::archives::{ArchiveSettings, ArchiveView};

const PATH: &str = "/api/v1/backup-archive";

pub(super) async fn run(verb: &ArchiveVerb) -> Result<(), Failure> {
    match verb {
        ArchiveVerb::Show(api) => {
            let archive: ArchiveView = client(api)?.get(PATH).await?;
            print_output(&archive, api.output, || text(&archive))
        }
        ArchiveVerb::Set(arguments) => {
            let current: ArchiveView = client(&arguments.api)?.get(PATH).await?;
            let kept = current.settings.filter(|_| !arguments.reset).unwrap_or_default();
            if let (None, Some(copy)) = (&arguments.copy_to, &kept.copy_to) {
                eprintln!("note: the copy to {copy} continues; to end it, add --reset");
            }
            let keys = Some(arguments.encrypt_for.clone()).filter(|it| !it.is_empty());
            let settings = ArchiveSettings {
                to: arguments.to.clone().or(kept.to),
                dump_every_h: arguments.dump_every_h.unwrap_or(kept.dump_every_h),
                keep_days: arguments.keep_days.unwrap_or(kept.keep_days),
                files: arguments.files || kept.files,
                copy_to: arguments.copy_to.clone().or(kept.copy_to),
                encrypt_for: keys.unwrap_or(kept.encrypt_for),
            };
            let archive: ArchiveView = client(&arguments.api)?.post(PATH, &settings).await?;
            print_output(&archive, arguments.api.output, || text(&archive))
        }
        ArchiveVerb::End(api) => {
            let archive: ArchiveView = client(api)?.post(&format!("{PATH}:end"), &()).await?;
            print_output(&archive, api.output, || {
                "✓ archiving stopped; the archive's files are kept".to_owned()
            })
        }
        ArchiveVerb::Fetch(arguments) => {
            let to = &arguments.to;
            if to.exists() {
                let message = format!("{} already exists", to.display());
                return Err(Failure::new(ExitReason::Precondition, message));
            }
            let bucket = Bucket::at(&arguments.from)?;
            let keys = arguments.identity.as_deref().map(Identities::read).transpose()?;
            let Fetched { bytes, warnings } = fetch(&bucket, &keys.unwrap_or_default(), to).await?;
            for warning in warnings {
                eprintln!("warning: {warning}");
            }
            println!("✓ downloaded {} to {}", show::bytes(bytes), to.display());
            println!("  shardline up --dir NEW --archive {}", to.display());
            Ok(())
        }
    }
}

fn text(archive: &ArchiveView) -> String {
    let Some(settings) = &archive.settings else {
        return "No archive is configured. To enable one: shardline backup archive set".to_owned();
    };
    let mut moments = match (archive.first_unix_s, archive.last_unix_s) {
        (Some(first), Some(last)) => {
            let behind = archive.behind_s.unwrap_or(0);
            format!("{} to {} ({behind} s ago)", format_utc(first), format_utc(last))
        }
        _ => "not yet: waiting for the first dump of each shard".to_owned(),
    };
    for gap in &archive.gaps {
        let [after, before] = [gap.after_unix_s, gap.before_unix_s].map(format_utc);
        moments.push_str(&format!("\nGap         between {after} and {before}"));
    }
    let (days, hours, size) =
        (settings.keep_days, settings.dump_every_h, show::bytes(archive.bytes));
    let mut text = format!(
        "Restorable  {moments}\nRetention   {days} days, each shard dumped every {hours} h, \
         {size} used"
    );
    for (shard, dump) in &archive.dumps {
        let form = match dump.form {
            DumpFormat::Statements => "statements",
            DumpFormat::Files => "files",
        };
        let (at, size) = (format_utc(dump.began_unix_s), show::bytes(dump.bytes));
        text.push_str(&format!("\nDump        {shard}: {at}, {form}, {size}"));
    }
    if let Some(place) = &settings.copy_to {
        let until = archive.copied_unix_s.map_or_else(|| "not yet".to_owned(), format_utc);
        text.push_str(&format!("\nCopied      {until}, to {place}"));
    }
    if let Some(trouble) = &archive.trouble {
        text.push_str(&format!("\nProblem     {trouble}"));
    }
    text
}
