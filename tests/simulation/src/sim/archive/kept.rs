//! Kept backups. Every complete one must restore whole, and stay until it expires or is thinned.
//!
//! Some leaders lack the setting, lists get lost or damaged, and listings omit files.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_replica::archive::{Folder, ObjectId};
use rollcall_replica::archiver::{BackupId, Catalog, Seal};

use super::periodic::names;
use super::{ERASE_WITHIN_MS, World};
use crate::sim::Outcome;

#[derive(Default)]
pub(super) struct Kept {
    keep_s: u32,
    /// The complete backups, each with the objects that it names.
    complete: BTreeMap<Seal, BTreeSet<ObjectId>>,
    /// The backups that were ever complete, and those that were sealed within their term.
    completed: BTreeSet<BackupId>,
    timely: BTreeSet<BackupId>,
    /// The backups of which a listing has omitted files. That happens once to each.
    omitted: BTreeSet<String>,
}

impl Kept {
    pub(super) fn of(seed: u64) -> Option<Self> {
        let keep_s = [2, 5, 15, 50][(seed / 7 % 4) as usize];
        (seed % 7 == 4).then(|| Self { keep_s, ..Self::default() })
    }

    /// Call this when the run continues on other storage.
    pub(super) fn forget(&mut self) {
        self.complete.clear();
    }
}

impl World {
    pub(super) fn keep_ms(&self) -> u64 {
        self.kept.as_ref().map_or(0, |kept| 1000 * u64::from(kept.keep_s))
    }

    /// The setting of a new archiver. Once the folder has a record, some leaders lack it.
    pub(super) fn next_retention(&mut self) -> Option<u32> {
        let keep_s = self.kept.as_ref()?.keep_s;
        let is_missing = self.current_backups().longest_keep_s() > 0 && self.fails(2);
        (!is_missing).then_some(keep_s)
    }

    /// Sometimes deletes or truncates the list of a complete backup.
    pub(super) fn damage_list(&mut self) {
        let Some(kept) = &self.kept else { return };
        let seals: Vec<_> =
            kept.complete.keys().filter(|it| kept.timely.contains(&it.id)).collect();
        let Some(name) = self.random.pick(&seals).map(|seal| seal.name()) else { return };

        let list = format!("{}.objects", stem(&name));
        if self.fails(60) {
            self.objects.remove(&list);
        } else if self.fails(60) {
            self.objects.entry(list).or_default().pop();
        }
    }

    /// A listing that may omit one file, or all files of one backup.
    pub(super) fn list_partly(&mut self, folder: Folder) -> Catalog {
        let mut listed: Vec<_> = names(&self.objects, folder).cloned().collect();
        if self.fails(10)
            && let Some(name) = self.random.pick(&listed).cloned()
            && let Some(kept) = &mut self.kept
            && kept.omitted.insert(stem(&name).to_owned())
        {
            let omitted = if self.random.one_in(2) { &name } else { stem(&name) };
            listed.retain(|other| !other.starts_with(omitted));
        }
        Catalog::of(folder, &listed)
    }

    /// Checks the kept backups after the object `changed` was stored or deleted.
    pub(super) fn check_kept_backups(&mut self, changed: &str) -> Outcome {
        let Some(mut kept) = self.kept.take() else { return Ok(()) };
        if let Some((folder, _)) = changed.split_once("/backups/") {
            self.follow_backups(
                &mut kept,
                Folder::parse(folder).expect("a backup is in a folder"),
            )?;
        } else if let Some(id) = ObjectId::parse(changed)
            && !self.objects.contains_key(changed)
            && let Some((seal, _)) = kept.complete.iter().find(|(_, named)| named.contains(&id))
        {
            let what = format!("{changed} of {} was deleted", seal.name());
            return Err(self.failure("every kept backup restores whole", what));
        }
        self.kept = Some(kept);
        Ok(())
    }

    /// Requires that every file is of a backup that was the newest within the retention.
    pub(super) fn check_no_overdue_file(&self) -> Outcome {
        let kept = self.kept.as_ref().expect("the run keeps backups");
        let folder = self.database().archive_status().folder.expect("there is a backup");
        let since_ms = self.now_ms - self.keep_ms() - ERASE_WITHIN_MS;
        let oldest =
            kept.completed.iter().rfind(|id| id.folder == folder && id.taken_at_ms <= since_ms);

        let first = format!("{}/{:020}", Catalog::path(folder), oldest.map_or(0, |id| id.index.0));
        match names(&self.objects, folder).find(|name| **name < first) {
            Some(name) => Err(self.failure("expired backups disappear", name.clone())),
            None => Ok(()),
        }
    }

    fn follow_backups(&self, kept: &mut Kept, folder: Folder) -> Outcome {
        let catalog = Catalog::of(folder, names(&self.objects, folder));
        for seal in catalog.complete() {
            if kept.complete.contains_key(&seal) {
                continue;
            }
            let state = self.restore_whole(seal)?;
            kept.complete.insert(seal, state.database().archived().map(|stub| stub.id()).collect());
            kept.completed.insert(seal.id);
            kept.timely.extend(self.is_of_current_term(seal).then_some(seal.id));
        }

        let is_gone = |seal: &Seal| seal.id.folder == folder && !catalog.is_complete(*seal);
        let gone: Vec<_> = kept.complete.extract_if(.., |seal, _| is_gone(seal)).collect();
        for (seal, _) in gone.into_iter().filter(|(seal, _)| kept.timely.contains(&seal.id)) {
            let later: Vec<_> =
                kept.completed.range(seal.id..).skip(1).filter(|id| id.folder == folder).collect();
            let keep_ms = 1000 * u64::from(kept.keep_s);
            let is_expired = later.iter().any(|id| id.taken_at_ms + keep_ms <= self.now_ms);

            let interval = |id: BackupId| id.taken_at_ms / 300_000;
            let is_covered = catalog
                .complete()
                .any(|other| other > seal && interval(other.id) == interval(seal.id));
            if !(is_expired || is_covered && later.len() >= 12) {
                return Err(self.failure("a kept backup stays for its retention", seal.name()));
            }
        }
        Ok(())
    }
}

/// The start that the names of one backup's files share.
fn stem(name: &str) -> &str {
    name.split_once('.').map_or(name, |(stem, _)| stem)
}
