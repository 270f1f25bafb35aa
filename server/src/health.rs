//! Derives a health verdict and a one-line summary from a server's status, as the web console shows
//! them.
//!
//! This is the view of the responding server; another server may see more of the cluster.

use rollcall_shared::id::NodeId;
use rollcall_shared::wire::{self, Health, MemberState, MemberStatus, Role, Status};

/// The code of the warning that this server's memory is running out.
pub(crate) const LOW_MEMORY: &str = "low_memory";
/// The code of the warning that this server's disk is running out.
pub(crate) const LOW_DISK: &str = "low_disk";
/// The code of the warning that this server is close to `max_connections`.
pub(crate) const NEARLY_FULL: &str = "nearly_full";
/// The code of the warning that this gateway is not up to date with its store.
pub(crate) const STORE_UNAVAILABLE: &str = "store_unavailable";
/// The code of the warning that the outbox's database is unreachable or damaged.
pub(crate) const OUTBOX_UNAVAILABLE: &str = "outbox_unavailable";

/// Assesses the cluster's health from `status`. `answered` says whether the server has just
/// answered a lookup successfully.
pub(crate) fn check(status: Status, answered: bool) -> wire::Checkup {
    let (health, why) = assess(&status, answered);
    wire::Checkup::new(health, why, status)
}

fn assess(status: &Status, answered: bool) -> (Health, String) {
    let Census { missing, blank, present, behind } = Census::of(status);
    let total = status.members.len();
    let majority = total / 2 + 1;
    let down = are(&missing, "down");
    let count = format!("{} of {total}", present.len());
    let refusals = status.write_faults.as_deref().unwrap_or_default();
    let warns = |code| status.warnings.iter().flatten().any(|warning| warning.code == code);
    // A leader that has just lost its quorum briefly still reports itself as the leader.
    let left_alone = status.leader == Some(status.node) && 2 * present.len() < total;
    let current = present.len() - behind.len();
    // If this server is catching up, it gets no heartbeats and answers no lookups. The cluster is
    // still available if enough other servers are up to date.
    let others_serve = behind.contains(&status.node) && 2 * current >= total;
    let leader = status.leader.or_else(|| reported_leader(status).filter(|_| others_serve));
    if let Some(leader) = leader.filter(|_| !left_alone) {
        let faults = status.archive_faults.as_deref().unwrap_or_default();
        let (health, state) = match (answered || others_serve, current == total) {
            (false, _) => (Health::Unavailable, "Lookups unavailable"),
            // These problems change only the summary text. The verdict stays `Healthy`, because
            // programs of earlier releases take the verdict to describe only whether the servers
            // are up and current.
            (true, true) if !faults.is_empty() => (Health::Healthy, "Archive fault"),
            (true, true) if !refusals.is_empty() => (Health::Healthy, "Writes refused"),
            (true, true) if warns(OUTBOX_UNAVAILABLE) => (Health::Healthy, "Outbox unavailable"),
            (true, true) if warns("outbox_waiting") => (Health::Healthy, "Outbox waiting"),
            (true, true) if warns(LOW_MEMORY) => (Health::Healthy, "Low on memory"),
            (true, true) if warns(LOW_DISK) => (Health::Healthy, "Low on disk space"),
            (true, true) if warns(NEARLY_FULL) => (Health::Healthy, "Nearly full"),
            (true, true) => (Health::Healthy, "Healthy"),
            (true, false) => (Health::Degraded, "Degraded"),
        };
        let mut catching_up = [blank, behind].concat();
        catching_up.sort_unstable();
        let catching_up = are(&catching_up, "catching up");
        let leads = format!("{state}: {current} of {total}, server {leader} leads");
        let mut why = vec![leads, down, catching_up];
        why.extend(faults.iter().map(|it| it.message.clone()));
        why.extend(refusals.iter().map(|it| it.message.clone()));
        return (health, sentences(&why));
    }
    let mut why = if present.is_empty() && status.cluster.is_empty() {
        vec![
            format!("Starting: {} of {total} servers", blank.len()),
            down,
            "A new cluster starts once all its servers are connected".to_owned(),
        ]
    } else if total == 0 {
        vec!["No quorum: no gateway has a lease".to_owned()]
    } else if warns(STORE_UNAVAILABLE) {
        vec!["No quorum: this gateway is not up to date with its store".to_owned()]
    } else if present.len() >= majority {
        vec![format!("Electing: {count}, no leader yet"), down]
    } else {
        let lost = are(&blank, "missing data and cannot vote");
        let advice = if total - blank.len() < majority {
            // Even if all servers were up, too few of them still have their data to form a quorum.
            // A server that has lost its data cannot vote until a quorum readmits it, so the
            // cluster cannot recover by itself.
            let those = named(&present);
            format!(
                "Keep the data directory of {those}: it may be the only complete copy. If the \
                 other servers' data is permanently lost, see `rollcall help rescue`"
            )
        } else {
            let needed = format!("{majority} of {total}");
            format!("Reads and writes are unavailable until {needed} are connected")
        };
        vec![format!("No quorum: {count}"), down, lost, advice]
    };
    why.extend(refusals.iter().map(|it| it.message.clone()));
    (Health::Unavailable, sentences(&why))
}

/// The member that reports itself as the leader of the newest epoch.
fn reported_leader(status: &Status) -> Option<NodeId> {
    let leaders = status.members.iter().filter(|member| member.role == Some(Role::Leader));
    leaders.max_by_key(|member| member.epoch).map(|member| member.node)
}

/// The cluster's members grouped by state, as this server sees them.
struct Census {
    /// Servers that are down.
    missing: Vec<NodeId>,
    /// Servers that are up but have no data and no vote yet.
    blank: Vec<NodeId>,
    /// Servers that are up and can vote.
    present: Vec<NodeId>,
    /// Those of `present` that are catching up.
    behind: Vec<NodeId>,
}

impl Census {
    fn of(status: &Status) -> Self {
        let is_missing = |member: &MemberStatus| member.state == MemberState::Down;
        let is_blank =
            |member: &MemberStatus| !is_missing(member) && member.role == Some(Role::Blank);
        let is_present = |member: &MemberStatus| !is_missing(member) && !is_blank(member);
        let those = |which: &dyn Fn(&MemberStatus) -> bool| {
            let chosen = status.members.iter().filter(|member| which(member));
            chosen.map(|member| member.node).collect()
        };
        Self {
            missing: those(&is_missing),
            blank: those(&is_blank),
            present: those(&is_present),
            behind: those(&|member| is_present(member) && member.catching_up == Some(true)),
        }
    }
}

/// Formats a list such as "servers 1 and 3".
fn named(nodes: &[NodeId]) -> String {
    let ids: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    match ids.split_last() {
        Some((last, [])) => format!("server {last}"),
        Some((last, rest)) => format!("servers {} and {last}", rest.join(", ")),
        None => "no server".to_owned(),
    }
}

/// Like [`named`], for the start of a sentence.
pub(crate) fn capitalized(nodes: &[NodeId]) -> String {
    named(nodes).replacen('s', "S", 1)
}

/// Formats a sentence such as "Servers 1 and 3 are down", or an empty string if there are no
/// servers.
fn are(nodes: &[NodeId], what: &str) -> String {
    match nodes {
        [] => String::new(),
        [_] => format!("{} is {what}", capitalized(nodes)),
        _ => format!("{} are {what}", capitalized(nodes)),
    }
}

/// Joins the non-empty parts as sentences.
fn sentences(parts: &[String]) -> String {
    let non_empty: Vec<&str> =
        parts.iter().map(String::as_str).filter(|part| !part.is_empty()).collect();
    non_empty.join(". ")
}

#[cfg(test)]
mod tests {
    use rollcall_shared::id::Revision;

    use super::*;

    /// Builds a status from one letter per member: Leader, Follower, Candidate, Blank (has no
    /// data), `f` for a follower that is catching up, or `-` for down.
    fn status(members: &str) -> Status {
        let member = |(node, letter): (u32, char)| {
            MemberStatus::new(
                NodeId(node),
                String::new(),
                if letter == '-' { MemberState::Down } else { MemberState::Up },
            )
            .catching_up((letter == 'f').then_some(true))
            .role(match letter {
                'L' => Some(Role::Leader),
                'F' | 'f' => Some(Role::Follower),
                'C' => Some(Role::Candidate),
                'B' => Some(Role::Blank),
                _ => None,
            })
        };
        let members: Vec<_> = (1..).zip(members.chars()).map(member).collect();
        let leader = members.iter().find(|member| member.role == Some(Role::Leader));
        let (leader, role) =
            (leader.map(|leader| leader.node), members[0].role.unwrap_or(Role::Follower));
        Status::new(
            NodeId(1),
            "d76ae6ee3c12a369".to_owned(),
            role,
            1,
            true,
            1,
            Revision(1),
            members,
        )
        .leader(leader)
    }

    #[track_caller]
    fn check(members: &str, expected: &str) {
        let (health, why) = assess(&status(members), true);
        assert_eq!(why, expected);
        let expected_health = match expected.split(':').next() {
            Some("Healthy") => Health::Healthy,
            Some("Degraded") => Health::Degraded,
            _ => Health::Unavailable,
        };
        assert_eq!(health, expected_health, "{why}");
    }

    #[test]
    fn failed_lookups_mean_unavailable_despite_a_leader() {
        let (health, why) = assess(&status("BLF"), false);
        assert_eq!(health, Health::Unavailable);
        assert_eq!(why, "Lookups unavailable: 2 of 3, server 2 leads. Server 1 is catching up");
    }

    #[test]
    fn an_archive_fault_changes_the_summary_but_not_the_health() {
        let fault = wire::ArchiveFault::new("lost_objects".to_owned(), "1 is lost".to_owned());
        let assessed = |members| assess(&status(members).archive_faults(vec![fault.clone()]), true);
        let why = "Archive fault: 1 of 1, server 1 leads. 1 is lost";
        assert_eq!(assessed("L"), (Health::Healthy, why.to_owned()));
        let why = "Degraded: 2 of 3, server 2 leads. Server 3 is down. 1 is lost";
        assert_eq!(assessed("FL-"), (Health::Degraded, why.to_owned()));
    }

    #[test]
    fn a_cluster_with_a_leader_is_healthy_or_degraded() {
        check("L", "Healthy: 1 of 1, server 1 leads");
        check("FLF", "Healthy: 3 of 3, server 2 leads");
        check("FL-", "Degraded: 2 of 3, server 2 leads. Server 3 is down");
        check("FLB", "Degraded: 2 of 3, server 2 leads. Server 3 is catching up");
        check("FL--F", "Degraded: 3 of 5, server 2 leads. Servers 3 and 4 are down");
        // Exactly half of the servers is a quorum if it includes the leader.
        check("FL--", "Degraded: 2 of 4, server 2 leads. Servers 3 and 4 are down");
    }

    #[test]
    fn a_voter_that_is_catching_up_degrades_the_cluster() {
        check("FLf", "Degraded: 2 of 3, server 2 leads. Server 3 is catching up");
        check("FLfBF", "Degraded: 3 of 5, server 2 leads. Servers 3 and 4 are catching up");
        let without_contact = |members| assess(&status(members).leader(None), false);
        let why = "Degraded: 2 of 3, server 2 leads. Server 1 is catching up";
        assert_eq!(without_contact("fLF"), (Health::Degraded, why.to_owned()));
        for members in ["fL-", "fFF", "FLf"] {
            assert_eq!(without_contact(members).0, Health::Unavailable, "{members}");
        }
    }

    #[test]
    fn without_a_leader_the_summary_depends_on_the_voters() {
        check("FCF", "Electing: 3 of 3, no leader yet");
        check("C-F", "Electing: 2 of 3, no leader yet. Server 2 is down");
        check(
            "C--",
            "No quorum: 1 of 3. Servers 2 and 3 are down. \
             Reads and writes are unavailable until 2 of 3 are connected",
        );
        check(
            "L--",
            "No quorum: 1 of 3. Servers 2 and 3 are down. \
             Reads and writes are unavailable until 2 of 3 are connected",
        );
        check(
            "C-B",
            "No quorum: 1 of 3. Server 2 is down. Server 3 is missing data and cannot vote. \
             Reads and writes are unavailable until 2 of 3 are connected",
        );
        check(
            "CBB",
            "No quorum: 1 of 3. Servers 2 and 3 are missing data and cannot vote. \
             Keep the data directory of server 1: it may be the only complete copy. \
             If the other servers' data is permanently lost, see `rollcall help rescue`",
        );
    }

    #[test]
    fn gateways_without_a_lease_are_not_advised_to_rescue() {
        let mut status = status("F");
        status.members.clear();
        assert_eq!(assess(&status, true).1, "No quorum: no gateway has a lease");
    }

    #[test]
    fn a_gateway_without_its_store_is_not_electing() {
        let warning = wire::StatusWarning::new(STORE_UNAVAILABLE.to_owned(), String::new());
        let (health, why) = assess(&status("FFF").warnings(vec![warning]), false);
        assert_eq!(health, Health::Unavailable);
        assert_eq!(why, "No quorum: this gateway is not up to date with its store");
    }

    #[test]
    fn a_new_cluster_is_reported_as_starting() {
        let blank = |members| assess(&status(members).cluster(String::new()), false).1;
        assert_eq!(
            blank("B-B"),
            "Starting: 2 of 3 servers. Server 2 is down. A new cluster starts once all its servers are connected"
        );
        // Another server already belongs to a cluster, so this is not a first start.
        assert!(
            blank("BC-").starts_with("No quorum: 1 of 3. Server 3 is down. Server 1 is missing")
        );
    }
}
