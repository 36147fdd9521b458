//! A service that refuses to give credentials is not mistaken for the bucket. The mock stands in
//! for both.

use super::mock::{Fault, Mock};
use super::remote::Remote;
use crate::harness::{temporary, text};

const TOKEN: &str = "the-pods-token";
const FAILED: &str = "the request for credentials has failed";

/// `verify` names the request for credentials and the service's `code`, and repeats no token.
async fn assert_named(remote: &Remote, code: &str) {
    let ran = remote.attempt("verify", &remote.url, &[]).await;
    ran.assert_refused(69, &[&format!("{FAILED}: the response is 400 Bad Request ({code})")]);
    assert!(!ran.output.contains(TOKEN), "{}", ran.output);
}

#[tokio::test]
async fn an_identity_that_azure_refuses_is_named() {
    let mock = Mock::start();
    let directory = temporary();
    let body = r#"{"error":"invalid_request","error_description":"AADSTS70021: the-pods-token"}"#;
    mock.set(Fault::Responds("400 Bad Request", body));
    let token = directory.path().join("token");
    std::fs::write(&token, TOKEN).unwrap();
    let endpoint = format!("http://{}", mock.address);
    let variables = [
        ("AZURE_AUTHORITY_HOST", endpoint.as_str()),
        ("AZURE_STORAGE_ENDPOINT", endpoint.as_str()),
        ("AZURE_ALLOW_HTTP", "true"),
        ("AZURE_STORAGE_ACCOUNT_NAME", "test"),
        ("AZURE_CLIENT_ID", "client"),
        ("AZURE_TENANT_ID", "tenant"),
        ("AZURE_FEDERATED_TOKEN_FILE", text(&token)),
    ];
    assert_named(&Remote::new("az://bucket/prefix", &variables), "AADSTS70021").await;
}

#[tokio::test]
async fn an_identity_that_eks_refuses_is_named() {
    let mock = Mock::start();
    let directory = temporary();
    mock.set(Fault::Responds("400 Bad Request", "(InvalidTokenException): the-pods-token"));
    let token = directory.path().join("token");
    std::fs::write(&token, TOKEN).unwrap();
    let endpoint = format!("http://{}", mock.address);
    let variables = [
        ("AWS_ENDPOINT", endpoint.as_str()),
        ("AWS_ALLOW_HTTP", "true"),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", endpoint.as_str()),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", text(&token)),
    ];
    assert_named(&Remote::new("s3://bucket/prefix", &variables), "InvalidTokenException").await;
}

#[tokio::test]
async fn an_identity_that_google_refuses_is_named() {
    let mock = Mock::start();
    let home = temporary();
    mock.set(Fault::Responds("400 Bad Request", r#"{"error":"invalid_grant"} the-pods-token"#));
    let endpoint = format!("http://{}", mock.address);
    let variables = [
        // The library would prefer a developer's own credentials in the home directory.
        ("HOME", text(home.path())),
        ("GOOGLE_BASE_URL", endpoint.as_str()),
        ("GCE_METADATA_HOST", mock.address.as_str()),
        ("GCE_METADATA_IP", mock.address.as_str()),
    ];
    assert_named(&Remote::new("gs://bucket/prefix", &variables), "invalid_grant").await;
}

#[tokio::test]
async fn a_refusal_by_the_bucket_does_not_blame_the_identity() {
    let mock = Mock::start();
    mock.set(Fault::Status("400 Bad Request"));
    let remote = Remote::s3(&mock.address, &[]);
    let ran = remote.attempt("verify", &remote.url, &[]).await;
    ran.assert_refused(69, &["400 Bad Request (Refused)"]);
    assert!(!ran.output.contains(FAILED), "{}", ran.output);
}
