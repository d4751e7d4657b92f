//! Sends generated targets to both servers and compares the responses.
//!
//! Targets grow from the inside. A target becomes an argument only if both servers gave exactly the
//! same values for it. So a difference belongs to the outermost function, rounding errors do not
//! add up, and [`excuses`] knows the series that the function gets.

use super::differences::{Excuse, excuses, keeps_any_range};
use super::targets::{Call, Generator, Operand, SELECTIONS, Series, has_word};
use m3_testing::Random;
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::rc::Rc;

const TOLERANCE: f64 = 1e-9;
/// The differences of larger numbers have rounding errors above the tolerance.
const OPERAND_VALUE_MAX: f64 = 1e4;
const OPERAND_SERIES_MAX: usize = 12;
/// graphite-web's parser overflows Python's stack soon after.
const OPERAND_DEPTH_MAX: usize = 5;
/// Calls that are drawn for a function until one can be compared. Few of them are sent.
const DRAWS_MAX: usize = 5000;
/// Their results are lists of lists, which only `reduceSeries` takes, and so its calls have them.
const NOT_OUTERMOST: &str = "map mapSeries";

/// Renders a target over a range, and returns the JSON or the error.
pub type Server<'a> = &'a mut dyn FnMut(&str, (i64, i64)) -> Result<String, String>;

pub struct Comparison<'a> {
    pub ours: Server<'a>,
    pub theirs: Server<'a>,
    /// Both results were compared so often, by the depth of the target.
    pub compared: BTreeMap<usize, usize>,
    pub wrong: Vec<String>,
}

impl Comparison<'_> {
    /// Compares each of graphite-web's `functions` `passes` times, over one range before `end_s`.
    pub fn run(&mut self, random: &mut Random, functions: &Json, end_s: i64, passes: usize) {
        // A step at the very start or end of a range belongs to it for only one of the servers.
        let from = end_s - random.of(&[905, 1203, 1805, 2408, 3485]);
        let range = (from, from + random.of(&[120, 240, 300]));
        let mut generator = Generator { random, operands: Vec::new(), range };
        for text in SELECTIONS.map(str::to_owned) {
            let call = Call { function: String::new(), text, arguments: Vec::new(), range };
            let operand = self.compare(&call, &[]).flatten();
            generator
                .operands
                .push(operand.unwrap_or_else(|| panic!("{call:?}: {:?}", self.wrong)));
        }

        for _ in 0..passes {
            let mut left: Vec<_> = functions.as_object().unwrap().iter().collect();
            left.retain(|(function, _)| !has_word(NOT_OUTERMOST, function));

            while !left.is_empty() {
                let (function, about) = left.swap_remove(generator.random.below(left.len()));
                let compared = (0..DRAWS_MAX).find_map(|_| {
                    let call = generator.call(function, about["params"].as_array().unwrap());
                    let excuses = excuses(&call);
                    if excuses.contains(&Excuse::All) {
                        None
                    } else {
                        self.compare(&call, &excuses)
                    }
                });

                match compared {
                    Some(operand) => generator.operands.extend(operand),
                    None => self.wrong.push(format!("no call of {function} can be compared")),
                }
            }
        }
    }

    /// Returns `None` if graphite-web fails, which it does for many nulls and empty lists, and
    /// otherwise the operand that the call makes, if any.
    fn compare(&mut self, call: &Call, excuses: &[Excuse]) -> Option<Option<Rc<Operand>>> {
        let ours = (self.ours)(&call.text, call.range);
        let theirs = parse(&(self.theirs)(&call.text, call.range).ok()?);
        let depth = call.operands().map(|operand| operand.depth).max().unwrap_or(0)
            + usize::from(!call.function.is_empty());
        *self.compared.entry(depth).or_default() += 1;

        let paired = ours.and_then(|ours| {
            let ours = parse(&ours);
            pair(&ours, &theirs, excuses).map(|order| (ours, order))
        });

        let (ours, order) = match paired {
            Ok(paired) => paired,
            Err(why) => {
                let function = &call.function;
                let text = &call.text;
                let range = call.range;
                self.wrong.push(format!("{function}: {text} over {range:?}: {why}"));
                return Some(None);
            }
        };

        let theirs: Vec<Series> = order.iter().map(|&index| theirs[index].clone()).collect();
        let is_small = |value: &f64| value.abs() <= OPERAND_VALUE_MAX;
        let is_usable = |(a, b): (&Series, &Series)| {
            a.values == b.values && a.times.len() > 1 && a.values.iter().flatten().all(is_small)
        };
        let is_operand = ours.iter().zip(&theirs).all(is_usable)
            && (depth == 0 || (1..=OPERAND_SERIES_MAX).contains(&ours.len()))
            && depth <= OPERAND_DEPTH_MAX;

        let operand = Operand {
            text: call.text.clone(),
            depth,
            ours,
            theirs,
            has_same_order: order.is_sorted() && call.operands().all(|it| it.has_same_order),
            suits_any_range: keeps_any_range(call) && call.operands().all(|it| it.suits_any_range),
        };
        Some(is_operand.then(|| Rc::new(operand)))
    }
}

fn parse(response: &str) -> Vec<Series> {
    // That stands for infinity, and the parser rejects it.
    let response = response.replace("1e9999", &format!("{:e}", f64::MAX));

    let series = |series: &Json| {
        let points = series["datapoints"].as_array().unwrap();
        Series {
            name: series["target"].as_str().unwrap_or_default().to_owned(),
            tags: series["tags"].clone(),
            times: points.iter().map(|point| point[1].as_i64().unwrap()).collect(),
            values: points.iter().map(|point| point[0].as_f64()).collect(),
        }
    };
    serde_json::from_str::<Vec<Json>>(&response).unwrap().iter().map(series).collect()
}

/// For each of our series, the index of an equal one of theirs.
fn pair(ours: &[Series], theirs: &[Series], excuses: &[Excuse]) -> Result<Vec<usize>, String> {
    let names = |all: &[Series]| all.iter().map(|it| it.name.clone()).collect::<Vec<_>>();
    if ours.len() != theirs.len() {
        return Err(format!("the series {:?}, not {:?}", names(ours), names(theirs)));
    }

    let mut left: Vec<usize> = (0..theirs.len()).collect();
    let mut order = Vec::new();
    for series in ours {
        let difference = |index: usize| difference(series, &theirs[index], excuses);
        let equal = left.iter().copied().filter(|&index| difference(index).is_none());
        let has_other_name = |index: &usize| theirs[*index].name != series.name;
        let Some(index) = equal.min_by_key(has_other_name) else {
            let nearest = left.iter().copied().min_by_key(has_other_name).and_then(difference);
            return Err(format!("{}: {}", series.name, nearest.unwrap()));
        };
        left.retain(|other| *other != index);
        order.push(index);
    }

    if !excuses.contains(&Excuse::Order) && !order.is_sorted() {
        return Err(format!("the order {:?}, not {:?}", names(ours), names(theirs)));
    }
    Ok(order)
}

fn difference(ours: &Series, theirs: &Series, excuses: &[Excuse]) -> Option<String> {
    let has = |excuse| excuses.contains(&excuse);
    let rounding = match (&ours.values[..], &ours.times[..]) {
        _ if has(Excuse::SixDecimals) => 5e-7,
        ([Some(a), Some(b), ..], [time, next, ..]) if has(Excuse::RoundingSince1970) => {
            ((b - a) / (next - time) as f64 * *time as f64).abs() * 4.0 * f64::EPSILON
        }
        _ => 0.0,
    };

    let is_near = |a: Option<f64>, b: Option<f64>| match (a, b) {
        (Some(a), Some(b)) => (a - b).abs() <= rounding + TOLERANCE * a.abs().max(b.abs()).max(1.0),
        (Some(a), None) => has(Excuse::Infinities) && a.abs() == f64::MAX,
        _ => a == b,
    };

    let point = |series: &Series, at: usize| Some((*series.times.get(at)?, series.values[at]));
    let differs = |at: &usize| match (point(ours, *at), point(theirs, *at)) {
        (Some(a), Some(b)) => a.0 != b.0 || !has(Excuse::Values) && !is_near(a.1, b.1),
        _ => true,
    };
    let count = if has(Excuse::LaterPoints) { 1 } else { ours.times.len().max(theirs.times.len()) };
    if let Some(at) = (0..count).find(differs) {
        Some(format!("point {at} is {:?}, not {:?}", point(ours, at), point(theirs, at)))
    } else if !has(Excuse::Names) && ours.name != theirs.name {
        Some(format!("the name is not {}", theirs.name))
    } else {
        let differ = !has(Excuse::Tags) && !have_equal_tags(ours, theirs);
        differ.then(|| format!("the tags {}, not {}", ours.tags, theirs.tags))
    }
}

/// A number may end with `.0`, and `name` may repeat a name with its other spelling.
fn have_equal_tags(ours: &Series, theirs: &Series) -> bool {
    let ours = ours.tags.as_object().unwrap();
    let theirs = theirs.tags.as_object().unwrap();
    let is_path = |value: &str| value.starts_with(char::is_lowercase) && !value.contains('(');
    ours.len() == theirs.len()
        && ours.keys().all(|tag| theirs.contains_key(tag))
        && ours.iter().all(|(tag, value)| {
            let a = value.as_str().unwrap();
            let b = theirs[tag].as_str().unwrap();
            a.trim_end_matches(".0") == b.trim_end_matches(".0") || tag == "name" && !is_path(b)
        })
}
