//! Tags inside a metric's name, from clients whose protocol has no field for them.
//!
//! | who | form |
//! |---|---|
//! | Librato | `jobs#env=prod,zone=eu` |
//! | InfluxDB, Telegraf | `jobs,env=prod,zone=eu` |
//! | SignalFx | `jobs[env=prod,zone=eu]`, also amid the name |

use std::borrow::Cow;

/// Splits a name from its tags, which are `tag=value` separated by commas. Without such a pair,
/// everything is the name.
pub(super) fn cut_tags(name: &str) -> (Cow<'_, str>, &str) {
    let has_pair = |tags: &str| pairs(tags).next().is_some();
    if let Some((before, rest)) = name.split_once('[')
        && let Some((tags, after)) = rest.split_once(']')
        && has_pair(tags)
    {
        return ([before, after].concat().into(), tags);
    }

    match name.split_once(['#', ',']) {
        Some((name, tags)) if !name.is_empty() && has_pair(tags) => (name.into(), tags),
        _ => (name.into(), ""),
    }
}

/// The tags that have a name, with their values.
pub(super) fn pairs(tags: &str) -> impl Iterator<Item = (&str, &str)> {
    tags.split(',').filter_map(|tag| tag.split_once('=')).filter(|(tag, _)| !tag.is_empty())
}
