//! Finds labels that follow from another label, such as a pod's node.
//!
//! In each group, columns with more different values are tried as sources for those with fewer. A
//! map from source to target serves all groups that agree with it. Where groups disagree, because
//! `instance` is the pod itself in one and its node in another, there are several maps. A map that
//! takes more space than it saves is dropped.
//!
//! Always holds: a column is derived only from one that is stored.

use super::builder::{Column, Form, Group};
use super::packed::{packed_bytes, width_of};
use std::collections::HashMap;

/// Most maps between the same two names.
const MAPS_PER_PAIR: usize = 8;
/// Most columns of a group that others are derived from.
const SOURCES_MAX: usize = 4;
/// A source's values appear at least this often, on average.
const USES_MIN: u64 = 2;
/// Bytes that a map takes besides its numbers, at most.
const MAP_HEAD_BYTES: usize = 6;

/// For each value number of the name `source`, 0 included, that of `target`.
pub(super) struct Map {
    pub(super) source: u32,
    pub(super) target: u32,
    /// [`UNKNOWN`] until a group has the source's value, and 0 at the end.
    pub(super) numbers: Vec<u32>,
    /// Bytes that the columns would take without it.
    saved_bytes: usize,
}

const UNKNOWN: u32 = u32::MAX;

#[derive(Default)]
struct Finder {
    maps: Vec<Map>,
    /// The indexes into `maps` by source and target.
    by_names: HashMap<(u32, u32), Vec<usize>>,
    /// For each value of a source, the target's value; [`UNKNOWN`] between uses.
    follows: Vec<u32>,
}

/// Marks the columns of `groups` that can be derived, and returns the maps for them. `counts` has
/// the number of values of each name.
pub(super) fn derive(groups: &mut [Group], counts: &[u32]) -> Vec<Map> {
    let mut uses = vec![0_u64; counts.len()];
    for column in groups.iter().flat_map(|group| &group.columns) {
        uses[column.name as usize] += column.numbers.len() as u64;
    }

    let may_lead = |name: u32| uses[name as usize] >= USES_MIN * u64::from(counts[name as usize]);
    let longest = counts.iter().max().map_or(0, |&count| count as usize + 1);
    let mut finder = Finder { follows: vec![UNKNOWN; longest], ..Finder::default() };
    for group in groups.iter_mut() {
        finder.read(group, counts, may_lead);
    }
    finder.finish(groups, counts)
}

impl Finder {
    fn read(&mut self, group: &mut Group, counts: &[u32], may_lead: impl Fn(u32) -> bool) {
        let varied = group.columns.iter().enumerate().filter(|(_, c)| c.numbers.len() > 1);
        let form = |column: &Column| Form::of(&column.numbers, counts[column.name as usize]);
        let mut varied: Vec<(usize, Form)> = varied.map(|(at, c)| (at, form(c))).collect();
        // The sort is stable, so equal columns always lead in the order of their names.
        varied.sort_by_key(|(_, form)| std::cmp::Reverse(form.distinct));

        let mut sources: Vec<usize> = Vec::new();
        for (at, form) in varied {
            let columns = &group.columns;
            let map = sources.iter().find_map(|&source| {
                self.map(&columns[source], &columns[at], counts[columns[source].name as usize])
            });
            if let Some(map) = map {
                self.maps[map].saved_bytes += form.bytes;
                group.columns[at].map = u32::try_from(map).ok();
            } else if sources.len() < SOURCES_MAX && may_lead(columns[at].name) {
                sources.push(at);
            }
        }
    }

    /// The index of a map that derives `target` from `source`, if one can.
    fn map(&mut self, source: &Column, target: &Column, values: u32) -> Option<usize> {
        let mut pairs = Vec::new();
        let mut agree = true;
        for (&from, &to) in source.numbers.iter().zip(&target.numbers) {
            let known = &mut self.follows[from as usize];
            if *known == UNKNOWN {
                *known = to;
                pairs.push((from, to));
            } else if *known != to {
                agree = false;
                break;
            }
        }

        pairs.iter().for_each(|&(from, _)| self.follows[from as usize] = UNKNOWN);
        if !agree {
            return None;
        }

        let places = self.by_names.entry((source.name, target.name)).or_default();
        let fits = |map: &Map| {
            let known = |from: u32| map.numbers[from as usize];
            pairs.iter().all(|&(from, to)| known(from) == UNKNOWN || known(from) == to)
        };
        let place = places.iter().copied().find(|&place| fits(&self.maps[place]));

        let place = match place {
            Some(place) => place,
            None if places.len() == MAPS_PER_PAIR => return None,
            None => {
                let numbers = vec![UNKNOWN; values as usize + 1];
                let source = source.name;
                let target = target.name;
                self.maps.push(Map { source, target, numbers, saved_bytes: 0 });
                places.push(self.maps.len() - 1);
                self.maps.len() - 1
            }
        };

        let numbers = &mut self.maps[place].numbers;
        pairs.iter().for_each(|&(from, to)| numbers[from as usize] = to);
        Some(place)
    }

    /// Drops the maps that do not pay off.
    fn finish(self, groups: &mut [Group], counts: &[u32]) -> Vec<Map> {
        let mut places = vec![None; self.maps.len()];
        let mut kept = Vec::new();
        for (place, mut map) in places.iter_mut().zip(self.maps) {
            let width = width_of(counts[map.target as usize]);
            if map.saved_bytes > packed_bytes(map.numbers.len(), width) + MAP_HEAD_BYTES {
                *place = u32::try_from(kept.len()).ok();
                map.numbers.iter_mut().filter(|to| **to == UNKNOWN).for_each(|to| *to = 0);
                kept.push(map);
            }
        }

        for column in groups.iter_mut().flat_map(|group| &mut group.columns) {
            column.map = column.map.and_then(|map| places[map as usize]);
        }
        kept
    }
}
