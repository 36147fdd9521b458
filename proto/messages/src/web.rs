//! The conventions of etcd's HTTP server that core and the sidecar both follow.

use std::io::{self, Write};
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;

/// How long a server discards input before it closes a connection whose request it has not read to
/// the end. An earlier close resets the connection, and the response is lost (RFC 9112, 9.6).
pub const LINGER: Duration = Duration::from_secs(5);

/// Normalises a path that contains `//`, `.` or `..`, so that the client can be redirected to the
/// result. Returns `None` if there should be no redirect.
pub fn clean_path(path: &str) -> Option<String> {
    let is_unclean = path.as_bytes().windows(2).any(|pair| matches!(pair, b"//" | b"/."));
    // A path with a backslash is never redirected. A browser reads `/\host` as `//host`, and would
    // go to another host.
    if !is_unclean || path.contains('\\') {
        return None;
    }
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    let end = if path.ends_with('/') && !segments.is_empty() { "/" } else { "" };
    let clean = format!("/{}{end}", segments.join("/"));
    (clean != path).then_some(clean)
}

/// Whether a line of the header `Accept-Encoding` lists gzip with a weight above 0.
pub fn accepts_gzip(line: &[u8]) -> bool {
    String::from_utf8_lossy(line).split(',').any(|coding| {
        let mut parts = coding.split(';').map(str::trim);
        let is_zero = |part: &str| part.strip_prefix("q=").is_some_and(|q| q.parse() == Ok(0.0));
        parts.next() == Some("gzip") && !parts.any(is_zero)
    })
}

/// Compresses the concatenation of `pieces` at the fastest level.
pub fn gzip(pieces: &[&[u8]]) -> io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    pieces.iter().try_for_each(|piece| encoder.write_all(piece))?;
    encoder.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clean_path_stays_on_this_host() {
        for (path, expected) in [
            ("//v3//kv/./x/../put", Some("/v3/kv/put")),
            ("/v3//", Some("/v3/")),
            ("//", Some("/")),
            ("/v3/..//example.org", Some("/example.org")),
            ("//\\example.org", None),
            ("/v3/kv/put", None),
            ("/v3/.put", None),
        ] {
            assert_eq!(clean_path(path).as_deref(), expected, "{path}");
        }
    }
}
