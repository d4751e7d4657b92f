//! The tags of a series: few, and so in a sorted vector.

use std::borrow::Cow;

/// Sorted by name. A stored series has at least the tag `name`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tags(Vec<(Cow<'static, str>, String)>);

impl Tags {
    fn search(&self, name: &str) -> Result<usize, usize> {
        self.0.binary_search_by(|(tag, _)| (**tag).cmp(name))
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.search(name).ok().map(|index| self.0[index].1.as_str())
    }

    pub fn set(&mut self, name: &str, value: impl ToString) {
        match self.search(name) {
            Ok(index) => self.0[index].1 = value.to_string(),
            Err(index) => {
                // Every series has this tag, and most have no other.
                let name = if name == "name" { "name".into() } else { name.to_owned().into() };
                self.0.reserve_exact(1);
                self.0.insert(index, (name, value.to_string()));
            }
        }
    }

    pub fn remove(&mut self, name: &str) {
        self.retain(|tag, _| tag != name);
    }

    pub fn retain(&mut self, mut keep: impl FnMut(&str, &str) -> bool) {
        self.0.retain(|(tag, value)| keep(tag, value));
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(tag, value)| (&**tag, value.as_str()))
    }

    pub(super) fn bytes(&self) -> usize {
        self.iter().map(|(tag, value)| 2 * size_of::<String>() + tag.len() + value.len()).sum()
    }
}
