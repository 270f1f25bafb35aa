//! A client's session: its registrations and the results of its recent writes.

use std::collections::VecDeque;

use rollcall_shared::id::RequestId;
use rollcall_shared::limits;

use super::Holder;
use super::registration_set::RegistrationSet;
use crate::command::{Applied, Digest, Generation, Principal, Write, Written};
use crate::consensus::ids::{Index, Position};
use crate::operation::Order;

/// A live or ended session. If a snapshot shares the session, a write copies it first. The copy is
/// cheap, because a large set of registrations stays shared and a session stores few write results.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Session {
    pub(super) generation: Generation,
    /// The session's client and principal, shared with its registrations.
    pub(super) holder: Holder,
    /// The log index of the command that ended the session, or `None` while it is live. After a
    /// restore from a backup, the index also counts the entries of the earlier clusters' logs.
    pub(super) ended_at: Option<Index>,
    pub(super) registrations: RegistrationSet,
    pub(super) results: Results,
    /// If this session inherited write results from the client's earlier sessions, the generation
    /// (log position of the opening) of the oldest of those sessions.
    ///
    /// `None` unless the session was reopened in log format 7 or later.
    pub(super) results_since: Option<Generation>,
    /// The gateways that have connections of this client, each identified by the log position at
    /// which it joined. Some may have left the cluster since. Empty with built-in consensus, where
    /// the leader tracks the connections.
    pub(super) attached: Vec<Position>,
    /// The index of the last command in which a gateway reported a connection of this client.
    pub(super) attached_at: Index,
    /// The log position of the last token revocation that this session has handled. Handling one
    /// means rechecking the session's registrations against the client's new token.
    pub(super) verified: Option<Generation>,
}

impl Session {
    pub(super) fn new(generation: Generation, holder: Holder) -> Self {
        let (registrations, results, attached, attached_at) = Default::default();
        Self {
            generation,
            holder,
            ended_at: None,
            registrations,
            results,
            results_since: None,
            attached,
            attached_at,
            verified: None,
        }
    }

    pub(super) const fn is_live(&self) -> bool {
        self.ended_at.is_none()
    }

    pub(super) fn principal(&self) -> &Principal {
        self.holder.principal()
    }
}

/// The results of a session's last [`limits::WINDOW`] writes. A retry gets the stored result
/// instead of being applied again (R23).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Results {
    /// The results, sorted by request id. They include the highest id ever applied.
    retained: VecDeque<(RequestId, Retained)>,
    /// The highest request id whose result was evicted.
    dropped: RequestId,
}

/// The stored result of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Retained {
    pub(super) result: Applied,
    /// The hash of the write, which tells a retry from a different write with the same request id.
    /// `None` if the write was applied before log format 5.
    pub(super) digest: Option<Digest>,
}

impl Retained {
    /// Whether `write`, which has the same request id as this stored result, is a retry and not a
    /// different write.
    pub(super) fn answers(&self, write: &Write, digest: Option<Digest>) -> bool {
        self.result.kind() == write.kind() && self.digest.zip(digest).is_none_or(|(a, b)| a == b)
    }
}

/// The result of looking up a request id among a session's stored write results.
pub(super) enum Lookup<'a> {
    /// The request was applied and has this result.
    Known(&'a Retained),
    /// The request is too old to know whether it was applied.
    Dropped,
    /// The request has not been applied.
    New,
}

impl Results {
    pub(super) fn lookup(&self, request: RequestId) -> Lookup<'_> {
        match self.position(request) {
            Ok(at) => Lookup::Known(&self.retained[at].1),
            // The session's cache of write results is full, and this request id is lower than every
            // cached one. Its result would be evicted at once, so a retry could not be told apart
            // from a new write.
            Err(0) if self.retained.len() >= limits::WINDOW => Lookup::Dropped,
            Err(_) if request <= self.dropped => Lookup::Dropped,
            Err(_) => Lookup::New,
        }
    }

    /// Returns a refusal if applying this new write would break the order of the session's
    /// requests.
    ///
    /// To find out whether a later write to the same registration was applied, it is enough to
    /// search the session's stored results. If that write's result had been evicted, this write
    /// would be older than all stored results, and would already have been refused as too old.
    #[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    pub(super) fn out_of_order(&self, request: RequestId, write: &Write) -> Option<Written> {
        match write.operation().order() {
            Order::Latest(username, device) => {
                let mut newer = self.retained.iter().rev().take_while(|(id, _)| *id > request);
                let is_superseded =
                    newer.any(|(_, it)| it.result.registration() == Some((username, device)));
                is_superseded.then_some(Written::Stale)
            }
            Order::After(after) => {
                matches!(self.lookup(after), Lookup::New).then_some(Written::Early)
            }
            Order::Any => None,
        }
    }

    /// Stores the result of a request that [`Results::lookup`] reported as new.
    pub(super) fn remember(&mut self, request: RequestId, result: Applied, digest: Option<Digest>) {
        if self.retained.len() >= limits::WINDOW
            && let Some((oldest, _)) = self.retained.pop_front()
        {
            self.dropped = self.dropped.max(oldest);
        }
        let (Ok(at) | Err(at)) = self.position(request);
        if self.retained.is_empty() {
            // Most sessions write only once, so allocate space for just one result.
            self.retained.reserve_exact(1);
        }
        self.retained.insert(at, (request, Retained { result, digest }));
    }

    fn position(&self, request: RequestId) -> Result<usize, usize> {
        // Fast path: nearly every request id is higher than all earlier ones.
        if self.retained.back().is_none_or(|(newest, _)| *newest < request) {
            return Err(self.retained.len());
        }
        self.retained.binary_search_by_key(&request, |(number, _)| *number)
    }

    /// Returns the highest evicted request id and the retained results.
    pub(super) fn parts(&self) -> (RequestId, impl Iterator<Item = &(RequestId, Retained)>) {
        (self.dropped, self.retained.iter())
    }

    /// Rebuilds the stored results from what [`Results::parts`] returns: the highest evicted
    /// request id, and the retained results. Returns `None` if no sequence of writes could produce
    /// them.
    pub(super) fn from_parts(dropped: RequestId, kept: Vec<(RequestId, Retained)>) -> Option<Self> {
        // A session evicts write results only once it holds the maximum number.
        let fits = kept.len() == limits::WINDOW
            || (kept.len() < limits::WINDOW && dropped == RequestId(0));
        let rises = kept.is_sorted_by(|(one, _), (next, _)| one < next);
        let newer = kept.first().is_none_or(|(oldest, _)| *oldest > dropped);
        (fits && rises && newer).then(|| Self { retained: kept.into(), dropped })
    }

    pub(super) fn len(&self) -> usize {
        self.retained.len()
    }

    /// A request id higher than that of every applied write, capped at the maximum id.
    pub(super) fn next_id(&self) -> RequestId {
        let highest = self.retained.back().map_or(0, |(newest, _)| newest.0);
        RequestId(highest.saturating_add(1).min(limits::REQUEST_ID))
    }
}
