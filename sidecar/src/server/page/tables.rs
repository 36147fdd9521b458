//! Renders the tables of the status page as HTML.

use super::levels::{css_class, write_level_icon};
use super::markup::Markup;
use crate::health::checks::label;
use crate::report::model::Check;
use crate::report::rows::{format_reading, level_and_word};
use crate::report::traffic::{Bar, Table};

/// Writes the table of checks. On a phone, the style sheet shows each row as a block, so explicit
/// roles are needed for screen readers to still treat it as a table.
pub(super) fn write_checks(page: &mut Markup, checks: &[Check]) {
    page.raw(
        "<section aria-labelledby=\"checks\"><h2 id=\"checks\">Checks</h2>\
         <table role=\"table\"><caption class=\"spoken\">Each check with its state, the measured value, \
         and the probes that fail with it</caption><thead role=\"rowgroup\"><tr role=\"row\">\
         <th role=\"columnheader\" scope=\"col\">check</th>\
         <th role=\"columnheader\" scope=\"col\">state</th>\
         <th role=\"columnheader\" scope=\"col\">measured</th>\
         <th role=\"columnheader\" scope=\"col\">probes</th></tr></thead>\
         <tbody role=\"rowgroup\">",
    );
    for check in checks {
        let (level, word) = level_and_word(check.status);
        page.raw("<tr role=\"row\"><th role=\"rowheader\" scope=\"row\">").text(label(&check.name));
        page.raw(" ").element("<span class=\"note\">", &check.meaning, "</span>").raw("</th>");
        page.raw("<td role=\"cell\">").start_tag("b", &[("class", css_class(level))]);
        write_level_icon(page, level);
        page.text(word).raw("</b></td>");
        let measured =
            check.reason.clone().unwrap_or_else(|| format_reading(check.reading.as_ref()));
        page.element("<td role=\"cell\">", &measured, "</td>");
        page.element("<td role=\"cell\" class=\"note\">", &check.probes.join(", "), "</td>");
        page.raw("</tr>");
    }
    page.raw("</tbody></table></section>");
}

/// Writes tables into a container that is present even if it is empty, so that the script changes
/// nothing else when a table appears or disappears.
pub(super) fn write_tables(page: &mut Markup, id: &str, tables: impl IntoIterator<Item = Table>) {
    page.start_tag("div", &[("class", "place"), ("id", id)]);
    for table in tables {
        write_table(page, &table);
    }
    page.raw("</div>");
}

fn write_table(page: &mut Markup, table: &Table) {
    page.start_tag("section", &[("aria-labelledby", table.id)]);
    page.start_tag("h2", &[("id", table.id)]).text(table.title).raw("</h2>");
    page.start_tag("table", &[("role", "table"), ("class", &format!("counts {}", table.id))]);
    page.element("<caption class=\"spoken\">", table.caption, "</caption>");
    page.raw("<thead role=\"rowgroup\"><tr role=\"row\">");
    for head in table.heads {
        page.element("<th role=\"columnheader\" scope=\"col\">", head, "</th>");
    }
    page.raw("</tr></thead>");
    write_table_body(page, table);
    page.raw("</table>");
    if !table.note.is_empty() {
        write_note(page, &table.note);
    }
    page.raw("</section>");
}

/// Writes the rows of a table. On a phone, each cell is followed by its column heading
/// (`data-head`).
fn write_table_body(page: &mut Markup, table: &Table) {
    page.raw("<tbody role=\"rowgroup\">");
    for line in &table.lines {
        page.raw("<tr role=\"row\"><th role=\"rowheader\" scope=\"row\">");
        page.start_tag("span", &[("class", css_class(line.level))]);
        write_level_icon(page, line.level);
        page.text(&line.name).raw("</span></th>");
        // The first heading belongs to the name, which is not among the cells.
        let heads = table.heads.iter().skip(1);
        for (index, (cell, head)) in line.cells.iter().zip(heads).enumerate() {
            page.start_tag("td", &[("role", "cell"), ("data-head", head)]);
            if index == 0
                && let Some(bar) = line.bar
            {
                write_bar(page, bar);
            }
            page.text(cell).raw("</td>");
        }
        page.raw("</tr>");
    }
    page.raw("</tbody>");
}

/// Writes the note below a table. Text between backticks is shown as code.
fn write_note(page: &mut Markup, note: &str) {
    page.raw("<p class=\"note\">");
    for (index, part) in note.split('`').enumerate() {
        let is_between_backticks = index % 2 == 1;
        if is_between_backticks {
            page.element("<code>", part, "</code>");
        } else {
            page.text(part);
        }
    }
    page.raw("</p>");
}

/// Writes a bar, whose parts are given in thousandths of its width. It is hidden from screen
/// readers, because the same row contains its numbers.
fn write_bar(page: &mut Markup, Bar { solid, light }: Bar) {
    page.raw("<svg class=\"bar\" aria-hidden=\"true\" viewBox=\"0 0 1000 1\" preserveAspectRatio=\"none\">");
    page.raw("<rect class=\"light\" height=\"1\"")
        .attribute("width", &(solid + light).to_string())
        .raw("/>");
    page.raw("<rect height=\"1\"").attribute("width", &solid.to_string()).raw("/></svg>");
}
