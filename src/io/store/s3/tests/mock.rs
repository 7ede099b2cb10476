//! A small S3 server on loopback, with one bucket, tiny pages and scripted responses.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

pub(super) const NAMESPACE: &str = r#"xmlns="http://s3.amazonaws.com/doc/2006-03-01/""#;
const PAGE_SIZE: usize = 3;

pub(super) struct Mock {
    pub(super) address: SocketAddr,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) objects: BTreeMap<String, Vec<u8>>,
    pub(super) requests: Vec<Request>,
    pub(super) connection_count: usize,
    /// Each entry handles one request instead of the bucket.
    pub(super) script: VecDeque<Scripted>,
    is_closed: bool,
}

pub(super) enum Scripted {
    /// Reads the request, sends these bytes and closes the connection.
    Reply(Vec<u8>),
    /// The same without reading the request's body.
    EarlyReply(Vec<u8>),
    /// Never responds.
    Hang,
    Echo(Box<Responder>),
}

/// Computes a response from the request's target.
type Responder = dyn FnOnce(&str) -> Vec<u8> + Send;

#[derive(Clone, Debug, Default)]
pub(super) struct Request {
    pub(super) method: String,
    target: String,
    path: String,
    pub(super) query: BTreeMap<String, String>,
    pub(super) headers: BTreeMap<String, String>,
}

impl Mock {
    pub(super) fn start(tls: Option<Arc<ServerConfig>>) -> Mock {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mock = Mock {
            address: listener.local_addr().unwrap(),
            state: Arc::default(),
        };
        let state = Arc::clone(&mock.state);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                if state.lock().unwrap().is_closed {
                    return;
                }
                state.lock().unwrap().connection_count += 1;
                stream.set_nodelay(true).unwrap();
                let (state, tls) = (Arc::clone(&state), tls.clone());
                std::thread::spawn(move || match tls.map(ServerConnection::new) {
                    Some(tls) => serve(StreamOwned::new(tls.unwrap(), stream), &state),
                    None => serve(stream, &state),
                });
            }
        });
        mock
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(super) fn reply(&self, count: usize, response: &[u8]) {
        let replies = (0..count).map(|_| Scripted::Reply(response.to_vec()));
        self.state().script.extend(replies);
    }

    /// Returns the number of requests since the last call.
    pub(super) fn take_request_count(&self) -> usize {
        std::mem::take(&mut self.state().requests).len()
    }
}

impl Drop for Mock {
    fn drop(&mut self) {
        if let Ok(mut state) = self.state.lock() {
            state.is_closed = true;
        }
        let _ = TcpStream::connect(self.address);
    }
}

/// `headers` is empty or ends with a line break.
pub(super) fn response(status: u16, headers: &str, body: impl AsRef<[u8]>) -> Vec<u8> {
    let (body, size) = (body.as_ref(), body.as_ref().len());
    let head = format!("HTTP/1.1 {status} Mock\r\n{headers}content-length: {size}\r\n\r\n");
    [head.as_bytes(), body].concat()
}

pub(super) fn error(status: u16, code: &str, message: &str) -> Vec<u8> {
    let fields = format!("<Code>{code}</Code><Message>{message}</Message>");
    let body = format!("<?xml version=\"1.0\"?>\n<Error>{fields}</Error>");
    response(status, "", body)
}

/// Names that end in `/` become common prefixes if `has_delimiter` is set.
pub(super) fn listing(names: &[&str], has_delimiter: bool, token: Option<&str>) -> Vec<u8> {
    let mut body = format!(
        "<EncodingType>url</EncodingType><IsTruncated>{}",
        token.is_some()
    );
    body += "</IsTruncated>";
    for name in names {
        let encoded = encode(name);
        body += &if has_delimiter && name.ends_with('/') {
            format!("<CommonPrefixes><Prefix>{encoded}</Prefix></CommonPrefixes>")
        } else {
            format!("<Contents><Key>{encoded}</Key></Contents>")
        };
    }
    if let Some(token) = token {
        body += &format!("<NextContinuationToken>{token}</NextContinuationToken>");
    }
    let body = format!("<ListBucketResult {NAMESPACE}>{body}</ListBucketResult>");
    response(200, "", body)
}

fn serve(stream: impl Read + Write, state: &Mutex<State>) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    while let Some(request) = read_head(&mut stream)? {
        state.lock().unwrap().requests.push(request.clone());
        let scripted = state.lock().unwrap().script.pop_front();
        let mut body = Vec::new();
        if !matches!(scripted, Some(Scripted::EarlyReply(_))) {
            if request.headers.contains_key("expect") {
                (stream.get_mut()).write_all(b"HTTP/1.1 100 Continue\r\n\r\n")?;
            }
            let size = request.headers.get("content-length");
            body.resize(size.map_or(0, |size| size.parse().unwrap()), 0);
            stream.read_exact(&mut body)?;
        }
        let last = match scripted {
            Some(Scripted::Reply(bytes) | Scripted::EarlyReply(bytes)) => bytes,
            Some(Scripted::Echo(compute)) => compute(&request.target),
            Some(Scripted::Hang) => return stream.read_to_end(&mut body).map(drop),
            None => {
                let response = state.lock().unwrap().handle(&request, body);
                stream.get_mut().write_all(&response)?;
                continue;
            }
        };
        // The header keeps the client from sending its next request on this connection.
        let last = String::from_utf8(last).unwrap();
        let last = last.replacen("\r\n", "\r\nconnection: close\r\n", 1);
        return stream.get_mut().write_all(last.as_bytes());
    }
    Ok(())
}

fn read_head(stream: &mut impl BufRead) -> io::Result<Option<Request>> {
    let mut lines = stream.lines();
    let Some(line) = lines.next().transpose()? else {
        return Ok(None);
    };
    let words: Vec<_> = line.split(' ').collect();
    let (path, query) = words[1].split_once('?').unwrap();
    let pairs = query.split('&').map(|pair| pair.split_once('=').unwrap());
    let mut request = Request {
        method: words[0].to_owned(),
        target: words[1].to_owned(),
        path: decode(path),
        query: pairs.map(|it| (decode(it.0), decode(it.1))).collect(),
        headers: BTreeMap::new(),
    };
    for line in lines {
        let line = line?;
        let Some((name, value)) = line.split_once(": ") else {
            break;
        };
        (request.headers).insert(name.to_lowercase(), value.to_owned());
    }
    Ok(Some(request))
}

impl State {
    fn handle(&mut self, request: &Request, body: Vec<u8>) -> Vec<u8> {
        let is_signed = |name: &String| request.query["X-Amz-SignedHeaders"].contains(name);
        if !(request.headers.keys()).all(|name| !name.starts_with("x-amz-") || is_signed(name)) {
            return error(403, "AccessDenied", "A header is not signed");
        }
        let Some(key) = request.path.strip_prefix("/bucket/") else {
            return error(404, "NoSuchBucket", "The bucket does not exist");
        };
        match (request.method.as_str(), key) {
            ("GET", "") => self.list(&request.query),
            ("GET", _) => self.get(key, request.headers.get("range")),
            ("POST", "") if request.headers.contains_key("content-md5") => {
                for rest in String::from_utf8(body).unwrap().split("<Key>").skip(1) {
                    let key = rest.split_once("</Key>").unwrap().0;
                    let key = key.replace("&lt;", "<").replace("&gt;", ">");
                    self.objects.remove(&key.replace("&amp;", "&"));
                }
                response(200, "", format!("<DeleteResult {NAMESPACE}/>"))
            }
            // As Google Cloud Storage responds. Amazon S3 returns 204 in both cases.
            ("DELETE", _) => match self.objects.remove(key) {
                Some(_) => response(204, "", ""),
                None => error(404, "NoSuchKey", "The key does not exist"),
            },
            ("PUT", _) => {
                let checksum = BASE64_STANDARD.encode(crc32c::crc32c(&body).to_be_bytes());
                if request.headers.get("x-amz-checksum-crc32c") != Some(&checksum) {
                    return error(400, "BadDigest", "The checksum differs");
                }
                self.objects.insert(key.to_owned(), body);
                response(200, "", "")
            }
            _ => error(400, "InvalidRequest", "Not supported"),
        }
    }

    fn get(&self, key: &str, range: Option<&String>) -> Vec<u8> {
        let Some(object) = self.objects.get(key) else {
            return error(404, "NoSuchKey", "The key does not exist");
        };
        let Some((first, last)) = range.and_then(|it| it["bytes=".len()..].split_once('-')) else {
            return response(200, "", object);
        };
        let [first, last] = [first, last].map(|it| it.parse::<usize>().unwrap());
        if first >= object.len() {
            return error(416, "InvalidRange", "The range is not satisfiable");
        }
        let last = last.min(object.len() - 1);
        let header = format!("content-range: bytes {first}-{last}/{}\r\n", object.len());
        response(206, &header, &object[first..=last])
    }

    fn list(&self, query: &BTreeMap<String, String>) -> Vec<u8> {
        let (prefix, has_delimiter) = (&query["prefix"], query.contains_key("delimiter"));
        let token = query.get("continuation-token");
        let token = token.map(|it| String::from_utf8(BASE64_STANDARD.decode(it).unwrap()).unwrap());
        let after = token.as_ref().or(query.get("start-after"));
        let names = self.objects.keys().filter_map(|key| {
            let end = key.strip_prefix(prefix)?.find('/');
            let end = end.filter(|_| has_delimiter);
            Some(end.map_or(&key[..], |end| &key[..=prefix.len() + end]))
        });
        let names = names.filter(|&name| Some(name) > after.map(String::as_str));
        let names = Vec::from_iter(BTreeSet::from_iter(names));
        let token = (names.len() > PAGE_SIZE).then(|| BASE64_STANDARD.encode(names[PAGE_SIZE - 1]));
        let page = &names[..names.len().min(PAGE_SIZE)];
        listing(page, has_delimiter, token.as_deref())
    }
}

/// Encodes like S3's listings, where a space becomes `+`.
fn encode(text: &str) -> String {
    let encoded = text.bytes().map(|byte| match byte {
        b' ' => "+".to_owned(),
        b'/' | b'0'..=b'9' | b'a'..=b'z' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    });
    encoded.collect()
}

fn decode(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = Vec::from(parts.next().unwrap());
    for part in parts {
        bytes.push(u8::from_str_radix(&part[..2], 16).unwrap());
        bytes.extend(part[2..].bytes());
    }
    String::from_utf8(bytes).unwrap()
}
