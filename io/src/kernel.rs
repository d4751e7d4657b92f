//! The kernel version, to work around bugs that cannot be probed.

use std::ops::Range;

use crate::blocking;

/// Three numbers: `6.1.0-13-amd64` is 6, 1, 0.
pub(crate) type Release = (u32, u32, u32);

/// Whether the running kernel is one of these. False if its release cannot be read.
pub(crate) fn is_among(releases: Range<Release>) -> bool {
    let text = blocking::read_text("/proc/sys/kernel/osrelease").unwrap_or_default();
    parse(&text).is_some_and(|release| releases.contains(&release))
}

/// The numbers at the beginning of a release. A third one that is missing is 0.
pub(crate) fn parse(text: &str) -> Option<Release> {
    let mut numbers = text.trim().split(|c: char| !c.is_ascii_digit()).map(str::parse::<u32>);
    let major = numbers.next()?.ok()?;
    let minor = numbers.next()?.ok()?;
    Some((major, minor, numbers.next().and_then(Result::ok).unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn releases_of_distributions_are_numbers_first() {
        assert_eq!(parse("6.1.0-13-amd64\n"), Some((6, 1, 0)));
        assert_eq!(parse("5.14.0-427.13.1.el9_4.x86_64"), Some((5, 14, 0)));
        assert_eq!(parse("6.0.7-arch1-1"), Some((6, 0, 7)));
        assert_eq!(
            (parse("6.18-rc1"), parse("7.0"), parse("next")),
            (Some((6, 18, 0)), Some((7, 0, 0)), None)
        );
    }
}
