//! Reloads the node's rule files, and shares them with its cluster through a document in etcd.
//!
//! A cluster has one set of rule files: those of the node on which they changed last. The document
//! has an entry for each node with a digest of that node's files, so a node that restarts with
//! unchanged files never brings older rules back. Nor does a node that starts with a missing or
//! empty file, or a missing directory, remove those rules from the cluster.
//!
//! Coordinators have no ids and share one entry. A coordinator without files cannot know whether
//! another coordinator has some, so it removes only the shared entry, not the rules. The rules are
//! deleted if no node has an entry for [`UNCLAIMED_KEPT_FOR`].

use crate::manager::Manager;
use crate::memory::bytes_of;
use crate::store::{Document, FILES, StoreError, base_name, digest_of_texts};
use m3_config::watch::{Rejection, poll_file};
use m3_io::budget::Share;
use m3_io::external::{self, FILE_TIMEOUT};
use m3_io::{race, run_blocking, time};
use m3_scrape::summary_of;
use m3_state::settings::rule_files::{
    Lost, Namespace, RuleFilesError, check_complete, nonempty_paths, read_files,
};
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// How often a node checks whether it must publish its rule files to the cluster.
const SHARE_EVERY: Duration = Duration::from_secs(1);
/// How long the cluster keeps its rule files after the last node has stopped listing them as its
/// own.
const UNCLAIMED_KEPT_FOR: Duration = Duration::from_secs(30);
/// How long a kubelet may take to update a mounted ConfigMap.
const KUBELET_DELAY_MAX: Duration = Duration::from_secs(120);

impl Manager {
    /// Reads the rule files that the Prometheus operator has generated, and returns the valid ones.
    /// It fails only if the files cannot be read at all; a mistake in one file is reported as a
    /// problem.
    async fn read_operator_files(&self) -> io::Result<Vec<Namespace>> {
        let output = self.discoverer.operator.output();
        if self.env.config().operator.file.is_some() && !output.is_loaded {
            return Err(io::Error::other("operator.configFile has not been read yet"));
        }

        let before = Arc::clone(&self.operator_files.borrow());
        if let Some(files) = before.read_again(output).await? {
            let problem = |faults| format!("of the operator's rules on {}, {faults}", self.me());
            self.set_problem("operator", summary_of(&files.faults).map(problem));
            self.operator_files.replace(Arc::new(files));
        }
        Ok(self.operator_files.borrow().valid.clone())
    }

    pub(crate) async fn load_first_files(&self) {
        let _permit = self.editing.acquire(1).await;
        self.files.borrow_mut().are_fallback = self.node.shared_store().is_none();
        let config = self.env.config();
        if !config.ruler.files().is_empty() || config.operator.file.is_some() {
            let own = &self.env.core.shared.settings.rule_files;
            // An error is ignored here, since the next reload reports it.
            let of_operator = self.read_operator_files().await.ok();
            let are_incomplete = of_operator.is_none();
            let texts = own.iter().cloned().chain(of_operator.into_iter().flatten()).collect();
            self.adopt_files(texts).await.expect("all files have been validated");
            self.files.borrow_mut().may_be_outdated = are_incomplete;
        }
    }

    pub(crate) async fn watch_files(&self) {
        let config = self.env.config();
        if let Some(first) = config.ruler.files().first().or(config.operator.file.as_ref()) {
            poll_file(first, &self.env.core.stop, async || self.reload().await, async |_| {}).await;
        }
    }

    /// Reads the rule files again and applies them. On an error it returns the message, and the
    /// previous rules stay loaded.
    pub(crate) async fn reload(&self) -> Result<(), String> {
        let _permit = self.reloading.acquire(1).await;
        let read = async || {
            let mut texts = self.access_files(read_files).await.map_err(|why| why.to_string())?;
            texts.extend(self.read_operator_files().await.map_err(|why| why.to_string())?);
            Ok(Arc::from(texts))
        };

        let apply = async |texts: &Arc<[Namespace]>| {
            let before = Arc::clone(&self.files.borrow().texts);
            if *texts == before {
                return Ok(());
            }

            let now = Arc::clone(texts);
            let checked =
                self.access_files(move |patterns| check_complete(patterns, &before, &now));
            checked.await.map_err(|error| Rejection::Transient(error.to_string()))?;

            let _permit = self.editing.acquire(1).await;
            self.adopt_files(Arc::clone(texts)).await.map_err(|error| match error {
                StoreError::Rules(RuleFilesError::Invalid { .. }) => {
                    Rejection::Invalid(error.to_string())
                }
                _ => Rejection::Transient(error.to_string()),
            })
        };
        let error = self.watched.reload(read, apply).await.err();

        let problem = |why| format!("node {} keeps its previous rules: {why}", self.me());
        self.set_problem("reload", error.as_ref().map(problem));
        self.files.borrow_mut().error.clone_from(&error);
        error.map_or(Ok(()), Err)
    }

    /// Calls the blocking `work` with the configured glob patterns of rule files, on a separate
    /// thread and with a timeout.
    async fn access_files<T: Send + 'static>(
        &self,
        work: impl FnOnce(&[PathBuf]) -> Result<T, RuleFilesError> + Send + 'static,
    ) -> Result<T, RuleFilesError> {
        let patterns = self.env.config().ruler.files();
        let subject = external::subject_of(&patterns);
        let done = external::run(&subject, FILE_TIMEOUT, move || work(&patterns)).await;
        done.map_err(io::Error::from)?
    }

    async fn adopt_files(&self, texts: Arc<[Namespace]>) -> Result<(), StoreError> {
        let document = Document { namespaces: texts.to_vec(), ..Document::default() };
        let loader = self.loader(&document.tenant, bytes_of(Share::RuleFiles, self.env.budget()));
        let loaded = run_blocking(move || loader.load_files(&document)).await?;

        loaded.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        tracing::info!(files = texts.len(), groups = loaded.groups.len(), "read the rule files");
        let patterns = self.env.config().ruler.files();
        let problem = || format!("node {} has no rule file that matches {patterns:?}", self.me());
        let of_operator = self.operator_files.borrow().valid.len();
        let has_no_match = !patterns.is_empty() && texts.len() == of_operator;
        self.set_problem("patterns", has_no_match.then(problem));

        // Each node's kubelet updates the Prometheus operator's rule files at its own time. If the
        // version in etcd matches neither this node's old files nor its new ones, this kubelet may
        // be several versions behind. Publishing the new files could then undo a later edit, so the
        // node waits until its kubelet has had time to catch up.
        let mut files = self.files.borrow_mut();
        let is_behind = self.env.config().operator.file.is_some()
            && self
                .digest_of(FILES)
                .is_some_and(|digest| digest != files.loaded.digest && digest != loaded.digest);
        let held_until = files.held_until.unwrap_or(time::now().plus(KUBELET_DELAY_MAX));
        files.held_until = is_behind.then_some(held_until);

        files.texts = texts;
        files.loaded = Arc::new(loaded);
        files.are_published = false;
        files.may_be_outdated = false;
        drop(files);

        self.collect_groups();
        Ok(())
    }

    /// Publishes this node's rule files to etcd, where the whole cluster reads them, whenever that
    /// is needed. Returns at once on a standalone node.
    pub(crate) async fn share_files(&self) {
        if self.node.shared_store().is_none() {
            return;
        }

        loop {
            let has_files =
                || self.digest_of(FILES).is_some() || !self.files.borrow().texts.is_empty();
            self.wait_until(|| self.documents.borrow().is_some() && has_files()).await;
            // The node's status reports any error, and the next iteration tries again.
            let _ = self.publish_files().await;
            race(self.changed.notified(), time::tick(SHARE_EVERY)).await;
        }
    }

    /// Whether etcd holds rule files for the cluster, and `holds` is true for the list of ids of
    /// the nodes that have published theirs.
    fn check_entries(&self, holds: impl Fn(&[String]) -> bool) -> bool {
        let documents = self.documents.borrow();
        documents.as_ref().and_then(|all| all.get(FILES)).is_some_and(|files| holds(&files.nodes))
    }

    /// Deletes the cluster's rule files from etcd once no node has been registered there as having
    /// rule files for [`UNCLAIMED_KEPT_FOR`].
    pub(crate) async fn delete_unclaimed_files(&self) {
        let is_unclaimed = || self.check_entries(<[String]>::is_empty);
        let delete = |document: &mut Document| {
            document.delete_if_unclaimed();
            Ok(())
        };

        loop {
            self.wait_until(is_unclaimed).await;
            let claimed = self.wait_until(|| !is_unclaimed());
            if time::timeout(UNCLAIMED_KEPT_FOR, claimed).await.is_err() {
                // After an error, the next round tries again.
                let _ = self.edit(FILES, delete).await;
            }
        }
    }

    /// Publishes the node's rule files to etcd, unless they are published already.
    pub(crate) async fn publish_files(&self) -> Result<(), StoreError> {
        let _permit = self.editing.acquire(1).await;
        self.files.borrow_mut().held_until.take_if(|until| *until <= time::now());
        if self.files.borrow().held_until.is_some() {
            return Ok(());
        }

        let has_files = !self.files.borrow().texts.is_empty();
        let is_missing = has_files && self.digest_of(FILES).is_none();

        let mut result = Ok(());
        let lacks_entry =
            |node: &String| has_files && self.check_entries(|nodes| !nodes.contains(node));
        if let Some(offer) = self.offer()
            && (is_missing || lacks_entry(&offer.node) || !self.files.borrow().are_published)
        {
            let edit = move |document: &mut Document| {
                offer.apply(document);
                Ok(())
            };
            result = self.edit(FILES, edit).await.map(drop);
            self.files.borrow_mut().are_published = result.is_ok();
            self.files.borrow_mut().are_fallback = result.is_err();
            self.collect_groups();
        }

        let me = self.me();
        let differs =
            self.digest_of(FILES).is_some_and(|of| of != self.files.borrow().loaded.digest);
        let problem = match &result {
            Err(why) if differs || is_missing => Some(format!("the cluster does not have the rule files of node {me} yet: {why}")),
            _ if let Some(lost) = self.lost_of_cluster() => Some(format!(
                "the rule files of node {me} are not in force, since {lost} there, and the cluster \
                 has rules from it: restore it in one step, as with mv. To remove those rules \
                 instead, write groups: [] into each lost file"
            )),
            _ => differs.then(|| format!(
                "the rule files of node {me} are not in force, since another node has newer ones: \
                 give all nodes the same files"
            )),
        };
        self.set_problem("files", problem.filter(|_| has_files));
        result
    }

    /// This node's rule files that are missing or empty, and its missing directories.
    fn lost(&self) -> Vec<Lost> {
        let directories = &self.env.core.shared.settings.missing_rule_directories;
        Lost::all(&self.env.config().ruler.files(), directories, &self.files.borrow().texts)
    }

    /// A file or directory that is lost on this node, and from which the cluster has rules.
    fn lost_of_cluster(&self) -> Option<Lost> {
        let documents = self.documents.borrow();
        let theirs = &documents.as_ref()?.get(FILES)?.paths;
        let own = &self.files.borrow().loaded.paths;
        self.lost().into_iter().find(|lost| lost.has_rules_in(theirs, own))
    }

    /// The node's rule files, ready to be published. `None` unless the node currently belongs to
    /// the cluster, so that a machine which was removed cannot overwrite the cluster's rules.
    fn offer(&self) -> Option<Offer> {
        let others = self.node.others()?;
        others.view.topology.as_ref()?;
        let lost = self.lost();
        let mut files = self.files.borrow_mut();
        files.may_be_outdated |= files.are_published || others.view.is_left_out(self.me());

        (self.is_placed() || !others.view.needs_shards).then(|| Offer {
            node: if others.view.needs_shards { self.me().to_owned() } else { String::new() },
            placed: others.view.addresses.keys().cloned().collect(),
            files: Arc::clone(&files.texts),
            invalid: self.operator_files.borrow().invalid.clone(),
            lost,
            may_be_outdated: files.may_be_outdated,
        })
    }
}

/// The rule files of one node, to be merged into the cluster's document in etcd.
#[derive(Clone)]
struct Offer {
    /// The node's id. Empty for coordinators, which have no ids.
    node: String,
    /// The nodes of the placement.
    placed: BTreeSet<Arc<str>>,
    files: Arc<[Namespace]>,
    /// The names of the Prometheus operator's files of which this node has no valid version. The
    /// cluster keeps its current version of these files.
    invalid: Vec<String>,
    lost: Vec<Lost>,
    may_be_outdated: bool,
}

impl Offer {
    /// Whether the cluster has rules from a file or directory that is lost on this node.
    fn lacks_rules_of(&self, document: &Document) -> bool {
        let theirs = nonempty_paths(&document.namespaces);
        let own = nonempty_paths(&self.files);
        self.lost.iter().any(|lost| lost.has_rules_in(&theirs, &own))
    }

    fn apply(&self, document: &mut Document) {
        if self.files.is_empty() {
            // The rules are deleted only when the last node that had files no longer has any. A
            // node that never had files, perhaps because a volume is not mounted, deletes nothing.
            if document.nodes.remove(&self.node).is_some() {
                document.nodes.retain(|node, _| node.is_empty() || self.placed.contains(&**node));
                if !self.node.is_empty() {
                    document.delete_if_unclaimed();
                }
            }
            return;
        }

        // The node's entry keeps its digest, so that restoring the file does not count as a change.
        if self.lacks_rules_of(document) {
            document.nodes.entry(self.node.clone()).or_default();
            return;
        }

        let digest = digest_of_texts(&self.files);
        let is_known = document.nodes.insert(self.node.clone(), digest.clone()) == Some(digest);
        if (is_known || self.may_be_outdated) && !document.namespaces.is_empty() {
            return;
        }

        // A file's path is part of the identity of its groups, but nodes may keep the same file in
        // different directories. So a file keeps its stored path if its base name is unambiguous.
        let before = std::mem::replace(&mut document.namespaces, self.files.to_vec());
        for file in &mut document.namespaces {
            let is_namesake = |other: &&Namespace| base_name(other) == base_name(file);
            let is_unique = self.files.iter().filter(is_namesake).count() == 1;
            if let ([old], true) =
                (&Vec::from_iter(before.iter().filter(is_namesake))[..], is_unique)
            {
                file.name.clone_from(&old.name);
            }
        }
        document
            .namespaces
            .extend(before.into_iter().filter(|old| self.invalid.contains(&old.name)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_starts_with_an_invalid_file_leaves_the_cluster_its_last_version() {
        let file = |name: &str, yaml: &str| Namespace { name: name.into(), yaml: yaml.into() };
        let mut document =
            Document { namespaces: vec![file("/a", "1"), file("/b", "1")], ..Document::default() };
        let offer = Offer {
            node: "n".to_owned(),
            placed: ["n".into()].into(),
            files: [file("/a", "2")].into(),
            invalid: vec!["/b".to_owned()],
            lost: Vec::new(),
            may_be_outdated: false,
        };

        offer.apply(&mut document);
        assert_eq!(document.namespaces, [file("/a", "2"), file("/b", "1")]);
    }

    #[test]
    fn a_node_that_starts_with_a_missing_or_empty_file_removes_no_rules() {
        let mut document = Document::default();
        let patterns = ["/a.yml", "/b.yml", "/never/a.yml"].map(PathBuf::from);
        let files = |a: &str, b: Option<&str>| {
            let file = |name: &str, yaml: &str| Namespace { name: name.into(), yaml: yaml.into() };
            Vec::from_iter([file("/a.yml", a)].into_iter().chain(b.map(|b| file("/b.yml", b))))
        };

        for (node, own, in_force) in [
            ("n", files("1", Some("1")), files("1", Some("1"))),
            ("m", files("2", Some("1")), files("2", Some("1"))),
            ("n", files("1", None), files("2", Some("1"))),
            ("n", files("1", Some("\n")), files("2", Some("1"))),
            ("new", files("3", None), files("2", Some("1"))),
            ("n", files("1", Some("1")), files("2", Some("1"))),
            ("n", files("1", Some("groups: []")), files("1", Some("groups: []"))),
        ] {
            let offer = Offer {
                node: node.to_owned(),
                placed: BTreeSet::new(),
                files: own.as_slice().into(),
                invalid: Vec::new(),
                lost: Lost::all(&patterns, &[], &own),
                may_be_outdated: false,
            };

            offer.apply(&mut document);
            assert_eq!(document.namespaces, in_force, "after {node} with {own:?}");
            assert!(document.nodes.contains_key(node));
        }
    }

    #[test]
    fn a_node_that_starts_without_a_directory_removes_no_rules() {
        let file = |name: &str| Namespace { name: name.into(), yaml: "1".into() };
        let all = vec![file("/m/a.yml"), file("/m/rules.d/b.yml")];
        let patterns = ["/n/a.yml", "/n/rules.d/*.yml"].map(PathBuf::from);
        let own = [file("/n/a.yml")];

        // Without a missing directory, the file was deleted on purpose.
        for (missing, in_force) in [("/n/rules.d", &all[..]), ("/n/other.d", &all[..1])] {
            let mut document = Document { namespaces: all.clone(), ..Document::default() };
            let offer = Offer {
                node: "n".to_owned(),
                placed: BTreeSet::new(),
                files: own.as_slice().into(),
                invalid: Vec::new(),
                lost: Lost::all(&patterns, &[missing.into()], &own),
                may_be_outdated: false,
            };

            offer.apply(&mut document);
            assert_eq!(document.namespaces, in_force, "without {missing}");
        }
    }

    #[test]
    fn the_files_that_changed_last_are_in_force_while_any_node_has_some() {
        let mut document = Document::default();
        for (node, own, in_force) in [
            ("a", Some("first"), Some("first")),
            ("b", Some("first"), Some("first")),
            ("c", None, Some("first")),
            ("b", Some("edited"), Some("edited")),
            ("a", Some("first"), Some("edited")),
            ("added", Some("older"), Some("edited")),
            ("b", None, Some("edited")),
            ("a", None, None),
        ] {
            let file =
                |node, yaml: &str| Namespace { name: format!("/{node}/r.yml"), yaml: yaml.into() };
            let offer = Offer {
                node: node.to_owned(),
                placed: ["a", "b", "c"].map(Arc::from).into(),
                files: own.map(|yaml| file(node, yaml)).into_iter().collect(),
                invalid: Vec::new(),
                lost: Vec::new(),
                may_be_outdated: node == "added",
            };

            offer.apply(&mut document);
            let expected = Vec::from_iter(in_force.map(|yaml| file("a", yaml)));
            assert_eq!(document.namespaces, expected, "after {node} with {own:?}");
        }
    }
}
