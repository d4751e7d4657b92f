//! Keeps an access token of OAuth 2.0 current. All clients of a node with the same settings use
//! one token, since some issuers revoke the previous one when they issue another.
//!
//! Always holds: a token stays in use until it expires or a new one has arrived. So a target that
//! rejects every token, or a token endpoint that is down, fails no other target.

use crate::error::{ScrapeError, TokenError};
use crate::oauth2::{Issued, Issuer};
use m3_config::scrape::OAuth2;
use m3_io::process_wide::{ProcessWide, lock};
use m3_io::time::{self, Monotonic};
use m3_io::{JoinHandle, Semaphore, boxed, spawn_join};
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

/// The timeout of a request to the token endpoint. That request continues even if the scrape that
/// needed the token has timed out.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(20);
/// If a request still has a valid token, it waits at most this long for a new token or for reading
/// the secret's file.
const OPTIONAL_WAIT: Duration = Duration::from_millis(500);
/// A token that a server rejects may have been revoked, so it is replaced, but at most this often.
const REPLACED_EVERY: Duration = Duration::from_secs(60);
/// How often the client secret is read again, to see whether it has changed since the token was
/// issued. The next constant applies after a server has rejected the token.
const COMPARED_EVERY: Duration = Duration::from_secs(10);
const COMPARED_AFTER_REJECTION_EVERY: Duration = Duration::from_secs(1);

type Slot = Mutex<Option<Issued>>;
type Slots = Vec<(OAuth2, Weak<Slot>)>;

static SLOTS: ProcessWide<Mutex<Slots>> = ProcessWide::new();

/// The slot that holds the token for `config`. All clients with equal settings share it, on all
/// cores.
fn slot_of(config: &OAuth2) -> Arc<Slot> {
    let slots = SLOTS.get();
    let mut slots = lock(&slots);
    slots.retain(|(_, slot)| slot.strong_count() > 0);

    let known = slots.iter().find(|(of, _)| of == config).and_then(|(_, slot)| slot.upgrade());
    known.unwrap_or_else(|| {
        let slot = Arc::default();
        slots.push((config.clone(), Arc::downgrade(&slot)));
        slot
    })
}

pub struct Token {
    issuer: Rc<Issuer>,
    current: Arc<Slot>,
    renewal: RefCell<Option<JoinHandle<Result<String, ScrapeError>>>>,
    /// Held while a request decides on a renewal or waits for one.
    renewing: Semaphore,
    replaced_at: Cell<Option<Monotonic>>,
    compared_at: Cell<Option<Monotonic>>,
}

/// Whether `last` is unset or at least `period` ago. If so, `last` is set to now.
fn is_due(last: &Cell<Option<Monotonic>>, period: Duration) -> bool {
    let now = time::now();
    let is_due = last.get().is_none_or(|last| now.since(last) >= period);
    last.update(|last| if is_due { Some(now) } else { last });
    is_due
}

impl Token {
    #[must_use]
    pub fn new(config: &OAuth2) -> Self {
        Self {
            issuer: Rc::new(Issuer::new(config)),
            current: slot_of(config),
            renewal: RefCell::new(None),
            renewing: Semaphore::new(1),
            replaced_at: Cell::new(None),
            compared_at: Cell::new(None),
        }
    }

    /// The value of the header `Authorization`.
    pub async fn header(&self) -> Result<String, TokenError> {
        self.get(None).await.map_err(|error| TokenError(error.into()))
    }

    /// A new value for `Authorization` after a server has `rejected` one. `None` if no different
    /// token can be had now.
    pub async fn instead_of(&self, rejected: &str) -> Option<String> {
        self.get(Some(rejected)).await.ok().filter(|header| header != rejected)
    }

    #[boxed]
    async fn get(&self, rejected: Option<&str>) -> Result<String, ScrapeError> {
        let _permit = self.renewing.acquire(1).await;
        // A renewal that has finished meanwhile has already stored any new token, so its handle is
        // dropped.
        self.renewal.borrow_mut().take_if(|renewal| renewal.is_finished());

        let valid = lock(&self.current).clone().filter(|token| time::now() < token.until);
        let Some(token) = valid else { return self.renew().await };

        let is_renewing = self.renewal.borrow().is_some();
        if !is_renewing
            && self.is_outdated(&token, rejected == Some(&token.header)).await
            && let Ok(Ok(header)) = time::timeout(OPTIONAL_WAIT, self.renew()).await
        {
            return Ok(header);
        }
        Ok(token.header)
    }

    async fn is_outdated(&self, token: &Issued, is_rejected: bool) -> bool {
        if is_rejected && is_due(&self.replaced_at, REPLACED_EVERY) {
            return true;
        }

        let period = if is_rejected { COMPARED_AFTER_REJECTION_EVERY } else { COMPARED_EVERY };
        if !is_due(&self.compared_at, period) {
            return false;
        }
        let secret = time::timeout(OPTIONAL_WAIT, self.issuer.secret()).await;
        matches!(secret, Ok(Ok(secret)) if secret != token.secret)
    }

    /// Gets a new token, or waits for a renewal that an earlier caller has started.
    async fn renew(&self) -> Result<String, ScrapeError> {
        let start = || {
            let issuer = Rc::clone(&self.issuer);
            let current = Arc::clone(&self.current);
            spawn_join(async move {
                let issue = Box::pin(issuer.issue(time::now().plus(RENEWAL_TIMEOUT)));
                let issued = time::timeout(RENEWAL_TIMEOUT, issue).await;
                let issued = issued.unwrap_or(Err(ScrapeError::Timeout(RENEWAL_TIMEOUT)))?;
                Ok(lock(&current).insert(issued).header.clone())
            })
        };
        let issued = poll_fn(|context| {
            Pin::new(self.renewal.borrow_mut().get_or_insert_with(start)).poll(context)
        });

        let issued = issued.await;
        self.renewal.take();
        issued
    }
}
