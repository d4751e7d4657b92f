//! `m3ring bucket status`.

use super::{all_claims, node_status, with_store};
use crate::cli::args::Invocation;
use crate::cli::format::{age, problems, size, table};
use crate::cli::{Outcome, client, print, report};
use m3_bucket::claim;
use m3_bucket::status::{BucketStatus, ClaimStatus, Phase};
use m3_io::time;
use serde::Serialize;

pub(in crate::cli) fn status(invocation: &Invocation) -> Outcome {
    let config = invocation.config()?;
    let has_url = !config.bucket.url.is_empty();
    let (mut text, mut status) = match client::node(&config).and_then(|node| node_status(&node)) {
        Ok(status) if status.state != Phase::Disabled => (of_node(&status), status),
        Ok(status) => ("the node has no bucket\n".to_owned(), status),
        Err(error) if has_url => {
            print(&format!("no status of a node: {error}\n"));
            Default::default()
        }
        Err(error) => return Err(error.into()),
    };

    if has_url {
        status.claims = with_store(&config, async |store| {
            let claims = all_claims(store).await?;
            Ok(claims.iter().map(|one| ClaimStatus::of(one, time::wall_ns())).collect())
        })
        .inspect_err(|_| print(&text))?;
        text += &format!("\nclaims in {}:\n{}", config.bucket.url, claims(&status.claims));
        let is_unused = status.claims.is_empty() && status.state != Phase::Downloaded;
        let unused = || format!("no node has a claim in {}: check the prefix", config.bucket.url);
        status.problems.extend(is_unused.then(unused));
    } else if let Some(seconds) = status.collected_seconds_ago {
        text += &format!("\nclaims, as of {} ago:\n{}", age(seconds), claims(&status.claims));
    }

    if status.state == Phase::Verifying && status.problems.is_empty() {
        status.problems.push("the bucket has not responded since the node started".to_owned());
    }
    let stale = status.claims.iter().filter(|claim| claim.stale).count();
    status.problems.extend((stale > 0).then(|| {
        format!(
            "{stale} claims are stale, and keep their objects. If their data directories are gone \
             for good, run m3ring bucket forget HOLDER"
        )
    }));
    report(&status, &(text + &problems(&status.problems)));
    Ok(status.problems.is_empty())
}

/// The name of a variant in the API.
fn name_of(variant: impl Serialize) -> String {
    serde_json::json!(variant).as_str().unwrap_or_default().to_owned()
}

fn of_node(status: &BucketStatus) -> String {
    let BucketStatus { url, store, directory, .. } = status;
    let mut text = format!(
        "bucket     {url}\nstate      {}\nstore      {store}\ndirectory  {directory}\n\
         backlog    {}\ncache      {} of {}\n\n",
        name_of(status.state),
        age(status.backlog_seconds),
        size(status.cache_bytes),
        size(status.cache_limit_bytes),
    );

    let namespaces = status.namespaces.iter().map(|one| {
        let sizes = [one.local_bytes, one.stub_bytes, one.bucket_bytes].map(size);
        [one.name.clone()].into_iter().chain(sizes).chain([one.objects.to_string()]).collect()
    });
    text += &table(&["NAMESPACE", "LOCAL", "STUBS", "BUCKET", "OBJECTS"], namespaces);

    if !status.missing_objects.is_empty() {
        let missing = status.missing_objects.iter().cloned();
        let rows = missing.map(|one| vec![one.key, one.namespace, one.from, one.to]);
        text += "\n";
        text += &table(&["MISSING OBJECT", "NAMESPACE", "FROM", "TO"], rows);
    }
    text
}

fn claims(claims: &[ClaimStatus]) -> String {
    if claims.is_empty() {
        return "none\n".to_owned();
    }

    let rows = claims.iter().map(|claim| {
        let stale = if claim.stale { ", stale" } else { "" };
        vec![
            claim.key.split('/').next().unwrap_or_default().to_owned(),
            claim.holder.escape_debug().to_string(),
            claim::name_of(&claim.key).escape_debug().to_string(),
            name_of(claim.kind),
            claim.objects.to_string(),
            age(claim.age_seconds) + stale,
            claim.name.escape_debug().to_string(),
        ]
    });
    table(&["STORE", "HOLDER", "CLAIM", "KIND", "OBJECTS", "AGE", "NAME"], rows)
}
