//! Which earlier backups stay, and what they keep from sweeps.

use super::*;

impl Site {
    /// A site that keeps backups. Its first one names the archived state of `d/a`.
    fn keeping(keep_s: u32) -> Self {
        let mut site = Self::with(Rig::with_stub());
        site.rig.app.wait(2 * YEAR_MS.unsigned_abs());
        site.keep_s = Some(keep_s);
        site.elect();
        site.run(2);
        site
    }

    fn seals(&self) -> Vec<Seal> {
        self.catalog().complete().collect()
    }

    fn has(&self, seal: Seal) -> bool {
        self.catalog().is_complete(seal)
    }

    /// Changes the state, and returns as soon as that is backed up.
    fn back_up(&mut self) -> Seal {
        let before = self.newest();
        self.change();
        for _ in 0..20 {
            self.run(1);
            if self.newest() != before {
                return self.newest();
            }
        }
        panic!("no backup followed {before:?}");
    }

    fn skip(&mut self, seconds: u64) {
        self.rig.app.wait(1000 * (seconds - 1));
        self.run(1);
    }

    /// Makes the object of `d/a` garbage, and returns its name.
    fn replace_object(&mut self) -> String {
        let name = self.rig.app.database().archived().next().unwrap().id().to_string();
        self.rig.load("d/a");
        self.rig.commit(changing([delete("d/a:x")]));
        name
    }

    fn named(&self, suffix: &str) -> Vec<String> {
        self.rig.objects.keys().filter(|name| name.ends_with(suffix)).cloned().collect()
    }

    fn cannot_delete(&self) -> bool {
        self.rig.app.database().archive_faults().cannot_delete
    }
}

#[test]
fn without_the_setting_no_list_or_record_is_stored() {
    for keep_s in [None, Some(0)] {
        let mut site = Site::new();
        site.keep_s = keep_s;
        site.elect();
        site.run(30);
        site.back_up();
        assert_eq!(site.rig.objects.keys().filter(|name| name.contains("/backups/")).count(), 4);
    }
}

#[test]
fn a_day_of_backups_keeps_at_most_40_and_later_days_one_each() {
    let mut site = Site::keeping(7 * 86_400);
    site.erase_within = Duration::from_secs(7200);
    site.elect();
    let mut taken = Vec::new();
    for _ in 0..288 {
        site.change();
        site.skip(300);
        taken.push(site.newest());
        assert!(site.seals().len() <= 40);
    }

    let last_of = |step_ms: u64, seals: &[Seal]| -> Vec<Seal> {
        let cells = seals.chunk_by(|a, b| a.id.taken_at_ms / step_ms == b.id.taken_at_ms / step_ms);
        cells.map(|cell| *cell.last().unwrap()).collect()
    };
    assert!(last_of(HOUR_MS, &taken).iter().chain(&taken[276..]).all(|seal| site.has(*seal)));
    assert!(site.named(".keep").len() <= 80 && site.named(".objects").len() <= 40);

    for _ in 0..13 {
        site.back_up();
    }
    site.skip(2 * 86_400);
    let mut kept = site.seals();
    kept.reverse();
    kept.truncate(kept.len() - 12);
    assert!(kept.len() <= 2 && kept[0] == last_of(24 * HOUR_MS, &taken)[0], "{kept:?}");
}

#[test]
fn a_backup_stays_from_its_replacement_even_if_its_successor_is_thinned_out() {
    let mut site = Site::keeping(1000);
    let before_mistake = site.newest();
    site.skip(20 * 3600 + 300 - site.rig.app.now_ms / 1000 % 300);
    let successor = site.back_up();
    for _ in 0..20 {
        site.back_up();
    }
    assert!(!site.has(successor));

    site.elect();
    site.skip((successor.id.taken_at_ms + 970_000 - site.rig.app.now_ms) / 1000);
    site.run(29);
    assert!(site.has(before_mistake));
    site.run(1);
    assert!(!site.has(before_mistake));
}

#[test]
fn a_sweep_spares_a_kept_backups_object_through_terms_and_deletes_it_afterwards() {
    let mut site = Site::keeping(300);
    let first = site.newest();
    let object = site.replace_object();
    site.run(60);
    assert_eq!(site.backups_in(60), 0, "spared objects do not end idleness");

    for keep_s in [None, Some(0), Some(1)] {
        site.keep_s = keep_s;
        site.elect();
        site.run(55);
        assert!(site.has(first) && site.rig.objects.contains_key(&object));
    }
    site.run(40);
    assert!(!site.has(first) && !site.rig.objects.contains_key(&object));
    assert!(!site.cannot_delete());
}

#[test]
fn a_leader_without_the_setting_applies_the_record_and_off_ends_it() {
    let mut site = Site::keeping(100);
    for (keep_s, stays) in [(None, true), (None, true), (Some(0), false), (None, false)] {
        site.keep_s = keep_s;
        site.elect();
        site.run(120);
        let replaced = site.newest();
        site.back_up();
        site.run(90);
        assert_eq!(site.has(replaced), stays, "{keep_s:?}");
    }
    assert_eq!((site.named(".keep").len(), site.named(".objects").len()), (1, 0));
    assert!(
        std::iter::from_fn(|| site.rig.archiver.poll_notice())
            .all(|notice| !matches!(notice, Notice::ListRebuilt(_)))
    );
}

#[test]
fn a_backup_keeps_the_retention_of_its_capture_under_an_outdated_leader() {
    let mut site = Site::keeping(1000);
    let before_mistake = site.newest();
    site.keep_s = Some(0);
    site.elect();
    site.run(300);
    assert!(site.has(before_mistake));
}

#[test]
fn a_new_retention_keeps_the_last_backup_but_none_that_was_already_replaced() {
    let mut site = Site::new();
    site.refuses = |task| matches!(task, Task::Delete(_));
    let replaced = site.newest();
    let last = site.back_up();

    site.refuses = |_| false;
    site.keep_s = Some(1000);
    site.elect();
    site.run(30);
    assert!(site.has(last) && !site.has(replaced));
}

#[test]
fn lost_records_cost_no_backup_while_the_leader_has_the_setting() {
    let mut site = Site::keeping(1000);
    site.back_up();
    let kept = site.seals();
    site.rig.objects.retain(|name, _| !name.ends_with(".keep"));
    site.elect();
    site.run(100);
    assert!(kept.iter().all(|seal| site.has(*seal)));
}

#[test]
fn a_wrong_clock_shortens_no_retention_and_delays_expiry_by_at_most_that_time() {
    for skew_ms in [-YEAR_MS, YEAR_MS] {
        for is_new_term in [false, true] {
            let mut site = Site::keeping(300);
            site.back_up();
            site.back_up();
            let kept = site.seals();

            site.skew_ms = skew_ms;
            for round in 0..7 {
                assert!(round > 4 || kept.iter().all(|seal| site.has(*seal)), "{round}");
                if is_new_term {
                    site.elect();
                }
                site.change();
                site.run(60);
            }
            assert!(!kept.iter().any(|seal| site.has(*seal)), "{skew_ms} {is_new_term}");
        }
    }
}

#[test]
fn a_corrected_clock_costs_no_backup() {
    for skew_ms in [-YEAR_MS, YEAR_MS] {
        let mut site = Site::keeping(300);
        site.skew_ms = skew_ms;
        site.back_up();
        site.back_up();
        let kept = site.seals();

        site.skew_ms = 0;
        site.elect();
        site.run(250);
        assert!(kept.iter().all(|seal| site.has(*seal)));
        site.run(60);
        assert_eq!(site.seals().len(), 1);
    }
}

#[test]
fn a_missing_or_damaged_list_is_rebuilt_and_until_then_nothing_is_deleted() {
    let damages: [fn(&mut Site, &str); 4] = [
        |site, list| _ = site.rig.objects.remove(list),
        |site, list| site.rig.objects.get_mut(list).unwrap().clear(),
        |site, list| site.rig.objects.get_mut(list).unwrap()[5] ^= 1,
        |site, list| {
            let other = site.rig.objects[&site.named(".objects").pop().unwrap()].clone();
            site.rig.objects.insert(list.to_owned(), other);
        },
    ];
    for damage in damages {
        let mut site = Site::keeping(1000);
        let list = site.named(".objects").remove(0);
        let intact = site.rig.objects[&list].clone();
        let object = site.replace_object();
        site.back_up();

        let orphan = ObjectId { folder: site.newest().id.folder, round: 0, number: u64::MAX };
        site.rig.objects.insert(orphan.to_string(), Vec::new());
        let captured = std::mem::take(&mut site.captured);
        damage(&mut site, &list);
        site.run(60);
        assert!(site.cannot_delete() && site.rig.objects.contains_key(&orphan.to_string()));

        site.captured.extend(captured);
        site.run(40);
        assert!(!site.cannot_delete() && !site.rig.objects.contains_key(&orphan.to_string()));
        assert!(site.rig.objects.contains_key(&object) && site.rig.objects[&list] == intact);
    }
}

#[test]
fn one_partial_listing_costs_no_backup_and_no_object() {
    let omissions: [fn(&str, &str) -> bool; 5] = [
        |_, _| true,
        |name, _| name.ends_with(".keep"),
        |name, first| name.starts_with(first),
        |name, first| name.starts_with(first) && name.ends_with(".seal"),
        |name, first| name.starts_with(first) && name.ends_with(".part"),
    ];
    for (omits, listing) in omissions.iter().flat_map(|omits| (0..12).map(move |at| (omits, at))) {
        let mut site = Site::keeping(1000);
        let first = site.newest();
        let object = site.replace_object();
        site.back_up();

        let name = first.name();
        let prefix = name.split_once('.').unwrap().0;
        let omitted = site.rig.objects.keys().filter(|name| omits(name, prefix)).cloned();
        site.omission = Some((listing, omitted.collect()));
        site.keep_s = None;
        site.elect();
        site.run(60);
        assert!(site.omission.is_none());
        assert!(site.has(first) && site.rig.objects.contains_key(&object), "listing {listing}");
    }
}

#[test]
fn a_backup_whose_seal_is_late_has_its_objects() {
    let mut site = Site::keeping(1000);
    site.rig.commit(changing([sized("d/b:x", 900)]));
    site.hangs = |task| matches!(task, Task::Backup(BackupTask::Capture));
    site.run(3);
    let seal = site.stop_before_seal();
    let named: Vec<_> = site.rig.app.database().archived().map(|stub| stub.id()).collect();
    assert_eq!(named.len(), 2);

    // The abandoned parts cannot be deleted, so the seal still completes its backup.
    site.refuses = |task| matches!(task, Task::Delete(name) if name.ends_with(".part"));
    site.rig.load("d/b");
    site.rig.commit(changing([delete("d/b:x")]));
    site.elect();
    site.run(100);
    site.execute(seal);
    assert_eq!(site.seals().len(), site.named(".objects").len());
    assert!(named.iter().all(|id| site.rig.objects.contains_key(&id.to_string())));
}

#[test]
fn deleting_a_seal_drops_that_backup_and_its_objects() {
    let mut site = Site::keeping(1000);
    let first = site.newest();
    let object = site.replace_object();
    site.run(60);
    site.rig.objects.remove(&first.name());
    site.run(40);
    assert!(!first.part_names().chain([object]).any(|name| site.rig.objects.contains_key(&name)));
}

const HOUR_MS: u64 = 3_600_000;
const YEAR_MS: i64 = 365 * 86_400_000;
