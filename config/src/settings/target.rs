//! The types of settings: how each is parsed, printed and described.

use std::fmt::from_fn;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use m3_coordinator::shared::Dialect;
use m3_http::api::route::AllowedOrigins;
use m3_http::client::Url;
use m3_io::driver::DriverChoice;
use m3_io::runtime::parse_cpu_list;
use m3_metric::promql_duration::write_ms;
use m3_metric::{StoragePolicy, go_duration};
use m3_shard::commitlog::Ack;

use super::{CENTURY, EVER};
use crate::values::{
    Word, print_duration, print_size, read_address, read_duration, read_hosts, read_size,
};
use crate::{Config, LogFormat, LogLevel, SizeLimit};

/// The value of an optional setting that is not set.
const NONE: &str = "none";
/// The text of a value that the node chooses.
const AUTO: &str = "auto";
/// The most steps by which a range is shifted, in either direction.
const STEPS_MAX: i64 = 10_000;

type Field<T> = fn(&mut Config) -> &mut T;

/// A setting's field in [`Config`], with its inclusive bounds.
#[derive(Debug)]
pub(super) enum Target {
    Path(Field<PathBuf>),
    File(Field<Option<PathBuf>>),
    Address(Field<SocketAddr>),
    Listener(Field<Option<SocketAddr>>),
    /// A list of listen addresses, which a repeated flag extends.
    Addresses(Field<Vec<SocketAddr>>),
    Policy(Field<Option<StoragePolicy>>),
    Space(Field<Option<SizeLimit>>),
    Cores(Field<Option<Vec<usize>>>),
    Driver(Field<DriverChoice>),
    Ack(Field<Ack>),
    Dialect(Field<Dialect>),
    Format(Field<LogFormat>),
    Level(Field<LogLevel>),
    Flag(Field<bool>),
    Duration(Field<Duration>, Duration, Duration),
    /// A duration in milliseconds that may be negative.
    Shift(Field<i64>),
    /// A number of steps that may be negative.
    Steps(Field<i64>),
    OptionalSteps(Field<Option<i64>>),
    Size(Field<usize>, usize, usize),
    Count(Field<usize>, usize, usize),
    Number(Field<u64>, u64, u64),
    OptionalNumber(Field<Option<u64>>),
    Rate(Field<u64>, u64, u64),
    Factor(Field<f64>, f64, f64),
    /// A size without an upper bound. It is printed without a unit, as M3 and earlier versions
    /// expect it.
    Bytes(Field<u64>),
    AutoBytes(Field<Option<u64>>),
    Text(Field<String>),
    /// A list, which is kept as a text with commas.
    Names(Field<String>),
    /// A list of `host:port`.
    Hosts(Field<Vec<String>>),
    /// A list of paths, which a repeated flag extends.
    Files(Field<Vec<PathBuf>>),
    /// A list of URLs, which a repeated flag extends.
    Urls(Field<Vec<Url>>),
    Origins(Field<AllowedOrigins>),
    OneOf(Field<String>, &'static [&'static str]),
    /// A setting of M3 for which only this value is supported.
    Only(&'static str),
}

impl Target {
    /// Describes the valid values.
    pub(super) fn expected(&self) -> String {
        match self {
            Self::Path(_) => "a path".to_string(),
            Self::File(_) => format!("a path, or {NONE}"),
            Self::Address(_) => "an IP address and a port, as in 0.0.0.0:7201".to_string(),
            Self::Listener(_) => {
                format!("an IP address and a port, as in 0.0.0.0:6001, or {NONE}")
            }
            Self::Addresses(_) => {
                "IP addresses with ports, as in [::1]:7201,10.0.0.1:80".to_string()
            }
            Self::Policy(_) => format!("resolution:retention, as in 10s:2d, or {NONE}"),
            Self::Space(_) => format!("a size from 1MiB, as in 500GB, a percentage, or {NONE}"),
            Self::Cores(_) => "a list of CPU numbers, as in 0-3,8, or all".to_string(),
            Self::Driver(_) => "auto, io_uring or epoll".to_string(),
            Self::Ack(_) => "durable or buffered".to_string(),
            Self::Dialect(_) => "auto, prometheus or m3".to_string(),
            Self::Format(_) => "text or json".to_string(),
            Self::Level(_) => "error, warn, info, debug or trace".to_string(),
            Self::Flag(_) => "true or false".to_string(),
            Self::Duration(_, min, EVER) if min.is_zero() => {
                "a duration with a unit, as in 30s".to_string()
            }
            Self::Duration(_, min, EVER) => {
                format!("a duration with a unit, at least {}", print_duration(*min))
            }
            Self::Duration(_, _, CENTURY) => "a duration with a unit, up to 100 years".to_string(),
            Self::Duration(_, min, max) => {
                let min = print_duration(*min);
                let max = print_duration(*max);
                format!("a duration with a unit, from {min} to {max}")
            }
            Self::Shift(_) => "a duration with a unit, as in 30s or -1m".to_string(),
            Self::Steps(_) => format!("a whole number from -{STEPS_MAX} to {STEPS_MAX}"),
            Self::OptionalSteps(_) => {
                format!("a whole number from -{STEPS_MAX} to {STEPS_MAX}, or {NONE}")
            }
            Self::Size(_, min, max) => {
                let min = print_size(*min as u64);
                let max = print_size(*max as u64);
                format!("a size from {min} to {max}")
            }
            Self::AutoBytes(_) => format!("a size, as in 64MiB, or {AUTO}"),
            Self::Bytes(_) => "a size, as in 64MiB".to_string(),
            Self::Count(_, min, max) => format!("a whole number from {min} to {max}"),
            Self::OptionalNumber(_) => format!("a whole number of at least 0, or {NONE}"),
            Self::Number(_, min, u64::MAX) => format!("a whole number of at least {min}"),
            Self::Number(_, min, max) => format!("a whole number from {min} to {max}"),
            Self::Rate(_, min, max) => {
                format!("bytes per second from {min} to {}", print_size(*max))
            }
            Self::Factor(_, min, max) => format!("a number from {min} to {max}"),
            Self::Text(_) => "a string".to_string(),
            Self::Names(_) => "names, separated by commas".to_string(),
            Self::Hosts(_) => "hosts and ports, as in etcd0:2379,etcd1:2379".to_string(),
            Self::Files(_) => "paths, as in a.yml,b.yml".to_string(),
            Self::Urls(_) => "URLs, as in http://a:9093,http://b:9093".to_string(),
            Self::Origins(_) => {
                "origins without a path, as in https://a.example.org,http://b:3000, or * for all"
                    .to_string()
            }
            Self::OneOf(_, words) => format!("one of {}", words.join(", ")),
            Self::Only(word) => format!("only {word}"),
        }
    }

    /// Parses `text` into the field; `None` if it is not valid.
    pub(super) fn set(&self, config: &mut Config, text: &str) -> Option<()> {
        match self {
            Self::Path(_) if text.is_empty() => return None,
            Self::Path(field) => *field(config) = PathBuf::from(text),
            Self::File(field) => *field(config) = read_optional(text, |text| Some(text.into()))?,
            Self::Address(field) => *field(config) = read_address(text)?,
            Self::Listener(field) => *field(config) = read_optional(text, read_address)?,
            Self::Addresses(field) => {
                let items = text.split(',').filter(|item| !item.is_empty());
                field(config).extend(items.map(read_address).collect::<Option<Vec<_>>>()?);
            }
            Self::Policy(field) => *field(config) = read_optional(text, |text| text.parse().ok())?,
            Self::Space(field) => *field(config) = SizeLimit::read(text)?,
            Self::Cores(field) => {
                *field(config) = match text {
                    "" | "all" => None,
                    list => Some(parse_cpu_list(list).ok()?),
                };
            }
            Self::Driver(field) => *field(config) = text.parse().ok()?,
            Self::Ack(field) => *field(config) = Word::read(text)?,
            Self::Dialect(field) => *field(config) = Word::read(text)?,
            Self::Format(field) => *field(config) = Word::read(text)?,
            Self::Level(field) => *field(config) = Word::read(text)?,
            Self::Flag(field) => *field(config) = Word::read(text)?,
            Self::Duration(field, min, max) => {
                *field(config) = within(read_duration(text)?, min, max)?;
            }
            Self::Shift(field) => *field(config) = go_duration::parse(text).ok()? / 1_000_000,
            Self::Steps(field) => *field(config) = read_steps(text)?,
            Self::OptionalSteps(field) => *field(config) = read_optional(text, read_steps)?,
            Self::Size(field, min, max) => {
                *field(config) = within(read_size(text)?.try_into().ok()?, min, max)?;
            }
            Self::Rate(field, min, max) => *field(config) = within(read_size(text)?, min, max)?,
            Self::Count(field, min, max) => *field(config) = within(text.parse().ok()?, min, max)?,
            Self::OptionalNumber(field) => {
                *field(config) = read_optional(text, |text| text.parse().ok())?
            }
            Self::Number(field, min, max) => *field(config) = within(text.parse().ok()?, min, max)?,
            Self::Factor(field, min, max) => *field(config) = within(text.parse().ok()?, min, max)?,
            Self::AutoBytes(field) if text == AUTO => *field(config) = None,
            Self::AutoBytes(field) => *field(config) = Some(read_size(text)?),
            Self::Bytes(field) => *field(config) = read_size(text)?,
            Self::Text(field) | Self::Names(field) => *field(config) = text.to_string(),
            Self::Hosts(field) => *field(config) = read_hosts(text)?,
            Self::Files(field) => field(config).extend(read_list(text)?),
            Self::Urls(field) => field(config).extend(read_list::<Url>(text)?),
            Self::Origins(field) => *field(config) = AllowedOrigins::parse(text)?,
            Self::OneOf(field, words) if words.contains(&text) => {
                *field(config) = text.to_string();
            }
            Self::Only(word) if *word == text => {}
            Self::OneOf(..) | Self::Only(_) => return None,
        }
        Some(())
    }

    /// If `text` is a duration or a whole number that is out of bounds, the bound that it exceeds.
    pub(super) fn nearest_bound(&self, text: &str) -> Option<String> {
        let of_numbers = |min: u64, max: u64| {
            let given: i128 = text.parse().ok()?;
            let nearest = given.clamp(min.into(), max.into());
            (nearest != given).then(|| nearest.to_string())
        };

        match *self {
            Self::Duration(_, min, max) => {
                let given = read_duration(text)?;
                let nearest = given.clamp(min, max);
                let ms = i64::try_from(nearest.as_millis()).ok()?;
                (nearest != given).then(|| from_fn(|f| write_ms(f, ms)).to_string())
            }
            Self::Count(_, min, max) => of_numbers(min as u64, max as u64),
            Self::Number(_, min, max) => of_numbers(min, max),
            _ => None,
        }
    }

    /// The value in effect, in the form that [`Target::set`] parses.
    pub(super) fn print(&self, config: &mut Config) -> String {
        match self {
            Self::Path(field) => field(config).display().to_string(),
            Self::File(field) => print_optional(field(config).as_deref().map(Path::display)),
            Self::Address(field) => field(config).to_string(),
            Self::Listener(field) => print_optional(*field(config)),
            Self::Addresses(field) => print_list(field(config).iter()),
            Self::Policy(field) => print_optional(*field(config)),
            Self::Space(field) => print_optional(*field(config)),
            Self::Cores(field) => field(config).as_ref().map_or("all".to_string(), |cores| {
                let cores: Vec<String> = cores.iter().map(usize::to_string).collect();
                cores.join(",")
            }),
            Self::Driver(field) => field(config).to_string(),
            Self::Ack(field) => field(config).word().to_string(),
            Self::Dialect(field) => field(config).word().to_string(),
            Self::Format(field) => field(config).word().to_string(),
            Self::Level(field) => field(config).word().to_string(),
            Self::Flag(field) => field(config).word().to_string(),
            Self::Duration(field, ..) => print_duration(*field(config)),
            Self::Shift(field) => go_duration::format(field(config).saturating_mul(1_000_000)),
            Self::Steps(field) => field(config).to_string(),
            Self::OptionalSteps(field) => print_optional(*field(config)),
            Self::Size(field, ..) => print_size(*field(config) as u64),
            Self::Count(field, ..) => field(config).to_string(),
            Self::OptionalNumber(field) => print_optional(*field(config)),
            Self::Number(field, ..) => field(config).to_string(),
            Self::Factor(field, ..) => field(config).to_string(),
            Self::AutoBytes(field) => {
                field(config).map_or_else(|| AUTO.to_owned(), |bytes| bytes.to_string())
            }
            Self::Bytes(field) => field(config).to_string(),
            Self::Rate(field, ..) => print_size(*field(config)),
            Self::Text(field) | Self::Names(field) | Self::OneOf(field, _) => field(config).clone(),
            Self::Hosts(field) => field(config).join(","),
            Self::Files(field) => print_list(field(config).iter().map(|path| path.display())),
            Self::Urls(field) => print_list(field(config).iter()),
            Self::Origins(field) => field(config).to_string(),
            Self::Only(word) => (*word).to_string(),
        }
    }
}

fn within<T: PartialOrd>(value: T, min: &T, max: &T) -> Option<T> {
    (min..=max).contains(&&value).then_some(value)
}

fn read_list<T: std::str::FromStr>(text: &str) -> Option<Vec<T>> {
    text.split(',').filter(|item| !item.is_empty()).map(|item| item.trim().parse().ok()).collect()
}

fn print_list(items: impl Iterator<Item = impl ToString>) -> String {
    items.map(|item| item.to_string()).collect::<Vec<_>>().join(",")
}

fn read_steps(text: &str) -> Option<i64> {
    within(text.parse().ok()?, &-STEPS_MAX, &STEPS_MAX)
}

/// Parses an optional value. The outer `None` means that `text` is invalid.
fn read_optional<T>(text: &str, read: fn(&str) -> Option<T>) -> Option<Option<T>> {
    if text.is_empty() || text == NONE { Some(None) } else { read(text).map(Some) }
}

fn print_optional(value: Option<impl ToString>) -> String {
    value.map_or_else(|| NONE.to_owned(), |value| value.to_string())
}
