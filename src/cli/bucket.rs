//! `m3ring bucket`: the commands for a node's object storage. Those that a recovery needs reach the
//! bucket themselves, so they work without a node.

mod attach;
mod forget;
mod status;
mod verify;

pub(super) use attach::attach;
pub(super) use forget::forget;
pub(super) use status::status;
pub(super) use verify::verify;

use super::args::Invocation;
use super::client::{self, ClientError};
use super::format::size;
use super::{Outcome, env, print, show};
use m3_bucket::claim::{self, StoredClaim};
use m3_bucket::status::{BucketStatus, Phase};
use m3_bucket::store::ObjectStore;
use m3_bucket::{BucketError, BucketSetup};
use m3_client::{Node, NodeRequest};
use m3_config::Config;
use m3_io::driver::Driver;
use m3_io::{helper, runtime};
use std::error::Error;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const DOWNLOAD: &str = "/api/v1/admin/bucket/download";
const POLL_EVERY: Duration = Duration::from_millis(500);
const START_POLLS_MAX: u32 = 120;

#[derive(Debug, thiserror::Error)]
enum CommandError {
    #[error("name the bucket with --bucket s3://BUCKET/PREFIX")]
    NoUrl,
    #[error(
        "{} is not empty, and nothing was changed there. Give an empty or a new directory with \
         --data-dir",
        .0.display()
    )]
    NotEmpty(PathBuf),
    #[error("nothing was removed, because {0}. Add --force to remove it all the same")]
    StillNeeded(String),
    #[error("the download was canceled")]
    Canceled,
    #[error(
        "all other samples are on the local disk, but {0} objects are missing or corrupt. Put them \
         back, or give them up with m3ring bucket forget KEY; m3ring bucket status lists them"
    )]
    Missing(usize),
}

fn node_status(node: &Node) -> Result<BucketStatus, ClientError> {
    let json = node.read("/api/v1/status/bucket", "get the bucket's status from the node")?;
    client::status_data(&json, "a status of a bucket")
}

fn administer(node: &Node, method: &str, route: &str, wanted: &str) -> Result<(), ClientError> {
    node.accept(wanted, node.exchange(NodeRequest::admin(method, route, "", wanted))?)?;
    Ok(())
}

/// Runs `work` on the bucket of `config`, or else on that of the running node.
fn with_store<T>(
    config: &Config,
    work: impl AsyncFnOnce(&Rc<ObjectStore>) -> Result<T, Box<dyn Error>>,
) -> Result<T, Box<dyn Error>> {
    let mut options = config.bucket.clone();
    if options.url.is_empty() {
        let status = client::node(config).and_then(|node| node_status(&node));
        let url = status.ok().map(|status| status.url).filter(|url| !url.is_empty());
        options.url = url.ok_or(CommandError::NoUrl)?;
    }

    let setup = Arc::new(BucketSetup::new(&options, &env)?);
    runtime::run_here(Driver::Epoll, Box::pin(async { work(&ObjectStore::uncached(setup)).await }))?
}

/// The claims of all stores.
async fn all_claims(store: &ObjectStore) -> Result<Vec<StoredClaim>, BucketError> {
    let mut claims = Vec::new();
    for folder in claim::list_stores(store.client()).await? {
        claims.extend(claim::read_all(store.client(), folder).await?);
    }
    Ok(claims)
}

pub(super) fn download(invocation: &Invocation) -> Outcome {
    let node = client::node(&invocation.config()?)?;
    // A node that has just started takes no command before it knows its directory.
    let is_starting = |now: BucketStatus| now.state == Phase::Verifying && now.directory.is_empty();
    for _ in 0..START_POLLS_MAX {
        if !is_starting(node_status(&node)?) {
            break;
        }
        helper::sleep(POLL_EVERY);
    }

    if invocation.has("cancel") {
        administer(&node, "DELETE", DOWNLOAD, "cancel the download")?;
        return show("the node uploads again\n");
    }
    administer(&node, "POST", DOWNLOAD, "begin the download")?;

    let mut shown = String::new();
    loop {
        let status = node_status(&node)?;
        let objects: u64 = status.namespaces.iter().map(|one| one.objects).sum();
        let bytes = status.namespaces.iter().map(|one| one.bucket_bytes).sum();
        let missing = status.missing_objects.len();
        match status.state {
            Phase::Downloaded => break,
            Phase::Active | Phase::Disabled => return Err(CommandError::Canceled.into()),
            _ if missing > 0 && missing as u64 >= objects => {
                return Err(CommandError::Missing(missing).into());
            }
            Phase::Verifying | Phase::Downloading => {}
        }

        let mut lines = vec![format!("{objects} objects of {} left", size(bytes))];
        lines.extend(status.problems);
        let progress = lines.join("\n  ") + "\n";
        if progress != shown {
            print(&progress);
            shown = progress;
        }
        helper::sleep(POLL_EVERY);
    }

    show(
        "all samples of this node are on its disk. Restart it without --bucket; in a cluster, only \
         after the download on every node\n",
    )
}
