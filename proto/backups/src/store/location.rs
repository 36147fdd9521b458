//! Parses the location of backups: a bucket with a prefix, or a local directory.

use std::fmt;
use std::path::PathBuf;

use object_store::path::Path;
use url::Url;

use crate::error::{Error, Result};
use crate::format::names::Id;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    S3,
    Google,
    Azure,
    Directory,
}

/// A location contains no credentials, so messages may show it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location {
    pub service: Service,
    /// Empty for a directory.
    pub(super) bucket: String,
    pub(super) prefix: Path,
}

impl Location {
    /// Parses `s3://bucket/prefix`, `gs://…`, `az://…`, `file:///directory`, or the path of a
    /// directory. The error never quotes `text`, which may contain a credential.
    pub fn parse(text: &str) -> Result<Self> {
        if !text.contains("://") {
            let absolute = std::fs::canonicalize(text).or_else(|_| std::path::absolute(text));
            let prefix = absolute.ok().and_then(|path| Path::from_absolute_path(path).ok());
            let prefix = prefix.ok_or_else(|| Error::usage("not a URL or a directory"))?;
            return Ok(Self { service: Service::Directory, bucket: String::new(), prefix });
        }
        let url = Url::parse(text).map_err(|error| Error::usage(format!("not a URL: {error}")))?;
        let service = match url.scheme() {
            "s3" => Service::S3,
            "gs" => Service::Google,
            "az" => Service::Azure,
            "file" => Service::Directory,
            _ => return Err(Error::usage("the URL's scheme is not s3, gs, az or file")),
        };
        let has_unsupported_part =
            url.port().is_some() || url.query().is_some() || url.fragment().is_some();
        let has_credentials = !url.username().is_empty() || url.password().is_some();
        if has_unsupported_part || has_credentials {
            return Err(Error::usage(
                "the URL has a user, a port or a query, but credentials and endpoints are taken \
                from the variables AWS_*, AZURE_* and GOOGLE_*",
            ));
        }
        let bucket = url.host_str().unwrap_or_default().to_owned();
        let is_allowed_in_bucket = |it: u8| it.is_ascii_alphanumeric() || b"._-$".contains(&it);
        if !bucket.bytes().all(is_allowed_in_bucket) {
            return Err(Error::usage("the name of the bucket contains an invalid character"));
        }
        match (service, bucket.is_empty()) {
            (Service::Directory, false) => Err(Error::usage("a file URL begins with file:///")),
            (Service::S3 | Service::Google | Service::Azure, true) => {
                Err(Error::usage("the URL names no bucket"))
            }
            _ => match Path::from_url_path(url.path()) {
                Ok(prefix) => Ok(Self { service, bucket, prefix }),
                Err(_) => Err(Error::usage("the URL's path has an empty or invalid part")),
            },
        }
    }

    /// The local directory, unless this is a bucket.
    pub fn directory(&self) -> Option<PathBuf> {
        (self.service == Service::Directory).then(|| format!("/{}", self.prefix).into())
    }

    /// Returns the last part of the prefix if it looks like the id of a timeline (one history of a
    /// cluster), as in `s3://bucket/<cluster id>/<timeline>`. A timeline's id has 16 digits and
    /// begins with a small counter, so it has a leading zero. A cluster id never has one.
    pub(super) fn timeline(&self) -> Option<Id> {
        let last = self.prefix.filename().filter(|it| it.len() == 16 && it.starts_with('0'))?;
        Id::try_from(last.to_owned()).ok()
    }

    /// The location without the last part of its prefix, and that part.
    pub(super) fn split_last(&self) -> Option<(Self, String)> {
        let last = self.prefix.filename()?;
        let parent = Path::parse(self.prefix.as_ref().strip_suffix(last)?).ok()?;
        Some((Self { prefix: parent, ..self.clone() }, last.to_owned()))
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = match self.service {
            Service::S3 => "s3",
            Service::Google => "gs",
            Service::Azure => "az",
            Service::Directory => "file",
        };
        let slash = if self.prefix.as_ref().is_empty() { "" } else { "/" };
        write!(f, "{scheme}://{}{slash}{}", self.bucket, self.prefix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_location_is_a_url_or_a_directory() {
        for (text, shown) in [
            ("s3://bucket/a/b/", "s3://bucket/a/b"),
            ("gs://bucket", "gs://bucket"),
            ("az://container/a", "az://container/a"),
            ("file:///no/such%20place", "file:///no/such place"),
            ("/no/such/place", "file:///no/such/place"),
        ] {
            assert_eq!(Location::parse(text).unwrap().to_string(), shown);
        }
    }

    #[test]
    fn a_wrong_url_is_refused_and_not_repeated() {
        for text in [
            "s3://key:hunter2@bucket/a",
            "az://container/a?sig=hunter2",
            "https://hunter2.example/bucket",
            "s3://hunter2:9000/bucket",
            "s3:///hunter2",
            "file://hunter2/a",
            "s3://bucket/hunter2//a",
        ] {
            assert!(!Location::parse(text).unwrap_err().message.contains("hunter2"), "{text}");
        }
    }
}
