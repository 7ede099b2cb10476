//! Accepts connections and assembles the router.

use std::net::{Shutdown, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{ConnectInfo, State};
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Router, middleware};
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use ringlog_config::security::tls::ServerTls;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::{Error, assets, guard, tls};
use crate::app::App;
use crate::pages;

const CONNECTION_COUNT_MAX: usize = 512;
/// Also the time after which an idle connection is closed.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
const HEADER_SIZE_MAX: usize = 128 << 10;

/// The routes of one area of the site.
pub(crate) type Routes = Router<Arc<App>>;

fn router(app: Arc<App>) -> Router {
    let routes = pages::routes();
    Router::new()
        .nest("/api", routes.clone())
        .merge(routes)
        .fallback(async || Error::new(StatusCode::NOT_FOUND, "error.no_page"))
        .method_not_allowed_fallback(async || {
            Error::new(StatusCode::METHOD_NOT_ALLOWED, "error.method")
        })
        .layer(middleware::from_fn_with_state(app.clone(), guard::guard))
        .route("/static/{name}", get(assets::serve))
        .route("/healthz", get(async || "ok\n"))
        .route("/readyz", get(readiness))
        .layer(middleware::map_response_with_state(
            app.clone(),
            guard::add_security_headers,
        ))
        .with_state(app)
}

async fn readiness(State(app): State<Arc<App>>) -> (StatusCode, &'static str) {
    match app.store.outage() {
        None => (StatusCode::OK, "ok\n"),
        Some(_) => (
            StatusCode::SERVICE_UNAVAILABLE,
            "the database is unavailable\n",
        ),
    }
}

/// A listening socket whose address is free as soon as it is dropped.
pub(crate) struct Listener(pub(crate) TcpListener);

impl Drop for Listener {
    fn drop(&mut self) {
        // Closing is not enough: a child process has a copy of the descriptor until it calls exec.
        let _ = SockRef::from(&self.0).shutdown(Shutdown::Both);
    }
}

/// Serves until it is cancelled, which closes all connections.
pub(crate) async fn serve(app: Arc<App>, listener: Listener, tls: Option<ServerTls>) {
    let router = router(app);
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        if connections.len() >= CONNECTION_COUNT_MAX {
            connections.join_next().await;
        }
        let (stream, peer) = match listener.0.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!("cannot accept a connection: {error}");
                tokio::time::sleep(Duration::from_secs(1)).await;
                continue;
            }
        };
        let _ = stream.set_nodelay(true);
        let (router, tls) = (router.clone(), tls.clone());
        connections.spawn(async move {
            let serve = async {
                match tls {
                    Some(tls) => respond(router, tls::accept(&tls, stream).await?, peer).await,
                    None => respond(router, stream, peer).await,
                }
            };
            if let Err(error) = serve.await {
                tracing::debug!("connection from {peer}: {error}");
            }
        });
    }
}

/// Responds to the requests of one connection.
async fn respond<S>(router: Router, stream: S, peer: SocketAddr) -> anyhow::Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let router = TowerToHyperService::new(router);
    let service = service_fn(move |mut request: hyper::Request<_>| {
        request.extensions_mut().insert(ConnectInfo(peer));
        router.call(request)
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_buf_size(HEADER_SIZE_MAX)
        .serve_connection(TokioIo::new(stream), service);
    Ok(connection.await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_copy_of_the_descriptor_does_not_keep_the_address() {
        // No other test listens on this host.
        let listener = Listener(TcpListener::bind("127.0.0.48:0").await.unwrap());
        let address = listener.0.local_addr().unwrap();
        let _copy = SockRef::from(&listener.0).try_clone().unwrap();
        assert!(TcpListener::bind(address).await.is_err());
        drop(listener);
        TcpListener::bind(address).await.unwrap();
    }
}
