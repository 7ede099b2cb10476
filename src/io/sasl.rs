//! Runs the steps of a SASL exchange, and keeps those that block off the shard.

use std::time::Duration;

use ringlog_config::security::SecurityError;
use ringlog_config::security::sasl::{ClientExchange, LoginError, RenewalClaim, SaslClient};

use super::Reactor;

/// The longest sleep before a renewal. The monotonic clock stops while the machine is suspended.
const RENEWAL_SLEEP_MAX_MS: u64 = 60_000;

/// Starts an exchange with `host` and returns its first message. If Kerberos needs a ticket, it
/// waits for at most `kdc_time_max`; the request then goes on, for the benefit of the next attempt.
pub async fn log_in(
    reactor: &Reactor,
    client: &SaslClient,
    host: &str,
    kdc_time_max: Duration,
) -> Result<(ClientExchange, Vec<u8>), LoginError> {
    let now_ms = reactor.wall_clock();
    if !client.may_block() {
        return client.start(host, now_ms);
    }
    if client.needs_ticket(host, now_ms) {
        let fetched = reactor.timeout(kdc_time_max, fetch_ticket(reactor, client, host));
        fetched.await.unwrap_or_else(|| {
            Err(LoginError::retriable(format!(
                "cannot get a Kerberos ticket for {host}: no KDC responded within \
                 {kdc_time_max:?}; check the realm's `kdc` in krb5.conf"
            )))
        })?;
    }
    if let Some(claim) = client.claim_renewal(host) {
        let renewing = renew_ticket(reactor.clone(), claim, host.to_owned());
        reactor.spawn(renewing).detach();
    }
    let (client, host) = (client.clone(), host.to_owned());
    reactor.beside(move || client.start(&host, now_ms)).await
}

async fn fetch_ticket(
    reactor: &Reactor,
    client: &SaslClient,
    host: &str,
) -> Result<(), LoginError> {
    let (client, host, now_ms) = (client.clone(), host.to_owned(), reactor.wall_clock());
    let fetched = reactor.detached(move || client.fetch_ticket(&host, now_ms));
    fetched.await.unwrap_or_else(|error| {
        let message = format!("cannot start a thread to contact the KDC: {error}");
        Err(LoginError::retriable(message))
    })
}

/// Renews the Kerberos ticket for `host` whenever that is due, also while there is no connection,
/// because a ticket from a cache cannot be replaced once it has expired. Ends with the client, or
/// when there is no usable ticket, after which the next login gets one.
async fn renew_ticket(reactor: Reactor, claim: RenewalClaim, host: String) {
    while let Some(client) = SaslClient::of_claim(&claim) {
        let now_ms = reactor.wall_clock();
        let Some(due_ms) = client.ticket_renewal_time(&host, now_ms) else {
            return;
        };
        if let Ok(wait_ms @ 1..) = u64::try_from(due_ms - now_ms) {
            drop(client);
            let wait_time = Duration::from_millis(wait_ms.min(RENEWAL_SLEEP_MAX_MS));
            reactor.sleep(wait_time).await;
        } else if let Err(error) = fetch_ticket(&reactor, &client, &host).await {
            logging::warn!("{error}");
            return;
        }
    }
}

/// Handles the broker's response, as [`ClientExchange::step`] does, and returns the exchange.
pub async fn step_client(
    reactor: &Reactor,
    mut exchange: ClientExchange,
    response: bytes::Bytes,
) -> Result<(ClientExchange, Option<Vec<u8>>), SecurityError> {
    let may_block = exchange.may_block();
    let step = move || exchange.step(&response).map(|next| (exchange, next));
    if may_block {
        reactor.beside(step).await
    } else {
        step()
    }
}
