//! The `Date` header, formatted once a second.

use m3_metric::Timestamp;
use m3_metric::calendar::DateTime;
use m3_metric::time::NS_PER_S;
use std::cell::RefCell;

/// The cached header line, with its second.
#[derive(Debug, Default)]
pub(super) struct DateLine(RefCell<(i64, String)>);

impl DateLine {
    /// Appends the header's line for the time `now`.
    pub(super) fn write(&self, out: &mut Vec<u8>, now: Timestamp) {
        let second = now.0.div_euclid(NS_PER_S);
        let mut last = self.0.borrow_mut();
        if last.0 != second || last.1.is_empty() {
            *last = (second, line(second));
        }
        out.extend_from_slice(last.1.as_bytes());
    }
}

fn line(second: i64) -> String {
    const DAYS: [&str; 7] = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"];
    const MONTHS: [&str; 12] =
        ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

    let at = DateTime::from_seconds(second);
    let weekday = DAYS[at.weekday as usize];
    let month = MONTHS[at.month as usize - 1];
    let day = at.day;
    let year = at.year;
    let hour = at.hour();
    let minute = at.minute();
    let second = at.second % 60;
    format!("Date: {weekday}, {day:02} {month} {year:04} {hour:02}:{minute:02}:{second:02} GMT\r\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_follows_the_clock() {
        let date = DateLine::default();
        let at = |seconds: i64| {
            let mut out = Vec::new();
            date.write(&mut out, Timestamp(seconds * NS_PER_S + 999_999_999));
            String::from_utf8(out).unwrap()
        };
        for _ in 0..2 {
            assert_eq!(at(0), "Date: Thu, 01 Jan 1970 00:00:00 GMT\r\n");
        }

        assert_eq!(at(784_111_777), "Date: Sun, 06 Nov 1994 08:49:37 GMT\r\n");
        assert_eq!(at(784_111_776), "Date: Sun, 06 Nov 1994 08:49:36 GMT\r\n");
    }
}
