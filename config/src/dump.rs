//! `m3ring config`: the configuration in effect as a YAML file, with every key and its help text.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::quoting::quoted_always;
use super::structured::{EXTERNAL_LABELS, STRUCTURED};
use super::{Config, SETTINGS, Setting, yaml};

/// The keys and the nested sections of a section, each in alphabetical order.
#[derive(Default)]
struct Section {
    /// The lines of each key: its comments and its value.
    keys: BTreeMap<&'static str, String>,
    sections: BTreeMap<&'static str, Section>,
}

impl Section {
    /// Adds the key at `path`. Without a value it is commented out.
    fn insert(&mut self, path: &'static str, comment: &str, value: Option<String>) {
        if let Some((first, rest)) = path.split_once('.') {
            return self.sections.entry(first).or_default().insert(rest, comment, value);
        }
        let line = value.map_or(format!("# {path}:"), |value| format!("{path}: {value}"));
        self.keys.insert(path, format!("{comment}\n{line}"));
    }

    fn write(&self, text: &mut String, indent: &str) {
        for line in self.keys.values().flat_map(|lines| lines.lines()) {
            text.extend([indent, line, "\n"]);
        }
        for (name, section) in &self.sections {
            text.extend([indent, name, ":\n"]);
            section.write(text, &format!("{indent}  "));
        }
    }
}

pub(super) fn dump(config: &Config) -> String {
    let mut text = String::from("# The configuration in effect on this node.\n");
    let files: Vec<String> = config.files.iter().map(|file| file.display().to_string()).collect();
    // Writing to a String cannot fail.
    if !files.is_empty() {
        let _ = writeln!(text, "# From {} and the flags.", files.join(", "));
    }

    let notes = [
        config.ignored_keys_line(),
        config.unsupported_keys_line(),
        config.unfollowed_flags_line(),
    ];
    for line in notes.into_iter().flatten() {
        let _ = writeln!(text, "# Note: {line}");
    }

    for line in &config.misread_names {
        let _ = writeln!(text, "# Warning: {line}");
    }

    let mut root = Section::default();
    let mut last = String::new();
    let defaults = Config::default();
    for setting in SETTINGS {
        let expected = setting.expected();
        let default = value_of(setting, &defaults);
        let comment = format!("# {}\n# Takes {expected}. Default: {default}", setting.about);
        root.insert(setting.names[0], &comment, Some(value_of(setting, config)));
    }

    for structured in STRUCTURED {
        let comment = format!("# {}\n# Takes {}.", structured.about, structured.expected);
        if structured.key == EXTERNAL_LABELS {
            last = format!("{comment}\n{}", external_labels(&config.external_labels));
        } else {
            root.insert(structured.key, &comment, (structured.print)(config));
        }
    }

    let global = root.sections.remove("global").unwrap_or_default();
    root.write(&mut text, "");
    text += &last;
    global.write(&mut text, "  ");
    text
}

/// Formats the labels as Prometheus does, for programs that read them from its configuration.
fn external_labels(labels: &BTreeMap<String, String>) -> String {
    let line = |(name, value): (&String, &String)| {
        format!("\n    {}: {}", quoted(name), quoted_always(value))
    };
    let lines: String = labels.iter().map(line).collect();
    format!("global:\n  external_labels:{}\n", if lines.is_empty() { " {}" } else { &lines })
}

/// The value of a setting as YAML.
fn value_of(setting: &Setting, config: &Config) -> String {
    let value = setting.value(config);
    if setting.is_text() { quoted(&value) } else { quoted_unless_word(&value) }
}

/// A text, in quotes where YAML would read it as something else.
fn quoted(text: &str) -> String {
    if yaml::is_plain_text(text) { quoted_unless_word(text) } else { quoted_always(text) }
}

fn quoted_unless_word(value: &str) -> String {
    let is_plain =
        |character: char| character.is_ascii_alphanumeric() || "_./-".contains(character);
    if !value.is_empty() && value.chars().all(is_plain) && !value.starts_with('-') {
        value.to_string()
    } else {
        quoted_always(value)
    }
}
