//! Holds back the changes of the rules that would destroy archived data as a side effect (A9).

use crate::directory::{Database, Rule, Rules};

impl Database {
    /// The rules that the leader logs if `wanted` is configured. `None` while the archived rooms are being recounted.
    pub(in crate::directory) fn keeping_archives(&self, wanted: Rules) -> Option<Rules> {
        if !self.has_stubs() || wanted == *self.rules() {
            return Some(wanted);
        }
        if self.is_recounting() {
            return None;
        }
        let mut rules: Vec<_> = wanted.iter().cloned().collect();
        for old in self.rules().iter().filter(|it| self.archive_used(it) > 0) {
            let heir = wanted.of_history(old.prefix.as_deref().unwrap_or_default());
            match rules.iter_mut().find(|it| it.prefix == old.prefix) {
                Some(new) if new.is_archived() || self.messages_fit(old, new, &wanted) => {}
                Some(new) => {
                    new.archive_bytes = old.archive_bytes;
                    new.message_bytes = new.message_bytes.or(old.message_bytes);
                    new.state_bytes = new.state_bytes.or(old.state_bytes);
                    // A configuration from before the archive also has the retention from before it.
                    new.message_age_ms = new.message_age_ms.max(old.message_age_ms);
                    new.room_message_bytes = new.room_message_bytes.max(old.room_message_bytes);
                    new.state_age_ms =
                        new.state_age_ms.zip(old.state_age_ms).map(|(new, old)| new.max(old));
                }
                None if heir.is_archived() && retains_as_much(heir, old) => {}
                None => rules.push(old.clone()),
            }
        }
        Some(Rules::new(wanted.top().clone(), rules))
    }

    /// Whether the archived messages under `old` fit into three quarters of the evicting budget of `new`.
    fn messages_fit(&self, old: &Rule, new: &Rule, wanted: &Rules) -> bool {
        let messages = self.messages();
        // Both are upper bounds: one includes state, and the other all rules.
        let archived = self.archive_used(old).min(messages.archived_totals().bytes);
        let (owner, others) = match new.message_bytes {
            Some(_) => (new, 0),
            None => (wanted.top(), messages.fill(self.rules().top()).used),
        };
        let (used, limit) = (messages.fill(old).used + others, owner.message_bounds().bytes);
        !old.is_archived() || archived == 0 || used + archived <= limit - limit / 4
    }
}

fn retains_as_much(new: &Rule, old: &Rule) -> bool {
    new.message_age_ms >= old.message_age_ms
        && new.room_message_bytes >= old.room_message_bytes
        && new.state_age_ms.unwrap_or(u64::MAX) >= old.state_age_ms.unwrap_or(u64::MAX)
}
