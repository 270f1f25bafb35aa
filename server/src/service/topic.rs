//! What a subscription is about: who comes and goes, what they say, and what is said to a name.

use rollcall_replica::resume::Interest;
use rollcall_replica::{Change, Event, Messages, Said};
use rollcall_shared::id::{Revision, Username};
use rollcall_shared::limits::RESERVED_PREFIX;
use rollcall_shared::wire::Filter;

/// What a subscription is about.
#[derive(Clone, Debug)]
pub(crate) struct Topic {
    /// Whose coming and going.
    pub(crate) filter: Filter,
    /// Whether presence events are delivered.
    pub(crate) presence: bool,
    /// Whether deletions of its messages are delivered.
    pub(crate) deletions: bool,
    /// Whether what they say is wanted, too.
    pub(crate) messages: bool,
    /// A name that the session holds, to hear what is said to it.
    pub(crate) inbox: Option<Username>,
}

impl Topic {
    pub(crate) const fn hears_messages(&self) -> bool {
        self.messages || self.inbox.is_some()
    }

    /// Whether it is about something that was said; who may hear what is said to one is the link's to tell.
    pub(crate) fn is_about(&self, said: &Said) -> bool {
        match &said.message.to {
            Some(to) => self.inbox.as_ref() == Some(to),
            None if said.message.user.is_some() => self.filter.matches_message(&said.message),
            None => self.messages && matches(&self.filter, &said.message.username),
        }
    }

    /// Whether it selects a presence event or a deletion.
    pub(crate) fn wants(&self, change: &Change) -> bool {
        let is_deletion = matches!(change.event, Event::Deleted(_));
        let is_enabled = if is_deletion { self.deletions } else { self.presence };
        is_enabled && matches(&self.filter, &change.username)
    }

    /// Whether its filter can match reserved names without naming the reserved prefix.
    pub(crate) fn omits_reserved(&self) -> bool {
        match &self.filter {
            Filter::All => true,
            Filter::Prefix(prefix) => !prefix.as_str().starts_with(RESERVED_PREFIX),
            _ => false,
        }
    }

    /// The users in its snapshot.
    pub(crate) const fn members(&self) -> &Filter {
        if self.presence { &self.filter } else { NOBODY }
    }

    /// Whether some of what it would hear may be gone that was said after `since`.
    pub(crate) fn lacks_some_after(&self, since: Revision, messages: &Messages) -> bool {
        self.hears_messages()
            && messages.lacks_some_after(since, self.speakers(), self.inbox.as_ref())
    }

    pub(crate) fn interest(&self) -> Interest<'_> {
        let changes = (self.presence || self.deletions).then(|| (&self.filter).into());
        Interest { changes, messages: self.speakers().into(), inbox: self.inbox.as_ref() }
    }

    /// Whose messages it hears, those of its inbox apart.
    pub(crate) const fn speakers(&self) -> &Filter {
        if self.messages { &self.filter } else { NOBODY }
    }
}

const NOBODY: &Filter = &Filter::Usernames(Vec::new());

/// Whether a filter is about `username`. The names of a decoded request are in order.
fn matches(filter: &Filter, username: &Username) -> bool {
    match filter {
        Filter::Usernames(names) => names.binary_search(username).is_ok(),
        _ => filter.matches(username),
    }
}

/// How many usernames a filter names.
pub(super) const fn names_of(filter: &Filter) -> usize {
    match filter {
        Filter::Usernames(names) => names.len(),
        _ => 0,
    }
}
