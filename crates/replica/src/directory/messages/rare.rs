//! The fields that few messages have. They are boxed, so that the other messages take less memory.

use rollcall_shared::id::Device;

use super::StoredMessage;
use crate::command::{Mark, Principal};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RareFields {
    recipients: Vec<Principal>,
    except: Option<Device>,
    imported_at_ms: Option<u64>,
    mark: Option<Mark>,
}

impl StoredMessage {
    /// The owners of the recipient's username when a direct message was sent. A later owner of that
    /// name does not receive it.
    #[must_use]
    pub fn recipients(&self) -> &[Principal] {
        self.rare.as_ref().map_or(&[], |rare| &rare.recipients)
    }

    /// An opaque tag of the one subscriber that must not receive the message.
    #[must_use]
    pub fn except(&self) -> Option<&Device> {
        self.rare.as_ref()?.except.as_ref()
    }

    /// The time of the import in Unix milliseconds, if the message was imported with its original
    /// send time as `sent_at_ms`.
    #[must_use]
    pub fn imported_at_ms(&self) -> Option<u64> {
        self.rare.as_ref()?.imported_at_ms
    }

    /// The PostgreSQL transaction and batch that the message came from, if the outbox published it.
    #[must_use]
    pub fn mark(&self) -> Option<Mark> {
        self.rare.as_ref()?.mark
    }

    /// Sets the [`recipients`](Self::recipients) of a direct message.
    pub fn set_recipients(&mut self, recipients: Vec<Principal>) {
        self.update_rare(|rare| rare.recipients = recipients);
    }

    pub(crate) fn set_except(&mut self, except: Option<Device>) {
        self.update_rare(|rare| rare.except = except);
    }

    pub(crate) fn set_imported_at_ms(&mut self, at_ms: Option<u64>) {
        self.update_rare(|rare| rare.imported_at_ms = at_ms);
    }

    pub(crate) fn set_mark(&mut self, mark: Option<Mark>) {
        if mark.is_some() {
            self.update_rare(|rare| rare.mark = mark);
        }
    }

    fn update_rare(&mut self, update: impl FnOnce(&mut RareFields)) {
        let mut rare = self.rare.take().map(|rare| *rare).unwrap_or_default();
        update(&mut rare);
        self.rare = (rare != RareFields::default()).then(|| Box::new(rare));
    }
}

// With the two counters of its `Arc`, a message must fit the allocator's 256-byte size class. One
// byte more would make every message take 320 bytes, the next class.
const _: () = assert!(size_of::<StoredMessage>() + 2 * size_of::<usize>() <= 256);

#[cfg(test)]
mod tests {
    use rollcall_shared::id::{Revision, Username};
    use rollcall_shared::meta::Data;
    use rollcall_shared::wire::Message;

    use super::*;
    use crate::directory::MessageItem;

    #[test]
    fn only_a_message_with_a_rare_field_allocates_them() {
        let sender = Username::new("chat/ann").unwrap();
        let data = Data::new("1").unwrap();
        let message = Message::new(sender, Device::default(), data, Revision(1), 5);
        let mut stored = StoredMessage::from(message);
        assert_eq!(MessageItem::new(&stored).into_stored().rare, None);

        stored.set_except(Some(Device::default()));
        stored.set_imported_at_ms(Some(0));
        let restored = MessageItem::new(&stored).into_stored();
        assert_eq!(restored.except(), Some(&Device::default()));
        assert_eq!(restored.imported_at_ms(), Some(0));
    }
}
