//! The stored rules of one namespace, with their history.
//!
//! Invariants: a rule has at least one state, and the last is in force. No two live rules of a kind
//! have the same name. The document stays within its limits by dropping the oldest states first,
//! then deleted rules, never one in force.

use serde::{Deserialize, Serialize};

use m3_metric::murmur3::murmur3_32;

use super::AdminError;
use super::view::{Change, MappingRule, RollupRule, Rule, RuleSet};
use crate::limits::{RULE_STATES_MAX, RULES_BYTES_MAX};

/// The rules of one namespace.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Document {
    pub(crate) namespace: String,
    pub(crate) tombstoned: bool,
    /// When the last change was made and took effect, in milliseconds since the epoch.
    pub(crate) updated_at_millis: i64,
    pub(crate) mapping_rules: Vec<History<MappingRule>>,
    pub(crate) rollup_rules: Vec<History<RollupRule>>,
}

/// The states of one rule, the oldest first.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(bound = "R: Rule")]
pub(crate) struct History<R> {
    pub(crate) id: String,
    pub(crate) states: Vec<R>,
}

impl<R: Rule> History<R> {
    pub(crate) fn latest(&self) -> Option<&R> {
        self.states.last()
    }

    fn name(&self) -> &str {
        self.latest().map_or("", |rule| &rule.head().name)
    }

    pub(crate) fn is_live(&self) -> bool {
        self.latest().is_some_and(|rule| !rule.head().tombstoned)
    }

    fn push(&mut self, mut rule: R, is_deleted: bool, now_ms: i64) {
        rule.make_canonical();
        let head = rule.head_mut();
        head.id.clone_from(&self.id);
        head.tombstoned = is_deleted;
        head.cutover_millis = now_ms;
        head.last_updated_at_millis = now_ms;
        head.last_updated_by.clear();
        self.states.push(rule);

        let surplus = self.states.len().saturating_sub(RULE_STATES_MAX);
        self.states.drain(..surplus);
    }

    fn tombstone(&mut self, now_ms: i64) {
        if let Some(rule) = self.latest().map(Rule::tombstoned) {
            self.push(rule, true, now_ms);
        }
    }
}

/// A kind of rule that a document stores.
pub(crate) trait StoredRule: Rule {
    fn of(document: &Document) -> &[History<Self>];
    fn of_mut(document: &mut Document) -> &mut Vec<History<Self>>;
}

impl StoredRule for MappingRule {
    fn of(document: &Document) -> &[History<Self>] {
        &document.mapping_rules
    }

    fn of_mut(document: &mut Document) -> &mut Vec<History<Self>> {
        &mut document.mapping_rules
    }
}

impl StoredRule for RollupRule {
    fn of(document: &Document) -> &[History<Self>] {
        &document.rollup_rules
    }

    fn of_mut(document: &mut Document) -> &mut Vec<History<Self>> {
        &mut document.rollup_rules
    }
}

impl Document {
    /// The state in force, in M3's order.
    pub(crate) fn view(&self, version: u64) -> RuleSet {
        fn live<R: StoredRule>(document: &Document) -> Vec<R> {
            let live = R::of(document).iter().filter(|history| history.is_live());
            let mut rules: Vec<R> = live.filter_map(History::latest).cloned().collect();
            rules.sort_by(|a, b| a.head().name.cmp(&b.head().name));
            rules
        }
        RuleSet {
            namespace: self.namespace.clone(),
            version,
            cutover_millis: self.updated_at_millis,
            mapping_rules: live(self),
            rollup_rules: live(self),
        }
    }

    /// A live rule.
    pub(crate) fn rule<R: StoredRule>(&self, id: &str) -> Result<&R, AdminError> {
        let found = R::of(self).iter().find(|history| history.id == id && history.is_live());
        found.and_then(History::latest).ok_or_else(|| self.no_rule::<R>(id))
    }

    /// All kept states of a rule, the newest first; also of one that is deleted.
    pub(crate) fn history<R: StoredRule>(&self, id: &str) -> Result<Vec<R>, AdminError> {
        let found = R::of(self).iter().find(|history| history.id == id);
        let found = found.ok_or_else(|| self.no_rule::<R>(id))?;
        Ok(found.states.iter().rev().cloned().collect())
    }

    fn no_rule<R: Rule>(&self, id: &str) -> AdminError {
        let kind = R::KIND;
        let namespace = &self.namespace;
        AdminError::not_found(format!("{kind}: {id} doesn't exist in Namespace: {namespace}"))
    }

    /// Adds a rule, or brings back a deleted one of that name. Returns its id.
    pub(crate) fn add<R: StoredRule>(
        &mut self,
        rule: R,
        now_ms: i64,
    ) -> Result<String, AdminError> {
        self.updated_at_millis = now_ms;
        let name = &rule.head().name;
        if let Some(history) = R::of_mut(self).iter_mut().find(|history| history.name() == name) {
            if history.is_live() {
                return Err(AdminError::conflict(format!("{} '{name}' already exists", R::KIND)));
            }
            history.push(rule, false, now_ms);
            return Ok(history.id.clone());
        }

        let id = self.new_id::<R>(name, now_ms);
        let mut history = History { id: id.clone(), states: Vec::new() };
        history.push(rule, false, now_ms);
        R::of_mut(self).push(history);
        Ok(id)
    }

    /// Replaces the state of a rule; a deleted one comes back.
    pub(crate) fn change<R: StoredRule>(
        &mut self,
        id: &str,
        rule: R,
        now_ms: i64,
    ) -> Result<(), AdminError> {
        let name = &rule.head().name;
        let is_taken =
            |other: &History<R>| other.id != id && other.is_live() && other.name() == name;
        if R::of(self).iter().any(is_taken) {
            return Err(AdminError::conflict(format!("{} '{name}' already exists", R::KIND)));
        }
        self.kept::<R>(id)?.push(rule, false, now_ms);
        self.updated_at_millis = now_ms;
        Ok(())
    }

    /// Deletes a rule; its history stays.
    pub(crate) fn remove<R: StoredRule>(
        &mut self,
        id: &str,
        now_ms: i64,
    ) -> Result<(), AdminError> {
        let history = self.kept::<R>(id)?;
        if !history.is_live() {
            return Err(AdminError::conflict(format!("{} is already tombstoned", history.name())));
        }
        history.tombstone(now_ms);
        self.updated_at_millis = now_ms;
        Ok(())
    }

    /// M3 responds with 409, not 404, to changes of a rule that does not exist.
    fn kept<R: StoredRule>(&mut self, id: &str) -> Result<&mut History<R>, AdminError> {
        let found = R::of_mut(self).iter_mut().find(|history| history.id == id);
        found.ok_or_else(|| AdminError::conflict(format!("no rule with id {id}")))
    }

    /// Applies one change of a batch.
    pub(crate) fn apply<R: StoredRule>(
        &mut self,
        change: Change<R>,
        now_ms: i64,
    ) -> Result<(), AdminError> {
        let Change { op, id, rule } = change;
        let needs = |field: &str| {
            AdminError::bad_request(format!("the operation {op:?} on a {} needs {field}", R::KIND))
        };

        match op.as_str() {
            "add" => self.add(rule.ok_or_else(|| needs("ruleData"))?, now_ms).map(drop),
            "change" => {
                let rule = rule.ok_or_else(|| needs("ruleData"))?;
                let id = if rule.head().id.is_empty() { id } else { Some(rule.head().id.clone()) };
                let id = id.ok_or_else(|| needs("ruleData.id"))?;
                self.change(&id, rule, now_ms)
            }
            "delete" => self.remove::<R>(&id.ok_or_else(|| needs("ruleID"))?, now_ms),
            _ => Err(AdminError::conflict(format!(
                "unknown op type {op}; there are add, change and delete"
            ))),
        }
    }

    /// Deletes all rules.
    pub(crate) fn tombstone(&mut self, now_ms: i64) {
        self.tombstoned = true;
        self.updated_at_millis = now_ms;
        let live = self.mapping_rules.iter_mut().filter(|history| history.is_live());
        live.for_each(|history| history.tombstone(now_ms));
        let live = self.rollup_rules.iter_mut().filter(|history| history.is_live());
        live.for_each(|history| history.tombstone(now_ms));
    }

    /// An id in M3's format that no other rule of the document has. Deterministic, like everything
    /// here.
    fn new_id<R: StoredRule>(&self, name: &str, now_ms: i64) -> String {
        let mut attempt = R::of(self).len();
        loop {
            let seed = format!("{}/{}/{name}/{now_ms}/{attempt}", self.namespace, R::KIND);
            let [a, b, c, d] = [0, 1, 2, 3].map(|seed_of| murmur3_32(seed_of, seed.as_bytes()));
            let id = format!(
                "{a:08x}-{:04x}-4{:03x}-{:04x}-{:04x}{d:08x}",
                b >> 16,
                b & 0xfff,
                0x8000 | (c >> 16 & 0x3fff),
                c & 0xffff
            );

            if R::of(self).iter().all(|history| history.id != id) {
                return id;
            }

            attempt += 1;
        }
    }

    /// Encodes the document for the store, dropping history that does not fit.
    pub(crate) fn encode(&mut self) -> Result<Vec<u8>, AdminError> {
        loop {
            let bytes = serde_json::to_vec(self).expect("all keys are strings");
            if bytes.len() <= RULES_BYTES_MAX {
                return Ok(bytes);
            }
            if !self.forget_half() {
                return Err(AdminError::bad_request(format!(
                    "the rules of namespace {} have {} bytes, and may have {RULES_BYTES_MAX}: use \
                     fewer or shorter ones",
                    self.namespace,
                    bytes.len()
                )));
            }
        }
    }

    /// Forgets the older half of each rule's earlier states; if there are none, deleted rules.
    fn forget_half(&mut self) -> bool {
        fn shorten<R: StoredRule>(document: &mut Document) -> bool {
            let mut is_shorter = false;
            for history in R::of_mut(document) {
                let earlier = history.states.len().saturating_sub(1);
                history.states.drain(..earlier.div_ceil(2));
                is_shorter |= earlier > 0;
            }
            is_shorter
        }

        fn drop_deleted<R: StoredRule>(document: &mut Document) -> bool {
            let before = R::of(document).len();
            R::of_mut(document).retain(History::is_live);
            R::of(document).len() < before
        }

        let is_shorter = shorten::<MappingRule>(self) | shorten::<RollupRule>(self);
        is_shorter || drop_deleted::<MappingRule>(self) | drop_deleted::<RollupRule>(self)
    }
}

#[cfg(test)]
mod tests;
