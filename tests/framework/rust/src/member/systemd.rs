//! The socket on which systemd receives the notifications of a service.

use tempfile::TempDir;
use tokio::net::UnixDatagram;

use super::process::START_LIMIT;

#[derive(Debug)]
pub struct Systemd {
    socket: UnixDatagram,
    path: String,
    _dir: TempDir,
}

impl Systemd {
    pub fn listen() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notify").to_str().unwrap().to_owned();
        Self { socket: UnixDatagram::bind(&path).unwrap(), path, _dir: dir }
    }

    pub fn variable(&self) -> [(&str, &str); 1] {
        [("NOTIFY_SOCKET", &self.path)]
    }

    /// All messages up to the one with this text.
    pub async fn until(&self, expected: &str) -> String {
        let mut all = String::new();
        let mut message = [0; 4096];
        while !all.contains(expected) {
            let received = tokio::time::timeout(START_LIMIT, self.socket.recv(&mut message)).await;
            let len = received.unwrap_or_else(|_| panic!("no {expected} in {all}")).unwrap();
            all += str::from_utf8(&message[..len]).unwrap();
        }
        all
    }
}
