//! `rollcall restore`: initializes the data directory of a new cluster from a backup.

pub(super) mod intent;
pub(super) mod periodic;

use std::fs::File;
use std::io::{self, IsTerminal as _, Read};
use std::path::{Path, PathBuf};

use clap::Args;
use rollcall_server::config::ArchiveLocation;
use rollcall_server::data::{self, Intent, Purpose, Restored, RestoredArchive};
use rollcall_shared::id::NodeId;

use self::intent::IntentArgs;
use self::periodic::Choice;
use super::signals::Interruptible;
use crate::output;
use crate::output::counted;
use crate::output::failure::Failure;
use crate::settings::flags::default_data_dir;
use crate::settings::values;

/// Start a new cluster from a backup
///
/// Writes a backup into an empty data directory. Restore to the server with the HIGHEST id and
/// start the others with empty directories; the first start needs all of them. The new cluster may
/// have any number of servers. Restored users stay online for the grace period, so that their
/// clients can reconnect. The objects of archived rooms go into a new folder at --archive.
///
/// Pass --rehearsal for a test beside the original cluster, or --take-over to replace it. The
/// choice is stored with the data, and holds after restarts. --list and --check need neither.
///
/// Given an archive's directory or bucket, restores the newest backup that --backup-every-s has
/// stored there, or with --before one that --backup-keep-s has kept.
/// It prints the backup's time and contents, verifies every object, and leaves the backup's folder
/// unchanged.
///
/// To avoid repeating numbers issued after the backup, the sequence skips 1,000,000,000 numbers,
/// plus as many for each second of the backup's age. Pass --next-number if that is too few, or if
/// it exceeds the range of the sequence (after about 100 days).
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Restore {
    /// Read this backup file, standard input if it is -, or the newest backup at this archive
    /// location
    #[arg(value_name = "SOURCE")]
    file: PathBuf,
    #[command(flatten)]
    intent: IntentArgs,
    /// Restore to this server, which must have the highest id of its cluster
    #[arg(long, value_name = "ID", default_value_t = NodeId(1), value_parser = values::node_id)]
    id: NodeId,
    /// Write to this data directory, which must be empty or absent [default: ./rollcall-data/ID]
    #[arg(long, value_name = "DIR", value_parser = values::directory)]
    data_dir: Option<PathBuf>,
    /// Continue the sequence from this number [default: based on the backup's age]
    #[arg(long, value_name = "NUMBER",
          value_parser = values::whole(1..=data::NUMBERS_END))]
    next_number: Option<u64>,
    /// Store archived rooms in this directory or bucket, which the new cluster must use too
    /// [default: SOURCE if that is an archive, or else `archive` in the data directory]
    #[arg(long, value_name = "LOCATION")]
    archive: Option<ArchiveLocation>,
    #[command(flatten)]
    choice: Choice,
    /// Only list the archive's backups with their times of capture
    #[arg(long, conflicts_with_all = ["before", "check", "allow_missing"])]
    list: bool,
    /// Only verify the archive's backup and its objects, and write nothing
    #[arg(long)]
    check: bool,
    /// Restore from an archive even if objects are missing or corrupt
    #[arg(long, conflicts_with = "check")]
    allow_missing: bool,
}

impl Restore {
    pub(crate) fn run(self) -> Result<(), Failure> {
        if let Some(location) = archive_at(&self.file)? {
            return periodic::run(&self, &location);
        }
        let mut input = BackupInput::open(&self.file)?;
        if self.choice.is_given() || self.list || self.check || self.allow_missing {
            return Err(Failure::Usage(format!(
                "{} is not an archive; --folder, --before, --list, --check and --allow-missing need a directory or bucket",
                input.name
            )));
        }

        let intent = self.intent.require()?;

        // Turn a signal into a read error, so that an interrupted restore fails like any other. A
        // failed restore deletes the data that it has already copied to the archive.
        input.stream = Box::new(Interruptible::new(input.stream)?);
        let restored = data::restore_with_archive(
            &input.name,
            &mut input.stream,
            &self.data_dir(),
            self.next_number,
            self.archive.as_ref(),
            intent,
        );
        let (restored, archive) = restored
            .map_err(|error| Failure::Refused(format!("{error}{}", input.advice("restore -"))))?;
        self.report(restored, archive, intent)
    }

    fn data_dir(&self) -> PathBuf {
        self.data_dir.clone().unwrap_or_else(|| default_data_dir(self.id))
    }

    fn report(
        &self,
        restored: Restored,
        archive: Option<RestoredArchive>,
        intent: Intent,
    ) -> Result<(), Failure> {
        let id = self.id;
        output::line(format_args!(
            "{}: {} at revision {}, next number {}",
            self.data_dir().display(),
            counted(restored.users, "user"),
            restored.revision,
            restored.next_number
        ))?;
        archive.map(describe).into_iter().try_for_each(output::line)?;
        if intent.purpose == Purpose::Rehearsal {
            output::line(
                "rehearsal: the cluster will call no webhook, take no outbox and store no periodic backup",
            )?;
        }
        output::line(format_args!(
            "start server {id} with this data directory, and the other servers with empty ones"
        ))
    }
}

/// Returns the archive location if the argument `path` is a URL or a directory. Returns `None`
/// otherwise, as for a backup file or `-` (standard input).
pub(super) fn archive_at(path: &Path) -> Result<Option<ArchiveLocation>, Failure> {
    let text = path.to_string_lossy();
    if text.contains("://") {
        return text
            .parse()
            .map(Some)
            .map_err(|reason| Failure::Usage(format!("the location {reason}")));
    }
    Ok((text != "-" && path.is_dir()).then(|| ArchiveLocation::directory(path.to_owned())))
}

/// A backup in a file or on standard input.
pub(super) struct BackupInput {
    pub(super) name: String,
    pub(super) stream: Box<dyn Read + Send>,
    /// The program that decompresses the input, if it is compressed.
    decompressor: Option<&'static str>,
}

impl BackupInput {
    pub(super) fn open(file: &Path) -> Result<Self, Failure> {
        if file.as_os_str() == "-" {
            return Ok(Self::new("standard input", start_of_stdin()?, io::stdin()));
        }
        let failed = |error| Failure::Refused(format!("{}: {error}", file.display()));
        let opened = File::open(file).map_err(failed)?;
        let mut start = Vec::new();
        (&opened).take(4).read_to_end(&mut start).map_err(failed)?;
        Ok(Self::new(&file.to_string_lossy(), start, opened))
    }

    fn new(name: &str, start: Vec<u8>, rest: impl Read + Send + 'static) -> Self {
        let found = DECOMPRESSORS.iter().find(|(magic, _)| start.starts_with(magic));
        let stream = Box::new(io::Cursor::new(start).chain(rest));
        Self { name: name.to_owned(), stream, decompressor: found.map(|(_, program)| *program) }
    }

    /// For a compressed backup, the end of an error message that shows how to pipe it into
    /// `command`.
    pub(super) fn advice(&self, command: &str) -> String {
        let advice = self.decompressor.map(|program| {
            format!("; it is compressed, so use `{program} -dc FILE | rollcall {command}`")
        });
        advice.unwrap_or_default()
    }
}

fn describe(RestoredArchive { location, objects, folder, .. }: RestoredArchive) -> String {
    let objects = counted(objects, "archived object");
    let place = match folder {
        Some(folder) => format!("{objects} in the new folder {folder}"),
        None => format!(
            "the cluster will copy {objects}; keep the old folders until `rollcall status` releases them"
        ),
    };
    format!("{location}: {place}; every server must use this archive")
}

/// Reads the first bytes of standard input, which identify a compressed backup.
fn start_of_stdin() -> Result<Vec<u8>, Failure> {
    let (stdin, mut bytes) = (io::stdin().lock(), Vec::new());
    if stdin.is_terminal() {
        let advice = "standard input is a terminal; redirect a backup to it, and omit -t in docker or kubectl";
        return Err(Failure::Usage(advice.to_owned()));
    }
    match stdin.take(4).read_to_end(&mut bytes) {
        Ok(0) => {
            Err("is empty; redirect a backup to it, and pass -i to docker or kubectl".to_owned())
        }
        Ok(_) => Ok(bytes),
        Err(error) => Err(format!("cannot be read: {error}")),
    }
    .map_err(|cause| Failure::Refused(format!("standard input {cause}")))
}

/// The first bytes of compressed files, and the programs that decompress them.
const DECOMPRESSORS: [(&[u8], &str); 4] =
    [(b"\x1f\x8b", "gzip"), (b"\x28\xb5\x2f\xfd", "zstd"), (b"\xfd7zX", "xz"), (b"BZh", "bzip2")];
const EXAMPLES: &str = "\
EXAMPLES
  A test on a single server:
    rollcall restore today.backup --rehearsal
    rollcall serve

  From the periodic backups in a bucket, if no token lasts more than a day:
    rollcall restore s3://bucket/path --take-over --revoke-tokens 24h --config rollcall.toml

  A cluster of three, whose other data directories are empty:
    rollcall restore today.backup --take-over --keep-tokens --id 3
    rollcall serve --id 3 --member 1=ws://127.0.0.1:7101/peer …";
