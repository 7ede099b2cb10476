//! Routes the requests of the metrics listener. It serves from before the broker has started, so
//! that a node which waits for its quorum or recovers its logs is not taken for dead.

use std::cell::OnceCell;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;

use ringlog_io::http::{self, Request, Response, Status};
use ringlog_io::{Listener, Notify, Reactor, Semaphore, Watchdog};

use super::Monitor;
use super::activity::Measurements;

const TEXT: &str = "text/plain; charset=utf-8";

pub(in crate::server) struct Pages {
    monitor: OnceCell<Rc<Monitor>>,
    has_started: Notify,
    measurements: Measurements,
    /// Requests that wait for the startup leave half of the connections to the probes.
    early_requests: Semaphore,
    watchdog: Option<Watchdog>,
}

/// Responds while a shard is blocked. The process stays alive, because a restart would not help.
fn blocked_page(request: &Request) -> Response {
    match request.path.as_str() {
        "/healthz" => Response::ok(TEXT, "ok\n"),
        _ => Response::refused(
            Status::Unavailable,
            "a shard is blocked; check for a frozen file system or a hung disk",
        ),
    }
}

fn check_ready(monitor: &Monitor) -> Result<(), &'static str> {
    let config = &monitor.config;
    let shard = &monitor.shard;
    // This also stops a rolling restart that removes the authorizer. A controller still votes.
    if config.lacks_authorizer() && shard.image().acls().count() > 0 && config.cluster().is_broker {
        return Err("the metadata has ACLs, but authorizer.class.name is not set");
    }
    shard.check_ready()
}

impl Pages {
    pub(in crate::server) fn new(watchdog: Option<Watchdog>) -> Pages {
        Pages {
            monitor: OnceCell::new(),
            has_started: Notify::new(),
            measurements: Measurements::default(),
            early_requests: Semaphore::new(http::CONNECTIONS_MAX / 2),
            watchdog,
        }
    }

    pub(in crate::server) fn started(&self, monitor: Rc<Monitor>) {
        self.monitor.get_or_init(|| monitor);
        self.has_started.notify_all();
    }

    /// Serves until dropped.
    pub(in crate::server) async fn serve(self: Rc<Self>, reactor: Reactor, listener: Listener) {
        if let Some(watchdog) = &self.watchdog {
            watchdog.serve_health(&listener, |head| http::respond_at_once(head, blocked_page));
        }
        let handler = Rc::new(move |request: Request, query: String, peer| {
            let pages = Rc::clone(&self);
            let response = async move { pages.respond(&request, &query, peer).await };
            Box::pin(response) as Pin<Box<dyn Future<Output = Response>>>
        });
        http::serve_by_peer(reactor, listener, handler).await;
    }

    /// Waits until the broker has started.
    async fn monitor(&self) -> &Monitor {
        loop {
            match self.monitor.get() {
                Some(monitor) => return monitor,
                None => self.has_started.notified().await,
            }
        }
    }

    async fn respond(&self, request: &Request, query: &str, peer: Option<SocketAddr>) -> Response {
        if self
            .watchdog
            .as_ref()
            .is_some_and(Watchdog::has_blocked_shard)
        {
            return blocked_page(request);
        }
        let permit = self.early_requests.try_acquire(1);
        match request.path.as_str() {
            "/healthz" => Response::ok(TEXT, "ok\n"),
            _ if permit.is_none() && self.monitor.get().is_none() => {
                Response::refused(Status::Unavailable, "the node is starting")
            }
            "/readyz" => {
                let monitor = self.monitor.get().ok_or("the node is starting");
                match monitor.and_then(|it| check_ready(it)) {
                    Ok(()) => Response::ok(TEXT, "ready\n"),
                    Err(reason) => Response::refused(Status::Unavailable, reason),
                }
            }
            "/activity" => {
                let monitor = self.monitor.get().map(Rc::as_ref);
                self.measurements.respond(monitor, peer).await
            }
            "/creators" => self.monitor().await.creators_page(peer),
            "/metrics" | "/status" => self.monitor().await.page(request, query).await,
            "/share-groups" => self.monitor().await.share_groups_page(query).await,
            path @ ("/slow-requests" | "/profile/start" | "/profile/stop" | "/profile/stacks") => {
                self.monitor().await.profiling_page(path, query, peer).await
            }
            _ => Response::refused(
                Status::NotFound,
                "not found; the available paths are /metrics, /status, /activity, /creators, \
                 /share-groups, /slow-requests, /profile/start, /healthz and /readyz",
            ),
        }
    }
}
