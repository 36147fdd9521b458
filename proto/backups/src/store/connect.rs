//! Builds the client of an object store from its cloud's environment variables. The client sends
//! its requests through `transport.rs`.

use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::{ObjectStore, RetryConfig};
use url::Url;

use super::identity;
use super::location::{Location, Service};
use super::transport::Connector;
use super::trust::{Pinned, is_true};
use crate::clock::Clocks;

/// The timeout of one attempt, including its body. A variable such as `AWS_TIMEOUT` overrides it.
const REQUEST_TIMEOUT: &str = "60s";
/// A failed request is retried at most this many times, and only within [`RETRY_WITHIN`].
const RETRIES: usize = 4;
const RETRY_WITHIN: Duration = Duration::from_secs(15);
const S3_ENDPOINTS: [&str; 3] = ["AWS_ENDPOINT", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"];
const AZURE_ENDPOINTS: [&str; 2] = ["AZURE_ENDPOINT", "AZURE_STORAGE_ENDPOINT"];

pub(super) type Variables = Vec<(String, String)>;

/// Validates the variables that become part of a URL, and adds `https://` to an endpoint without a
/// scheme. An error never contains a variable's value, which may be a secret.
pub(super) fn validate_variables(
    location: &Location,
    mut variables: Variables,
) -> Result<Variables, String> {
    let (endpoints, host_name_parts): (&[_], &[_]) = match location.service {
        Service::S3 => (&S3_ENDPOINTS, &["AWS_REGION", "AWS_DEFAULT_REGION"]),
        Service::Azure => (&AZURE_ENDPOINTS, &["AZURE_STORAGE_ACCOUNT_NAME"]),
        Service::Google | Service::Directory => (&[], &[]),
    };
    let allows_http =
        variables.iter().any(|(name, value)| name == "AWS_ALLOW_HTTP" && is_true(value));
    let requires_tls = location.service == Service::S3 && !allows_http;
    for (name, value) in &mut variables {
        if host_name_parts.contains(&name.as_str()) && !is_allowed_in_url(value) {
            return Err(format!("{name} contains a space or a quote: remove it"));
        }
        if endpoints.contains(&name.as_str()) {
            // k3s and RKE2 write `host:port`.
            if !value.contains("://") {
                value.insert_str(0, "https://");
            }
            check_endpoint(name, value, requires_tls)?;
        }
    }
    Ok(variables)
}

/// Checks that `value`, the value of the variable `name`, is the URL of an HTTP server.
fn check_endpoint(name: &str, value: &str, requires_tls: bool) -> Result<(), String> {
    let is_plain = |url: &Url| url.has_host() && url.query().is_none() && url.fragment().is_none();
    let url = Url::parse(value).ok().filter(|url| is_plain(url) && is_allowed_in_url(value));
    match url.as_ref().map(Url::scheme) {
        Some("http") if requires_tls => {
            Err("the endpoint has no TLS: use https://, or set AWS_ALLOW_HTTP=true".into())
        }
        Some("http" | "https") => Ok(()),
        _ => Err(format!("{name} is not an endpoint: write https://HOST:PORT")),
    }
}

fn is_allowed_in_url(text: &str) -> bool {
    text.bytes().all(|it| it.is_ascii_graphic() && !b"\"'<>\\^`{|}".contains(&it))
}

/// Configures a builder of `object_store` with the variables that start with `$prefix`, as its
/// `from_env` would.
macro_rules! configure {
    ($builder:expr, $prefix:literal, $variables:expr, $connector:expr) => {{
        let retry =
            RetryConfig { max_retries: RETRIES, retry_timeout: RETRY_WITHIN, ..Default::default() };
        let mut builder = $builder.with_retry(retry).with_http_connector($connector);
        // Each builder has its own type for the keys of options, so a key is parsed from its name.
        if let Ok(key) = "timeout".parse() {
            builder = builder.with_config(key, REQUEST_TIMEOUT);
        }
        for (name, value) in $variables.iter().filter(|(name, _)| name.starts_with($prefix)) {
            if let Ok(key) = name.to_ascii_lowercase().parse() {
                builder = builder.with_config(key, value);
            }
        }
        builder
    }};
}

/// Builds a store whose failures to obtain credentials can be told apart from other errors. The
/// store is built twice, because only a built store reveals which credential provider the library
/// has chosen. Building sends no request.
macro_rules! build_marking_credential_errors {
    ($builder:expr) => {{
        let builder = $builder;
        let provider = identity::marking(builder.clone().build()?.credentials());
        builder.with_credentials(provider).build()?
    }};
}

/// Builds the client. If `sends_checksums` is true, each upload to S3 carries its SHA-256 in a
/// header.
pub(super) fn connect(
    location: &Location,
    variables: &Variables,
    clocks: &Arc<Clocks>,
    sends_checksums: bool,
) -> object_store::Result<Arc<dyn ObjectStore>> {
    let bucket = &location.bucket;
    let certificate_file =
        variables.iter().find(|(name, _)| name == "SSL_CERT_FILE").map(|(_, file)| file);
    let connector = || Connector {
        clocks: Arc::clone(clocks),
        bucket: bucket.clone(),
        pinned: certificate_file.and_then(Pinned::read),
    };
    Ok(match location.service {
        Service::S3 => {
            let mut builder = configure!(AmazonS3Builder::new(), "AWS_", variables, connector());
            if sends_checksums {
                builder = builder.with_checksum_algorithm(Checksum::SHA256);
            }
            Arc::new(build_marking_credential_errors!(builder.with_bucket_name(bucket)))
        }
        Service::Google => {
            // A bulk delete uses the JSON API, which an endpoint may lack, and its errors do not
            // tell a refusal from an outage.
            let builder = GoogleCloudStorageBuilder::new().with_disable_bulk_delete(true);
            let builder = configure!(builder, "GOOGLE_", variables, connector());
            Arc::new(build_marking_credential_errors!(builder.with_bucket_name(bucket)))
        }
        Service::Azure => {
            let builder =
                configure!(MicrosoftAzureBuilder::new(), "AZURE_", variables, connector());
            Arc::new(build_marking_credential_errors!(builder.with_container_name(bucket)))
        }
        Service::Directory => Arc::new(LocalFileSystem::new().with_fsync(true)),
    })
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    use object_store::ObjectStoreExt;

    use super::*;

    fn check(name: &str, value: &str) -> Result<String, String> {
        let variables = vec![(name.to_owned(), value.to_owned())];
        Ok(validate_variables(&Location::parse("s3://bucket").unwrap(), variables)?.remove(0).1)
    }

    #[test]
    fn an_endpoint_without_a_scheme_has_tls() {
        for endpoint in ["minio:9000", "10.0.0.1", "[::1]:9000", "s3.example.com/path"] {
            assert_eq!(check("AWS_ENDPOINT", endpoint), Ok(format!("https://{endpoint}")));
        }
    }

    #[test]
    fn what_makes_no_url_is_refused_and_not_repeated() {
        for endpoint in
            ["hunter2:port", "ftp://hunter2", "\"https://hunter2\"", "hunter2/a b", "hunter2?a"]
        {
            let error = check("AWS_ENDPOINT_URL", endpoint).unwrap_err();
            assert!(error.contains("AWS_ENDPOINT_URL") && !error.contains("hunter2"), "{error}");
        }
        assert!(check("AWS_ENDPOINT", "HTTP://minio").unwrap_err().contains("AWS_ALLOW_HTTP"));
        assert!(check("AWS_REGION", "eu west").unwrap_err().contains("AWS_REGION"));
    }

    #[tokio::test]
    async fn a_delete_at_google_uses_the_xml_api() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let account = serde_json::json!({
            "gcs_base_url": format!("http://{}", listener.local_addr().unwrap()),
            "disable_oauth": true,
            "client_email": "",
            "private_key": "",
            "private_key_id": "",
        });
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let mut head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").unwrap();
            head.remove(0)
        });
        let variables = vec![("GOOGLE_SERVICE_ACCOUNT_KEY".to_owned(), account.to_string())];
        let location = Location::parse("gs://bucket").unwrap();
        let store = connect(&location, &variables, &Arc::default(), false).unwrap();
        let deleted = store.delete(&"object".into()).await;
        assert_eq!(server.join().unwrap(), "DELETE /bucket/object HTTP/1.1");
        deleted.unwrap();
    }
}
