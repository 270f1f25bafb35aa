//! The forms in which readers receive a message's reactions.

use rollcall_shared::wire::{self, ReactionCount, ReactionSummary};
use rollcall_shared::{json, limits};

use super::line::Line;
use crate::{Format, StoredMessage};

/// How a page or a snapshot shows reactions.
#[derive(Clone, Debug)]
pub struct ReactionView {
    /// The form that the reader requested.
    pub form: ReactionForm,
}

/// The detail in which a reader receives reactions.
#[derive(Clone, Debug)]
pub enum ReactionForm {
    /// Each reaction lists the names of all members who made it.
    Names,
    /// Counts and a few names.
    Summary {
        /// The name of the member who is reading. The summary flags that member's reactions as
        /// `own`.
        reader: Option<String>,
    },
}

impl ReactionView {
    /// The message with its reactions.
    #[must_use]
    pub fn show(&self, stored: &StoredMessage) -> wire::Message {
        self.show_lines(stored, &stored.reaction_lines(Format::OLDEST_SERVED))
    }

    fn show_lines(&self, stored: &StoredMessage, lines: &[Line<'_>]) -> wire::Message {
        let message = stored.message.clone();
        if lines.is_empty() {
            return message;
        }
        match &self.form {
            ReactionForm::Names => {
                let keys =
                    lines.iter().map(|it| (it.key.into(), it.names().map(Into::into).collect()));
                message.reactions(wire::Reactions::from(keys.collect::<Vec<_>>()))
            }
            ReactionForm::Summary { reader } => {
                message.reaction_summary(summarize(lines, reader.as_deref()))
            }
        }
    }
}

impl StoredMessage {
    /// The message with its reactions in full. Each lists all names, and different spellings of one
    /// reaction key stay separate, as they are stored.
    #[must_use]
    pub fn with_reactions(&self) -> wire::Message {
        ReactionView { form: ReactionForm::Names }.show_lines(self, &self.reaction_lines(Format(7)))
    }
}

/// Summarizes a message's reactions. Each kind of reaction, such as one emoji, gets its count. The
/// names of those who reacted are then added, one for each kind in turn, for as long as the summary
/// stays within [`SUMMARY_BYTES`].
fn summarize(lines: &[Line<'_>], reader: Option<&str>) -> ReactionSummary {
    let count = |line: &Line<'_>| {
        let is_own = reader.is_some_and(|name| line.has(name));
        (line.key.to_owned(), ReactionCount::new(line.count()).own(is_own.then_some(true)))
    };
    let mut keys: Vec<_> = lines.iter().map(count).collect();
    let mut bytes = json::text(&ReactionSummary::from(keys.clone())).len();
    for place in 0..limits::REACTION_SUMMARY_NAMES {
        let punctuation = if place == 0 { r#","names":[]"# } else { "," };
        for (line, (_, count)) in lines.iter().zip(&mut keys) {
            let Some(name) = line.names().nth(place).map(str::to_owned) else { continue };
            bytes += punctuation.len() + json::text(&name).len();
            if bytes > SUMMARY_BYTES {
                break;
            }
            count.names.get_or_insert_default().push(name);
        }
    }
    keys.into()
}

/// The size in bytes up to which a summary of a message's reactions lists who reacted. Including
/// the name of their JSON field, summaries of this size add less than 30 kB to a page of 50
/// messages.
const SUMMARY_BYTES: usize = 576;
