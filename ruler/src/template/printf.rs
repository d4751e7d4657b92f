//! Go's `printf`.
//!
//! As in Go, a wrong verb or a missing argument is no error: it shows in the text, as in
//! `%!d(float64=1.5)`.

use super::floats::{binary, general, hexadecimal, scientific, with_point};
use super::value::{Output, Value, text};
use super::{Problem, WIDTH_MAX};
use m3_metric::go_regex::Budget;
use m3_metric::quote::{is_print, quote, quote_char};

/// The work of computing one exact digit of a float.
const DIGIT_WORK: usize = 50;

pub(super) fn printf<'a>(
    format: &str,
    args: &[Value<'a>],
    budget: &Budget,
) -> Result<Value<'a>, Problem> {
    let mut output = Output::default();
    let mut reader = Reader { rest: format, args, next: 0, has_indexes: false };

    while let Some((literal, rest)) = reader.rest.split_once('%') {
        output.push(literal)?;
        reader.rest = rest;
        match reader.directive()? {
            None => output.push("%!(NOVERB)")?,
            Some(Directive { verb: '%', .. }) => output.push("%")?,
            Some(directive) => match reader.argument() {
                Some(value) => output.push(&directive.format(value, budget)?)?,
                None => {
                    let why = if reader.has_indexes { "BADINDEX" } else { "MISSING" };
                    output.push(&format!("%!{}({why})", directive.verb))?;
                }
            },
        }
    }
    output.push(reader.rest)?;

    if !reader.has_indexes && reader.next < args.len() {
        for (at, value) in args[reader.next..].iter().enumerate() {
            output.push(if at == 0 { "%!(EXTRA " } else { ", " })?;
            output.push(&format!("{}={}", value.kind(), value.printed()?))?;
        }
        output.push(")")?;
    }
    Ok(text(output.0))
}

struct Reader<'f, 'a> {
    rest: &'f str,
    args: &'f [Value<'a>],
    /// The index of the next argument.
    next: usize,
    has_indexes: bool,
}

impl<'f, 'a> Reader<'f, 'a> {
    /// Reads what follows a `%`.
    fn directive(&mut self) -> Result<Option<Directive>, Problem> {
        let given = self.take_all("+-# 0");
        let mut flags: String = "+-# 0".chars().filter(|flag| given.contains(*flag)).collect();
        let width = self.count()?.unwrap_or(0);
        if width < 0 {
            flags.push('-');
        }
        let precision = if self.take('.') { self.count()?.or(Some(0)) } else { None };
        let precision = precision.and_then(|precision| usize::try_from(precision).ok());
        self.index();

        let Some(verb) = self.rest.chars().next() else { return Ok(None) };
        self.take(verb);
        Ok(Some(Directive { flags, width: width.unsigned_abs() as usize, precision, verb }))
    }

    fn take(&mut self, wanted: char) -> bool {
        self.rest.strip_prefix(wanted).map(|rest| self.rest = rest).is_some()
    }

    fn take_all(&mut self, wanted: &str) -> &'f str {
        let end = self.rest.find(|c| !wanted.contains(c)).unwrap_or(self.rest.len());
        let (taken, rest) = self.rest.split_at(end);
        self.rest = rest;
        taken
    }

    fn number(&mut self) -> Option<i64> {
        let digits = self.take_all("0123456789");
        (!digits.is_empty()).then(|| digits.parse().unwrap_or(i64::MAX))
    }

    /// `[2]` makes the second argument the next.
    fn index(&mut self) {
        if self.take('[') {
            let number = self.number().filter(|number| self.take(']') && *number > 0);
            self.next = number.map_or(usize::MAX, |number| number as usize - 1);
            self.has_indexes = true;
        }
    }

    /// A width or precision: digits, or `*` for an argument.
    fn count(&mut self) -> Result<Option<i64>, Problem> {
        self.index();
        let count = if self.take('*') {
            Some(self.argument().unwrap_or(&Value::Nil).as_int()?)
        } else {
            self.number()
        };
        let is_too_wide = count.is_some_and(|count| count.unsigned_abs() > WIDTH_MAX as u64);
        if is_too_wide { Err(Problem::TooWide) } else { Ok(count) }
    }

    fn argument(&mut self) -> Option<&'f Value<'a>> {
        self.args.get(self.next).inspect(|_| self.next += 1)
    }
}

/// Such as `%+8.2f`.
#[derive(Clone)]
struct Directive {
    flags: String,
    width: usize,
    precision: Option<usize>,
    verb: char,
}

impl Directive {
    fn format(&self, value: &Value<'_>, budget: &Budget) -> Result<String, Problem> {
        use Value::{
            Args, Bool, Duration, DurationPointer, Float, Int, Labels, Named, Nil, Sample,
        };
        budget.spend(self.precision.unwrap_or(0) * DIGIT_WORK)?;
        let character = |code: i64| {
            u32::try_from(code).ok().and_then(char::from_u32).unwrap_or(char::REPLACEMENT_CHARACTER)
        };

        Ok(match (value, self.verb) {
            (_, 'T') => self.pad("", value.kind()),
            (Nil, 'v') | (Bool(_), 't' | 'v') => self.pad("", &value.printed()?),
            (Nil, verb) => format!("%!{verb}(<nil>)"),
            (Float(value), 'v' | 'e' | 'E' | 'f' | 'F' | 'g' | 'G' | 'b' | 'x' | 'X') => {
                self.float(*value)
            }
            (Int(value), 'v' | 'd' | 'b' | 'o' | 'O' | 'x' | 'X')
            | (Duration(value) | DurationPointer(value) | Named(value, _), 'd') => {
                self.integer(*value)
            }
            (Int(code), 'c') => self.pad("", &character(*code).to_string()),
            (Int(code), 'q') => self.pad("", &self.ascii_if_asked(quote_char(character(*code)))),
            (Int(code), 'U') if self.has('#') && is_print(character(*code)) => {
                self.pad("", &format!("U+{code:04X} '{}'", character(*code)))
            }
            (Int(code), 'U') => self.pad("", &format!("U+{code:04X}")),
            (Labels(_) | Args(..), _) => self.map(value, budget)?,
            (Sample(_), _) => {
                let labels = self.format(&value.field("Labels", &[])?, budget)?;
                let number = self.format(&value.field("Value", &[])?, budget)?;
                match self.has('+') && self.verb == 'v' {
                    true => format!("&{{Labels:{labels} Value:{number}}}"),
                    false => format!("&{{{labels} {number}}}"),
                }
            }
            (_, 'v' | 's' | 'q' | 'x' | 'X') if !matches!(value, Bool(_) | Int(_) | Float(_)) => {
                // The precision may cut the text, so the size of the result does not pay for it.
                let whole = text(value.printed()?);
                budget.spend(whole.work())?;
                self.string(whole.as_text()?)
            }
            (_, verb) => {
                let plain = Self { verb: 'v', ..self.clone() }.format(value, budget)?;
                format!("%!{verb}({}={plain})", value.kind())
            }
        })
    }

    fn has(&self, flag: char) -> bool {
        self.flags.contains(flag)
    }

    /// The directive applies to each key and each value.
    fn map(&self, map: &Value<'_>, budget: &Budget) -> Result<String, Problem> {
        let is_source = self.has('#') && self.verb == 'v';
        let [name, open, separator, close] =
            if is_source { [map.kind(), "{", ", ", "}"] } else { ["map", "[", " ", "]"] };

        let mut output = Output([name, open].concat());
        for (at, (key, value)) in map.entries()?.enumerate() {
            let entry = format!("{}:{}", self.format(&key, budget)?, self.format(&value, budget)?);
            budget.spend(DIGIT_WORK + entry.len())?;
            output.push(if at > 0 { separator } else { "" })?;
            output.push(&entry)?;
        }
        Ok(output.0 + close)
    }

    fn string(&self, whole: &str) -> String {
        let length_max = self.precision.unwrap_or(usize::MAX);
        let cut: String = whole.chars().take(length_max).collect();
        let needs_escape =
            |c: char| c.is_ascii_control() && c != '\t' || matches!(c, '`' | '\u{feff}');

        let body = match self.verb {
            'q' if self.has('#') && !cut.contains(needs_escape) => format!("`{cut}`"),
            'q' => self.ascii_if_asked(quote(&cut)),
            'v' if self.has('#') => quote(&cut),
            'x' | 'X' => self.bytes(&whole.as_bytes()[..whole.len().min(length_max)]),
            _ => cut,
        };
        self.pad("", &body)
    }

    fn ascii_if_asked(&self, quoted: String) -> String {
        let escape = |c: char| match u32::from(c) {
            ..0x80 => c.to_string(),
            code @ 0x80..0x1_0000 => format!("\\u{code:04x}"),
            code => format!("\\U{code:08x}"),
        };
        if self.has('+') { quoted.chars().map(escape).collect() } else { quoted }
    }

    fn bytes(&self, bytes: &[u8]) -> String {
        let base = if self.has('#') { "0x" } else { "" };
        let digits = bytes.iter().enumerate().map(|(at, byte)| match at {
            0 => format!("{base}{byte:02x}"),
            _ if self.has(' ') => format!(" {base}{byte:02x}"),
            _ => format!("{byte:02x}"),
        });
        self.in_case_of_verb(digits.collect())
    }

    fn in_case_of_verb(&self, text: String) -> String {
        if self.verb.is_ascii_uppercase() { text.to_ascii_uppercase() } else { text }
    }

    fn integer(&self, value: i64) -> String {
        if value == 0 && self.precision == Some(0) {
            return self.pad_with_spaces("", "");
        }

        // Leading zeros count as digits, so the prefix of the base comes on top of the width.
        let sign = self.sign(value < 0);
        let has_zeros = self.has('0') && !self.has('-');
        let filled = if has_zeros { self.width.saturating_sub(sign.len()) } else { 0 };
        let digits_min = self.precision.unwrap_or(filled);

        let amount = value.unsigned_abs();
        let (base, digits) = match self.verb {
            'b' => ("0b", format!("{amount:0digits_min$b}")),
            'o' => ("0", format!("{amount:0digits_min$o}")),
            'O' => ("0o", format!("{amount:0digits_min$o}")),
            'x' => ("0x", format!("{amount:0digits_min$x}")),
            'X' => ("0X", format!("{amount:0digits_min$X}")),
            _ => ("", format!("{amount:0digits_min$}")),
        };
        let has_base = self.verb == 'O' || self.has('#') && !digits.starts_with(base);
        self.pad_with_spaces(&format!("{sign}{}", if has_base { base } else { "" }), &digits)
    }

    fn float(&self, value: f64) -> String {
        if value.is_nan() {
            return self.pad_with_spaces(self.sign(false), "NaN");
        }
        let sign = self.sign(value.is_sign_negative());
        if value.is_infinite() {
            return self.pad_with_spaces(if sign.is_empty() { "+" } else { sign }, "Inf");
        }

        let decimals = self.precision.unwrap_or(6);
        let verb = self.verb.to_ascii_lowercase();
        let digits = match verb {
            'f' => format!("{:.decimals$}", value.abs()),
            'e' => {
                let (mantissa, exponent) = scientific(value.abs(), Some(decimals));
                format!("{mantissa}e{exponent:+03}")
            }
            'b' => {
                let (mantissa, exponent) = binary(value);
                format!("{mantissa}p{exponent:+}")
            }
            'x' => hexadecimal(value, self.precision),
            _ => general(value.abs(), self.precision),
        };

        let digits = match verb {
            'g' if self.has('#') => with_point(&digits, decimals),
            'e' | 'f' if self.has('#') => with_point(&digits, 0),
            _ => digits,
        };
        self.pad(sign, &self.in_case_of_verb(digits))
    }

    fn pad_with_spaces(&self, sign: &str, body: &str) -> String {
        Self { flags: self.flags.replace('0', ""), ..self.clone() }.pad(sign, body)
    }

    fn sign(&self, is_negative: bool) -> &'static str {
        if is_negative {
            "-"
        } else if self.has('+') && self.verb != 'v' {
            "+"
        } else if self.has(' ') {
            " "
        } else {
            ""
        }
    }

    /// Fills up to the width. Zeros come between `sign` and `body`.
    fn pad(&self, sign: &str, body: &str) -> String {
        let missing = self.width.saturating_sub(sign.len() + body.chars().count());
        if self.has('-') {
            [sign, body, &" ".repeat(missing)].concat()
        } else if self.has('0') {
            [sign, &"0".repeat(missing), body].concat()
        } else {
            [&" ".repeat(missing), sign, body].concat()
        }
    }
}
