//! Classifies the errors of an object store, and removes secrets from their text.
//!
//! An error may contain a signed URL, and the response body, in which S3 repeats the access key and
//! the session token. Only the HTTP status and the service's error code are kept from a response.

/// An error text is truncated to this many characters.
const CHARS_MAX: usize = 400;
/// Shorter values are not hidden, because they would match parts of ordinary words.
const SECRET_BYTES_MIN: usize = 4;
/// The text that precedes the HTTP status in an error of the library `object_store`.
const STATUS_PREFIX: &str = "status code: ";
/// Parts of the codes with which S3 and compatible stores refuse one key of a bulk delete.
const REFUSED_DELETES: [&str; 6] = [
    "AccessDenied",
    "AllAccessDisabled",
    "Immutab",
    "InvalidRequest",
    "MethodNotAllowed",
    "ObjectLocked",
];
/// The error codes of OAuth 2.0 and of EKS Pod Identity. Their responses may repeat a token, so
/// only these known words are kept.
const IDENTITY_CODES: [&str; 10] = [
    "access_denied",
    "invalid_client",
    "invalid_grant",
    "invalid_request",
    "invalid_scope",
    "unauthorized_client",
    "AccessDeniedException",
    "ExpiredTokenException",
    "InvalidTokenException",
    "ResourceNotFoundException",
];

/// Whether an environment variable contains a credential that messages must hide.
pub(super) fn is_secret(name: &str, value: &str) -> bool {
    let words = ["KEY", "SECRET", "TOKEN", "SAS", "PASSWORD"];
    let is_secret = words.iter().any(|word| name.contains(word)) && !name.ends_with("_FILE");
    is_secret && value.len() >= SECRET_BYTES_MIN
}

/// Formats the error and its innermost cause as one line without secrets.
pub(super) fn describe(error: &(dyn std::error::Error + 'static), secrets: &[String]) -> String {
    let mut text = error.to_string();
    let cause = std::iter::successors(error.source(), |it| it.source()).last();
    if let Some(cause) = cause.map(ToString::to_string).filter(|cause| !text.contains(cause)) {
        text = format!("{text}: {cause}");
    }
    redact(&text, secrets)
}

/// Returns the HTTP status of the failed response. The library exposes it only in the error text.
pub(super) fn status(error: &object_store::Error) -> Option<u16> {
    let text = error.to_string();
    match text.split_once(STATUS_PREFIX) {
        Some((_, rest)) => rest.get(..3)?.parse().ok(),
        None => delete_code(&text)?.parse().ok(),
    }
}

/// Whether the same request would fail again.
pub(super) fn is_refusal(error: &object_store::Error) -> bool {
    match status(error) {
        // These are the client errors up to 428 except 408 (timeout), and 507 (out of storage).
        // 429 (too many requests) is temporary.
        Some(status) => matches!(status, 400..=407 | 409..=428 | 507),
        None => delete_code(&error.to_string())
            .is_some_and(|code| REFUSED_DELETES.iter().any(|part| code.contains(part))),
    }
}

/// The code in the error for one key of a bulk delete: an HTTP status from Azure, a word from S3.
fn delete_code(text: &str) -> Option<&str> {
    let (_, rest) = text.rsplit_once("(code: ")?;
    rest.strip_suffix(')')
}

/// The error code in the XML of an object store or of AWS STS.
fn xml_code(text: &str) -> Option<&str> {
    let (_, rest) = text.split_once("<Code>")?;
    let code = rest.split('<').next()?;
    (code.len() < 64 && code.bytes().all(|byte| byte.is_ascii_alphabetic())).then_some(code)
}

/// Finds the error code in the response of a credential service that does not use XML. Azure's own
/// code, such as `AADSTS70021`, is preferred to the less specific OAuth code beside it.
fn identity_code(text: &str) -> Option<&str> {
    let (_, response) = text.split_once(STATUS_PREFIX)?;
    let words = || response.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    let is_number = |digits: &str| digits.len() < 10 && digits.parse::<u32>().is_ok();
    let of_azure = words().find(|word| word.strip_prefix("AADSTS").is_some_and(is_number));
    of_azure.or_else(|| words().find(|word| IDENTITY_CODES.contains(word)))
}

fn redact(text: &str, secrets: &[String]) -> String {
    let text = secrets.iter().fold(text.to_owned(), |text, it| text.replace(it, "(hidden)"));
    let code = xml_code(&text).or_else(|| identity_code(&text));
    let kept = match text.split_once(STATUS_PREFIX) {
        Some((_, rest)) => {
            format!("the response is {}", rest.split(':').next().unwrap_or_default())
        }
        None => text.split(['<', '{']).next().unwrap_or_default().to_owned(),
    };
    let words: Vec<_> = kept.split_whitespace().map(without_url_secrets).collect();
    let line = words.join(" ");
    let line: String = line.chars().filter(|it| !it.is_control()).take(CHARS_MAX).collect();
    match code {
        Some(code) => format!("{line} ({code})"),
        None => line,
    }
}

/// If `word` is a URL, removes its query, user name and password.
fn without_url_secrets(word: &str) -> String {
    let Some((scheme, rest)) = word.split_once("://") else { return word.to_owned() };
    let rest = rest.split('?').next().unwrap_or_default();
    format!("{scheme}://{}", rest.rsplit('@').next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_credential_is_left() {
        for (text, expected) in [
            (
                "PUT http://h/b - Server returned non-2xx status code: 403 Forbidden: <Error><Code>\
                InvalidToken</Code><Token>abc</Token></Error>",
                "the response is 403 Forbidden (InvalidToken)",
            ),
            ("status code: 401 Unauthorized: bad token abc", "the response is 401 Unauthorized"),
            (
                "status code: 400 Bad Request: {\"error\":\"invalid_grant\",\"token\":\"abc\"}",
                "the response is 400 Bad Request (invalid_grant)",
            ),
            (
                "status code: 400 Bad Request: {\"error\":\"abc\"} AADSTSabc AADSTS1234567890",
                "the response is 400 Bad Request",
            ),
            ("GET https://u:abc@h/b?sig=abc failed:\n reset", "GET https://h/b failed: reset"),
            ("cannot parse hunter2 or {\"key\": \"abc\"}", "cannot parse (hidden) or"),
        ] {
            assert_eq!(redact(text, &["hunter2".to_owned()]), expected);
        }
    }

    #[test]
    fn the_code_of_a_key_decides_whether_its_delete_was_refused() {
        for (text, expected) in [
            ("failed for key a: This request is not authorized (code: 403)", true),
            ("failed for key a: the blob is immutable due to a policy. (code: 409)", true),
            ("failed for key a: The server is busy. (code: 503)", false),
            ("failed for key a: Access Denied (code: AccessDenied)", true),
            ("failed for key a: Object is WORM protected (code: InvalidRequest)", true),
            ("failed for key Immutable/a: Try again (code: InternalError)", false),
            ("Error performing GET http://h/Immutable/a - HTTP error: timed out", false),
        ] {
            let error = object_store::Error::Generic { store: "test", source: text.into() };
            assert_eq!(is_refusal(&error), expected, "{text}");
        }
    }
}
