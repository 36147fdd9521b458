//! The status page, which shows operators the sidecar's report.
//!
//! | path | response |
//! |---|---|
//! | `/` | the report: HTML for browsers, else text; `?format=html`, `text` or `json` chooses |
//! | `/report.json` | the report as JSON |
//! | `/configuration` | all settings with their meaning, in Markdown |
//! | `/favicon.ico` | 204: the page contains its icon |
//!
//! The page is one document without outside resources, so that it can be saved and sent to a
//! colleague. Its script fetches the document again and patches the differences, so that the report
//! is rendered only on the server. Without a script the browser reloads the page.

mod cache;
mod chart;
mod form;
pub mod handlers;
mod html;
mod levels;
mod markup;
mod tables;

pub use cache::CACHE_LIFETIME;
pub use handlers::routes;

#[cfg(test)]
mod tests;
