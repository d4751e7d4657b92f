//! Fuzzy matching of names against search terms.
//!
//! The scores are those of Prometheus' search: 1 is a name that begins with the text.

/// Letters of a name that are compared, so that a long value takes bounded time.
const LETTERS_MAX: usize = 1024;
/// The factor for an inexact match, so that it never scores as high as an exact one.
const INEXACT: f64 = 0.999;

/// The similarity measure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Similarity {
    /// The name has the term's letters in order, perhaps with others between.
    #[default]
    Subsequence,
    /// The name contains the term, or is close to it by Jaro-Winkler similarity.
    JaroWinkler,
}

/// The order of results.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Order {
    #[default]
    Name,
    /// By name, descending.
    NameDown,
    /// By score, best first.
    Score,
}

/// The terms and options of a fuzzy search.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FuzzyQuery {
    texts: Vec<(String, Vec<char>)>,
    likeness: Similarity,
    least: f64,
    with_case: bool,
}

impl FuzzyQuery {
    /// Matches names that are similar to one of `texts`, or all names if there are none.
    /// `least_percent` is the minimum score; `with_case` makes the search case-sensitive.
    #[must_use]
    pub fn new<'a>(
        texts: impl Iterator<Item = &'a str>,
        likeness: Similarity,
        least_percent: u8,
        with_case: bool,
    ) -> Self {
        let texts = texts.filter(|text| !text.is_empty());
        let texts = texts.map(|text| if with_case { text.to_owned() } else { text.to_lowercase() });
        let texts = texts.map(|text| (text.clone(), text.chars().collect())).collect();
        Self { texts, likeness, least: f64::from(least_percent) / 100.0, with_case }
    }

    /// The score of `name`, above 0 and up to 1; `None` if it does not match.
    #[must_use]
    pub fn score(&self, name: &str) -> Option<f64> {
        if self.texts.is_empty() {
            return Some(1.0);
        }

        let folded = (!self.with_case).then(|| name.to_lowercase());
        let name = folded.as_deref().unwrap_or(name);
        let mut letters = Vec::new();

        let scores = self.texts.iter().filter_map(|(text, sought)| {
            if name.starts_with(text) {
                return Some(1.0);
            }

            if letters.is_empty() {
                letters.extend(name.chars().take(LETTERS_MAX));
            }

            let inside =
                name.find(text.as_str()).filter(|_| self.likeness == Similarity::JaroWinkler);
            if let Some(at) = inside {
                return Some(position_score(name, text, at));
            }

            let score = match self.likeness {
                Similarity::Subsequence => subsequence(sought, &letters),
                Similarity::JaroWinkler if self.least > 0.0 => jaro_winkler(sought, &letters),
                Similarity::JaroWinkler => 0.0,
            };
            (score > 0.0 && score >= self.least).then_some(score)
        });
        scores.max_by(f64::total_cmp)
    }
}

/// The score of a name that contains the text at byte `at`: better near the beginning.
fn position_score(name: &str, text: &str, at: usize) -> f64 {
    let before = name[..at].chars().count() as f64;
    let most = name.chars().count() - text.chars().count();
    1.0 - 0.9 * before / most.max(1) as f64
}

/// Scores long runs of letters that follow each other; what lies between them costs a little. The
/// letters are taken at the first place where they are, from each beginning.
fn subsequence(text: &[char], name: &[char]) -> f64 {
    let Some(last) = name.len().checked_sub(text.len()) else { return 0.0 };
    let begins = (0..=last).filter(|at| Some(&name[*at]) == text.first());
    // If the rest of the text is not after one place, it is not after a later one.
    let scores = begins.map_while(|at| fit_from(at, text, name));
    let best = scores.max_by(f64::total_cmp).unwrap_or_default();
    best.max(0.0) / (text.len() * text.len()) as f64 * INEXACT
}

fn fit_from(begin: usize, text: &[char], name: &[char]) -> Option<f64> {
    let len = name.len() as f64;
    let mut score = 0.0;
    let mut found = 0;

    // The end of the run before.
    let mut at = begin;
    let mut end = 0;
    while found < text.len() {
        at += name[at..].iter().position(|letter| *letter == text[found])?;
        let run = name[at..].iter().zip(&text[found..]).take_while(|(a, b)| a == b).count();
        score += (run * run) as f64 - (at - end) as f64 / len;
        found += run;
        at += run;
        end = at;
    }

    Some(score - (name.len() - end) as f64 / len / 2.0)
}

/// The similarity of Jaro and Winkler: letters that both have at about the same place, fewer by
/// those in another order, and more for a common beginning.
fn jaro_winkler(one: &[char], other: &[char]) -> f64 {
    if one == other {
        return 1.0;
    }

    let reach = (one.len().max(other.len()) / 2).saturating_sub(1);
    let mut is_taken = vec![false; other.len()];
    let mut common = Vec::new();
    for (at, letter) in one.iter().enumerate() {
        let near = at.saturating_sub(reach)..(at + reach + 1).min(other.len());
        let mut near = near.filter(|near| !is_taken[*near] && other[*near] == *letter);
        if let Some(near) = near.next() {
            is_taken[near] = true;
            common.push(letter);
        }
    }

    if common.is_empty() {
        return 0.0;
    }

    let of_other = other.iter().zip(&is_taken).filter(|(_, is_taken)| **is_taken);
    let moved = common.iter().zip(of_other).filter(|(a, (b, _))| **a != *b).count();
    let count = common.len() as f64;
    let in_order = (count - moved as f64 / 2.0) / count;
    let jaro = (count / one.len() as f64 + count / other.len() as f64 + in_order) / 3.0;
    let beginning = one.iter().zip(other).take(4).take_while(|(a, b)| a == b).count();
    jaro + beginning as f64 * 0.1 * (1.0 - jaro)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn score(text: &str, likeness: Similarity, percent: u8, name: &str) -> f64 {
        let sought = FuzzyQuery::new([text].into_iter(), likeness, percent, true);
        sought.score(name).unwrap_or(0.0)
    }

    #[test]
    fn letters_in_their_order_fit() {
        let score = |text, name| score(text, Similarity::Subsequence, 0, name);
        assert_eq!((score("http", "http_requests"), score("up", "up")), (1.0, 1.0));
        assert_eq!(
            (score("xyz", "http"), score("ptth", "http"), score("long", "lo")),
            (0.0, 0.0, 0.0)
        );

        // Two runs of two, one letter before them, one between, one after.
        let expected = (4.0 + 4.0 - 2.0 / 7.0 - 0.5 / 7.0) / 16.0 * INEXACT;
        assert!((score("abcd", "_ab_cd_") - expected).abs() < 1e-12);
        assert!(score("cpu", "node_cpu_seconds") > score("cpu", "container_pushes_up"));
        assert!(score("aé", "xaé") > 0.3, "letters, not bytes");

        // The best of several beginnings counts, and a long value takes no long time.
        assert!(score("ab", "a_ab") > score("ab", "a_xb"));
        assert!(score(&"a".repeat(500), &format!("b{}", "a".repeat(100_000))) > 0.9);
    }

    #[test]
    fn similar_names_fit_as_well_as_known() {
        let score = |text, name| score(text, Similarity::JaroWinkler, 50, name);
        for (one, other, known) in
            [("martha", "marhta", 0.961), ("dwayne", "duane", 0.84), ("dixon", "dicksonx", 0.813)]
        {
            assert!((score(one, other) - known).abs() < 0.001, "{one} {}", score(one, other));
        }
        assert_eq!((score("abc", "xyz"), score("up", "up")), (0.0, 1.0));
        assert!((score("cd", "abcd") - 0.1).abs() < 1e-12, "at the very end");
    }

    #[test]
    fn the_best_of_several_texts_counts() {
        let texts = || ["", "UP", "cpu"].into_iter();
        let any = FuzzyQuery::new(texts(), Similarity::Subsequence, 0, false);
        assert_eq!((any.score("Up"), any.score("mem")), (Some(1.0), None));
        assert_eq!(FuzzyQuery::new(texts(), Similarity::Subsequence, 0, true).score("up"), None);
        assert_eq!(FuzzyQuery::default().score("anything"), Some(1.0));
        let strict = FuzzyQuery::new(texts(), Similarity::Subsequence, 99, false);
        assert_eq!(strict.score("c_p_u"), None);
    }
}
