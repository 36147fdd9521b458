//! A Kubernetes API server that serves the watch of one StatefulSet and one ConfigMap, without TLS.

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

pub(super) const TOKEN: &str = "a token";
pub(super) const CONFIG_MAP: &str = "store-cluster";
const WATCH: &str =
    "GET /apis/apps/v1/namespaces/ns/statefulsets?fieldSelector=metadata.name%3Dstore&watch=true";

pub(super) struct FakeApi {
    pub url: String,
    /// `None`: the server is away, and closes every connection.
    pub replicas: watch::Sender<Option<u32>>,
    /// Of the template.
    pub revision: watch::Sender<&'static str>,
    /// The ConfigMap.
    pub record: watch::Sender<Value>,
    _server: JoinSet<()>,
}

impl FakeApi {
    pub(super) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let (replicas, current) = watch::channel(Some(0));
        let (revision, revisions) = watch::channel("first");
        let record = watch::Sender::new(json!({}));
        let served = record.clone();
        let mut server = JoinSet::new();
        server.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, current.clone(), revisions.clone(), served.clone()));
            }
        });
        Self { url, replicas, revision, record, _server: server }
    }
}

async fn serve(
    mut stream: TcpStream,
    mut replicas: watch::Receiver<Option<u32>>,
    mut revision: watch::Receiver<&'static str>,
    record: watch::Sender<Value>,
) -> Option<()> {
    let mut head = String::new();
    let mut reader = BufReader::new(&mut stream);
    while reader.read_line(&mut head).await.ok()? > 2 {}
    let has_token = head.contains(&format!("Bearer {TOKEN}\r\n"));
    if has_token && head.contains(&format!(" /api/v1/namespaces/ns/configmaps/{CONFIG_MAP} ")) {
        if head.starts_with("PATCH ") && head.contains("application/merge-patch+json") {
            let length = head.lines().find_map(|it| it.strip_prefix("content-length: "))?;
            let mut patch = vec![0; length.parse().ok()?];
            reader.read_exact(&mut patch).await.ok()?;
            record.send_replace(serde_json::from_slice(&patch).ok()?);
        }
        let response = format!("HTTP/1.1 200 OK\r\n\r\n{}", *record.borrow());
        return stream.write_all(response.as_bytes()).await.ok();
    }
    if !head.starts_with(WATCH) || !has_token {
        return stream.write_all(b"HTTP/1.1 403 Forbidden\r\n\r\n").await.ok();
    }
    let mut before = "HTTP/1.1 200 OK\r\n\r\n";
    loop {
        let count = (*replicas.borrow_and_update())?;
        let status =
            json!({"observedGeneration": 1, "updateRevision": *revision.borrow_and_update()});
        let object = json!({"spec": {"replicas": count}, "status": status});
        let event = json!({"type": "MODIFIED", "object": object});
        stream.write_all(format!("{before}{event}\n").as_bytes()).await.ok()?;
        tokio::select! {
            changed = replicas.changed() => changed.ok()?,
            changed = revision.changed() => changed.ok()?,
        }
        before = "";
    }
}
