//! The form of a response: HTML, text or JSON.

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ReportFormat {
    Html,
    Text,
    Json,
}

impl ReportFormat {
    /// Chooses the form by the query parameter `format`, or without it by the header `Accept`.
    /// Browsers thus get HTML, and curl, which accepts anything, gets text. Returns `None` for an
    /// unknown `format`.
    pub(super) fn of(format: Option<&str>, accept: &str) -> Option<Self> {
        match format {
            Some("html") => Some(Self::Html),
            Some("text") => Some(Self::Text),
            Some("json") => Some(Self::Json),
            Some(_) => None,
            None if accept.contains("text/html") => Some(Self::Html),
            None if accept.contains("application/json") => Some(Self::Json),
            None => Some(Self::Text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parameter_wins_over_the_header() {
        const BROWSER: &str = "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8";
        for (format, accept, expected) in [
            (None, BROWSER, Some(ReportFormat::Html)),
            (None, "*/*", Some(ReportFormat::Text)),
            (None, "", Some(ReportFormat::Text)),
            (None, "application/json", Some(ReportFormat::Json)),
            (Some("text"), BROWSER, Some(ReportFormat::Text)),
            (Some("html"), "*/*", Some(ReportFormat::Html)),
            (Some("json"), BROWSER, Some(ReportFormat::Json)),
            (Some("xml"), BROWSER, None),
        ] {
            assert_eq!(ReportFormat::of(format, accept), expected, "{format:?} {accept}");
        }
    }
}
