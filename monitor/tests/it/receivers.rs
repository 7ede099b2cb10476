//! A webhook and a mail server on loopback, which record what they receive.

use std::sync::{Arc, Mutex};

use axum::Router;
use axum::http::{HeaderMap, StatusCode, Uri};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::harness::eventually;

#[derive(Clone)]
pub(crate) struct Received {
    /// The path and the query of a request, or the commands of a mail session.
    pub(crate) target: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: String,
}

impl Received {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap()
    }
}

#[derive(Clone, Default)]
pub(crate) struct Inbox(Arc<Mutex<Vec<Received>>>);

impl Inbox {
    /// Waits for the oldest message whose target starts with `prefix`, and removes it.
    pub(crate) async fn take(&self, prefix: &str) -> Received {
        eventually(prefix, async || {
            let mut messages = self.0.lock().unwrap();
            let index = messages.iter().position(|it| it.target.starts_with(prefix));
            Some(messages.remove(index?))
        })
        .await
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().unwrap().is_empty()
    }

    /// Returns the URL. `/flaky` fails once, `/refusing` reports an error as DingTalk does,
    /// `/unsigned` as Feishu does, and `/moved` redirects.
    pub(crate) async fn serve_http(&self) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let (inbox, has_failed) = (self.clone(), Arc::new(Mutex::new(false)));
        let handler = move |uri: Uri, headers: HeaderMap, body: String| async move {
            let (status, response) = match uri.path() {
                "/flaky" if !std::mem::replace(&mut *has_failed.lock().unwrap(), true) => {
                    (StatusCode::SERVICE_UNAVAILABLE, "")
                }
                "/moved" => (StatusCode::TEMPORARY_REDIRECT, ""),
                "/refusing" => (StatusCode::OK, r#"{"errcode":310000,"errmsg":"bad sign"}"#),
                "/unsigned" => (StatusCode::OK, r#"{"code":19021,"msg":"sign match fail"}"#),
                _ => {
                    let target = uri.to_string();
                    inbox.0.lock().unwrap().push(Received {
                        target,
                        headers,
                        body,
                    });
                    (StatusCode::OK, r#"{"errcode":0,"errmsg":"ok","code":0}"#)
                }
            };
            (status, [("location", "/elsewhere")], response)
        };
        tokio::spawn(axum::serve(listener, Router::new().fallback(handler)).into_future());
        url
    }

    /// Returns the server's port. It rejects an address in EHLO and the recipient `gone`, and
    /// defers the recipient `busy` in the first session.
    pub(crate) async fn serve_smtp(&self) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (port, inbox) = (listener.local_addr().unwrap().port(), self.clone());
        tokio::spawn(async move {
            let mut is_first = true;
            while let Ok((stream, _)) = listener.accept().await {
                let _ = inbox
                    .smtp_session(stream, std::mem::take(&mut is_first))
                    .await;
            }
        });
        port.to_string()
    }

    async fn smtp_session(&self, mut stream: TcpStream, is_first: bool) -> std::io::Result<()> {
        let (reader, mut writer) = stream.split();
        let (mut lines, mut target) = (BufReader::new(reader).lines(), String::new());
        writer.write_all(b"220 test\r\n").await?;
        while let Some(command) = lines.next_line().await? {
            target += &format!("{command}\n");
            let response = match &command[..4] {
                "EHLO" if command.contains('[') => "550 invalid greeting\r\n",
                "RCPT" if command.contains("<gone@") => "550 no such user\r\n",
                "RCPT" if command.contains("<busy@") && is_first => "450 try later\r\n",
                "EHLO" => "250-test\r\n250 AUTH PLAIN\r\n",
                "AUTH" => "235 ok\r\n",
                "DATA" => {
                    writer.write_all(b"354 go on\r\n").await?;
                    let mut body = String::new();
                    while let Some(line) = lines.next_line().await?.filter(|it| it != ".") {
                        body += &format!("{line}\n");
                    }
                    let (target, headers) = (target.clone(), HeaderMap::new());
                    self.0.lock().unwrap().push(Received {
                        target,
                        headers,
                        body,
                    });
                    "250 ok\r\n"
                }
                _ => "250 ok\r\n",
            };
            writer.write_all(response.as_bytes()).await?;
        }
        Ok(())
    }
}
