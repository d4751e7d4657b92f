//! Parses the command line.
//!
//! `--flag value` and `--flag=value` are the same. If a flag is repeated the last value applies,
//! except for those that list several, such as `-f` and `--match`.

use super::commands::{COMMANDS, Command, FLAGS, Flag, NODE};
use super::{Outcome, check, env, help, node, show};
use crate::node::misread;
use m3_config::{
    Config, ConfigError, SETTINGS, Setting, Sources, nearest, prometheus, without_hashes,
};

/// Maximum number of `-f` flags.
const FILES_MAX: usize = 16;
/// The long flags that are neither settings nor in [`FLAGS`].
const OTHER_FLAGS: [&str; 5] = ["check", "check-start", "config.file", "help", "version"];
/// The commands of promtool, which users of Prometheus type out of habit, and their equivalents.
/// `None` if there is none, because promtool itself serves the purpose.
const PROMTOOL_COMMANDS: [(&str, Option<&str>); 16] = [
    ("check config", Some("--check -f FILE")),
    ("check web-config", Some("--check --web.config.file FILE")),
    ("check rules", Some("rules check FILE")),
    ("check healthy", Some("health")),
    ("check ready", Some("health")),
    ("check metrics", None),
    ("check service-discovery", None),
    ("test rules", Some("rules test FILE")),
    ("tsdb list", Some("inspect")),
    ("tsdb dump", Some("export FORMAT")),
    ("tsdb create-blocks-from rules", Some("rules backfill FILE")),
    ("tsdb create-blocks-from openmetrics", Some("import openmetrics FILE")),
    ("tsdb analyze", Some("inspect")),
    ("query", None),
    ("push metrics", None),
    ("promql", None),
];

/// An invalid command line.
#[derive(Debug, thiserror::Error)]
pub(super) enum UsageError {
    #[error("{0} needs a value; see m3ring --help")]
    MissingValue(String),
    #[error("{0} takes no value; see m3ring --help")]
    UnexpectedValue(String),
    #[error("-f is given more than {FILES_MAX} times")]
    TooManyFiles,
    #[error("--{flag} is for m3ring {}; see m3ring {} --help", commands.join(", "), help_for(commands))]
    ForOtherCommands { flag: &'static str, commands: Vec<&'static str> },
    #[error("{what} is {given:?}, expected {expected}")]
    BadValue { what: String, given: String, expected: &'static str },
    #[error("--match is {given:?}, expected a series selector such as up{{job=\"api\"}}: {why}")]
    BadSelector { given: String, why: String },
    #[error("--run is {given:?}, expected a regular expression: {why}")]
    BadPattern { given: String, why: m3_metric::go_regex::RegexError },
    #[error("--{flag} is only for m3ring import {kind}")]
    ForOtherKind { flag: &'static str, kind: &'static str },
    #[error("unknown kind {given:?}, expected one of {}", known.join(", "))]
    UnknownKind { given: String, known: Vec<&'static str> },
    #[error("{0}")]
    Combination(&'static str),
    #[error("unknown flag {0}; see m3ring --help")]
    UnknownFlag(String),
    #[error("unknown flag {0}; see m3ring {1} --help")]
    UnknownFlagOfCommand(String, &'static str),
    #[error("unknown flag {0}; did you mean --{1}?")]
    MisspelledFlag(String, &'static str),
    #[error("{0} has no flag: write it to a file as `{yaml}`, and give that with -f", yaml = as_yaml(.0))]
    NoFlag(&'static str),
    #[error("unknown command {0:?}; did you mean {names}?", names = .1.join(" or "))]
    OnlySubcommand(String, Vec<&'static str>),
    #[error("unknown command {0:?}; did you mean m3ring {1}?")]
    PromtoolCommand(&'static str, &'static str),
    #[error("unknown command {0:?}; use promtool for it, which also works with the node's URL")]
    OnlyInPromtool(&'static str),
    #[error(
        "unknown flag --url; a command reaches the node at M3RING_URL, or at the address in its \
         configuration"
    )]
    UrlFlag,
    #[error("unknown command {0:?}; see m3ring help")]
    UnknownCommand(String),
    #[error("unknown command {0:?}; did you mean {1}?")]
    MisspelledCommand(String, &'static str),
    #[error("unexpected argument {:?}; files are given with -f; see m3ring --help", without_hashes(.0))]
    UnexpectedArgument(String),
    #[error("usage: {usages}; see m3ring {0} --help", usages = help::usages(.0))]
    Arguments(&'static str),
    #[error(transparent)]
    Prometheus(#[from] prometheus::FlagError),
}

impl UsageError {
    /// If this is an unknown flag that follows the `words` of a command, refers to the help of that
    /// command, since the general help does not list its flags.
    fn after(self, words: &[String]) -> Self {
        match (self, command_of(words)) {
            (Self::UnknownFlag(flag), Ok(command)) if !words.is_empty() => {
                Self::UnknownFlagOfCommand(flag, command.name)
            }
            (error, _) => error,
        }
    }
}

/// A parsed command line.
pub(super) struct Invocation {
    /// The name of the command, or of its group (such as `kv`) if no subcommand was given.
    name: &'static str,
    /// What to do: the command's action, unless a flag such as `--help` replaces it.
    pub(super) run: fn(&Self) -> Outcome,
    /// The arguments after the command's name. Their number fits the command.
    pub(super) args: Vec<String>,
    pub(super) sources: Sources,
    pub(super) is_json: bool,
    /// A warning for each flag of a setting that the command does not use. Such flags are no
    /// errors, since scripts pass them.
    pub(super) warnings: Vec<String>,
    /// The command's own flags with their values, in the order given.
    flags: Vec<(&'static str, String)>,
}

impl Invocation {
    pub(super) fn parse(args: impl IntoIterator<Item = String>) -> Result<Self, UsageError> {
        let mut words = Vec::new();
        let mut switches = Vec::new();
        let mut sources = Sources::default();
        let mut given = Vec::new();
        let mut args = args.into_iter().peekable();

        while let Some(arg) = args.next() {
            if !arg.starts_with('-') || arg == "-" {
                words.push(arg);
                continue;
            }

            let (name, inline) = arg.split_once('=').map_or((&*arg, None), |(n, v)| (n, Some(v)));
            let is_bare = inline.is_none() && args.peek().is_none_or(|next| next.starts_with('-'));
            let mut value = || {
                let value = inline.map(str::to_owned).or_else(|| args.next());
                value.ok_or_else(|| UsageError::MissingValue(name.to_owned()))
            };
            let own = FLAGS.iter().find(|flag| name.strip_prefix("--") == Some(flag.name));
            let is_switch = own.is_some_and(|flag| flag.value.is_empty())
                || matches!(name, "-d" | "--check" | "--check-start")
                || matches!(name, "-h" | "--help" | "-V" | "--version");

            match (name, own) {
                ("-f" | "--config.file", _) if sources.files.len() == FILES_MAX => {
                    return Err(UsageError::TooManyFiles);
                }
                ("-f", _) => sources.files.push(value()?.into()),
                ("--config.file", _) => {
                    sources.files.push(value()?.into());
                    sources.has_prometheus_file = true;
                }
                _ if is_switch && inline.is_some() => {
                    return Err(UsageError::UnexpectedValue(name.to_owned()));
                }
                (_, Some(flag)) if is_switch => given.push((flag.name, String::new())),
                (_, Some(flag)) => given.push((flag.name, value()?)),
                _ if is_switch => switches.push(arg),
                _ => match prometheus::Flag::named(name).filter(|_| setting_of(name).is_err()) {
                    Some(flag) if flag.takes_value() => flag.apply(&value()?, &mut sources)?,
                    Some(flag) => flag.apply(inline.unwrap_or_default(), &mut sources)?,
                    None => {
                        let setting = setting_of(name).map_err(|error| error.after(&words))?;
                        let is_on = is_bare && setting.placeholder() == "true|false";
                        sources
                            .flags
                            .push((setting, if is_on { "true".to_owned() } else { value()? }));
                    }
                },
            }
        }

        let has = |flag: &str| switches.iter().any(|switch| switch == flag);
        let command = command_of(&words)?;
        let name = if command.arguments(&words).is_some() { command.name } else { command.group() };
        let (flags, others): (Vec<_>, Vec<_>) =
            given.into_iter().partition(|(name, _)| command.flags().any(|own| own.name == *name));
        for (flag, value) in others {
            // The flag belongs to other commands. It is still valid if a setting has the same name,
            // as with `--retention`.
            let setting = setting_of(&format!("--{flag}")).map_err(|_| for_other_commands(flag))?;
            sources.flags.push((setting, value));
        }

        let args = command.arguments(&words).filter(|args| command.accepts(args.len()));
        let mut warnings = Vec::new();
        let run: fn(&Self) -> Outcome = if has("-h") || has("--help") {
            |invocation| show(&help::text(invocation.name))
        } else if has("-V") || has("--version") {
            help::version
        } else if args.is_none() {
            return Err(UsageError::Arguments(name));
        } else if has("-d") || command.name == "config" {
            node::print_config
        } else if has("--check") {
            check::run
        } else if has("--check-start") {
            check::run_before_start
        } else {
            sources.needed = command.settings;
            warnings = warnings_of_foreign_flags(command, &sources);
            command.run
        };

        let args = args.unwrap_or_default().to_vec();
        let is_json = switches.is_empty() && flags.iter().any(|(name, _)| *name == "json");
        Ok(Self { name, run, args, sources, is_json, warnings, flags })
    }

    /// The value of one of the command's own flags, if it was given.
    pub(super) fn flag(&self, name: &str) -> Option<&str> {
        self.values(name).last()
    }

    /// The command's own flags with their values, in the order given.
    pub(super) fn flags(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.flags.iter().map(|(name, value)| (*name, value.as_str()))
    }

    /// All values of a flag that may be repeated.
    pub(super) fn values(&self, name: &str) -> impl Iterator<Item = &str> {
        // A misspelled name would otherwise read as a flag that was not given.
        assert!(FLAGS.iter().any(|flag| flag.name == name), "--{name} is not in FLAGS");

        self.flags().filter(move |(given, _)| *given == name).map(|(_, value)| value)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.flag(name).is_some()
    }

    /// The value of a flag that takes a positive number.
    pub(super) fn count(&self, name: &str) -> Result<Option<u32>, UsageError> {
        let Some(given) = self.flag(name) else { return Ok(None) };
        let count = given.parse().ok().filter(|count| *count > 0);
        count.map(Some).ok_or_else(|| UsageError::BadValue {
            what: format!("--{name}"),
            given: given.to_owned(),
            expected: "a whole number above 0",
        })
    }

    pub(super) fn optional(&self, index: usize) -> Option<&str> {
        self.args.get(index).map(String::as_str)
    }

    /// Loads the configuration. If an earlier version misread a name in it (such as an unquoted
    /// `010` as `10`) and stored data under that name, the misread name is kept.
    pub(super) fn config(&self) -> Result<Config, ConfigError> {
        let (mut config, misread) = self.load()?;
        if let Some(misread) = misread {
            misread::keep_local_names(&mut config, &misread);
        }
        Ok(config)
    }

    /// Loads the configuration from the files, the flags and the process's environment. Also
    /// returns the configuration as earlier versions would have misread it, if that can differ
    /// ([`Config::load_with_misread`]).
    pub(super) fn load(&self) -> Result<(Config, Option<Config>), ConfigError> {
        Config::load_with_misread(&self.sources, env, m3_config::read_file)
    }
}

/// The command with the longest name that `words` begin with. If they only name a group, such as
/// `kv`, the group's first command.
fn command_of(words: &[String]) -> Result<&'static Command, UsageError> {
    let Some(first) = words.first() else { return Ok(&NODE) };
    let is_typed = |name: &str| words.iter().take(name.split(' ').count()).eq(name.split(' '));
    match PROMTOOL_COMMANDS.into_iter().find(|(name, _)| is_typed(name)) {
        Some((name, Some(ours))) => return Err(UsageError::PromtoolCommand(name, ours)),
        Some((name, None)) => return Err(UsageError::OnlyInPromtool(name)),
        None => {}
    }

    let group = COMMANDS.iter().filter(|command| command.group() == first);
    let named = group.clone().filter(|command| command.arguments(words).is_some());
    let found = named.max_by_key(|command| command.name.len()).or(group.clone().next());

    let names = COMMANDS.iter().map(|command| command.name);
    let longer = Vec::from_iter(names.filter(|name| name.split(' ').nth(1) == Some(first)));
    found.ok_or_else(|| match nearest(first, COMMANDS.iter().map(Command::group)) {
        _ if !longer.is_empty() => UsageError::OnlySubcommand(first.clone(), longer),
        Some(name) => UsageError::MisspelledCommand(first.clone(), name),
        None => UsageError::UnexpectedArgument(first.clone()),
    })
}

fn warnings_of_foreign_flags(command: &Command, sources: &Sources) -> Vec<String> {
    let name = command.name;
    let given = sources.flags.iter().chain(&sources.retention_flags).map(|(setting, _)| setting);
    let warn = |setting: &&Setting| {
        let flag = match setting.flag {
            "" => setting.names[0].to_owned(),
            flag => format!("--{flag}"),
        };
        format!("{flag} is not a flag of m3ring {name}; see m3ring {name} --help")
    };
    given.filter(|setting| command.is_foreign(setting)).map(warn).collect()
}

fn for_other_commands(flag: &'static str) -> UsageError {
    let named = FLAGS.iter().filter(|one| one.name == flag);
    let commands = named.flat_map(|one: &Flag| one.commands).copied().collect();
    UsageError::ForOtherCommands { flag, commands }
}

/// The command to name in the hint "see m3ring ... --help" for a flag of `commands`: the only one,
/// or else a placeholder.
const fn help_for(commands: &[&'static str]) -> &'static str {
    if let [only] = commands { only } else { "COMMAND" }
}

fn setting_of(name: &str) -> Result<&'static Setting, UsageError> {
    let with_flags = SETTINGS.iter().filter(|setting| !setting.flag.is_empty());
    let found = with_flags.clone().find(|setting| name.strip_prefix("--") == Some(setting.flag));
    found.ok_or_else(|| {
        let key = name.trim_start_matches('-');
        match Setting::of_key(key).or_else(|| Setting::of_key(&format!("coordinator.{key}"))) {
            Some(setting) if setting.flag.is_empty() => {
                return UsageError::NoFlag(setting.names[0]);
            }
            Some(setting) => return UsageError::MisspelledFlag(name.to_owned(), setting.flag),
            None if key == "url" => return UsageError::UrlFlag,
            None => {}
        }

        let flags = with_flags.map(|setting| setting.flag).chain(OTHER_FLAGS);
        let flags =
            flags.chain(FLAGS.iter().map(|flag| flag.name)).chain(prometheus::Flag::names());
        match nearest(key, flags) {
            Some(flag) => UsageError::MisspelledFlag(name.to_owned(), flag),
            None => UsageError::UnknownFlag(name.to_owned()),
        }
    })
}

fn as_yaml(key: &str) -> String {
    format!("{}: VALUE{}", key.replace('.', ": {"), "}".repeat(key.matches('.').count()))
}

/// `m3ring help`, which is `--help` for the command in its arguments.
pub(super) fn show_help(invocation: &Invocation) -> Outcome {
    let asked = Invocation::parse(invocation.args.iter().cloned().chain(["--help".to_owned()]));
    let asked = asked.map_err(|error| match error {
        UsageError::UnexpectedArgument(name) => UsageError::UnknownCommand(name),
        error => error,
    })?;
    (asked.run)(&asked)
}

#[cfg(test)]
mod tests;
