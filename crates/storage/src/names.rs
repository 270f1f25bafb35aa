//! The names of the files in a data directory.

/// The preallocated file for the next segment.
pub(crate) const SPARE: &str = "spare";
/// The temporary name of a file being prepared, such as a new segment when there is no spare.
pub(crate) const NEXT: &str = "next";

/// A restored backup for a new cluster to start from.
pub(crate) const RESTORED: &str = "restored";

/// The name of the marker file which records that corrupt earlier state has been discarded.
pub(crate) const READMITTED: &str = "readmitted";

/// The state of a gateway.
pub(crate) const GATEWAY: &str = "gateway";

const JOURNAL: &str = "journal-";
const SNAPSHOT: &str = "snapshot-";

/// The name of a segment.
pub(crate) fn journal(number: u64) -> String {
    format!("{JOURNAL}{number:010}")
}

/// The name of a snapshot.
pub(crate) fn snapshot(number: u64) -> String {
    format!("{SNAPSHOT}{number:010}")
}

/// The number of the segment with this name.
pub(crate) fn journal_number(name: &str) -> Option<u64> {
    number(name, JOURNAL)
}

/// The number of the snapshot with this name.
pub(crate) fn snapshot_number(name: &str) -> Option<u64> {
    number(name, SNAPSHOT)
}

/// Whether a file with this name belongs to the storage crate.
#[must_use]
pub fn is_ours(name: &str) -> bool {
    matches!(name, SPARE | NEXT | RESTORED | READMITTED | GATEWAY)
        || journal_number(name).is_some()
        || snapshot_number(name).is_some()
}

/// Whether a file with this name contains no server or gateway state.
pub(crate) fn is_empty_of_state(name: &str) -> bool {
    !is_ours(name) || matches!(name, SPARE | NEXT | READMITTED)
}

fn number(name: &str, prefix: &str) -> Option<u64> {
    let digits = name.strip_prefix(prefix)?;
    // Reject more than 18 digits, so that incrementing a file number can never overflow.
    let plain = (10..=18).contains(&digits.len()) && digits.bytes().all(|b| b.is_ascii_digit());
    let shortest = digits.len() == 10 || !digits.starts_with('0');
    if plain && shortest { digits.parse().ok() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_well_formed_file_names_are_recognized() {
        assert_eq!(journal(7), "journal-0000000007");
        assert_eq!(journal_number(&journal(7)), Some(7));
        assert_eq!(snapshot_number(&snapshot(12_345_678_901)), Some(12_345_678_901));
        let others = ["journal-", "journal-7", "journal-0000000007.old", "journal-000000000x", ""];
        let numbers = ["snapshot-00000000007", "snapshot-18446744073709551615"];
        for other in others.into_iter().chain(numbers) {
            assert!(!is_ours(other), "{other}");
        }
        assert!(is_ours(SPARE));
    }
}
