//! Tests the recovery of an old image. The simulator covers the range of its messages under faults.

use rollcall_shared::id::{Revision, RoomName};

use super::*;
use crate::archive::{Recovery, Search};
use crate::directory::timeline::Timeline;
use crate::directory::{Bounds, Directory};

impl Rig {
    /// Replaces the cluster by a new incarnation that starts from `image`, and lets it sweep.
    fn return_to(&mut self, image: &Directory) {
        let mut loaded = Directory::to_be_loaded(image.revision().next(), Bounds::default())
            .in_format(Format::NEWEST);
        for piece in image.pieces() {
            loaded.apply(loaded.applied().next(), Command::Load(piece), &mut Vec::new());
        }
        self.app.directory = loaded;
        self.app.apply(&Command::Begin);
        self.archiver = Archiver::new(self.app.now_ms, Duration::from_secs(40));
        self.run(90);
    }

    fn lost(&self) -> Vec<Archived> {
        let is_lost = |it: &Archived| !self.objects.contains_key(&it.id().to_string());
        self.app.database().archived().filter(is_lost).collect()
    }

    /// Uploads the replacement of a lost object, and returns its call.
    fn rebuild(&mut self, lost: &Archived, older: bool) -> Option<Call> {
        let database = self.app.database();
        let mut search = Search::new(database, [lost], older);
        for (name, bytes) in &self.objects {
            let id = ObjectId::parse(name).filter(|id| search.folders().contains(&id.folder));
            id.filter(|id| search.wants(*id)).into_iter().for_each(|id| search.note(id, 0, bytes));
        }
        let mut recovery = Recovery::new(database, lost.clone());
        for source in search.sources(lost, older) {
            if recovery.wants(&source) {
                recovery.add(&source, &self.objects[&source.id.to_string()]);
            }
        }
        let id = database.new_object_id(self.app.now_ms + self.objects.len() as u64).unwrap();
        let recovered = recovery.finish(id)?;
        self.objects.insert(id.to_string(), recovered.bytes);
        Some(recovered.call)
    }

    /// Recovers the lost objects, and returns the number that had no source and were discarded.
    fn recover(&mut self, older: bool) -> usize {
        let (lost, mut discarded) = (self.lost(), 0);
        assert!(!lost.is_empty());
        for lost in &lost {
            let call = self.rebuild(lost, older);
            discarded += usize::from(call.is_none());
            let call = call.unwrap_or_else(|| lost.discard());
            assert_eq!(self.app.call(call.clone()), Called::Done);
            assert_eq!(self.app.call(call), Called::Conflict);
        }
        self.check_scan("ann");
        discarded
    }

    fn revisions(&self) -> (Vec<Revision>, bool) {
        let (room, mut database) =
            ("d/a".parse::<RoomName>().unwrap(), self.app.database().for_readers());
        for archived in self.app.database().archived() {
            database.attach(&archived.decode(&self.objects[&archived.id().to_string()]).unwrap());
        }
        let page = database.messages_page(&room, None, 100, crate::StoredMessage::with_reactions);
        (page.messages.iter().map(|it| it.revision).collect(), page.truncated.is_some())
    }

    /// The numbers of archived public and direct messages.
    fn segment_totals(&self) -> [usize; 2] {
        Timeline::ALL.map(|timeline| {
            self.app.database().archived().map(|it| it.stub.spans[timeline].items).sum()
        })
    }

    fn chat(&mut self, count: usize) {
        for _ in 0..count {
            assert!(matches!(self.publish("d/a/ann"), Called::Published { .. }));
            self.run(1);
        }
    }
}

#[test]
fn recovered_state_is_the_newest_and_belongs_to_no_share() {
    let mut rig = Rig::new(archived(2000));
    let ann = |change| Commit { subject: "ann".parse().ok(), ..changing([change]) };
    assert_eq!(rig.commit(ann(sized("d/a:x", 500))), None);
    assert_eq!(rig.commit(changing([sized("d/a:y", 1200)])), None);
    rig.run(2);
    let image = rig.app.directory.clone();
    for bytes in [1250, 1300] {
        rig.load("d/a");
        rig.commit(changing([sized("d/a:y", bytes)]));
        rig.run(60);
    }
    let room = "d/a".parse::<RoomName>().unwrap();
    let newest = rig.app.database().state().room_bytes(&room);
    rig.return_to(&image);
    assert_eq!(rig.recover(false), 0);
    assert_eq!(rig.app.database().state().room_bytes(&room), newest);
    assert_eq!(rig.app.database().state().stored_holdings(std::ops::Bound::Unbounded).count(), 0);

    rig.load("d/a");
    let database = rig.app.database();
    assert!(database.state().entries(&room, None, None).all(|it| it.revision <= image.revision()));
    assert_eq!(rig.commit(changing([delete("d/a:x"), delete("d/a:y")])), None);
}

#[test]
fn an_adoption_of_a_closed_round_is_refused() {
    let mut rig = Rig::new(archived(4000));
    rig.chat(20);
    let (image, had) = (rig.app.directory.clone(), rig.revisions());
    rig.chat(60);
    rig.return_to(&image);
    let late = rig.rebuild(&rig.lost()[0], false).unwrap();
    rig.run(20);
    assert_eq!(rig.app.call(late), Called::Conflict);
    assert_eq!(rig.recover(false), 0);
    assert_eq!(rig.revisions(), had);
}

#[test]
fn messages_that_no_source_has_are_reported_as_a_gap() {
    let mut rig = Rig::new(Rule { room_message_bytes: 20_000, ..archived(4000) });
    rig.chat(40);
    let (image, (had, is_truncated)) = (rig.app.directory.clone(), rig.revisions());
    rig.chat(20);
    rig.run(60);
    let first = rig.revisions().0[0];
    assert!(!is_truncated && first > had[0]);
    rig.return_to(&image);
    rig.recover(false);
    assert_eq!(rig.revisions(), (had.into_iter().filter(|it| *it >= first).collect(), true));
}

#[test]
fn a_recovered_segment_has_its_patches_and_no_message_of_its_neighbors() {
    let mut rig = Rig::new(archived(4000));
    rig.app.join("ann", "d/a/ann");
    for _ in 0..11 {
        rig.app.send_to("ann", "d/a/ann", "d/a/ann");
        rig.chat(2);
    }
    let (room, revision) = ("d/a".parse().unwrap(), rig.revisions().0[0]);
    let segment = rig.app.database().archived().next().unwrap();
    rig.app.call(segment.lift(&rig.fetch(&segment), revision));
    let earlier = rig.app.directory.clone();
    rig.app.call(Call::Delete { room, revision });
    let (image, had) = (std::mem::replace(&mut rig.app.directory, earlier), rig.segment_totals());
    rig.chat(60);
    rig.return_to(&image);
    assert!(rig.lost().len() > 1);
    assert_eq!((rig.recover(false), rig.app.database().patch_count()), (0, 0));
    assert_eq!(rig.segment_totals(), [had[0] - 1, had[1]]);
    assert!(!rig.revisions().0.contains(&revision));
}

#[test]
fn an_older_object_is_used_only_on_request() {
    let mut rig = Rig::new(archived(4000));
    rig.chat(20);
    let (old_bucket, (had, _)) = (rig.objects.clone(), rig.revisions());
    rig.run(30);
    rig.chat(20);
    let image = rig.app.directory.clone();
    rig.objects = old_bucket;
    rig.return_to(&image);
    assert!(rig.lost().iter().all(|lost| rig.rebuild(lost, false).is_none()));
    rig.recover(true);
    let (has, is_truncated) = rig.revisions();
    assert!(is_truncated && has[..5] == had[..5] && has.len() < 40, "{has:?}");
}

#[test]
fn an_older_object_revives_no_evicted_direct_message() {
    let mut rig = Rig::new(Rule { room_message_bytes: 64_000, ..archived(4000) });
    rig.app.join("ann", "d/a/ann");
    let whisper = |rig: &mut Rig, count| {
        for _ in 0..count {
            rig.app.send_to("ann", "d/a/ann", "d/a/ann");
            rig.run(1);
        }
    };
    whisper(&mut rig, 20);
    let old_bucket = rig.objects.clone();
    whisper(&mut rig, 160);
    let image = rig.app.directory.clone();
    rig.objects = old_bucket;
    rig.return_to(&image);
    assert_eq!(rig.lost().len(), rig.recover(true));
}

#[test]
fn earlier_state_of_the_same_round_counts_as_older() {
    let mut rig = Rig::new(archived(2000));
    assert_eq!(rig.commit(changing([sized("d/a:x", 1700)])), None);
    rig.run(2);
    let stub = |rig: &Rig| rig.app.database().archived().next().unwrap();
    let (earlier, stored_ms) = (rig.objects[&stub(&rig).id().to_string()].clone(), rig.app.now_ms);
    rig.run(5);
    rig.load("d/a");
    assert_eq!(rig.commit(changing([sized("d/a:x", 1750)])), None);
    rig.run(60);
    let lost = stub(&rig);
    let id = ObjectId { number: lost.id().number ^ 1, ..lost.id() };
    for (bytes, modified_ms, is_older) in [
        (&earlier, stored_ms, true),
        // The folder was copied later.
        (&earlier, rig.app.now_ms, true),
        // The storage's clock is behind.
        (&rig.objects[&lost.id().to_string()], stored_ms, false),
    ] {
        let mut search = Search::new(rig.app.database(), [&lost], true);
        search.note(id, modified_ms, bytes);
        assert_eq!(search.sources(&lost, is_older).len(), 1, "{modified_ms} {is_older}");
    }
}

#[test]
fn a_segment_of_the_same_round_with_a_deleted_message_counts_as_older() {
    // Deleting the first message also narrows the stub's range.
    for deleted in [&[2][..], &[0, 2]] {
        let mut rig = Rig::new(archived(4000));
        rig.chat(20);
        let segment = |rig: &Rig| rig.app.database().archived().next().unwrap();
        let bytes = |rig: &Rig| rig.objects[&segment(rig).id().to_string()].clone();
        let (earlier, revisions) = (bytes(&rig), rig.revisions().0);
        for revision in deleted.iter().map(|at| revisions[*at]) {
            let lift = segment(&rig).lift(&rig.fetch(&segment(&rig)), revision);
            rig.app.call(lift);
            rig.app.call(Call::Delete { room: "d/a".parse().unwrap(), revision });
        }
        rig.run(60);
        assert_eq!(rig.app.database().patch_count(), 0);
        let lost = segment(&rig);
        let id = ObjectId { number: lost.id().number ^ 1, ..lost.id() };
        for (bytes, is_older) in [(earlier, true), (bytes(&rig), false)] {
            let mut search = Search::new(rig.app.database(), [&lost], true);
            search.note(id, 0, &bytes);
            assert_eq!(search.sources(&lost, is_older).len(), 1, "{deleted:?} {is_older}");
        }
    }
}
