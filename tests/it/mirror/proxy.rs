//! A proxy that edits a source's responses.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use bytes::Bytes;
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request};

use super::fixture::Pair;
use crate::cluster_harness::random_loopback_host;

/// Takes an API key, its version and a response without its size.
type Edit = Arc<dyn Fn(i16, i16, Vec<u8>) -> Vec<u8> + Send + Sync>;

pub(super) struct Proxy {
    pub(super) address: SocketAddr,
    edit: Arc<Mutex<Option<Edit>>>,
    is_stopped: Arc<AtomicBool>,
}

impl Proxy {
    pub(super) fn to(source: SocketAddr) -> Proxy {
        let listener = TcpListener::bind(format!("{}:0", random_loopback_host())).unwrap();
        let proxy = Proxy {
            address: listener.local_addr().unwrap(),
            edit: Arc::default(),
            is_stopped: Arc::default(),
        };
        let (edit, is_stopped) = (proxy.edit.clone(), proxy.is_stopped.clone());
        thread::spawn(move || {
            for client in listener
                .incoming()
                .take_while(|_| !is_stopped.load(Ordering::SeqCst))
            {
                let edit = edit.clone();
                thread::spawn(move || relay(client?, TcpStream::connect(source)?, &edit));
            }
        });
        proxy
    }

    /// Restarts the source so that it advertises a new proxy.
    pub(super) fn before(pair: &mut Pair) -> Proxy {
        let proxy = Proxy::to(pair.source_address);
        pair.source.stop();
        pair.start_source(&[&format!(
            "advertised.listeners=PLAINTEXT://{}",
            proxy.address
        )]);
        proxy
    }

    /// Makes the source advertise no later version of an API.
    pub(super) fn limit(&self, api: ApiKey, version_max: i16) {
        self.edit::<ApiVersionsRequest>(move |response| {
            let row = response
                .api_keys
                .iter_mut()
                .find(|it| it.api_key == api as i16);
            row.unwrap().max_version = version_max;
        });
    }

    /// Applies `change` to the responses to `R`, instead of any earlier change.
    pub(super) fn edit<R: Request>(
        &self,
        change: impl Fn(&mut R::Response) + Send + Sync + 'static,
    ) {
        *self.edit.lock().unwrap() = Some(Arc::new(move |key, version, frame| {
            if key != R::KEY || version > R::VERSIONS.max {
                return frame;
            }
            let mut body = Bytes::from(frame.clone());
            ResponseHeader::decode(&mut body, R::Response::header_version(version)).unwrap();
            let mut edited = frame[..frame.len() - body.len()].to_vec();
            let mut response = R::Response::decode(&mut body, version).unwrap();
            change(&mut response);
            response.encode(&mut edited, version).unwrap();
            edited
        }));
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        drop(TcpStream::connect(self.address));
    }
}

fn relay(
    mut client: TcpStream,
    mut source: TcpStream,
    edit: &Mutex<Option<Edit>>,
) -> io::Result<()> {
    loop {
        let request = read_frame(&mut client)?;
        write_frame(&mut source, &request)?;
        let [key, version] = [0, 2].map(|at| i16::from_be_bytes([request[at], request[at + 1]]));
        let mut response = read_frame(&mut source)?;
        let edit = edit.lock().unwrap().clone();
        if let Some(edit) = edit {
            response = edit(key, version, response);
        }
        write_frame(&mut client, &response)?;
    }
}

fn read_frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut size = [0; 4];
    stream.read_exact(&mut size)?;
    let mut frame = vec![0; u32::from_be_bytes(size) as usize];
    stream.read_exact(&mut frame).map(|()| frame)
}

fn write_frame(stream: &mut TcpStream, frame: &[u8]) -> io::Result<()> {
    stream.write_all(&[&(frame.len() as u32).to_be_bytes(), frame].concat())
}
