//! What the backup commands print.

use crate::backup::warnings;
use m3_backup::{BackupReport, Catalog, Pruned, Restored, Verified};
use m3_metric::Timestamp;
use serde_json::{Value, json};
use std::path::Path;

fn text(lines: impl IntoIterator<Item = String>, summary: &str) -> String {
    lines.into_iter().map(|line| line + "\n").collect::<String>() + summary + "\n"
}

pub(super) fn taken(taken: &BackupReport, missing: &[String], to: &str) -> String {
    let BackupReport { name, files, bytes, new_files, new_bytes, unchecked_bytes, .. } = taken;
    let unchecked = (*unchecked_bytes > 0).then(|| {
        format!("{unchecked_bytes} bytes of earlier backups were not read back this time")
    });

    // A misspelled subcommand is a valid relative directory, so the full path is shown.
    let path = std::path::absolute(to).ok().filter(|_| !to.starts_with("s3://"));
    let to = path.as_deref().unwrap_or(Path::new(to)).display();
    let summary = format!(
        "backup {name} in {to}: {files} files with {bytes} bytes, of which {new_files} with \
         {new_bytes} bytes are new"
    );
    let bucket = taken.bucket.as_ref().map(|url| {
        format!("old blocks stay in {url}, which a restore needs; --with-objects copies them")
    });
    let missing =
        missing.iter().map(|what| format!("{what}. An older backup may have the samples"));
    text(warnings(taken).into_iter().chain(missing).chain(unchecked).chain(bucket), &summary)
}

pub(super) fn list(catalog: &Catalog) -> String {
    let readable = catalog.backups.iter().map(ToString::to_string);
    let unreadable = catalog.unreadable.iter().map(|(name, why)| format!("{name}  {why}"));
    let lines: Vec<_> = readable.chain(unreadable).collect();
    let summary = format!("{} backups", lines.len());
    text(lines, &summary)
}

pub(super) fn list_document(catalog: &Catalog) -> Value {
    let backups = catalog.backups.iter().map(|backup| {
        let origin = backup
            .origin
            .as_ref()
            .map(|of| json!({ "node": of.node, "host": of.host, "path": of.path }));
        json!({
            "name": backup.name,
            "time": Timestamp(backup.taken_ns).to_string(),
            "directory": backup.directory,
            "origin": origin,
            "files": backup.files,
            "missingFiles": backup.missing,
            "bytes": backup.bytes,
            "bucket": backup.bucket,
        })
    });
    let unreadable =
        catalog.unreadable.iter().map(|(name, why)| json!({ "name": name, "error": why }));
    json!({ "backups": Vec::from_iter(backups), "unreadable": Vec::from_iter(unreadable) })
}

pub(super) fn verified(found: &Verified) -> String {
    let Verified { backups, files, bytes, objects, corrupt } = found;
    let bad = corrupt.len();
    let summary =
        format!("{backups} backups: {files} files with {bytes} bytes were read, {bad} are corrupt");
    let objects = (*objects > 0).then(|| format!("{objects} objects were looked up in the bucket"));
    text(corrupt.iter().cloned().chain(objects), &summary)
}

pub(super) fn pruned(done: &Pruned) -> String {
    let Pruned { removed, notes, claims_left, kept, files, bytes } = done;
    let lines = removed.iter().map(|name| format!("removed {name}")).chain(notes.clone());
    let lines = lines.chain(claims_left.clone());
    text(lines, &format!("{kept} backups are left, {files} files ({bytes} bytes) were freed"))
}

pub(super) fn restored(done: &Restored, dir: &Path, namespace: Option<&str>) -> String {
    let Restored { name, directory, taken_ns, files, bytes, losses, bucket, may_need_chown } = done;
    let dir = dir.display();
    let chown = may_need_chown.then(|| {
        format!("if the node runs as another user than this command: chown -R USER: {dir}")
    });
    let what = namespace.map_or_else(String::new, |name| format!("the namespace {name} of "));
    let extent = if losses.is_empty() {
        format!(", with all samples that were stored before {}", Timestamp(*taken_ns))
    } else {
        format!(". The restore is partial: {} files are corrupt", losses.len())
    };
    let summary = format!("restored {what}{name} into {dir}: {files} files, {bytes} bytes{extent}");
    let bucket = bucket.as_ref().map(|url| {
        format!(
            "start the node with --bucket '{url}'. If you discard this directory, release its \
             objects with m3ring bucket forget {directory} --force"
        )
    });
    let lines = std::iter::once(summary).chain(losses.iter().cloned()).chain(bucket).chain(chown);
    lines.map(|line| line + "\n").collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_relative_destination_is_shown_in_full() {
        let relative = std::env::current_dir().unwrap().join("lst").display().to_string();
        for (to, shown) in [("lst", &*relative), ("/b", "/b"), ("s3://a/b", "s3://a/b")] {
            let text = super::taken(&Default::default(), &[], to);
            assert!(text.contains(&format!(" in {shown}: ")), "{text}");
        }
    }
}
