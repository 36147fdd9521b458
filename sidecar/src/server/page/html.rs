//! Renders the status report as an HTML document. Each function that takes `page` appends one part
//! of the document. The page's script refreshes it by fetching the document again and patching the
//! differences.

use metastore_messages::words::moment;

use super::chart::chart;
use super::markup::Markup;
use crate::health::checks::label;
use crate::report::Report;
use crate::report::drawing::{WINDOW_NOTE, drawings};
use crate::report::headline::{Headline, Item, headline, items};
use crate::report::model::{Alarm, Check, Probe};
use crate::report::quotas;
use crate::report::rows::{
    Level, Row, Section, format_reading, level_and_word, sections, staleness_note,
};
use crate::report::traffic::{Bar, Table, call_tables, events, members};
use crate::report::usage;

pub(super) const STYLE: &str = include_str!("page.css");
pub(super) const SCRIPT: &str = include_str!("page.js");

/// An icon for each severity level, for readers who cannot distinguish the colours. The icons are
/// SVG, because fonts may lack suitable characters.
const LEVEL_ICONS: &str = "<svg class=\"shapes\" aria-hidden=\"true\">\
    <symbol id=\"good\" viewBox=\"0 0 16 16\"><circle cx=\"8\" cy=\"8\" r=\"7\"/><path d=\"M4.6 8.3l2.3 2.3 4.5-4.9\"/></symbol>\
    <symbol id=\"warn\" viewBox=\"0 0 16 16\"><path d=\"M8 1.2L15.4 14.6H.6Z\"/><path d=\"M8 6v4M8 12.2v.2\"/></symbol>\
    <symbol id=\"bad\" viewBox=\"0 0 16 16\"><path d=\"M4.9.9h6.2l4 4v6.2l-4 4H4.9l-4-4V4.9Z\"/><path d=\"M5.4 5.4l5.2 5.2M10.6 5.4l-5.2 5.2\"/></symbol>\
    <symbol id=\"unknown\" viewBox=\"0 0 16 16\"><circle cx=\"8\" cy=\"8\" r=\"6\" class=\"hollow\"/></symbol>\
    </svg>";

pub(super) fn render(report: &Report) -> String {
    let headline = headline(report);
    let mut page = Markup::default();
    head(&mut page, report, &headline);
    page.raw("<body>").raw(LEVEL_ICONS);
    page.raw("<p id=\"link\" role=\"status\" hidden></p><div id=\"page\"");
    page.attribute("data-version", &report.sidecar.version).raw(">");
    banner(&mut page, report);
    page.raw("<main>");
    verdict(&mut page, report, &headline);
    write_tables(&mut page, "members", members(report));
    page.raw("<div class=\"pair\">");
    alarms(&mut page, &report.alarms);
    advice(&mut page, &report.advice);
    page.raw("</div>");
    // The quotas come near the top if one is full or almost full.
    let quotas = quotas::table(report);
    let (urgent_quotas, other_quotas) =
        if quotas::has_trouble(report) { (quotas, None) } else { (None, quotas) };
    write_tables(&mut page, "trouble", urgent_quotas);
    hour(&mut page, report);
    write_tables(&mut page, "recent", events(report));
    write_tables(&mut page, "prefixes", report.usage.as_ref().map(usage::table));
    columns(&mut page, report);
    write_tables(&mut page, "traffic", other_quotas.into_iter().chain(call_tables(report)));
    checks(&mut page, &report.checks);
    page.raw("</main>").raw(FOOTER).raw("</div><script>").raw(SCRIPT);
    page.raw("</script></body></html>\n");
    page.finish()
}

const FOOTER: &str = "<footer><nav aria-label=\"Endpoints\"><a href=\"health\">health</a> \
    <a href=\"readyz?verbose\">readyz</a> <a href=\"livez?verbose\">livez</a> \
    <a href=\"startup?verbose\">startup</a> <a href=\"metrics\">metrics</a> \
    <a href=\"version\">version</a> <a href=\"?format=text\">as text</a> \
    <a href=\"report.json\">as JSON</a> <a href=\"configuration\">all settings</a></nav>\
    <p>The runbooks are <code>docs/operations/findings.md</code> and <code>alerts.md</code> of this \
    version.</p></footer>";

fn head(page: &mut Markup, report: &Report, headline: &Headline) {
    page.raw(
        "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\
         <meta name=\"color-scheme\" content=\"light dark\"><meta name=\"robots\" content=\"noindex\">",
    );
    page.element(
        "<title>",
        &format!("{} · {} · metastore", headline.title, name(report)),
        "</title>",
    );
    page.raw("<link rel=\"icon\"").attribute("href", favicon(headline.level)).raw(">");
    page.raw("<noscript><meta http-equiv=\"refresh\" content=\"5\"></noscript><style>");
    page.raw(STYLE).raw("</style></head>");
}

/// The icon of the browser's tab.
fn favicon(level: Level) -> &'static str {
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

fn name(report: &Report) -> &str {
    report.member.as_ref().map_or("unknown member", |member| member.name.as_str())
}

fn class(level: Level) -> &'static str {
    match level {
        Level::Plain => "plain",
        Level::Good => "good",
        Level::Warn => "warn",
        Level::Bad => "bad",
        Level::Unknown => "unknown",
    }
}

/// Writes the icon of a level. Screen readers skip the icon, so the caller must add text.
fn level_icon(page: &mut Markup, level: Level) {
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

fn banner(page: &mut Markup, report: &Report) {
    page.raw("<header><p class=\"member\"><span>metastore</span> ");
    page.element("<b>", name(report), "</b></p><p class=\"when\"><time");
    page.attribute("datetime", &report.at)
        .raw(">")
        .text(&moment(&report.at))
        .raw("</time></p></header>");
}

/// Writes the headline, the findings and the probes. Only the headline is a live region, so that
/// screen readers announce a new verdict but not every changed number.
fn verdict(page: &mut Markup, report: &Report, headline: &Headline) {
    page.raw("<section").attribute("class", &format!("verdict {}", class(headline.level)));
    page.raw("><h1 aria-live=\"polite\">");
    level_icon(page, headline.level);
    page.element("<span>", &headline.title, "</span></h1>");
    if let Some(sentence) = &headline.sentence {
        page.element("<p class=\"state\">", sentence, "</p>");
    }
    page.raw("<ul id=\"findings\" class=\"findings\">");
    for item in items(report) {
        finding(page, &item);
    }
    page.raw("</ul>");
    if let Some(old) = staleness_note(report) {
        page.element("<p class=\"advice\">", &old, "</p>");
    }
    probes(page, &report.probes);
    page.raw("</section>");
}

fn finding(page: &mut Markup, item: &Item<'_>) {
    let Item { finding, level, shows_advice } = *item;
    page.raw("<li><b").attribute("class", class(level)).raw(">");
    level_icon(page, level);
    page.raw("</b><div><p>");
    if let Some(member) = &finding.member {
        page.element("<b>", member, ":</b> ");
    }
    page.text(&finding.evidence).raw("</p>");
    if shows_advice {
        page.element("<p class=\"advice\">", &finding.advice, " <span class=\"runbook\">Runbook: ");
        page.text(&finding.runbook).raw("</span></p>");
    }
    page.raw("</div></li>");
}

fn probes(page: &mut Markup, probes: &[Probe]) {
    page.raw("<h2 class=\"spoken\">Probes</h2><ul class=\"probes\">");
    for probe in probes {
        let (level, word) = if probe.passes { (Level::Good, "ok") } else { (Level::Bad, "fails") };
        page.raw("<li").attribute("id", &format!("probe-{}", probe.name)).raw(">");
        page.element("<span class=\"what\">", &probe.name, "</span> <b");
        page.attribute("class", class(level)).raw(">");
        level_icon(page, level);
        page.text(word).raw("</b>");
        if let Some(reason) = &probe.reason {
            page.element(" <span class=\"why\">", reason, "</span>");
        }
        page.raw("</li>");
    }
    page.raw("</ul>");
}

fn alarms(page: &mut Markup, alarms: &[Alarm]) {
    page.raw("<section aria-labelledby=\"alarms\"><h2 id=\"alarms\">Alarms</h2>");
    if alarms.is_empty() {
        page.raw("<p class=\"note\">none</p>");
    }
    page.raw("<ul class=\"findings\">");
    for alarm in alarms {
        page.raw("<li><b class=\"bad\">");
        level_icon(page, Level::Bad);
        page.text(&alarm.kind).raw("</b><div>").text(&alarm.sentence());
        if !alarm.commands.is_empty() {
            page.raw("<pre>");
            for command in &alarm.commands {
                page.element("<code>", command, "</code>\n");
            }
            page.raw("</pre>");
        }
        page.raw("</div></li>");
    }
    page.raw("</ul></section>");
}

fn advice(page: &mut Markup, sentences: &[String]) {
    page.raw("<section aria-labelledby=\"advice\"><h2 id=\"advice\">Advice</h2>");
    if sentences.is_empty() {
        page.raw("<p class=\"note\">none</p>");
    }
    page.raw("<ul class=\"findings\">");
    for sentence in sentences {
        page.raw("<li><b class=\"unknown\">");
        level_icon(page, Level::Unknown);
        page.element("</b><div>", sentence, "</div></li>");
    }
    page.raw("</ul></section>");
}

fn hour(page: &mut Markup, report: &Report) {
    page.raw("<section aria-labelledby=\"hour\"><h2 id=\"hour\">The last hour</h2>");
    page.raw("<div class=\"charts\">");
    for drawing in drawings(report) {
        chart(page, &drawing);
    }
    page.element("</div><p class=\"note\">", WINDOW_NOTE, "</p></section>");
}

/// Writes the report's sections in three columns. Each list of ids is one column.
fn columns(page: &mut Markup, report: &Report) {
    let sections = sections(report);
    page.raw("<div class=\"columns\">");
    for ids in [
        &["member", "standby", "work", "backups"][..],
        &["revisions", "tls", "processes"],
        &["storage", "requests"],
    ] {
        page.raw("<div>");
        for section in sections.iter().filter(|section| ids.contains(&section.id)) {
            write_section(page, section);
        }
        page.raw("</div>");
    }
    page.raw("</div>");
}

/// Writes the table of checks. On a phone, the style sheet shows each row as a block, so explicit
/// roles are needed for screen readers to still treat it as a table.
fn checks(page: &mut Markup, checks: &[Check]) {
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
        page.element(" <span class=\"note\">", &check.meaning, "</span>");
        page.raw("</th><td role=\"cell\"><b").attribute("class", class(level)).raw(">");
        level_icon(page, level);
        let measured =
            check.reason.clone().unwrap_or_else(|| format_reading(check.reading.as_ref()));
        page.text(word).element("</b></td><td role=\"cell\">", &measured, "</td>");
        page.element("<td role=\"cell\" class=\"note\">", &check.probes.join(", "), "</td></tr>");
    }
    page.raw("</tbody></table></section>");
}

/// Writes tables into a container that is present even if it is empty, so that the script changes
/// nothing else when a table appears or disappears.
fn write_tables(page: &mut Markup, id: &str, tables: impl IntoIterator<Item = Table>) {
    page.raw("<div class=\"place\"").attribute("id", id).raw(">");
    for table in tables {
        write_table(page, &table);
    }
    page.raw("</div>");
}

/// Writes a table. On a phone, each cell is followed by its column heading (`data-head`).
fn write_table(page: &mut Markup, table: &Table) {
    page.raw("<section").attribute("aria-labelledby", table.id).raw("><h2");
    page.attribute("id", table.id).raw(">").text(table.title).raw("</h2>");
    page.raw("<table role=\"table\"").attribute("class", &format!("counts {}", table.id));
    page.element("><caption class=\"spoken\">", table.caption, "</caption>");
    page.raw("<thead role=\"rowgroup\"><tr role=\"row\">");
    for head in table.heads {
        page.element("<th role=\"columnheader\" scope=\"col\">", head, "</th>");
    }
    page.raw("</tr></thead><tbody role=\"rowgroup\">");
    for line in &table.lines {
        page.raw("<tr role=\"row\"><th role=\"rowheader\" scope=\"row\"><span");
        page.attribute("class", class(line.level)).raw(">");
        level_icon(page, line.level);
        page.text(&line.name).raw("</span></th>");
        // The first heading belongs to the name, which is not among the cells.
        let heads = table.heads.iter().skip(1);
        for (index, (cell, head)) in line.cells.iter().zip(heads).enumerate() {
            page.raw("<td role=\"cell\"").attribute("data-head", head).raw(">");
            if index == 0
                && let Some(parts) = line.bar
            {
                bar(page, parts);
            }
            page.text(cell).raw("</td>");
        }
        page.raw("</tr>");
    }
    page.raw("</tbody></table>");
    if !table.note.is_empty() {
        page.raw("<p class=\"note\">");
        for (at, part) in table.note.split('`').enumerate() {
            // Every second part is between backticks.
            let is_code = at % 2 == 1;
            let (begin, end) = if is_code { ("<code>", "</code>") } else { ("", "") };
            page.element(begin, part, end);
        }
        page.raw("</p>");
    }
    page.raw("</section>");
}

/// Writes a bar. It is hidden from screen readers, because the same row contains its numbers.
fn bar(page: &mut Markup, Bar { solid, light }: Bar) {
    page.raw("<svg class=\"bar\" aria-hidden=\"true\" viewBox=\"0 0 1000 1\" preserveAspectRatio=\"none\">");
    page.raw("<rect class=\"light\" height=\"1\"").attribute("width", &(solid + light).to_string());
    page.raw("/><rect height=\"1\"").attribute("width", &solid.to_string()).raw("/></svg>");
}

fn write_section(page: &mut Markup, section: &Section) {
    page.raw("<section").attribute("aria-labelledby", section.id).raw("><h2");
    page.attribute("id", section.id).raw(">").text(section.title).raw("</h2><dl>");
    for Row { label, value, note, level } in &section.rows {
        page.element("<div><dt>", label, "</dt><dd><span")
            .attribute("class", class(*level))
            .raw(">");
        level_icon(page, *level);
        page.text(value).raw("</span>");
        if !note.is_empty() {
            // An en space, which disappears at the end of a line.
            page.element("\u{2002}<span class=\"note\">", note, "</span>");
        }
        page.raw("</dd></div>");
    }
    page.raw("</dl></section>");
}
