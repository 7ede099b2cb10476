//! A mock identity provider on the loopback interface. The integration tests include it too.

#![allow(
    clippy::disallowed_methods,
    reason = "it is a server outside the broker"
)]
#![allow(dead_code, reason = "each of the two test programs uses a part")]

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{self, EcdsaKeyPair, Ed25519KeyPair, KeyPair};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

pub(crate) fn encode(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

/// Returns the claims of a valid token of `alice` that expires at `exp`, in seconds.
pub(crate) fn claims(exp: i64) -> Value {
    json!({"iss": "issuer", "aud": "kafka", "sub": "alice", "exp": exp})
}

/// Returns the part of a token that its signature covers.
pub(crate) fn unsigned(header: &Value, claims: &Value) -> String {
    format!(
        "{}.{}",
        encode(header.to_string()),
        encode(claims.to_string())
    )
}

pub(crate) fn key_set(keys: &[&SigningKey]) -> String {
    let keys: Vec<&Value> = keys.iter().map(|key| &key.jwk).collect();
    json!({ "keys": keys }).to_string()
}

enum Pair {
    Ecdsa(EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
}

pub(crate) struct SigningKey {
    pair: Pair,
    pub(crate) header: Value,
    pub(crate) jwk: Value,
}

impl SigningKey {
    /// Generates a key for `ES256`, `ES384`, `ES512` or `EdDSA`.
    pub(crate) fn new(algorithm: &str, id: &str) -> SigningKey {
        let ecdsa = |scheme, curve: &str| {
            let pair = EcdsaKeyPair::generate(scheme).unwrap();
            let point = &pair.public_key().as_ref()[1..];
            let (x, y) = point.split_at(point.len() / 2);
            let jwk = json!({"kty": "EC", "crv": curve, "x": encode(x), "y": encode(y)});
            (Pair::Ecdsa(pair), jwk)
        };
        let (pair, mut jwk) = match algorithm {
            "ES256" => ecdsa(&signature::ECDSA_P256_SHA256_FIXED_SIGNING, "P-256"),
            "ES384" => ecdsa(&signature::ECDSA_P384_SHA384_FIXED_SIGNING, "P-384"),
            "ES512" => ecdsa(&signature::ECDSA_P521_SHA512_FIXED_SIGNING, "P-521"),
            _ => {
                let pair = Ed25519KeyPair::generate().unwrap();
                let jwk = json!({"kty": "OKP", "crv": "Ed25519", "x": encode(pair.public_key())});
                (Pair::Ed25519(pair), jwk)
            }
        };
        jwk["kid"] = id.into();
        let header = json!({"alg": algorithm, "kid": id});
        SigningKey { pair, header, jwk }
    }

    pub(crate) fn sign(&self, claims: &Value) -> String {
        let signed = unsigned(&self.header, claims);
        let signature = match &self.pair {
            Pair::Ecdsa(pair) => pair.sign(&SystemRandom::new(), signed.as_bytes()).unwrap(),
            Pair::Ed25519(pair) => pair.sign(signed.as_bytes()),
        };
        format!("{signed}.{}", encode(signature))
    }
}

#[derive(Default)]
struct State {
    response: (u16, String),
    requests: Vec<String>,
    is_stopped: bool,
}

/// An HTTP server that gives the same response to every request. It stops when dropped.
pub(crate) struct Endpoint {
    pub(crate) url: String,
    address: SocketAddr,
    state: Arc<Mutex<State>>,
    thread: Option<JoinHandle<()>>,
}

impl Endpoint {
    pub(crate) fn start(body: &str) -> Endpoint {
        Endpoint::start_with_tls(body, None)
    }

    pub(crate) fn start_with_tls(body: &str, tls: Option<Arc<rustls::ServerConfig>>) -> Endpoint {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let scheme = tls.as_ref().map_or("http", |_| "https");
        let state = Arc::new(Mutex::new(State::default()));
        let serving = Arc::clone(&state);
        let thread = std::thread::spawn(move || {
            for socket in listener.incoming().map(Result::unwrap) {
                if serving.lock().unwrap().is_stopped {
                    return;
                }
                socket
                    .set_read_timeout(Some(Duration::from_secs(30)))
                    .unwrap();
                // A client may hang up early, for example after a bad certificate.
                let _ = match tls.clone().map(rustls::ServerConnection::new) {
                    Some(tls) => serve(rustls::StreamOwned::new(tls.unwrap(), socket), &serving),
                    None => serve(socket, &serving),
                };
            }
        });
        let endpoint = Endpoint {
            url: format!("{scheme}://{address}/path"),
            address,
            state,
            thread: Some(thread),
        };
        endpoint.respond(200, body);
        endpoint
    }

    pub(crate) fn respond(&self, status: u16, body: &str) {
        self.state.lock().unwrap().response = (status, body.to_owned());
    }

    /// Returns the head and the body of every request so far.
    pub(crate) fn requests(&self) -> Vec<String> {
        self.state.lock().unwrap().requests.clone()
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        self.state.lock().unwrap().is_stopped = true;
        drop(TcpStream::connect(self.address));
        self.thread.take().unwrap().join().unwrap();
    }
}

fn serve(stream: impl Read + Write, state: &Mutex<State>) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut request = String::new();
    while stream.read_line(&mut request)? > 2 {}
    let head = request.to_ascii_lowercase();
    let size = head
        .lines()
        .find_map(|it| it.strip_prefix("content-length: "));
    let size = size.map_or(0, |size| size.parse().unwrap());
    stream.by_ref().take(size).read_to_string(&mut request)?;
    let (status, body) = {
        let mut state = state.lock().unwrap();
        state.requests.push(request);
        state.response.clone()
    };
    let response = format!(
        "HTTP/1.1 {status} Status\r\nLocation: /other\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.get_mut().write_all(response.as_bytes())?;
    stream.get_mut().flush()
}
