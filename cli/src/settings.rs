//! Resolves settings in order of precedence: flags, environment variables, the configuration file,
//! defaults.
//!
//! clap's flag definitions are the only list of settings. The flag `--data-dir` has the variable
//! `ROLLCALL_DATA_DIR` and a key in the file, named after its field. A value from either source is
//! validated by the flag's parser and then replaces the flag's default. The command line therefore
//! always wins, and commands need not know where a value came from.
//!
//! Errors are collected, so that one start reports all of them. Invalid values are skipped and the
//! rest are still resolved. [`mod@file`] parses the configuration file, and [`variables`] handles
//! variables that belong to no flag.

mod file;
pub(crate) mod flags;
#[cfg(test)]
mod reference;
pub(crate) mod reload;
mod removed;
#[cfg(test)]
mod tests;
pub(crate) mod values;
pub(crate) mod variables;

use std::any::TypeId;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::LazyLock;

use clap::builder::StyledStr;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, CommandFactory, FromArgMatches};
use rollcall_io::environment::boolean;
use rollcall_server::config::Broker;
use rollcall_shared::id::NodeId;

use self::flags::{ClientArgs, CommonArgs, GlobalArgs};
use self::values::Timeout;
use super::Cli;
use crate::commands::gateway::LogArgs;
use crate::output::failure::{Failure, redact};

/// A command line with every setting resolved.
#[derive(Debug)]
pub(crate) struct Invocation {
    pub(crate) cli: Cli,
    /// The subcommand's arguments as parsed by clap, for [`flags()`].
    pub(crate) matches: ArgMatches,
    /// All errors in the environment and the configuration file. If there are any, `cli` lacks
    /// those values and must not be run.
    pub(crate) errors: Vec<String>,
    /// Warnings about unknown variables.
    pub(crate) warnings: Vec<String>,
    /// The variable or file line that set each setting, unless it came from the command line.
    pub(crate) origins: BTreeMap<String, String>,
    /// The configuration file, if there is one.
    pub(crate) file: Option<String>,
    /// Whether the configuration file is [`DEFAULT_FILE`], because the user has named no other.
    pub(crate) is_default_file: bool,
}

impl Invocation {
    /// Returns the prefix for an error message about the setting `key`. It names the variable or
    /// file line that set the value, falling back to the configuration file's name. It is empty if
    /// a flag set the value.
    pub(crate) fn origin(&self, key: &str) -> String {
        let is_known = self.matches.ids().any(|id| id.as_str() == key);
        let is_flag = is_known && self.matches.value_source(key) == Some(ValueSource::CommandLine);
        let origin = self.origins.get(key).or(self.file.as_ref()).filter(|_| !is_flag);
        origin.map_or_else(String::new, |origin| format!("{origin}: "))
    }

    /// Whether the configuration file is not valid TOML.
    pub(crate) fn has_syntax_error(&self) -> bool {
        self.errors.iter().any(|error| error.contains(file::SYNTAX_ERROR))
    }
}

/// The environment variables that can affect settings.
pub(crate) type Environment = BTreeMap<String, OsString>;

/// Parses a command line and merges it with the environment and the configuration file.
pub(crate) fn parse(
    arguments: &[OsString],
    environment: &Environment,
) -> Result<Invocation, Failure> {
    let command = crate::help::arrange(command());
    // Parse without required flags first, because the environment or the file may supply them.
    let lenient = command.clone().mut_subcommands(|sub| sub.mut_args(not_required));
    let given = lenient.clone().try_get_matches_from(arguments).map_err(|error| {
        let is_of_server = || SERVER_COMMANDS.iter().any(|name| arguments.contains(&name.into()));
        let removed = removed::flag(arguments).filter(|_| error.use_stderr() && is_of_server());
        removed.map_or_else(|| error.into(), Failure::Usage)
    })?;
    let Some((name, matches)) = given.subcommand() else {
        unreachable!("clap has refused a command line without a command");
    };
    let settings = settings(&command);
    let mut errors = Vec::new();
    let used: Vec<&Setting> = settings.iter().filter(|setting| setting.command == name).collect();
    let environment = &variables::simplify(environment, &settings, name, &mut errors);
    let mut decided = Resolved::new(exclusive_groups(&command, name), matches);
    if SERVER_COMMANDS.contains(&name) {
        errors.extend(environment.keys().filter_map(|name| removed::variable(name)));
    }
    // A variable that a flag overrides may be meant for another program, so it is not validated.
    let unset = used.iter().filter(|setting| decided.is_unset(setting.id()));
    let variables = unset.filter_map(|it| from_variable(it, environment, &mut errors)).collect();
    decided.add_layer(variables, "the environment", &mut errors);

    let named = config_path(matches, environment)?;
    let is_default_file = named.is_none() && reads_default_file(name);
    let path = if is_default_file { Some(DEFAULT_FILE.into()) } else { named };
    let mut text = String::new();
    let mut table_files = table_files(matches, environment);
    if let Some(path) = &path {
        let path = Path::new(path);
        text = file::read(path, &mut errors);
        let entries = file::parse(&path.display().to_string(), &text, &settings, &mut errors);
        for file::Entry { assignment, .. } in &entries {
            if TABLE_FILES.contains(&assignment.key.as_str()) {
                table_files.extend(assignment.values.iter().map(OsString::from));
            }
        }

        let of_command = |file::Entry { table, assignment }| {
            let is_it = |it: &&&Setting| it.table == table && it.key == assignment.key;
            used.iter().find(is_it).map(|it| Assignment { key: it.id().to_owned(), ..assignment })
        };
        let entries: Vec<_> = entries.into_iter().filter_map(of_command).collect();
        errors.extend(variables::conflicts(environment, &used, &entries));
        decided.add_layer(entries, "the file", &mut errors);
    }

    // Read only regular files here. A pipe can be read only once, and the server needs its content.
    // An unreadable file is skipped, because the server reports it.
    for file in table_files.iter().map(Path::new).filter(|file| file.is_file()) {
        text.extend(["\n", &rollcall_io::read_text(file).unwrap_or_default()]);
    }
    let warnings = variables::unknown(environment, &settings, arguments, &text);
    let origins = decided
        .defaults
        .iter()
        .map(|assignment| (assignment.key.clone(), assignment.origin.clone()));
    let (origins, file) = (origins.collect(), path.map(|path| path.display().to_string()));
    let command = if errors.is_empty() { command } else { lenient };
    let resolved =
        with_defaults(command, name, decided.defaults).try_get_matches_from(arguments)?;
    let cli = Cli::from_arg_matches(&resolved)?;
    let Some((_, matches)) = resolved.subcommand() else {
        unreachable!("the same command line named a command before");
    };
    Ok(Invocation {
        cli,
        matches: matches.clone(),
        errors,
        warnings,
        origins,
        file,
        is_default_file,
    })
}

fn from_variable(
    setting: &Setting,
    environment: &Environment,
    errors: &mut Vec<String>,
) -> Option<Assignment> {
    let is_set = |name: &String| environment.get(name).is_some_and(|it| !it.is_empty());
    let variable = setting.variables().find(is_set)?;
    let setting = Setting { variable, ..setting.clone() };

    let values = setting.environment_values(environment, errors)?;
    let origin = format!("environment variable {}", setting.variable);
    Some(Assignment { key: setting.id().to_owned(), values, origin })
}

/// The paths that flags and variables give for [`TABLE_FILES`].
fn table_files(matches: &ArgMatches, environment: &Environment) -> Vec<OsString> {
    let mut paths = Vec::new();
    for key in TABLE_FILES {
        let flag = matches.try_get_raw(key).ok().flatten();
        paths.extend(flag.into_iter().flatten().map(OsStr::to_owned));
        paths.extend(environment.get(&format!("{PREFIX}{}", key.to_ascii_uppercase())).cloned());
    }
    paths
}

/// Converts the values of `keys` back into flags, to pass them to another `rollcall` process.
pub(crate) fn flags(matches: &ArgMatches, keys: &[String]) -> Vec<OsString> {
    let command = command();
    let mut flags = Vec::new();
    let own = command.get_subcommands().flat_map(Command::get_arguments);
    for arg in own.chain(command.get_arguments()) {
        let (Some(long), key) = (arg.get_long(), arg.get_id().as_str()) else { continue };
        if !keys.iter().any(|wanted| wanted == key) || flags_has(&flags, long) {
            continue;
        }
        if matches!(arg.get_action(), ArgAction::SetTrue) {
            let is_on = matches.get_flag(key);
            flags.extend(is_on.then(|| OsString::from(format!("--{long}"))));
            continue;
        }
        for value in matches.get_raw(key).into_iter().flatten() {
            let mut flag = OsString::from(format!("--{long}="));
            flag.push(value);
            flags.push(flag);
        }
    }
    flags
}

/// Whether `flags` already contains `--long`. Several commands can define the same flag.
fn flags_has(flags: &[OsString], long: &str) -> bool {
    let same =
        |flag: &str| flag.split('=').next().and_then(|name| name.strip_prefix("--")) == Some(long);
    flags.iter().any(|flag| same(&flag.to_string_lossy()))
}

/// The keys of the flags that an argument struct defines.
pub(crate) fn keys_of<A: Args>() -> Vec<String> {
    let command = A::augment_args(Command::new("keys"));
    command.get_arguments().map(|arg| arg.get_id().to_string()).collect()
}

/// Builds the clap command, adding each flag's environment variable and configuration key to its
/// help.
pub(crate) fn command() -> Command {
    let mut command = Cli::command();
    let names: Vec<String> =
        command.get_subcommands().map(|sub| sub.get_name().to_owned()).collect();
    let describe = |command: &str, arg: Arg| {
        let Some(Setting { table, key, variable, .. }) = Setting::new(command, &arg) else {
            return arg;
        };
        let key = match (key.as_str(), table.as_str()) {
            ("config", _) => String::new(),
            (key, "") => format!("; key: {key}"),
            (key, table) => format!("; key: {table}.{key}"),
        };
        let mut help = arg.get_help().cloned().unwrap_or_else(StyledStr::new);
        // Add only the defaults that clap does not print itself.
        let default = match (arg.get_action(), arg.get_default_values()) {
            (ArgAction::SetTrue, _) => " [default: off]",
            (_, []) if !help.to_string().contains("[default: ") => " [default: none]",
            _ => "",
        };
        let units = match arg.get_value_names().and_then(<[_]>::first).map(|it| it.as_str()) {
            Some("BYTES") => " [units: KiB, MiB, GiB, kB, MB, GB]",
            Some("MS" | "SECONDS" | "TIME") => " [units: ms, s, min, h, d]",
            _ => "",
        };
        let _ = write!(help, "{units}{default} [env: {variable}{key}]");
        // Let the flag's parser explain a negative value, which clap would take for another flag.
        let arg = if units.is_empty() { arg } else { arg.allow_hyphen_values(true) };
        arg.help(help)
    };
    command = command.mut_args(|arg| describe("", arg));
    for name in names {
        command = command.mut_subcommand(&name, |sub| sub.mut_args(|arg| describe(&name, arg)));
    }
    command
}

/// One flag of one command, with its configuration key and environment variable.
#[derive(Clone, Debug)]
struct Setting {
    command: String,
    /// The TOML table that contains the key, or empty for the top level.
    table: String,
    key: String,
    variable: String,
    arg: Arg,
}

/// A setting's type in the configuration file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Boolean,
    Integer,
    /// A size or duration: an integer in the unit of the setting's name, or a string with its own
    /// unit.
    Quantity,
    /// A duration whose plain number is milliseconds in the configuration file, but seconds in a
    /// flag or in a variable without `_MS`.
    Milliseconds,
    Text,
    Texts,
    /// A list of cluster members, written as an array of strings or as a table from node id to URL.
    Members,
}

impl Setting {
    /// Returns `None` for positional arguments and hidden flags, which are not settings.
    fn new(command: &str, arg: &Arg) -> Option<Self> {
        let long = arg.get_long().filter(|long| !matches!(*long, "help" | "version"))?;
        let id = arg.get_id().as_str();
        match (command, long) {
            // `publish --user` can only be set on the command line. A recipient from the
            // environment or a file would silently redirect messages that are meant for a room.
            ("publish", "user") => return None,
            // These flags of `export` are read only from the command line. An environment variable
            // that was set for `rollcall watch` would otherwise silently narrow the export.
            ("export", "room" | "nested" | "prefix" | "user" | "backup") => return None,
            // A variable or the configuration file must not decide what is deleted.
            ("erase", "room" | "nested" | "prefix" | "user" | "state" | "yes") => return None,
            ("erase" | "export", "sent-since") => return None,
            // `top --by` and `top --limit` only choose what is displayed, so they get no
            // environment variable or configuration key.
            ("top", "by" | "limit") => return None,
            // These flags skip a safety check or choose which data is used, as `drain --force` and
            // `restore --before` do. They are read only from the command line, so that a forgotten
            // environment variable cannot set them.
            (
                "import",
                "append" | "send-webhooks" | "skip-state" | "replace-state" | "room" | "all-rooms"
                | "yes",
            )
            | ("drain", "force")
            | ("restore", "folder" | "before" | "list" | "check" | "allow-missing")
            | ("restore" | "resume", "rehearsal" | "take-over" | "keep-tokens" | "revoke-tokens")
            | ("export", "folder" | "before" | "output") => return None,
            _ => {}
        }

        let (table, key) = match id.strip_prefix("outbox_") {
            Some(key) => ("outbox".to_owned(), key),
            None => (table(command, id), id),
        };
        let variable = format!("{PREFIX}{}", long.to_ascii_uppercase().replace('-', "_"));
        let command = command.to_owned();
        let key = key.to_owned();
        let arg = arg.clone();
        (!arg.is_hide_set()).then_some(Self { command, table, key, variable, arg })
    }

    /// The names of the environment variables for this setting: first its regular variable, and
    /// then the variable named after the flag's argument id, if that name differs.
    fn variables(&self) -> impl Iterator<Item = String> {
        let of_key = format!("{PREFIX}{}", self.id().to_ascii_uppercase());
        let of_key = (of_key != self.variable).then_some(of_key);
        std::iter::once(self.variable.clone()).chain(of_key)
    }

    /// The flag's argument id in clap.
    fn id(&self) -> &str {
        self.arg.get_id().as_str()
    }

    fn kind(&self) -> Kind {
        let parser = self.arg.get_value_parser();
        let is = |id: TypeId| parser.type_id() == id;
        let numbers = [
            TypeId::of::<u64>(),
            TypeId::of::<usize>(),
            TypeId::of::<u32>(),
            TypeId::of::<u16>(),
            TypeId::of::<NodeId>(),
        ];
        let value_name = self.arg.get_value_names().and_then(<[_]>::first).map(|it| it.as_str());
        match self.arg.get_action() {
            ArgAction::SetTrue => Kind::Boolean,
            _ if is(TypeId::of::<bool>()) => Kind::Boolean,
            ArgAction::Append if self.key == "members" => Kind::Members,
            ArgAction::Append => Kind::Texts,
            _ if matches!(value_name, Some("BYTES" | "MS" | "SECONDS")) => Kind::Quantity,
            _ if numbers.into_iter().any(is) => Kind::Integer,
            _ if is(TypeId::of::<Timeout>()) => Kind::Milliseconds,
            _ => Kind::Text,
        }
    }

    /// Reads and validates the setting's environment variable. An empty variable counts as unset.
    fn environment_values(
        &self,
        environment: &Environment,
        errors: &mut Vec<String>,
    ) -> Option<Vec<String>> {
        let value = environment.get(&self.variable).filter(|value| !value.is_empty())?;
        let Some(text) = value.to_str() else {
            errors.push(format!("environment variable {} must be UTF-8", self.variable));
            return None;
        };
        // `dev` ignores the environment variable for the listen address if its value has a port,
        // because such a value is meant for `serve`. Using its IP address could expose an
        // unauthenticated development cluster.
        if self.command == "dev" && self.key == "listen" && text.parse::<SocketAddr>().is_ok() {
            return None;
        }
        let values: Vec<String> = match self.kind() {
            Kind::Texts | Kind::Members => {
                text.split(',').map(|part| part.trim().to_owned()).collect()
            }
            Kind::Boolean => {
                vec![boolean(text).map_or_else(|| text.to_owned(), |it| it.to_string())]
            }
            // The variable's name promises milliseconds, but the flag would read a plain number as
            // seconds.
            Kind::Milliseconds if self.variable.ends_with("_MS") && text.parse::<f64>().is_ok() => {
                vec![format!("{text}ms")]
            }
            _ => vec![text.to_owned()],
        };
        let before = errors.len();
        for value in &values {
            if let Err(reason) = self.check(value) {
                let value = &redact(value);
                let displayed = if self.key == "token" { "…" } else { value };
                let name = &self.variable;
                errors.push(format!(
                    "environment variable {name}: {displayed:?} is invalid: {reason}"
                ));
            }
        }
        (errors.len() == before).then_some(values)
    }

    /// Validates a value with the flag's own parser, independently of the rest of the command line.
    fn check(&self, value: &str) -> Result<(), String> {
        if self.kind() == Kind::Boolean {
            return boolean(value).map(drop).ok_or_else(|| "must be true or false".to_owned());
        }
        let Some(long) = self.arg.get_long() else {
            unreachable!("only flags are settings");
        };
        let alone = Command::new("check")
            .no_binary_name(true)
            .disable_help_flag(true)
            .arg(self.arg.clone().required(false).global(false).help(""));
        let Err(error) = alone.try_get_matches_from([format!("--{long}={value}")]) else {
            return Ok(());
        };
        if let Some(reason) = std::error::Error::source(&error) {
            return Err(reason.to_string());
        }
        let possible: Vec<_> = self.arg.get_possible_values();
        let names: Vec<_> = possible.iter().map(clap::builder::PossibleValue::get_name).collect();
        Err(match names.as_slice() {
            [] => "must not be empty".to_owned(),
            names => format!("must be one of {}", names.join(", ")),
        })
    }
}

/// Lists the settings of every command, repeating the global ones for each.
fn settings(command: &Command) -> Vec<Setting> {
    let global: Vec<&Arg> = command.get_arguments().filter(|arg| arg.is_global_set()).collect();
    let of = |sub: &Command, arg: &Arg| {
        Setting::new(sub.get_name(), arg).filter(|setting| setting.key != "config")
    };
    let subcommands = command.get_subcommands();
    subcommands
        .flat_map(|sub| {
            let own = sub.get_arguments().filter_map(move |arg| of(sub, arg));
            // A command's own flag overrides a global flag with the same name.
            let is_own = |arg: &&Arg| sub.get_arguments().any(|own| own.get_id() == arg.get_id());
            let common = global.clone().into_iter().filter(move |arg| !is_own(arg));
            own.chain(common.filter_map(move |arg| of(sub, arg)))
        })
        .collect()
}

/// The TOML table that holds a command's key.
fn table(command: &str, key: &str) -> String {
    // Cached, because listing an argument struct's keys builds its clap flags, too slow to repeat
    // for every flag.
    static GROUPS: LazyLock<[Vec<String>; 5]> = LazyLock::new(|| {
        [
            keys_of::<LogArgs>(),
            keys_of::<Broker>(),
            keys_of::<GlobalArgs>(),
            keys_of::<CommonArgs>(),
            keys_of::<ClientArgs>(),
        ]
    });
    let [store, broker, global, common, client] = &*GROUPS;
    let has = |keys: &[String]| keys.iter().any(|known| known == key);
    // Commands that operate on a server's data directory read the same top-level keys of the
    // configuration file as the server.
    let of_server = match command {
        "serve" | "check-config" => true,
        "readmit" | "restore" | "rescue" => {
            matches!(key, "id" | "data_dir" | "members" | "archive")
        }
        _ => false,
    };
    if command == "resume" && has(store) {
        return "gateway".to_owned();
    }
    if command == "gateway" {
        return if has(store) || has(broker) { command.to_owned() } else { String::new() };
    }
    if of_server || has(global) || has(common) {
        String::new()
    } else if has(client) {
        "client".to_owned()
    } else {
        command.to_owned()
    }
}

fn config_path(
    matches: &ArgMatches,
    environment: &Environment,
) -> Result<Option<OsString>, Failure> {
    let of_check = matches.try_get_raw("config_file").ok().flatten();
    let flag = of_check.or_else(|| matches.get_raw("config")).and_then(|mut values| values.next());
    let variable = environment.get(CONFIG).filter(|path| !path.is_empty());
    match flag.or_else(|| variable.map(OsString::as_os_str)).map(OsStr::to_owned) {
        Some(path) if path.is_empty() => Err(Failure::Usage(
            "--config must not be empty; pass the path of a TOML file".to_owned(),
        )),
        // Do not quote a file's content, which may hold secrets.
        Some(path) if flag.is_some() && path.as_encoded_bytes().contains(&b'\n') => {
            Err(Failure::Usage(
                "the configuration file's name has several lines; pass its path, not its content"
                    .to_owned(),
            ))
        }
        Some(path) => file::refuse_url(&path).map(|()| Some(path)).map_err(Failure::Usage),
        None => Ok(None),
    }
}

/// Whether `command` reads [`DEFAULT_FILE`] if no file is named. These commands must agree with a
/// server on its keys and its data. `dev` does not, because it must not open that server's data.
fn reads_default_file(command: &str) -> bool {
    let is_of_server = matches!(
        command,
        "serve"
            | "gateway"
            | "check-config"
            | "token"
            | "restore"
            | "readmit"
            | "rescue"
            | "resume"
    );
    // A broken symbolic link counts as a file, so that the server fails instead of starting without
    // its settings.
    is_of_server
        && !variables::is_flags_only()
        && Path::new(DEFAULT_FILE).symlink_metadata().is_ok()
}

/// A command's groups of mutually exclusive flags, such as `--in-memory` and `--data-dir`.
fn exclusive_groups(command: &Command, name: &str) -> Vec<Vec<String>> {
    let sub = command.get_subcommands().find(|sub| sub.get_name() == name);
    let groups = sub.into_iter().flat_map(Command::get_groups);
    groups
        .filter(|group| !(*group).clone().is_multiple())
        .map(|group| group.get_args().map(ToString::to_string).collect())
        .collect()
}

/// A setting's values from the environment or the configuration file, in flag syntax, and their
/// origin.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Assignment {
    key: String,
    values: Vec<String>,
    origin: String,
}

/// The settings resolved so far: which ones the command line sets, and the values that the
/// environment or the configuration file supplies for the others.
struct Resolved {
    groups: Vec<Vec<String>>,
    given: Vec<String>,
    defaults: Vec<Assignment>,
}

impl Resolved {
    fn new(groups: Vec<Vec<String>>, matches: &ArgMatches) -> Self {
        let is_given =
            |id: &&clap::Id| matches.value_source(id.as_str()) == Some(ValueSource::CommandLine);
        let given = matches.ids().filter(is_given).map(ToString::to_string).collect();
        Self { groups, given, defaults: Vec::new() }
    }

    /// Adds the settings of the next source in order of precedence, except those that an earlier
    /// source has set.
    fn add_layer(&mut self, layer: Vec<Assignment>, source: &str, errors: &mut Vec<String>) {
        let layer: Vec<_> =
            layer.into_iter().filter(|assignment| self.is_unset(&assignment.key)).collect();
        for group in &self.groups {
            let set: Vec<&str> = layer
                .iter()
                .filter(|assignment| group.contains(&assignment.key) && is_set(&assignment.values))
                .map(|assignment| assignment.key.as_str())
                .collect();
            if let [one, other, ..] = set.as_slice() {
                errors.push(format!(
                    "{source} sets both {one} and {other}, which conflict; remove one of them"
                ));
            }
        }
        self.defaults.extend(layer);
    }

    /// Whether this setting is still unset, and so is every setting that conflicts with it.
    fn is_unset(&self, key: &str) -> bool {
        let decided = |key: &str| self.defaults.iter().find(|assignment| assignment.key == key);
        let conflicting = |conflicting: &String| {
            self.given.contains(conflicting)
                || decided(conflicting).is_some_and(|assignment| is_set(&assignment.values))
        };
        let mut groups = self.groups.iter().filter(|group| group.iter().any(|one| one == key));
        let given = self.given.iter().any(|known| known == key);
        !given && decided(key).is_none() && !groups.any(|group| group.iter().any(conflicting))
    }
}

/// A flag that is explicitly `false` does not conflict with others.
fn is_set(values: &[String]) -> bool {
    values != ["false"]
}

fn with_defaults(command: Command, name: &str, defaults: Vec<Assignment>) -> Command {
    let sub = command.find_subcommand(name);
    let own: Vec<_> =
        sub.into_iter().flat_map(Command::get_arguments).map(Arg::get_id).cloned().collect();
    let is_global = |key: &String| !own.iter().any(|own| own == key.as_str());
    defaults.into_iter().fold(command, |command, Assignment { key, values, .. }| {
        let set = |arg: Arg| not_required(arg).default_values(values);
        if is_global(&key) {
            command.mut_arg(key, set)
        } else {
            command.mut_subcommand(name, |sub| sub.mut_arg(key, set))
        }
    })
}

/// Makes a flag optional, because its value may come from another source. Positional arguments stay
/// required.
fn not_required(arg: Arg) -> Arg {
    let is_required = arg.is_required_set() && arg.is_positional();
    arg.required(is_required)
}

/// The known name most similar to a misspelled one, if any is similar enough.
fn nearest<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let name = name.replace('-', "_").to_ascii_lowercase();
    known
        .map(|candidate| (strsim::jaro_winkler(&name, candidate), candidate))
        .filter(|(similarity, _)| *similarity > SIMILARITY_MIN)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, candidate)| candidate)
}

/// The commands that read a server's or a gateway's settings.
const SERVER_COMMANDS: [&str; 5] = ["serve", "gateway", "dev", "check-config", "resume"];
/// The settings whose value is the path of a further TOML file. Such a file may take a secret from
/// an environment variable, by writing `env:NAME`.
const TABLE_FILES: [&str; 3] = ["auth", "webhooks", "pusher_apps"];
/// The configuration file that `rollcall init` writes.
pub(crate) const DEFAULT_FILE: &str = "./rollcall.toml";
/// The prefix of all environment variables for settings.
const PREFIX: &str = "ROLLCALL_";
/// The environment variable that names the configuration file.
const CONFIG: &str = "ROLLCALL_CONFIG";
/// The Jaro-Winkler similarity, from 0 to 1, that a name must exceed to be suggested.
const SIMILARITY_MIN: f64 = 0.8;
