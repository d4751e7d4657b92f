//! Mistakes in a set-up that change results, and that no single response can report.
//!
//! The code that detects such a problem records it here. It then shows in the log, in the status
//! and the web UI, and in the metric `m3ring_problems`, until it is cleared or has not been
//! recorded again for a while.

use m3_io::time::{self, Monotonic};
use m3_metric::btree;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a problem shows after it was last noted.
pub const SHOWN_FOR: Duration = Duration::from_secs(600);
/// The most expiring problems that one core keeps per topic. Further ones are ignored until some
/// have expired.
const PROBLEMS_MAX: usize = 32;

/// The feature that a problem is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Topic {
    Sites,
    Ha,
    Relabeling,
    /// Recording and alerting rules.
    Rules,
    Tenants,
    Retention,
    Otlp,
    Scraping,
    /// The server log.
    Log,
    /// A peer runs a release that is too old.
    Upgrade,
    /// What the node needs from its host, such as name servers and mounted files.
    Host,
    /// A key or a flag of Prometheus is ignored, and that affects which data is stored or who has
    /// access.
    Config,
    /// A topic that this release does not know, reported by a peer with a later release.
    #[serde(other)]
    Other,
}

impl Topic {
    pub const ALL: [Self; 12] = [
        Self::Sites,
        Self::Ha,
        Self::Relabeling,
        Self::Rules,
        Self::Tenants,
        Self::Retention,
        Self::Otlp,
        Self::Scraping,
        Self::Log,
        Self::Upgrade,
        Self::Host,
        Self::Config,
    ];

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sites => "sites",
            Self::Ha => "ha",
            Self::Relabeling => "relabeling",
            Self::Rules => "rules",
            Self::Tenants => "tenants",
            Self::Retention => "retention",
            Self::Otlp => "otlp",
            Self::Scraping => "scraping",
            Self::Log => "log",
            Self::Upgrade => "upgrade",
            Self::Host => "host",
            Self::Config => "config",
            Self::Other => "other",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    pub topic: Topic,
    /// Identifies the problem within its topic. It stays the same when the text changes, for
    /// example to name another series.
    pub subject: String,
    /// What is wrong, and what to do.
    pub text: String,
}

/// The problems that one core has detected.
#[derive(Debug, Default)]
pub struct Problems {
    all: RefCell<BTreeMap<(Topic, String), Entry>>,
}

#[derive(Debug)]
struct Entry {
    text: String,
    /// `None` if it lasts until it is cleared.
    expires_at: Option<Monotonic>,
}

impl Entry {
    fn is_current(&self) -> bool {
        self.expires_at.is_none_or(|at| time::now() < at)
    }
}

impl Problems {
    /// Records a problem whose end cannot be detected. It expires after [`SHOWN_FOR`] unless it is
    /// recorded again.
    pub fn note(&self, topic: Topic, subject: &str, text: String) {
        self.insert(topic, subject, Entry { text, expires_at: Some(time::now().plus(SHOWN_FOR)) });
    }

    /// Sets a problem that lasts until it is cleared, or without a `text` clears it.
    pub fn set(&self, topic: Topic, subject: &str, text: Option<String>) {
        match text {
            Some(text) => self.insert(topic, subject, Entry { text, expires_at: None }),
            None => self.clear(topic, subject),
        }
    }

    pub fn clear(&self, topic: Topic, subject: &str) {
        // Tasks call this every second, and there is usually no problem at all.
        let mut all = self.all.borrow_mut();
        if !all.is_empty() {
            all.remove(&(topic, subject.to_owned()));
        }
    }

    /// Logs the problem if it is new.
    fn insert(&self, topic: Topic, subject: &str, entry: Entry) {
        let mut all = self.all.borrow_mut();
        all.retain(|_, entry| entry.is_current());

        let key = (topic, subject.to_owned());
        if !all.contains_key(&key) {
            // Only problems that expire count against the limit. One that lasts until it is cleared
            // is reported only once, so it must never be dropped, and it takes no room from the
            // expiring ones.
            let passing =
                all.iter().filter(|((of, _), one)| *of == topic && one.expires_at.is_some());
            let is_full = passing.count() >= PROBLEMS_MAX;
            if is_full && entry.expires_at.is_some() {
                return;
            }
            tracing::warn!("{}", entry.text);
        }
        all.insert(key, entry);
    }

    #[must_use]
    pub fn current(&self) -> Vec<Problem> {
        self.select(Entry::is_current)
    }

    /// The problems that last until they are cleared ([`Self::set`]), without the expiring ones.
    #[must_use]
    pub fn lasting(&self) -> Vec<Problem> {
        self.select(|entry| entry.expires_at.is_none())
    }

    fn select(&self, is_wanted: fn(&Entry) -> bool) -> Vec<Problem> {
        let all = self.all.borrow();
        let problem = |((topic, subject), entry): (&(Topic, String), &Entry)| Problem {
            topic: *topic,
            subject: subject.clone(),
            text: entry.text.clone(),
        };
        all.iter().filter(|(_, entry)| is_wanted(entry)).map(problem).collect()
    }
}

/// The problems of several cores or nodes, each once.
pub fn merged<'a>(all: impl IntoIterator<Item = &'a Problem>) -> Vec<Problem> {
    let distinct =
        btree::map(all.into_iter().map(|problem| ((problem.topic, &problem.subject), problem)));
    distinct.into_values().cloned().collect()
}

/// The texts of the problems of one topic.
#[must_use]
pub fn texts(all: &[Problem], topic: Topic) -> Vec<String> {
    all.iter().filter(|one| one.topic == topic).map(|one| one.text.clone()).collect()
}
