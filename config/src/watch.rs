//! Polls a file that the node reloads while it runs: a change takes effect within seconds.
//!
//! Contents are compared, because Kubernetes replaces files without a newer modification time.
//! A file that is rejected gets one log line per change, and what was loaded before stays in force.

use m3_io::{Gate, race, time};
use std::cell::RefCell;
use std::path::Path;
use std::time::Duration;

const POLL_EVERY: Duration = Duration::from_secs(2);
/// A change must last this long, so that a file which is being written has no effect.
const UNCHANGED_FOR: Duration = Duration::from_millis(200);
/// The longest wait for the contents to stop changing, since a pattern with many files may never
/// stop.
const CHANGING_MAX: Duration = Duration::from_secs(5);

/// Why the changed contents of a file were not applied.
pub enum Rejection {
    /// The contents are invalid. They are not tried again until they change, since parsing may take
    /// long.
    Invalid(String),
    /// The cause may end by itself, so the next reload tries again.
    Transient(String),
}

/// The contents of a file as they were last seen, and the error if they were rejected.
#[derive(Default)]
pub struct WatchedFile<C> {
    seen: RefCell<Option<C>>,
    error: RefCell<Option<String>>,
}

impl<C: PartialEq> WatchedFile<C> {
    /// A file whose `contents` have already been applied.
    pub const fn new(contents: C) -> Self {
        Self { seen: RefCell::new(Some(contents)), error: RefCell::new(None) }
    }

    /// Reads the file, and if it has changed, calls `apply` once the contents have stopped
    /// changing. Returns an error as long as the file's current contents are not applied. Calls
    /// must not overlap.
    pub async fn reload(
        &self,
        read: impl AsyncFn() -> Result<C, String>,
        apply: impl AsyncFnOnce(&C) -> Result<(), Rejection>,
    ) -> Result<(), String> {
        let mut contents = read().await?;
        let begun = time::now();
        while self.seen.borrow().as_ref() != Some(&contents) {
            time::sleep(UNCHANGED_FOR).await;
            let earlier = std::mem::replace(&mut contents, read().await?);
            if earlier != contents && time::now().since(begun) < CHANGING_MAX {
                continue;
            }

            let error = match apply(&contents).await {
                Ok(()) => None,
                Err(Rejection::Invalid(why)) => Some(why),
                Err(Rejection::Transient(why)) => return Err(why),
            };
            self.error.replace(error);
            self.seen.replace(Some(contents));
            break;
        }
        self.error.borrow().clone().map_or(Ok(()), Err)
    }

    /// Whether some version of the file has been applied, or rejected as invalid.
    pub fn has_been_read(&self) -> bool {
        self.seen.borrow().is_some()
    }
}

/// Calls `reload` until `stop` closes. `report` gets its error whenever that changes.
pub async fn poll_file(
    path: &Path,
    stop: &Gate,
    mut reload: impl AsyncFnMut() -> Result<(), String>,
    report: impl AsyncFn(Option<&str>),
) {
    let mut last_error = None;
    loop {
        race(stop.closed(), time::sleep(POLL_EVERY)).await;
        if stop.is_closed() {
            return;
        }

        let error = reload().await.err();
        if error == last_error {
            continue;
        }

        if let Some(error) = &error {
            let file = path.display();
            tracing::error!(%file, %error, "rejected the changed file: the previous configuration stays in force");
        }
        report(error.as_deref()).await;
        last_error = error;
    }
}
