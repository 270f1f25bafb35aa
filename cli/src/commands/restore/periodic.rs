//! `rollcall restore LOCATION`: chooses, describes and restores a periodic backup.
//! `export --backup LOCATION` chooses in the same way.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::Args;
use rollcall_server::config::ArchiveLocation;
use rollcall_server::data::Purpose;
use rollcall_server::data::periodic::{Candidate, Loaded, REPLACED, Source, Target};

use super::Restore;
use crate::commands::signals::on_signal;
use crate::commands::status::uptime;
use crate::commands::time;
use crate::output;
use crate::output::counted;
use crate::output::failure::Failure;
use crate::output::progress::Progress;

/// The flags that choose among an archive's backups.
#[derive(Args, Clone, Debug)]
pub(crate) struct Choice {
    /// Use the backup in this folder of the archive; required if several folders have backups
    #[arg(long, value_name = "FOLDER")]
    folder: Option<String>,
    /// Use the archive's last backup that was captured at or before this time: 2h for two hours
    /// ago, or 2026-12-31T09:00:00Z [default: the newest]
    #[arg(long, value_name = "TIME", value_parser = time::parse)]
    before: Option<u64>,
}

impl Choice {
    pub(crate) const fn is_given(&self) -> bool {
        self.folder.is_some() || self.before.is_some()
    }

    /// Reads the chosen backup, and describes it on standard error.
    pub(crate) fn load(&self, location: &ArchiveLocation) -> Result<(Source, Loaded), Failure> {
        let (source, candidates) = open(location)?;
        let chosen =
            self.backup(&source, choose(&source, location, &candidates, self.folder())?)?;
        let loaded = source.load(&chosen).map_err(refused)?;

        output::stderr_line(describe(&chosen, &loaded));
        if let Some(warning) = loaded.passed_over(&chosen) {
            output::stderr_line(format_args!("warning: {warning}"));
        }
        Ok((source, loaded))
    }

    fn folder(&self) -> Option<&str> {
        self.folder.as_deref().map(|folder| folder.trim_end_matches('/'))
    }

    /// Returns the backup that `--before` selects among those in the same archive folder as
    /// `newest`. Without that flag, returns `newest`.
    fn backup(&self, source: &Source, newest: &Candidate) -> Result<Candidate, Failure> {
        let Some(time_ms) = self.before else { return Ok(*newest) };
        let chosen = source.before(newest, time_ms).map_err(refused)?;

        // Refuse a time in the future, unless it is exactly that of a backup. A wrong clock may
        // have dated the backup, and the time that `--list` prints must still select it.
        let is_listed = chosen.is_some_and(|backup| backup.taken_at_ms() == time_ms);
        if !is_listed && instant(time_ms) > SystemTime::now() + CLOCK_TOLERANCE {
            return Err(Failure::Usage(format!(
                "--before {} is in the future, and Z means UTC; it must be {}",
                date(time_ms),
                time::SPELLINGS
            )));
        }

        chosen.ok_or_else(|| {
            refused(format!(
                "folder {} has no backup from {} or earlier; `rollcall restore LOCATION --list` shows those that \
                 `backup_keep_s` has kept",
                newest.folder(),
                exact_date(time_ms)
            ))
        })
    }
}

pub(super) fn run(args: &Restore, location: &ArchiveLocation) -> Result<(), Failure> {
    let writes = !args.list && !args.check;
    let intent = writes.then(|| args.intent.require()).transpose()?;

    let (source, candidates) = open(location)?;
    let wanted = args.choice.folder();
    if args.list && wanted.is_none() {
        return candidates.iter().try_for_each(|folder| list(&source, folder));
    }
    let newest = choose(&source, location, &candidates, wanted)?;
    if args.list {
        return list(&source, newest);
    }

    let chosen = &args.choice.backup(&source, newest)?;
    let loaded = source.load(chosen).map_err(refused)?;
    output::line(describe(chosen, &loaded))?;
    for doubt in omissions(&loaded, &candidates).chain(source.doubts(newest).map_err(refused)?) {
        output::stderr_line(format_args!("warning: {doubt}"));
    }

    let passed_over = loaded.passed_over(chosen);
    if let Some(warning) = &passed_over {
        output::stderr_line(format_args!("warning: {warning}"));
    }

    let archive = args.archive.as_ref().unwrap_or(location);
    let open = || Target::open(&loaded, &args.data_dir(), args.id, args.next_number, archive);
    let mut target = (!args.check).then(open).transpose().map_err(refused)?;
    let lost = verify(&source, &loaded, target.as_mut())?;
    let loss = format!("the backup lacks {}", counted(lost, "archived object"));
    if lost > 0 && source.is_replaced(&loaded).map_err(refused)? {
        if !args.allow_missing {
            return Err(refused(format!("{loss}, and nothing was written: {REPLACED}")));
        }
        output::stderr_line(format_args!("warning: {REPLACED}"));
    }
    if lost > 0 && !args.allow_missing {
        return Err(refused(format!(
            "{loss}, and nothing was written; recover them from a copy or the bucket's versioning, or \
             restore the rest with --allow-missing"
        )));
    }

    let Some((target, intent)) = target.zip(intent) else {
        if passed_over.is_some() {
            return Err(refused(
                "the folder's latest backup is incomplete, so a restore would use this earlier one",
            ));
        }
        return output::line("the backup is intact; nothing was written");
    };
    let (restored, mut archive) = target.finish(loaded, intent).map_err(refused)?;
    if let Some(archive) = &mut archive {
        archive.objects -= lost;
    }
    if lost > 0 {
        output::stderr_line(format_args!(
            "warning: {loss}; after the start, run `rollcall archive verify`, then `recover` or `discard`"
        ));
    }
    args.report(restored, archive, intent)?;
    if intent.purpose == Purpose::Rehearsal {
        return Ok(());
    }
    print_next_steps(chosen, newest)
}

/// Prints what the operator must still do after `--take-over` has restored the backup `chosen` to
/// replace the original cluster.
fn print_next_steps(chosen: &Candidate, newest: &Candidate) -> Result<(), Failure> {
    output::line("then repeat the revocations, deletions and erasures since the backup")?;
    if chosen.name() != newest.name() {
        output::line(format_args!(
            "the folder has later backups; start the servers with --ignore-backups {}, or they report a fault",
            chosen.folder()
        ))?;
    }
    output::line(format_args!(
        "keep folder {} until `rollcall status` says that it can be deleted; the new cluster has no backup yet",
        chosen.folder()
    ))
}

/// Opens an archive, and finds at least one folder with backups.
fn open(location: &ArchiveLocation) -> Result<(Source, Vec<Candidate>), Failure> {
    let source = Source::open(location, crate::current_thread()?).map_err(refused)?;
    let candidates = source.candidates().map_err(refused)?;
    if candidates.is_empty() {
        return Err(refused(format!(
            "{location} contains no folder with backups; pass a backup file, or the exact `archive` of a server \
             with `backup_every_s`, without a folder's name"
        )));
    }
    Ok((source, candidates))
}

fn list(source: &Source, folder: &Candidate) -> Result<(), Failure> {
    for (backup, is_complete) in source.generations(folder).map_err(refused)? {
        let at_ms = backup.taken_at_ms();
        let remark = if is_complete { "" } else { "  incomplete" };
        let age = format!("{} ago", age(at_ms));
        output::line(format_args!("{}  {age:>12}  {}{remark}", exact_date(at_ms), backup.name()))?;
    }
    Ok(())
}

fn choose<'a>(
    source: &Source,
    location: &ArchiveLocation,
    candidates: &'a [Candidate],
    wanted: Option<&str>,
) -> Result<&'a Candidate, Failure> {
    let problem = match (candidates, wanted) {
        ([only], None) => return Ok(only),
        (_, None) => "backups in several folders".to_owned(),
        (_, Some(wanted)) => match candidates.iter().find(|candidate| candidate.folder() == wanted)
        {
            Some(candidate) => return Ok(candidate),
            None => format!("no backup in folder {wanted:?}"),
        },
    };

    for candidate in candidates {
        match source.load(candidate) {
            Ok(loaded) => {
                output::stderr_line(describe(candidate, &loaded));
                for omission in omissions(&loaded, candidates).chain(loaded.passed_over(candidate))
                {
                    output::stderr_line(format_args!("  warning: {omission}"));
                }
            }
            Err(error) => {
                let title = title(candidate, candidate.taken_at_ms());
                output::stderr_line(format_args!("{title}, which is unreadable: {error}"));
            }
        }
    }
    Err(Failure::Usage(format!(
        "{location} has {problem}; choose one of those above with --folder. The most recent may be a test cluster's"
    )))
}

fn describe(candidate: &Candidate, loaded: &Loaded) -> String {
    let contents = loaded.contents();
    let descent = match loaded.ancestors().next() {
        Some((folder, Some(at_ms))) => format!("folder {folder} as of {}", date(at_ms)),
        Some((folder, None)) => format!("folder {folder}"),
        None => "no other folder".to_owned(),
    };
    format!(
        "{}, with {}, {} and {}; descends from {descent}",
        title(candidate, contents.taken_at_ms),
        counted(contents.messages, "message"),
        counted(contents.entries, "state key"),
        counted(contents.objects, "archived object")
    )
}

/// Returns warnings about writes that the `loaded` backup lacks.
///
/// The backup's cluster may itself have been restored from an earlier cluster. That one may have
/// kept accepting writes after the restore, as production does beside a clone.
fn omissions(loaded: &Loaded, candidates: &[Candidate]) -> impl Iterator<Item = String> {
    loaded.ancestors().filter_map(|(folder, restored_ms)| {
        let ancestor = candidates.iter().find(|candidate| candidate.folder() == folder)?;
        let Some(from_ms) = restored_ms else {
            return Some(format!(
                "this backup may lack writes that the one in folder {folder} has"
            ));
        };
        let to_ms = ancestor.taken_at_ms();
        (from_ms < to_ms).then(|| {
            let from = date(from_ms);
            let to = date(to_ms);
            format!("this backup lacks what was written to folder {folder} from {from} to {to}")
        })
    })
}

fn title(candidate: &Candidate, taken_at_ms: u64) -> String {
    let age = age(taken_at_ms);
    format!("folder {}: backup of {} ({age} ago)", candidate.folder(), exact_date(taken_at_ms))
}

fn age(unix_ms: u64) -> String {
    uptime(instant(unix_ms).elapsed().unwrap_or_default())
}

/// Formats a time with milliseconds, so that `--before` with this text chooses the same backup.
fn exact_date(unix_ms: u64) -> String {
    humantime::format_rfc3339_millis(instant(unix_ms)).to_string()
}

fn date(unix_ms: u64) -> String {
    humantime::format_rfc3339_seconds(instant(unix_ms)).to_string()
}

fn instant(unix_ms: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(unix_ms.min(LAST_DATE_MS))
}

/// Checks the archive's objects (files of archived room data) that the backup `loaded` refers to.
/// Prints those that are missing or corrupt, and returns their number.
fn verify(source: &Source, loaded: &Loaded, target: Option<&mut Target>) -> Result<usize, Failure> {
    let is_interrupted = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_interrupted);
    on_signal(move || flag.store(true, Ordering::Relaxed))?;

    let total = loaded.contents().objects;
    let mut progress = Progress::new();
    let mut lost = 0;
    for (done, result) in (1..).zip(source.verify(loaded, target)) {
        if is_interrupted.load(Ordering::Relaxed) {
            return Err(refused("interrupted; nothing was restored"));
        }
        if let Some(defect) = result.map_err(refused)? {
            progress.clear();
            output::stderr_line(defect);
            lost += 1;
        }
        progress.show(format_args!("verified {done} of {total} objects"));
    }
    Ok(lost)
}

fn refused(cause: impl ToString) -> Failure {
    Failure::Refused(cause.to_string())
}

/// How far `--before` may be ahead of this machine's clock.
const CLOCK_TOLERANCE: Duration = Duration::from_mins(5);
/// The end of the year 9999, beyond which no date can be formatted.
const LAST_DATE_MS: u64 = 253_402_300_799_000;
