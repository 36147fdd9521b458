//! As much of S3 and Azure as backups use, in memory, with faults that a test turns on.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use metastore_backups::{SegmentName, now_ms, shown_time};
use parking_lot::Mutex;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Fault {
    #[default]
    None,
    /// Each response has this status. Its body repeats the request's headers, as S3 does.
    Status(&'static str),
    /// Each response has this status and this body.
    Responds(&'static str, &'static str),
    /// Azure accepts a batch, and each delete in it has this status. No other batch is supported.
    FailsInBatch(&'static str),
    /// An upload of a file gets no response while this lasts.
    Hangs,
    /// Each response comes 200 ms late.
    Slow,
    /// The connection closes in the middle of each upload of a file or a segment.
    CutsUploads,
    RefusesDeletes,
    /// As with a quota that is used up.
    RefusesWrites,
    RefusesProof,
    /// As with a policy for `some/prefix/*`.
    RefusesPrefix,
    /// An upload of a file waits while this lasts.
    Stalls,
    /// As S3 with a default retention of Object Lock.
    RequiresChecksums,
    /// As Google's Bucket Lock: no object is replaced or deleted.
    Immutable,
    /// A proxy refuses bodies of more bytes.
    LimitsBodies(usize),
    /// The next upload of a segment gets no response, and all other requests work.
    LosesOneSegment,
    /// An outage that begins with the first download of a segment.
    FailsFromLog,
    /// A listing of this directory has only its first entry, followed by this text.
    CutsListing(&'static str, &'static str),
    /// A listing of this directory is this document.
    ReplacesListing(&'static str, &'static str),
}

#[derive(Default)]
struct State {
    /// How far its clock is ahead.
    skew_ms: i64,
    /// The bytes of each object, and when it was written.
    objects: BTreeMap<String, (Vec<u8>, i64)>,
    fault: Fault,
    /// The requests that a fault has hit.
    hits: usize,
    puts: usize,
    /// The number of objects in all listings.
    listed: usize,
    /// The names of the objects that were downloaded.
    gets: Vec<String>,
    generated: Option<GeneratedLog>,
}

struct GeneratedLog {
    segments: u32,
    page_delay: Duration,
    name: Box<dyn Fn(u32) -> SegmentName + Send>,
}

impl GeneratedLog {
    /// `None` after the last page. A token is the number of the page's first segment.
    fn page(&self, cluster: &str, token: &str) -> Option<String> {
        let first = Some(token.parse().unwrap_or(0)).filter(|first| *first < self.segments)?;
        let end = self.segments.min(first + 1000);
        std::thread::sleep(self.page_delay);
        let time = shown_time(now_ms());
        let path = |number| format!("{cluster}{}", (self.name)(number).path());
        let listed: String = (first..end).map(|number| contents(&path(number), 1, &time)).collect();
        let token = format!("<NextContinuationToken>{end}</NextContinuationToken>");
        Some(format!("<ListBucketResult>{listed}{token}</ListBucketResult>"))
    }
}

fn contents(name: &str, size: usize, time: &str) -> String {
    let facts = format!("<Size>{size}</Size><LastModified>{time}</LastModified>");
    format!("<Contents><Key>{name}</Key>{facts}</Contents>")
}

/// The same as [`contents`], in a listing of Azure.
fn blob(name: &str, size: usize, unix_ms: i64) -> String {
    let time = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_millis(unix_ms.unsigned_abs()));
    let facts = format!("<Content-Length>{size}</Content-Length><Content-Type>a/b</Content-Type>");
    let facts = format!("{facts}<Last-Modified>{time}</Last-Modified>");
    format!("<Blob><Name>{name}</Name><Properties>{facts}</Properties></Blob>")
}

/// Azure's response to a batch, in which each delete has this status.
fn batch(request: &[u8], status: &str) -> Vec<u8> {
    let deletes = String::from_utf8_lossy(request).matches("DELETE /").count();
    let mut parts = String::new();
    for id in 0..deletes {
        write!(parts, "--batch\r\nContent-ID: {id}\r\n\r\nHTTP/1.1 {status}\r\n\r\n").unwrap();
    }
    format!("{parts}--batch--\r\n").into()
}

/// Its threads end with the test program.
#[derive(Clone)]
pub struct Mock {
    pub address: String,
    state: Arc<Mutex<State>>,
}

impl Mock {
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mock =
            Self { address: listener.local_addr().unwrap().to_string(), state: Arc::default() };
        let server = mock.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let server = server.clone();
                std::thread::spawn(move || server.serve(&stream));
            }
        });
        mock
    }

    pub fn set(&self, fault: Fault) {
        let mut state = self.state.lock();
        state.fault = fault;
        state.hits = 0;
    }

    pub fn set_skew(&self, seconds: i64) {
        self.state.lock().skew_ms = 1000 * seconds;
    }

    pub fn hits(&self) -> usize {
        self.state.lock().hits
    }

    pub fn puts(&self) -> usize {
        self.state.lock().puts
    }

    pub fn take_listed(&self) -> usize {
        std::mem::take(&mut self.state.lock().listed)
    }

    pub fn take_gets(&self) -> Vec<String> {
        std::mem::take(&mut self.state.lock().gets)
    }

    /// Adds an object, as another member would.
    pub fn put(&self, name: &str) {
        self.state.lock().objects.insert(name.to_owned(), (Vec::new(), now_ms()));
    }

    /// Damages an object. A second call repairs it.
    pub fn flip_a_bit(&self, name: &str) {
        *self.state.lock().objects.get_mut(name).unwrap().0.first_mut().unwrap() ^= 1;
    }

    /// A listing of the whole log begins with these segments from now on. They cannot be read.
    pub fn generate_log(
        &self,
        segments: u32,
        page_delay: Duration,
        name: impl Fn(u32) -> SegmentName + Send + 'static,
    ) {
        self.state.lock().generated =
            Some(GeneratedLog { segments, page_delay, name: Box::new(name) });
    }

    pub fn names(&self, part: &str) -> Vec<String> {
        self.state.lock().objects.keys().filter(|name| name.contains(part)).cloned().collect()
    }

    /// Writes the objects below `prefix` as files.
    pub fn copy(&self, prefix: &str, to: &Path) {
        for (name, (bytes, _)) in &self.state.lock().objects {
            let path = to.join(name.strip_prefix(prefix).unwrap());
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, bytes).unwrap();
        }
    }

    /// The fault, if it applies to this request.
    fn fault_of(&self, [method, target, head]: [&str; 3], body_bytes: usize) -> Fault {
        let is_upload = |folder| method == "PUT" && target.contains(folder);
        let exists = !self.names(target.trim_start_matches("/bucket/")).is_empty();
        let mut state = self.state.lock();
        match state.fault {
            Fault::LosesOneSegment if is_upload("/log/") => {
                state.fault = Fault::None;
                Fault::Hangs
            }
            Fault::FailsFromLog
                if target.contains("/log/")
                    && state.gets.iter().any(|it| it.contains("/files/")) =>
            {
                state.fault = Fault::Status("503 Service Unavailable");
                state.fault
            }
            Fault::LosesOneSegment | Fault::FailsFromLog => Fault::None,
            Fault::RequiresChecksums if method != "PUT" || head.contains("x-amz-checksum-") => {
                Fault::None
            }
            Fault::Immutable if method != "POST" && !(method == "PUT" && exists) => Fault::None,
            Fault::LimitsBodies(most) if body_bytes <= most => Fault::None,
            Fault::Hangs if !is_upload("/files/") => Fault::None,
            Fault::CutsUploads if !is_upload("/files/") && !is_upload("/log/") => Fault::None,
            Fault::RefusesDeletes | Fault::FailsInBatch(_) if method != "POST" => Fault::None,
            Fault::RefusesWrites if method != "PUT" => Fault::None,
            Fault::RefusesProof if !target.ends_with("proof.json") => Fault::None,
            Fault::RefusesPrefix if !target.ends_with("/some/prefix") => Fault::None,
            Fault::CutsListing(directory, _) | Fault::ReplacesListing(directory, _)
                if !target.contains("list-type=2")
                    || !target.contains(&format!("{directory}%2F")) =>
            {
                Fault::None
            }
            Fault::Stalls if !is_upload("/files/") => Fault::None,
            fault => fault,
        }
    }

    /// One request on each connection.
    fn serve(&self, mut stream: &TcpStream) -> io::Result<()> {
        let mut reader = BufReader::new(stream);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") && reader.read_line(&mut head)? > 0 {}
        let [method, target, ..] = head.split(' ').collect::<Vec<_>>()[..] else { return Ok(()) };
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        let fault = self.fault_of([method, target, &head], body.len());
        self.state.lock().hits += usize::from(fault != Fault::None);
        let arrives = if fault == Fault::CutsUploads { body.len() / 2 } else { body.len() };
        reader.read_exact(&mut body[..arrives])?;
        let refusal =
            || format!("<Error><Code>Refused</Code><Request>{head}</Request></Error>").into();
        let (status, body) = match fault {
            Fault::CutsUploads => return Ok(()),
            Fault::Hangs => return reader.read(&mut [0]).map(drop),
            Fault::Status(status) => (status, refusal()),
            Fault::Responds(status, body) => (status, body.into()),
            Fault::FailsInBatch(status) => ("202 Accepted", batch(&body, status)),
            Fault::ReplacesListing(_, document) => ("200 OK", document.into()),
            Fault::CutsListing(_, rest) => {
                let page =
                    String::from_utf8(self.state.lock().respond(method, target, body).1).unwrap();
                let first = page.split_inclusive("</Contents>").next().unwrap();
                let first = first.trim_end_matches("</ListBucketResult>");
                ("200 OK", format!("{first}{rest}</ListBucketResult>").into())
            }
            Fault::RequiresChecksums => ("400 Bad Request", refusal()),
            Fault::LimitsBodies(_) => ("413 Content Too Large", Vec::new()),
            Fault::Immutable
            | Fault::RefusesDeletes
            | Fault::RefusesWrites
            | Fault::RefusesProof
            | Fault::RefusesPrefix => ("403 Forbidden", refusal()),
            Fault::Slow
            | Fault::Stalls
            | Fault::None
            | Fault::LosesOneSegment
            | Fault::FailsFromLog => {
                while fault == Fault::Stalls && self.state.lock().fault == fault {
                    std::thread::sleep(Duration::from_millis(20));
                }
                std::thread::sleep(Duration::from_millis(if fault == Fault::Slow {
                    200
                } else {
                    0
                }));
                self.state.lock().respond(method, target, body)
            }
        };
        let unix_ms = now_ms() + self.state.lock().skew_ms;
        let date =
            httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_millis(unix_ms.unsigned_abs()));
        let kind = match fault {
            Fault::FailsInBatch(_) => "Content-Type: multipart/mixed; boundary=batch\r\n",
            _ => "",
        };
        let headers = format!(
            "{kind}ETag: \"1\"\r\nDate: {date}\r\nLast-Modified: {date}\r\nConnection: close"
        );
        let head =
            format!("HTTP/1.1 {status}\r\n{headers}\r\nContent-Length: {}\r\n\r\n", body.len());
        stream.write_all(&[head.as_bytes(), if method == "HEAD" { &[] } else { &body }].concat())
    }
}

impl State {
    fn respond(&mut self, method: &str, target: &str, body: Vec<u8>) -> (&'static str, Vec<u8>) {
        let target = target.replace("%2F", "/");
        let (path, query) = target.split_once('?').unwrap_or((&target, ""));
        let name = path.strip_prefix("/bucket").unwrap().trim_start_matches('/');
        let found = match method {
            "PUT" => {
                self.puts += 1;
                self.objects.insert(name.to_owned(), (body, now_ms() + self.skew_ms));
                Some(Vec::new())
            }
            "POST" => Some(self.delete(&String::from_utf8(body).unwrap()).into()),
            _ if name.is_empty() => {
                let page = self.list(query);
                self.listed += page.matches("<Contents>").count();
                Some(page.into())
            }
            _ => {
                self.gets.push(name.to_owned());
                self.objects.get(name).map(|(bytes, _)| bytes.clone())
            }
        };
        found.map_or(("404 Not Found", Vec::new()), |body| ("200 OK", body))
    }

    fn delete(&mut self, request: &str) -> String {
        let mut deleted = String::new();
        for name in request.split("<Key>").skip(1).filter_map(|rest| rest.split('<').next()) {
            self.objects.remove(name);
            write!(deleted, "<Deleted><Key>{name}</Key></Deleted>").unwrap();
        }
        format!("<DeleteResult>{deleted}</DeleteResult>")
    }

    fn list(&self, query: &str) -> String {
        let parameter = |name| query.split('&').find_map(|it| it.strip_prefix(name)).unwrap_or("");
        let is_azure = parameter("comp=") == "list";
        let prefix = parameter("prefix=");
        let after = parameter(if is_azure { "startFrom=" } else { "start-after=" });
        if let Some((log, cluster)) = self.generated.as_ref().zip(prefix.strip_suffix("log/"))
            && parameter("delimiter=").is_empty()
            && let Some(page) = log.page(cluster, parameter("continuation-token="))
        {
            return page;
        }
        let mut listed = String::new();
        let mut folders = BTreeSet::new();
        for (name, (bytes, unix_ms)) in
            self.objects.iter().filter(|(name, _)| name.as_str() > after)
        {
            let Some(rest) = name.strip_prefix(prefix) else { continue };
            match rest.split_once('/').filter(|_| !parameter("delimiter=").is_empty()) {
                Some((folder, _)) => drop(folders.insert(folder)),
                None if is_azure => listed += &blob(name, bytes.len(), *unix_ms),
                None => listed += &contents(name, bytes.len(), &shown_time(*unix_ms)),
            }
        }
        if is_azure {
            for folder in folders {
                write!(listed, "<BlobPrefix><Name>{prefix}{folder}/</Name></BlobPrefix>").unwrap();
            }
            return format!("<EnumerationResults><Blobs>{listed}</Blobs></EnumerationResults>");
        }
        for folder in folders {
            write!(listed, "<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>")
                .unwrap();
        }
        format!("<ListBucketResult>{listed}</ListBucketResult>")
    }
}
