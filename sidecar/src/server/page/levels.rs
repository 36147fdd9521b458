//! The icons and the CSS classes that show a severity level on the page.

use super::markup::Markup;
use crate::report::rows::Level;

/// An icon for each severity level, for readers who cannot distinguish the colours. The icons are
/// SVG, because fonts may lack suitable characters.
pub(super) const LEVEL_ICONS: &str = "<svg class=\"shapes\" aria-hidden=\"true\">\
    <symbol id=\"good\" viewBox=\"0 0 16 16\"><circle cx=\"8\" cy=\"8\" r=\"7\"/><path d=\"M4.6 8.3l2.3 2.3 4.5-4.9\"/></symbol>\
    <symbol id=\"warn\" viewBox=\"0 0 16 16\"><path d=\"M8 1.2L15.4 14.6H.6Z\"/><path d=\"M8 6v4M8 12.2v.2\"/></symbol>\
    <symbol id=\"bad\" viewBox=\"0 0 16 16\"><path d=\"M4.9.9h6.2l4 4v6.2l-4 4H4.9l-4-4V4.9Z\"/><path d=\"M5.4 5.4l5.2 5.2M10.6 5.4l-5.2 5.2\"/></symbol>\
    <symbol id=\"unknown\" viewBox=\"0 0 16 16\"><circle cx=\"8\" cy=\"8\" r=\"6\" class=\"hollow\"/></symbol>\
    </svg>";

/// The icon of the browser's tab.
pub(super) fn favicon(level: Level) -> &'static str {
    match level {
        Level::Plain | Level::Unknown | Level::Good => {
            "data:image/svg+xml,%3Csvg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 16 16'%3E%3Ccircle cx='8' cy='8' r='7' fill='%23207a4a'/%3E%3C/svg%3E"
        }
        Level::Warn => {
            "data:image/svg+xml,%3Csvg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 16 16'%3E%3Cpath d='M8 1L15.5 15H.5Z' fill='%23c98500'/%3E%3C/svg%3E"
        }
        Level::Bad => {
            "data:image/svg+xml,%3Csvg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 16 16'%3E%3Cpath d='M5 1h6l4 4v6l-4 4H5l-4-4V5Z' fill='%23c22f26'/%3E%3C/svg%3E"
        }
    }
}

pub(super) fn css_class(level: Level) -> &'static str {
    match level {
        Level::Plain => "plain",
        Level::Good => "good",
        Level::Warn => "warn",
        Level::Bad => "bad",
        Level::Unknown => "unknown",
    }
}

/// Writes the icon of a level. Screen readers skip the icon, so the caller must add text.
pub(super) fn write_level_icon(page: &mut Markup, level: Level) {
    page.raw(match level {
        Level::Plain => "",
        Level::Good => "<svg class=\"shape\" aria-hidden=\"true\"><use href=\"#good\"/></svg>",
        Level::Warn => "<svg class=\"shape\" aria-hidden=\"true\"><use href=\"#warn\"/></svg>",
        Level::Bad => "<svg class=\"shape\" aria-hidden=\"true\"><use href=\"#bad\"/></svg>",
        Level::Unknown => {
            "<svg class=\"shape\" aria-hidden=\"true\"><use href=\"#unknown\"/></svg>"
        }
    });
}
