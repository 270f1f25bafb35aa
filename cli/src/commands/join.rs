//! `rollcall join`: a terminal chat client for one room.
//!
//! On a terminal, events are printed above an editable input line. Otherwise each line of standard
//! input is sent as a message.

use std::cell::Cell;
use std::io::{self, IsTerminal as _, Write as _};
use std::ops::Not;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use futures::StreamExt as _;
use rollcall_client::{RoomChange, RoomEventKind, RoomEvents, Speaker};
use rollcall_shared::id::Device;
use rollcall_shared::limits;
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcsetattr};
use rustyline::error::ReadlineError;
use rustyline::{DefaultEditor, ExternalPrinter};
use serde::Serialize;
use serde_json::Value;
use tokio::sync::mpsc;

use super::send::{NOTHING_SENT, text_message};
use super::signals::Signals;
use super::watch::clock_at;
use super::{client, input};
use crate::output;
use crate::output::escape::Escaped;
use crate::output::failure::Failure;
use crate::settings::flags::ClientArgs;
use crate::settings::values::whole;

/// Join a room and chat
///
/// Stays in the room until Ctrl-D or Ctrl-C. Each line that you type is sent to the room. Messages
/// appear above your input line, in the same order for all members. `/to NAME TEXT` sends a direct
/// message and `/who` lists the members. If standard input is not a terminal, each of its lines is
/// sent. With --json, prints one event object per line.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Join {
    /// Join this room
    #[arg(value_name = "ROOM", value_parser = NonEmptyStringValueParser::new())]
    room: String,
    /// Use this name in the room
    #[arg(value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// Show up to this many messages from the history first
    #[arg(long, value_name = "COUNT", default_value_t = 20,
          value_parser = whole(0..=limits::MESSAGES.into()))]
    history: u64,
    /// Receive no member list, joins or leaves, as suits a large audience
    #[arg(long)]
    no_presence: bool,
    #[command(flatten)]
    client: ClientArgs,
}

impl Join {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        // Check the name here, because the client library's error for a slash names a library
        // option that this command does not have.
        if self.name.contains('/') {
            return Err(Failure::Usage(format!("NAME {:?} must not contain a slash", self.name)));
        }

        let mut signals = Signals::listen()?;
        let connecting = client::connect(&self.client);
        let cluster = signals.unless_interrupted(connecting, NOTHING_SENT).await?;
        let history = u32::try_from(self.history).unwrap_or_default();
        let joining = cluster.join(&self.room, &self.name).history(history);
        let joining = joining.presence(!self.no_presence).without_backlog();
        let (room, mut events) = signals.unless_interrupted(joining, NOTHING_SENT).await?;
        let mut screen = Screen::new(&self, room.device())?;
        let has_commands = screen.terminal.is_some();
        screen.show_members(&events)?;
        output::stop_when_closed();
        let mut lines = screen.lines(format!("{}: ", Escaped::new(&self.name)))?;
        // Send concurrently with displaying events, so that a slow send delays only the next input
        // line.
        let (notice_sender, mut notices) = mpsc::channel(1);
        let tally = Tally::default();
        let sending = send_lines(room.speaker(), &mut lines, has_commands, notice_sender, &tally);
        let closed = output::closed();
        tokio::pin!(sending, closed);
        // If standard input is not a terminal, ignore a closed standard output until the first room
        // event has arrived. The next program in a pipe may exit as soon as it has read the member
        // list, and stopping then could leave the first input line unsent.
        let mut stops_when_closed = io::stdin().is_terminal();
        let result = loop {
            let shown = tokio::select! {
                event = events.next() => match event {
                    Some(event) => {
                        stops_when_closed = true;
                        screen.show(&event)
                    }
                    None => Err(match room.ended() {
                        Some(error) => error.into(),
                        None => client::close_reason(&cluster).await,
                    }),
                },
                Some(notice) = notices.recv() => match notice {
                    Notice::Members => screen.show_members(&events),
                    Notice::Error(message) => screen.show_error(&message),
                },
                result = &mut sending => break result,
                () = signals.next() => break Ok(()),
                () = &mut closed, if stops_when_closed => break Ok(()),
            };
            if shown.is_err() {
                break shown;
            }
        };

        // The loop above can stop at the end of the input while the error for the last input line
        // is still queued, so show that error now.
        if let Ok(Notice::Error(message)) = notices.try_recv() {
            let _ = screen.show_error(&message);
        }
        drop(screen);
        client::leave(&cluster, &mut signals).await;
        match result {
            Ok(()) | Err(Failure::OutputClosed) => tally.check(),
            failed => failed,
        }
    }
}

/// The input lines that the server has not confirmed.
#[derive(Default)]
struct Tally {
    is_sending: Cell<bool>,
    /// The number of lines from a script that could not be sent. Lines typed at a terminal are not
    /// counted, because the user sees each error and can type the line again.
    failed: Cell<u64>,
}

impl Tally {
    fn check(&self) -> Result<(), Failure> {
        let cause = match self.failed.get() {
            _ if self.is_sending.get() => {
                "left while sending; the last message may or may not have been sent".to_owned()
            }
            0 => return Ok(()),
            failed => format!("sending failed for {}", output::counted(failed, "line")),
        };
        Err(Failure::Refused(cause))
    }
}

/// Output for the user that is not a room event: the member list or an error.
enum Notice {
    Members,
    Error(String),
}

/// Sends each input line in order, or runs it as a slash command, until the input ends.
async fn send_lines(
    speaker: Speaker,
    lines: &mut input::Lines,
    has_commands: bool,
    notices: mpsc::Sender<Notice>,
    tally: &Tally,
) -> Result<(), Failure> {
    while let Some(line) = lines.recv().await {
        let line = line?;
        let command = line.strip_prefix('/').filter(|_| has_commands);
        let message = match command.map(|command| command.split_once(' ')) {
            _ if line.trim().is_empty() => continue,
            None => (None, line.as_str()),
            Some(Some(("to", rest))) if rest.trim().contains(' ') => {
                let (name, text) = rest.trim().split_once(' ').unwrap_or_default();
                (Some(name), text)
            }
            _ => {
                let notice = match line.trim() {
                    "/who" => Notice::Members,
                    _ => Notice::Error(
                        "available commands: `/to NAME TEXT` and `/who`; press Ctrl-D to leave"
                            .to_owned(),
                    ),
                };
                // Sending on this channel fails only if the client is leaving the room.
                let _ = notices.send(notice).await;
                continue;
            }
        };

        tally.is_sending.set(true);
        let sent = match message {
            (None, text) => speaker.send(text_message(text)).await,
            (Some(name), text) => speaker.send_to(name, text_message(text)).await,
        };
        tally.is_sending.set(false);

        if let Err(error) = sent {
            tally.failed.update(|failed| failed + u64::from(!has_commands));
            let message = format!("message not sent: {}", Failure::from(error));
            let _ = notices.send(Notice::Error(message)).await;
        }
    }
    Ok(())
}

/// Displays a room's events and reads the user's input.
struct Screen {
    json: bool,
    /// This client's device name. Messages from this device are not printed on a terminal, because
    /// the typed line is already visible.
    own: Device,
    /// Set only on a terminal. Holds the printer that writes output above the input line, and the
    /// terminal settings to restore on exit.
    terminal: Option<(Box<dyn ExternalPrinter + Send>, Termios)>,
    editor: Option<DefaultEditor>,
}

impl Screen {
    fn new(join: &Join, own: &Device) -> Result<Self, Failure> {
        let (json, own) = (join.client.json, own.clone());
        if json || !io::stdin().is_terminal() || !io::stdout().is_terminal() {
            return Ok(Self { json, own, terminal: None, editor: None });
        }
        let terminal_error =
            |error: ReadlineError| Failure::Refused(format!("terminal error: {error}"));
        let before = tcgetattr(io::stdin())
            .map_err(|error| terminal_error(io::Error::from(error).into()))?;
        let mut editor = DefaultEditor::new().map_err(terminal_error)?;
        let printer = editor.create_external_printer().map_err(terminal_error)?;
        Ok(Self { json, own, terminal: Some((Box::new(printer), before)), editor: Some(editor) })
    }

    /// Returns a channel with the input lines, using the line editor on a terminal.
    fn lines(&mut self, prompt: String) -> Result<input::Lines, Failure> {
        let Some(mut editor) = self.editor.take() else { return input::lines(1) };
        let next = move || {
            let line = editor.readline(&prompt).ok()?;
            // Adding to the line editor's history can fail only if the history is stored in a file.
            let _ = editor.add_history_entry(&line);
            Some(Ok(line))
        };
        input::lines_of(1, move || std::iter::from_fn(next))
    }

    fn show_error(&mut self, message: &str) -> Result<(), Failure> {
        if self.json {
            output::stderr_line(message);
            return Ok(());
        }
        self.line(format!("* {message}"))
    }

    fn show_members(&mut self, events: &RoomEvents) -> Result<(), Failure> {
        if self.json {
            return Ok(());
        }
        let names: Vec<_> =
            events.members().map(|(name, _)| Escaped::new(name).to_string()).collect();
        // A member list always includes this client, so an empty one means that the client has
        // joined without receiving the list.
        if names.is_empty() {
            return self.line("* joined without the member list".to_owned());
        }
        self.line(format!("* here: {}", names.join(", ")))
    }

    fn show(&mut self, change: &RoomChange) -> Result<(), Failure> {
        if self.json {
            return JsonEvent::of(change).map_or(Ok(()), |event| output::json(&event));
        }

        let name = Escaped::new(&change.name);
        match change.kind {
            RoomEventKind::Message => self.show_message(change),
            RoomEventKind::Joined => self.line(format!("* {name} joined")),
            RoomEventKind::Left => self.line(format!("* {name} left")),
            _ => Ok(()),
        }
    }

    fn show_message(&mut self, message: &RoomChange) -> Result<(), Failure> {
        let RoomChange { name, data, to, lost, sent_at_ms, .. } = message;
        let was_typed_here = message.own && !message.history && message.device == self.own;
        // A typing indicator, such as the chat example's, is an empty object and has no content to
        // print.
        let is_empty = data.as_object().is_some_and(serde_json::Map::is_empty);
        if (was_typed_here && self.terminal.is_some()) || (is_empty && !lost) {
            return Ok(());
        }

        let text = data["text"].as_str().map_or_else(|| data.to_string(), ToOwned::to_owned);
        let gap = if *lost {
            "* some messages were missed and are no longer in the history\n"
        } else {
            ""
        };
        let to = if to.is_some() { " (to you)" } else { "" };
        let time = clock_at(sent_at_ms / 1000);
        self.line(format!("{gap}{time}  {}{to}: {}", Escaped::new(name), Escaped::new(&text)))
    }

    fn line(&mut self, text: String) -> Result<(), Failure> {
        match &mut self.terminal {
            // The printer writes above the line that the user is typing. It fails if the line
            // editor has just ended, as after Ctrl-D. The user is then no longer typing, so the
            // text is printed directly.
            Some((printer, _)) => {
                printer.print(format!("{text}\n")).or_else(|_| output::line(text))
            }
            None => output::line(text),
        }
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        if let Some((_, before)) = &self.terminal {
            // The input thread may still have the terminal in raw mode, so restore it. Errors are
            // ignored because the terminal may be gone.
            let _ = tcsetattr(io::stdin(), OptionalActions::Now, before);
            // Turn off bracketed paste, which the line editor enabled.
            let _ = io::stdout().write_all(b"\x1b[?2004l");
            let _ = io::stdout().flush();
        }
    }
}

/// A line of `--json`.
#[derive(Serialize)]
struct JsonEvent<'a> {
    r#type: RoomEventKind,
    name: &'a str,
    #[serde(flatten)]
    message: Option<JsonMessage<'a>>,
}

#[derive(Serialize)]
struct JsonMessage<'a> {
    device: &'a Device,
    data: &'a Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    to: Option<&'a str>,
    #[serde(skip_serializing_if = "Not::not")]
    own: bool,
    #[serde(skip_serializing_if = "Not::not")]
    history: bool,
    #[serde(skip_serializing_if = "Not::not")]
    lost: bool,
    sent_at_ms: u64,
}

impl<'a> JsonEvent<'a> {
    /// `None` unless the change is a presence event or a message.
    fn of(change: &'a RoomChange) -> Option<Self> {
        let message = match change.kind {
            RoomEventKind::Joined | RoomEventKind::Updated | RoomEventKind::Left => None,
            RoomEventKind::Message => Some(JsonMessage {
                device: &change.device,
                data: &change.data,
                to: change.to.as_deref(),
                own: change.own,
                history: change.history,
                lost: change.lost,
                sent_at_ms: change.sent_at_ms,
            }),
            _ => return None,
        };
        Some(Self { r#type: change.kind, name: &change.name, message })
    }
}

const EXAMPLES: &str = "\
EXAMPLES
  Chat as ann in the room `general`, which /examples/chat.html on every server also joins:
    rollcall join general ann

  Stream the room's events to a script without sending messages:
    sleep infinity | rollcall join general bot --json";
