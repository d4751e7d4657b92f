//! Verifies passwords on a helper thread, because bcrypt takes 50 ms or more by design.
//!
//! The helper runs on the core's CPU and verifies one password at a time. A sender with many
//! connections logs in on all of them at once, so identical logins are verified once and share the
//! result.
//!
//! Invariant: at most [`CHECKS_MAX`] checks are pending, and [`PER_ADDRESS_MAX`] per address, so
//! that an attacker with many connections leaves room for others.

use m3_config::web::TokenHash;
use m3_io::Gate;
use m3_io::idle::{Helper, Priority};
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::net::IpAddr;
use std::rc::Rc;

/// Maximum number of pending checks.
const CHECKS_MAX: usize = 64;
/// Maximum number of pending checks from one address.
const PER_ADDRESS_MAX: usize = 8;

/// Too many passwords wait to be checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Busy;

/// A check in progress.
struct Check {
    address: Option<IpAddr>,
    /// Closed when the outcome is set.
    done: Gate,
    outcome: Cell<Result<bool, Busy>>,
}

/// Checks the passwords of one core.
pub(super) struct Passwords {
    cpu: usize,
    /// Started with the first check.
    helper: RefCell<Option<Helper>>,
    checks: RefCell<HashMap<TokenHash, Rc<Check>>>,
}

impl Passwords {
    pub(super) fn new(cpu: usize) -> Self {
        Self { cpu, helper: RefCell::default(), checks: RefCell::default() }
    }

    /// Whether `password` matches `hash`. Identical logins have the same `digest`.
    pub(super) async fn check(
        &self,
        digest: TokenHash,
        address: Option<IpAddr>,
        password: &[u8],
        hash: &str,
    ) -> Result<bool, Busy> {
        let running = self.checks.borrow().get(&digest).map(Rc::clone);
        if let Some(running) = running {
            running.done.closed().await;
            return running.outcome.get();
        }

        let helper = self.helper()?;
        let check = Rc::new(Check { address, done: Gate::new(), outcome: Cell::new(Err(Busy)) });
        {
            let mut checks = self.checks.borrow_mut();
            let of_address = checks.values().filter(|check| check.address == address).count();
            if checks.len() >= CHECKS_MAX || of_address >= PER_ADDRESS_MAX {
                return Err(Busy);
            }
            checks.insert(digest, Rc::clone(&check));
        }

        // Wakes the waiting requests, even if this one is canceled.
        let _ending = CheckGuard { passwords: self, digest, check: &check };
        let password = password.to_vec();
        let hash = hash.to_owned();
        let checked = helper.run(move || bcrypt::verify(password, &hash).unwrap_or(false)).await;
        check.outcome.set(checked.map_err(|_gone| Busy));
        check.outcome.get()
    }

    fn helper(&self) -> Result<Helper, Busy> {
        let mut helper = self.helper.borrow_mut();
        if helper.is_none() {
            let started = Helper::start(self.cpu, Priority::Normal);
            *helper = started.inspect_err(|error| tracing::error!(%error, "cannot start the thread that verifies passwords")).ok();
        }
        helper.clone().ok_or(Busy)
    }
}

/// Ends a check when it is dropped.
struct CheckGuard<'a> {
    passwords: &'a Passwords,
    digest: TokenHash,
    check: &'a Check,
}

impl Drop for CheckGuard<'_> {
    fn drop(&mut self) {
        self.passwords.checks.borrow_mut().remove(&self.digest);
        self.check.done.close();
    }
}
