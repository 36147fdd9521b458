//! Renders the status report as an HTML document. Each `write_` function appends one part of the
//! document. The page's script refreshes it by fetching the document again and patching the
//! differences.

use metastore_messages::words::moment;

use super::chart::chart;
use super::levels::{LEVEL_ICONS, css_class, favicon, write_level_icon};
use super::markup::Markup;
use super::tables::{write_checks, write_tables};
use crate::report::drawing::{WINDOW_NOTE, drawings};
use crate::report::headline::{Headline, Item, headline, items};
use crate::report::model::{Alarm, Probe};
use crate::report::rows::{Level, Row, Section, sections, staleness_note};
use crate::report::{Report, quotas, traffic, usage};

pub(super) const STYLE: &str = include_str!("page.css");
pub(super) const SCRIPT: &str = include_str!("page.js");

const FOOTER: &str = "<footer><nav aria-label=\"Endpoints\"><a href=\"health\">health</a> \
    <a href=\"readyz?verbose\">readyz</a> <a href=\"livez?verbose\">livez</a> \
    <a href=\"startup?verbose\">startup</a> <a href=\"metrics\">metrics</a> \
    <a href=\"version\">version</a> <a href=\"?format=text\">as text</a> \
    <a href=\"report.json\">as JSON</a> <a href=\"configuration\">all settings</a></nav>\
    <p>The runbooks are <code>docs/operations/findings.md</code> and <code>alerts.md</code> of this \
    version.</p></footer>";

/// The ids of the report's sections, by column. A section that is not listed here is not shown.
const COLUMNS: [&[&str]; 3] = [
    &["member", "standby", "work", "backups"],
    &["revisions", "tls", "processes"],
    &["storage", "requests"],
];

pub(super) fn render(report: &Report) -> String {
    let headline = headline(report);
    let mut page = Markup::default();
    write_head(&mut page, report, &headline);
    page.raw("<body>").raw(LEVEL_ICONS);
    page.raw("<p id=\"link\" role=\"status\" hidden></p>");
    page.start_tag("div", &[("id", "page"), ("data-version", &report.sidecar.version)]);
    write_banner(&mut page, report);
    page.raw("<main>");
    write_verdict(&mut page, report, &headline);
    write_tables(&mut page, "members", traffic::members(report));
    page.raw("<div class=\"pair\">");
    write_alarms(&mut page, &report.alarms);
    write_advice(&mut page, &report.advice);
    page.raw("</div>");
    // The table of quotas is shown near the top if a quota is full or almost full, and otherwise
    // with the traffic.
    let mut quota_table = quotas::table(report);
    let urgent_quotas = if quotas::has_trouble(report) { quota_table.take() } else { None };
    write_tables(&mut page, "trouble", urgent_quotas);
    write_last_hour(&mut page, report);
    write_tables(&mut page, "recent", traffic::events(report));
    write_tables(&mut page, "prefixes", report.usage.as_ref().map(usage::table));
    write_columns(&mut page, report);
    write_tables(&mut page, "traffic", quota_table.into_iter().chain(traffic::call_tables(report)));
    write_checks(&mut page, &report.checks);
    page.raw("</main>").raw(FOOTER).raw("</div>");
    page.raw("<script>").raw(SCRIPT).raw("</script>");
    page.raw("</body></html>\n");
    page.finish()
}

fn write_head(page: &mut Markup, report: &Report, headline: &Headline) {
    page.raw(
        "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\
         <meta name=\"color-scheme\" content=\"light dark\"><meta name=\"robots\" content=\"noindex\">",
    );
    page.element(
        "<title>",
        &format!("{} · {} · metastore", headline.title, member_name(report)),
        "</title>",
    );
    page.start_tag("link", &[("rel", "icon"), ("href", favicon(headline.level))]);
    page.raw("<noscript><meta http-equiv=\"refresh\" content=\"5\"></noscript>");
    page.raw("<style>").raw(STYLE).raw("</style></head>");
}

fn member_name(report: &Report) -> &str {
    report.member.as_ref().map_or("unknown member", |member| member.name.as_str())
}

fn write_banner(page: &mut Markup, report: &Report) {
    page.raw("<header><p class=\"member\"><span>metastore</span> ");
    page.element("<b>", member_name(report), "</b>").raw("</p>");
    page.raw("<p class=\"when\">").start_tag("time", &[("datetime", &report.at)]);
    page.text(&moment(&report.at)).raw("</time></p></header>");
}

/// Writes the headline, the findings and the probes. Only the headline is a live region, so that
/// screen readers announce a new verdict but not every changed number.
fn write_verdict(page: &mut Markup, report: &Report, headline: &Headline) {
    page.start_tag("section", &[("class", &format!("verdict {}", css_class(headline.level)))]);
    page.raw("<h1 aria-live=\"polite\">");
    write_level_icon(page, headline.level);
    page.element("<span>", &headline.title, "</span>").raw("</h1>");
    if let Some(sentence) = &headline.sentence {
        page.element("<p class=\"state\">", sentence, "</p>");
    }
    page.raw("<ul id=\"findings\" class=\"findings\">");
    for item in items(report) {
        write_finding(page, &item);
    }
    page.raw("</ul>");
    if let Some(old) = staleness_note(report) {
        page.element("<p class=\"advice\">", &old, "</p>");
    }
    write_probes(page, &report.probes);
    page.raw("</section>");
}

fn write_finding(page: &mut Markup, item: &Item<'_>) {
    let Item { finding, level, shows_advice } = *item;
    page.raw("<li>").start_tag("b", &[("class", css_class(level))]);
    write_level_icon(page, level);
    page.raw("</b><div><p>");
    if let Some(member) = &finding.member {
        page.raw("<b>").text(member).raw(":</b> ");
    }
    page.text(&finding.evidence).raw("</p>");
    if shows_advice {
        page.raw("<p class=\"advice\">").text(&finding.advice);
        page.raw(" <span class=\"runbook\">Runbook: ").text(&finding.runbook).raw("</span></p>");
    }
    page.raw("</div></li>");
}

fn write_probes(page: &mut Markup, probes: &[Probe]) {
    page.raw("<h2 class=\"spoken\">Probes</h2><ul class=\"probes\">");
    for probe in probes {
        let (level, word) = if probe.passes { (Level::Good, "ok") } else { (Level::Bad, "fails") };
        page.start_tag("li", &[("id", &format!("probe-{}", probe.name))]);
        page.element("<span class=\"what\">", &probe.name, "</span>").raw(" ");
        page.start_tag("b", &[("class", css_class(level))]);
        write_level_icon(page, level);
        page.text(word).raw("</b>");
        if let Some(reason) = &probe.reason {
            page.raw(" ").element("<span class=\"why\">", reason, "</span>");
        }
        page.raw("</li>");
    }
    page.raw("</ul>");
}

fn write_alarms(page: &mut Markup, alarms: &[Alarm]) {
    page.raw("<section aria-labelledby=\"alarms\"><h2 id=\"alarms\">Alarms</h2>");
    if alarms.is_empty() {
        page.raw("<p class=\"note\">none</p>");
    }
    page.raw("<ul class=\"findings\">");
    for alarm in alarms {
        page.raw("<li><b class=\"bad\">");
        write_level_icon(page, Level::Bad);
        page.text(&alarm.kind).raw("</b><div>").text(&alarm.sentence());
        if !alarm.commands.is_empty() {
            page.raw("<pre>");
            for command in &alarm.commands {
                page.element("<code>", command, "</code>").raw("\n");
            }
            page.raw("</pre>");
        }
        page.raw("</div></li>");
    }
    page.raw("</ul></section>");
}

fn write_advice(page: &mut Markup, sentences: &[String]) {
    page.raw("<section aria-labelledby=\"advice\"><h2 id=\"advice\">Advice</h2>");
    if sentences.is_empty() {
        page.raw("<p class=\"note\">none</p>");
    }
    page.raw("<ul class=\"findings\">");
    for sentence in sentences {
        page.raw("<li><b class=\"unknown\">");
        write_level_icon(page, Level::Unknown);
        page.raw("</b>").element("<div>", sentence, "</div>").raw("</li>");
    }
    page.raw("</ul></section>");
}

fn write_last_hour(page: &mut Markup, report: &Report) {
    page.raw("<section aria-labelledby=\"hour\"><h2 id=\"hour\">The last hour</h2>");
    page.raw("<div class=\"charts\">");
    for drawing in drawings(report) {
        chart(page, &drawing);
    }
    page.raw("</div>");
    page.element("<p class=\"note\">", WINDOW_NOTE, "</p>").raw("</section>");
}

/// Writes the report's sections in three columns.
fn write_columns(page: &mut Markup, report: &Report) {
    let sections = sections(report);
    page.raw("<div class=\"columns\">");
    for ids in COLUMNS {
        page.raw("<div>");
        for section in sections.iter().filter(|section| ids.contains(&section.id)) {
            write_section(page, section);
        }
        page.raw("</div>");
    }
    page.raw("</div>");
}

fn write_section(page: &mut Markup, section: &Section) {
    page.start_tag("section", &[("aria-labelledby", section.id)]);
    page.start_tag("h2", &[("id", section.id)]).text(section.title).raw("</h2>");
    page.raw("<dl>");
    for Row { label, value, note, level } in &section.rows {
        page.raw("<div>").element("<dt>", label, "</dt>");
        page.raw("<dd>").start_tag("span", &[("class", css_class(*level))]);
        write_level_icon(page, *level);
        page.text(value).raw("</span>");
        if !note.is_empty() {
            // An en space, which disappears at the end of a line.
            page.raw("\u{2002}").element("<span class=\"note\">", note, "</span>");
        }
        page.raw("</dd></div>");
    }
    page.raw("</dl></section>");
}
