//! Tag expressions, as `seriesByTag` takes them.

use crate::error::Result;
use crate::storage::Selection;
use m3_metric::{MatchOp, Matcher};

#[derive(Debug)]
pub struct TagQuery(Vec<Matcher>);

impl TagQuery {
    pub fn parse(expressions: &[impl AsRef<str>]) -> Result<Self> {
        let pairs = expressions.iter().filter_map(|text| text.as_ref().split_once('='));
        Ok(Self(pairs.map(|(tag, value)| Matcher::new(MatchOp::Equal, tag, value)).collect()))
    }

    pub fn selection(&self) -> Selection {
        Selection::Labels(vec![self.0.clone()])
    }

    pub fn accepts(&self, _name: &str) -> bool {
        true
    }

    pub fn is_exact(&self) -> bool {
        true
    }
}
