//! A client's tickets: from a keytab or a ticket cache, and renewed before they expire.
//!
//! Each broker's ticket has a cache of its own in memory. So one can be replaced while exchanges
//! use the others, and the user's ticket cache is never written.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use super::configuration;
use super::error::KerberosError;
use super::gss::{Context, Credential};
use super::keytab::Keys;
use super::krb5::{Krb5, MemoryCache, Naming};
use super::library::Library;
use super::options::{KerberosOptions, Location, check_keytab};
use super::retries::{BACKOFF_MIN_MS, Failures, RejectedKeys};
use crate::security::SecurityError;
use crate::security::sasl::jaas;
use crate::security::sasl::mechanism::Settings;
use crate::security::sasl::outcome::{LoginError, printable};

/// The most brokers whose tickets are kept.
const TICKET_COUNT_MAX: usize = 4096;

/// A ticket is not used for this long before it expires. Lifetimes are in whole seconds.
const EXPIRY_MARGIN_MS: i64 = 2000;

/// The most time between two attempts to renew a ticket.
const RETRY_TIME_MAX_MS: i64 = 60_000;

/// The logins of this process. Clients with equal options share their tickets.
static LOGINS: Mutex<Vec<Weak<Login>>> = Mutex::new(Vec::new());

/// They outlive the logins, because some callers load their settings again for each attempt.
static REJECTED_KEYS: Mutex<RejectedKeys> = Mutex::new(RejectedKeys::new());

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The credentials of one principal. Any thread may use it.
pub(in crate::security::sasl) struct Login {
    pub(super) library: &'static Library,
    options: KerberosOptions,
    /// By host. Shards lock it, so it is never held during a call to the library.
    tickets: Mutex<BTreeMap<String, Arc<ServiceTicket>>>,
    /// The hosts that have a [`RenewalClaim`].
    claimed: Mutex<BTreeSet<String>>,
    /// Locked while the KDC is contacted, so that concurrent connections share the result.
    kdc: Mutex<KdcState>,
    failure_count: AtomicU64,
}

/// The duty to renew one host's ticket. It does not keep the login alive.
pub struct RenewalClaim {
    pub(in crate::security::sasl) login: Weak<Login>,
    host: String,
}

impl Drop for RenewalClaim {
    fn drop(&mut self) {
        if let Some(login) = self.login.upgrade() {
            locked(&login.claimed).remove(&self.host);
        }
    }
}

#[derive(Default)]
struct KdcState {
    granting: Option<GrantingTicket>,
    failures: Failures,
}

struct Failure {
    /// `None` if it concerns all hosts.
    host: Option<String>,
    error: LoginError,
}

struct GrantingTicket {
    cache: MemoryCache,
    /// After half of its lifetime, which is before the renewal of any ticket that it has granted.
    replace_at_ms: i64,
    expires_at_ms: i64,
}

pub(super) struct ServiceTicket {
    pub(super) cache: MemoryCache,
    /// The broker's principal.
    pub(super) service: String,
    renew_at_ms: AtomicI64,
    expires_at_ms: i64,
    pub(super) was_accepted: AtomicBool,
    pub(super) is_rejected: AtomicBool,
}

impl ServiceTicket {
    fn is_usable(&self, now_ms: i64) -> bool {
        now_ms + EXPIRY_MARGIN_MS < self.expires_at_ms && !self.is_rejected.load(Ordering::Relaxed)
    }
}

impl Login {
    /// Loads the library and checks the credentials, without contacting the KDC.
    pub(in crate::security::sasl) fn load(
        settings: &Settings<'_>,
    ) -> Result<Arc<Login>, SecurityError> {
        let invalid = |reason: String| settings.error(jaas::KEY, &reason);
        let mut options = KerberosOptions::read(settings)?;
        if options.keytab.is_none() && options.cache.is_none() {
            return Err(invalid(
                "Kerberos (GSSAPI, Kafka's default mechanism) needs Krb5LoginModule with \
                 useKeyTab=true or useTicketCache=true; add one, or select another mechanism"
                    .to_owned(),
            ));
        }
        let (library, krb5) = configuration::open().map_err(SecurityError::new)?;
        let completed = options.complete_principal(&krb5);
        completed.map_err(SecurityError::new)?;
        if let (Some(principal), Some(keytab), None) =
            (&options.principal, &options.keytab, &options.cache)
        {
            check_keytab(&krb5, principal, keytab).map_err(SecurityError::new)?;
        }
        let mut logins = locked(&LOGINS);
        logins.retain(|login| login.strong_count() > 0);
        let mut live = logins.iter().filter_map(Weak::upgrade);
        if let Some(login) = live.find(|login| login.options == options) {
            return Ok(login);
        }
        let login = Arc::new(Login {
            library,
            options,
            tickets: Mutex::default(),
            claimed: Mutex::default(),
            kdc: Mutex::default(),
            failure_count: AtomicU64::new(0),
        });
        logins.push(Arc::downgrade(&login));
        Ok(login)
    }

    /// Returns `None` while another claim for `host` exists.
    pub(in crate::security::sasl) fn claim_renewal(
        self: &Arc<Login>,
        host: &str,
    ) -> Option<RenewalClaim> {
        let is_new = locked(&self.claimed).insert(host.to_owned());
        is_new.then(|| RenewalClaim {
            login: Arc::downgrade(self),
            host: host.to_owned(),
        })
    }

    pub(super) fn ticket(&self, host: &str) -> Option<Arc<ServiceTicket>> {
        locked(&self.tickets).get(host).cloned()
    }

    /// Returns when to renew the ticket for `host`, or `None` if there is no usable one.
    pub(in crate::security::sasl) fn renewal_time(&self, host: &str, now_ms: i64) -> Option<i64> {
        let ticket = self.ticket(host).filter(|it| it.is_usable(now_ms))?;
        Some(ticket.renew_at_ms.load(Ordering::Relaxed))
    }

    /// Gets a ticket for `host`, unless there is one whose renewal is not due. It blocks for as
    /// long as the KDC takes. A failed renewal is logged, and the previous ticket stays in use.
    pub(in crate::security::sasl) fn fetch_ticket(
        &self,
        host: &str,
        now_ms: i64,
    ) -> Result<(), LoginError> {
        let count_before_waiting = self.failure_count.load(Ordering::Relaxed);
        let mut kdc = locked(&self.kdc);
        if self.renewal_time(host, now_ms) > Some(now_ms) {
            return Ok(());
        }
        let error = match kdc.failures.pending(host, now_ms, count_before_waiting) {
            Some(error) => error.clone(),
            None => match self.request(&mut kdc, host, now_ms) {
                Ok(ticket) => {
                    kdc.failures.clear(host);
                    self.keep(host, ticket, now_ms);
                    return Ok(());
                }
                Err(Failure { host, error }) => {
                    let number = self.failure_count.fetch_add(1, Ordering::Relaxed) + 1;
                    (kdc.failures).record(host.as_deref(), error.clone(), now_ms, number);
                    error
                }
            },
        };
        let Some(previous) = self.ticket(host).filter(|it| it.is_usable(now_ms)) else {
            return Err(error);
        };
        let remaining_ms = previous.expires_at_ms - now_ms;
        let retry_at_ms = now_ms + (remaining_ms / 4).clamp(BACKOFF_MIN_MS, RETRY_TIME_MAX_MS);
        previous.renew_at_ms.store(retry_at_ms, Ordering::Relaxed);
        logging::warn!("using the Kerberos ticket for {host} until it expires: {error}");
        Ok(())
    }

    fn keep(&self, host: &str, ticket: ServiceTicket, now_ms: i64) {
        let mut tickets = locked(&self.tickets);
        tickets.retain(|_, ticket| ticket.is_usable(now_ms));
        if tickets.len() >= TICKET_COUNT_MAX {
            tickets.pop_first();
        }
        tickets.insert(host.to_owned(), Arc::new(ticket));
    }

    fn request(
        &self,
        kdc: &mut KdcState,
        host: &str,
        now_ms: i64,
    ) -> Result<ServiceTicket, Failure> {
        let failure = |host: Option<&str>, action: String, error: KerberosError| Failure {
            host: host.filter(|_| !error.is_retriable()).map(str::to_owned),
            error: LoginError {
                message: printable(&format!("cannot {action}: {error}")),
                is_retriable: error.is_retriable(),
            },
        };
        let failed_login = |error| {
            let name = self.options.principal.as_ref();
            let name = name.map_or(String::new(), |it| format!(" as {it}"));
            failure(None, format!("log in to Kerberos{name}"), error)
        };
        let krb5 = Krb5::new(self.library).map_err(failed_login)?;
        let previous = kdc.granting.take_if(|it| it.replace_at_ms <= now_ms);
        let previous = previous.filter(|it| now_ms + EXPIRY_MARGIN_MS < it.expires_at_ms);
        if kdc.granting.is_none() {
            match (self.log_in(&krb5, previous.as_ref(), now_ms), previous) {
                (Ok(granting), _) => kdc.granting = Some(granting),
                (Err(error), Some(previous)) if !error.is_retriable() => {
                    let error = failed_login(error).error;
                    logging::warn!("using the previous Kerberos login until it expires: {error}");
                    kdc.granting = Some(previous);
                }
                (Err(error), previous) => {
                    kdc.granting = previous;
                    return Err(failed_login(error));
                }
            }
        }
        let granting = kdc.granting.as_mut().expect("set above");
        let ticket = self.service_ticket(&krb5, &granting.cache, host, now_ms);
        ticket.map_err(|error| {
            // The KDC may no longer accept the ticket-granting ticket.
            if !error.is_unknown_service() {
                granting.replace_at_ms = now_ms;
            }
            let action = format!("get a Kerberos ticket for {}/{host}", self.options.service);
            failure(Some(host), action, error)
        })
    }

    /// Gets a ticket-granting ticket that lasts longer than `previous`, if that is possible.
    fn log_in(
        &self,
        krb5: &Krb5,
        previous: Option<&GrantingTicket>,
        now_ms: i64,
    ) -> Result<GrantingTicket, KerberosError> {
        let cached = self.options.cache.as_ref();
        let cached = cached.map(|location| self.read_cache(krb5, location, now_ms));
        let is_newer = |ticket: &GrantingTicket| {
            previous.is_none_or(|it| it.expires_at_ms + EXPIRY_MARGIN_MS < ticket.expires_at_ms)
        };
        let cache = match (cached, &self.options.keytab, previous) {
            (Some(Ok(ticket)), ..) if is_newer(&ticket) => return Ok(ticket),
            (_, Some(keytab), _) => self.log_in_with_keytab(krb5, keytab, now_ms)?,
            (_, None, Some(previous)) => krb5.renew(&previous.cache).map_err(|mut error| {
                error.text = format!("cannot renew the cache's ticket ({})", error.text);
                error
            })?,
            (cached, None, None) => return cached.expect("a login has a keytab or a cache"),
        };
        self.granting_ticket(cache, now_ms)
    }

    fn log_in_with_keytab(
        &self,
        krb5: &Krb5,
        keytab: &Location,
        now_ms: i64,
    ) -> Result<MemoryCache, KerberosError> {
        let principal = self.options.principal.as_ref();
        let principal = principal.expect("a keytab has a principal");
        let keys = Keys::read(krb5, principal, keytab.name())?.fingerprint();
        locked(&REJECTED_KEYS).check(&keys, now_ms)?;
        let cache = krb5.log_in(principal, keytab.name());
        cache.map_err(|error| locked(&REJECTED_KEYS).record(keys, error, now_ms))
    }

    fn read_cache(
        &self,
        krb5: &Krb5,
        location: &Location,
        now_ms: i64,
    ) -> Result<GrantingTicket, KerberosError> {
        let read = krb5.copy(location.name()).and_then(|cache| {
            let owner = krb5.principal_of(&cache)?;
            if self.options.principal.iter().any(|it| *it != owner) {
                return Err(KerberosError::other(format!("it belongs to {owner}")));
            }
            self.granting_ticket(cache, now_ms)
        });
        read.map_err(|KerberosError { text, .. }| {
            KerberosError::other(format!(
                "the ticket cache is unusable: {text}; run kinit, or configure a keytab"
            ))
        })
    }

    fn granting_ticket(
        &self,
        cache: MemoryCache,
        now_ms: i64,
    ) -> Result<GrantingTicket, KerberosError> {
        let seconds = Credential::of_cache(self.library, &cache.name)?.lifetime_seconds;
        if seconds == 0 {
            return Err(KerberosError::other("the ticket has expired"));
        }
        let lifetime_ms = i64::from(seconds) * 1000;
        Ok(GrantingTicket {
            cache,
            replace_at_ms: now_ms + lifetime_ms / 2,
            expires_at_ms: now_ms + lifetime_ms,
        })
    }

    /// Tries each name under which Java or librdkafka would find the broker, and returns the one
    /// that has got a ticket. The error is that of the first, unless a KDC is unavailable.
    fn find_service(
        &self,
        krb5: &Krb5,
        cache: &MemoryCache,
        host: &str,
    ) -> Result<String, KerberosError> {
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        let mut first_error = None;
        for naming in [Naming::AsGiven, Naming::Canonical, Naming::InDefaultRealm] {
            match krb5.request_service_ticket(cache, &self.options.service, &host, naming) {
                Err(error) if !error.is_retriable() => _ = first_error.get_or_insert(error),
                result => return result,
            }
        }
        Err(first_error.expect("each name has failed"))
    }

    fn service_ticket(
        &self,
        krb5: &Krb5,
        granting: &MemoryCache,
        host: &str,
        now_ms: i64,
    ) -> Result<ServiceTicket, KerberosError> {
        let cache = krb5.copy(Some(&granting.name))?;
        let service = self.find_service(krb5, &cache, host)?;
        let tickets = Credential::of_cache(self.library, &cache.name)?;
        let first = Context::new(self.library).initiate(Some(&tickets), &service, &[])?;
        let lifetime_ms = i64::from(first.lifetime_seconds) * 1000;
        Ok(ServiceTicket {
            cache,
            service,
            renew_at_ms: AtomicI64::new(now_ms + (lifetime_ms / 5 * 4).max(BACKOFF_MIN_MS)),
            expires_at_ms: now_ms + lifetime_ms,
            was_accepted: AtomicBool::new(false),
            is_rejected: AtomicBool::new(false),
        })
    }
}
