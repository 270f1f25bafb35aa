//! The lines of `rollcall status` about archive folders that this cluster does not write to. Each
//! cluster incarnation writes to its own folder in the archive's directory or bucket.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::uptime;
use crate::output::counted;

/// The archive folders of earlier incarnations and of other clusters, as `GET /archive` reports
/// them.
#[derive(Serialize, Deserialize)]
pub(super) struct Folders {
    old_folders: Vec<OldFolder>,
    other_folders: Vec<OtherFolder>,
    listing_error: Option<String>,
}

impl Folders {
    pub(super) const fn is_empty(&self) -> bool {
        self.old_folders.is_empty() && self.other_folders.is_empty()
    }

    pub(super) fn assessed(self) -> Self {
        Self {
            old_folders: self.old_folders.into_iter().map(OldFolder::assessed).collect(),
            ..self
        }
    }

    pub(super) fn others(&self) -> impl Iterator<Item = String> {
        self.other_folders.iter().map(OtherFolder::describe)
    }

    pub(super) fn lines(&self) -> impl Iterator<Item = String> {
        let old =
            self.old_folders.iter().map(|old| old.describe() + old.warning() + old.erasure_note());
        let others = self.others();
        let error = self.listing_error.iter();
        old.chain(others).chain(error.map(|error| format!("cannot list the folders: {error}")))
    }
}

/// A folder that this cluster has never used.
#[derive(Serialize, Deserialize)]
struct OtherFolder {
    folder: String,
    idle_ms: Option<u64>,
}

impl OtherFolder {
    fn describe(&self) -> String {
        let idle = self.idle_ms.map(Duration::from_millis).map(uptime);
        let written = idle.map(|idle| format!(", last written {idle} ago")).unwrap_or_default();
        format!(
            "folder {} belongs to another cluster{written}; if history is missing, check the data directory or \
             log store",
            self.folder
        )
    }
}

/// The folder of an earlier cluster incarnation, and the number of its objects that are still
/// needed.
#[derive(Serialize, Deserialize)]
struct OldFolder {
    folder: String,
    objects: u64,
    /// The age of the folder's newest canary, a small object that a running cluster writes
    /// regularly. `None` if the server could not list the canaries.
    idle_ms: Option<u64>,
    /// When the backup was taken whose restore made the cluster switch from this archive folder to
    /// a new one.
    backup_at_ms: Option<u64>,
    written_after_backup: Option<bool>,
    has_backups: bool,
    /// Whether a restore could still need this old archive folder, because the cluster has no
    /// backup yet that is independent of the earlier folders.
    awaits_backup: bool,
    #[serde(skip_deserializing)]
    deletable: bool,
}

impl OldFolder {
    /// Decides whether the folder can be deleted. It must also have been idle for a day: a cluster
    /// that was restored from a backup does not need the original's folder, but the original may
    /// still be running.
    fn assessed(self) -> Self {
        Self {
            deletable: self.objects == 0
                && !self.awaits_backup
                && self.idle_ms.is_some_and(|idle_ms| idle_ms > DAY_MS),
            ..self
        }
    }

    const fn erasure_note(&self) -> &'static str {
        if self.has_backups { "; it holds a backup, which erasure does not cover" } else { "" }
    }

    const fn warning(&self) -> &'static str {
        match self.written_after_backup {
            Some(true) => {
                "; warning: it was written after the backup that this cluster came from, and may hold newer history"
            }
            // It is unknown whether the folder has newer data than this cluster. Either the storage
            // did not respond, or there is no backup date to compare with, as after `rescue`,
            // `resume`, or a restore by an older release.
            None if self.deletable || self.has_backups => {
                "; warning: it may hold history that this cluster lacks"
            }
            _ => "",
        }
    }

    fn describe(&self) -> String {
        let Self { folder, objects, idle_ms, deletable, .. } = self;
        let unneeded = format!("old folder {folder} is not needed by this cluster");
        match idle_ms.map(Duration::from_millis).map(uptime) {
            _ if *objects > 0 => {
                format!("old folder {folder} is still needed for {}", counted(*objects, "object"))
            }
            _ if self.awaits_backup => format!(
                "old folder {folder} is still needed until this cluster's next periodic backup, and by kept backups that name its objects"
            ),
            _ if *deletable => format!("{unneeded} and can be deleted"),
            Some(idle) => {
                format!(
                    "{unneeded}, but was last written {idle} ago, so another cluster may use it"
                )
            }
            None => {
                format!("{unneeded}, but its last write is unknown, so another cluster may use it")
            }
        }
    }
}

const DAY_MS: u64 = 86_400_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deletable_folder_has_a_warning_unless_it_is_known_to_predate_the_backup() {
        for (is_newer, expected) in [
            (Some(true), "can be deleted; warning: it was written after the backup"),
            (None, "can be deleted; warning: it may hold history"),
            (Some(false), "can be deleted\n"),
        ] {
            let report = serde_json::json!({ "other_folders": [], "old_folders": [{
                "folder": "f", "objects": 0, "idle_ms": 2 * DAY_MS, "written_after_backup": is_newer,
                "has_backups": false, "awaits_backup": false,
            }] });
            let folders = Folders::assessed(serde_json::from_value(report).unwrap());
            let printed: String = folders.lines().map(|line| line + "\n").collect();
            assert!(printed.contains(expected), "{printed}");
        }
    }

    #[test]
    fn a_folder_is_deletable_only_if_it_is_unneeded_and_idle_for_a_day() {
        for (fields, expected) in [
            (r#""objects":0,"idle_ms":86400001"#, "and can be deleted"),
            (r#""objects":0,"idle_ms":86399000"#, "was last written 23 h 59 min ago"),
            (r#""objects":2,"idle_ms":86400001"#, "is still needed for 2 objects"),
            (r#""objects":0"#, "its last write is unknown"),
        ] {
            let common = r#""folder":"f","has_backups":false,"awaits_backup":false"#;
            let folder = serde_json::from_str(&format!("{{{common},{fields}}}"));
            let folder = OldFolder::assessed(folder.unwrap());
            assert!(folder.describe().contains(expected), "{}", folder.describe());
            assert_eq!(folder.deletable, expected == "and can be deleted");
        }
    }
}
