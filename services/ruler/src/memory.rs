//! The parts of `memory.limit` that rules may take, and each tenant's accounts (decision 0065).

use m3_http::api::ApiError;
use m3_io::budget::{Budget, Share};
use m3_metric::Tenant;
use m3_ruler::compiled::Accounts;
use m3_ruler::memory::{Account, Charge, NoMemory, Owner, Pool};
use m3_telemetry::RulerMemory;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

/// The bytes of the node's memory limit that rules may use for the purpose `share`.
pub(crate) fn bytes_of(share: Share, budget: &Budget) -> usize {
    share.of_or_unlimited(budget.limit()) as usize
}

pub(crate) fn owner_of(tenant: &Tenant) -> Owner {
    if tenant.is_operator() { Owner::Operator } else { Owner::Tenant }
}

pub(crate) fn reject(why: NoMemory) -> ApiError {
    ApiError::unavailable(why.to_string(), 1)
}

/// The pools of a node. Core 0 opens the accounts, which reach the other cores with the groups.
pub(crate) struct Pools {
    results: TenantAccounts,
    listed_alerts: TenantAccounts,
    requests: TenantAccounts,
}

impl Pools {
    pub(crate) fn new(budget: &Arc<Budget>) -> Self {
        let pool = |what, share| {
            let budget = Arc::clone(budget);
            let pool = Pool::new(what, bytes_of(share, &budget), move |bytes| {
                budget.has_room(bytes as u64)
            });
            TenantAccounts { pool, by_tenant: RefCell::default() }
        };

        Self {
            results: pool("alerts and results of rules", Share::RuleResults),
            listed_alerts: pool("listed alerts", Share::ListedAlerts),
            requests: pool("requests about rules", Share::RuleRequests),
        }
    }

    /// The memory that all tenants use for rule results, for alerts in API responses, and for API
    /// requests.
    pub(crate) fn memory(&self) -> RulerMemory {
        RulerMemory {
            result_bytes: self.results.pool.bytes() as u64,
            listed_alert_bytes: self.listed_alerts.pool.bytes() as u64,
            request_bytes: self.requests.pool.bytes() as u64,
            ..RulerMemory::default()
        }
    }

    pub(crate) fn accounts_of(&self, tenant: &Tenant) -> Accounts {
        Accounts { results: self.results.of(tenant), listed_alerts: self.listed_alerts.of(tenant) }
    }

    /// Reserves `bytes` of the tenant's memory for the body or the response of an API request,
    /// until the result is dropped. Fails if they do not fit.
    pub(crate) fn charge_request(&self, tenant: &Tenant, bytes: usize) -> Result<Charge, ApiError> {
        let mut charge = self.requests.of(tenant).charge();
        charge.grow(bytes).map_err(reject)?;
        Ok(charge)
    }
}

struct TenantAccounts {
    pool: Arc<Pool>,
    by_tenant: RefCell<BTreeMap<Tenant, Weak<Account>>>,
}

impl TenantAccounts {
    fn of(&self, tenant: &Tenant) -> Arc<Account> {
        let mut by_tenant = self.by_tenant.borrow_mut();
        if let Some(account) = by_tenant.get(tenant).and_then(Weak::upgrade) {
            return account;
        }

        let account = self.pool.open_account(owner_of(tenant));
        by_tenant.retain(|_, account| account.strong_count() > 0);
        by_tenant.insert(tenant.clone(), Arc::downgrade(&account));
        account
    }
}
