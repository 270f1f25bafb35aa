//! Lays out the help: groups the commands, and leaves the tuning flags to `--help`.

use std::fmt::Write as _;

use clap::{Arg, Command};

/// The headings of `rollcall --help`, each with its commands.
const GROUPS: [(&str, &[&str]); 8] = [
    ("Rooms", &["join", "send", "publish", "watch", "state"]),
    ("Directory", &["connect", "lookup", "sequence"]),
    (
        "Servers",
        &["dev", "init", "check-config", "serve", "gateway", "member", "drain", "finish-upgrade"],
    ),
    ("Access", &["token", "revoke", "block", "unblock", "end-session"]),
    ("Diagnosis", &["status", "who", "top", "refusals", "bench"]),
    ("Data", &["export", "erase", "import", "backup", "restore", "outbox"]),
    ("Recovery", &["archive", "webhook", "readmit", "rescue", "resume"]),
    ("Shell", &["completions"]),
];

/// The flags that are declared under the help heading "Tuning", although they turn a feature on
/// rather than tune one.
const FEATURES: [&str; 11] = [
    "auth",
    "allow-origin",
    "rooms",
    "archive",
    "backup-every-s",
    "backup-keep-s",
    "webhooks",
    "outbox-url",
    "outbox-password-file",
    "outbox-presence",
    "pusher-apps",
];

/// Groups the commands in the help, and hides the tuning flags from `-h`. Man pages are generated
/// without this step, because they would omit the description of every flag that `-h` hides.
pub(crate) fn arrange(command: Command) -> Command {
    let template = template(&command);
    command.help_template(template).mut_subcommands(|sub| sub.mut_args(place_flag))
}

/// clap has only one heading for commands, so the template lists them itself.
fn template(command: &Command) -> String {
    let header = command.get_styles().get_header();
    let literal = command.get_styles().get_literal();
    let width = command.get_subcommands().map(|sub| sub.get_name().len()).max().unwrap_or(0);
    let mut text = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        let _ = writeln!(text, "\n{header}{heading}:{header:#}");
        for sub in names.iter().filter_map(|name| command.find_subcommand(name)) {
            let about = sub.get_about().expect("commands have help");
            let _ = writeln!(text, "  {literal}{:width$}{literal:#}  {about}", sub.get_name());
        }
    }
    format!("{text}\n{header}Options:{header:#}\n{{options}}{{after-help}}")
}

fn place_flag(flag: Arg) -> Arg {
    if flag.get_help_heading() != Some("Tuning") {
        flag
    } else if flag.get_long().is_some_and(|name| FEATURES.contains(&name)) {
        flag.help_heading(None::<&str>)
    } else {
        flag.hide_short_help(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let command = crate::settings::command();
        let mut defined: Vec<_> = command.get_subcommands().map(Command::get_name).collect();
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        defined.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, defined);
    }
}
