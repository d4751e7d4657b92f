//! Turns bytes into a target whose calls have arguments of the right types, often extreme ones.

use m3_graphite::{Function, Kind, Param, functions, reduce};

const DEPTH_MAX: usize = 4;

/// Spaces separate the choices. `~` stands for the empty string.
const PATHS: &str = "a.b.c a.b.* a.*.* a.*.c a.e.d ** empty slow nothing t.x seriesByTag('dc=~.')";
const SMALL: &str = "0 1 2 3 5 -1 -2 50 100";
const EXTREME: &str = "0.5 -0.5 1e-300 101 100000 2147483648 9223372036854775807 \
                       -9223372036854775808 9007199254740 1e308 -1e308 inf -inf";
const INTERVALS: &str = "1s 7s 10s 30s 1min 5min 1h 1d -1min +1min +1d 0s 1w 8000y -8000y +8000y";
const DATES: &str = "now -1min -5min -9min +1h -1y midnight 0 253402300799 -253402300799";
const TEXTS: &str = "~ x é % %.* a.%.c sumSeries(%.*) (.) (.*) ^ \\1\\1 \\9 $1 a b dc name dc=a \
                     name=~a sum max avg hours weeks9 years si binary > = <\n|\" =1 %s %.2f %999999d";
const TAGS: &str = "name dc host missing ~";

pub(super) fn target(data: &[u8]) -> String {
    // The first byte only marks the input as not being text.
    let rest = data.get(1..).unwrap_or_default().iter();
    Generator { rest, functions: functions::all().collect() }.call(0)
}

struct Generator<'a> {
    rest: std::slice::Iter<'a, u8>,
    functions: Vec<&'static Function>,
}

impl Generator<'_> {
    fn below(&mut self, bound: usize) -> usize {
        self.rest.next().map_or(0, |byte| usize::from(*byte) % bound)
    }

    fn one_of(&mut self, choices: &str) -> String {
        let choices: Vec<&str> = choices.split(' ').collect();
        choices[self.below(choices.len())].to_owned()
    }

    fn quoted(&mut self, choices: &str) -> String {
        let text = self.one_of(choices);
        format!("'{}'", if text == "~" { "" } else { &text })
    }

    fn call(&mut self, depth: usize) -> String {
        let index = self.below(self.functions.len());
        let function = self.functions[index];
        let mut arguments = Vec::new();
        for param in function.params {
            if !param.is_required && self.below(3) == 0 {
                break;
            }
            let count = if param.is_multiple { 1 + self.below(3) } else { 1 };
            arguments.extend((0..count).map(|_| self.argument(param, depth)));
        }

        format!("{}({})", function.name, arguments.join(","))
    }

    fn argument(&mut self, param: &Param, depth: usize) -> String {
        let is_first = self.below(2) == 0;
        match param.kind {
            _ if !param.options.is_empty() => self.quoted(&param.options.join(" ")),
            Kind::SeriesList | Kind::SeriesLists => self.series(depth),
            Kind::AggFunc | Kind::AggOrSeriesFunc => self.quoted(&reduce::NAMES.join(" ")),
            Kind::Boolean => is_first.to_string(),
            Kind::Date => self.quoted(DATES),
            Kind::Interval => self.quoted(INTERVALS),
            Kind::IntOrInterval if is_first => self.quoted(INTERVALS),
            Kind::Tag => self.quoted(TAGS),
            Kind::NodeOrTag if is_first => self.quoted(TAGS),
            Kind::String => self.quoted(match param.name {
                "tagExpressions" => "dc=a dc!=a dc=~. host= host!=~é name=t.x name=~a.*c name!=~a",
                "templateFunction" => "% %.* sumSeries(%.*) applyByNode(%.*,1,\"%.*\") f(%",
                "reduceFunction" => "asPercent sumSeries divideSeries diffSeries scale",
                "reduceMatchers" => "c d b ~",
                _ => TEXTS,
            }),
            Kind::Any => match self.below(5) {
                0 => self.quoted(TEXTS),
                1 => self.one_of("true false None"),
                2 => self.number(),
                _ => self.series(depth),
            },
            _ => self.number(),
        }
    }

    fn number(&mut self) -> String {
        let choices = if self.below(4) == 3 { EXTREME } else { SMALL };
        self.one_of(choices)
    }

    fn series(&mut self, depth: usize) -> String {
        if depth < DEPTH_MAX && self.below(2) == 1 {
            self.call(depth + 1)
        } else {
            self.one_of(PATHS)
        }
    }
}
