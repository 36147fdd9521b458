//! Renders a chart of the last hour as SVG. The style sheet defines the colours.

use std::fmt::Write;

use super::markup::Markup;
use crate::report::drawing::{Drawing, HEIGHT};

/// The space above and below the curve, in the units of the SVG.
const MARGIN: u64 = 4;

pub(super) fn chart(markup: &mut Markup, drawing: &Drawing) {
    markup.raw("<figure").attribute("id", drawing.id).raw("><figcaption>");
    markup.element("<span class=\"what\">", drawing.title, "</span> ");
    markup.element("<b class=\"now\">", &drawing.now, "</b></figcaption><svg role=\"img\"");
    markup.attribute("aria-label", &in_words(drawing));
    let width = drawing.slots.saturating_sub(1).max(1);
    markup.attribute("viewBox", &format!("0 -{MARGIN} {width} {}", HEIGHT + 2 * MARGIN));
    markup.raw(" preserveAspectRatio=\"none\"><path class=\"base\"");
    markup.attribute("d", &format!("M0 {HEIGHT}H{width}")).raw("/>");
    let Paths { area, line } = paths(drawing);
    for mark in &drawing.marks {
        let horizontal = format!("M0 {}H{width}", HEIGHT - mark.point);
        markup.raw("<path class=\"mark\"").attribute("d", &horizontal).raw(">");
        markup.element("<title>", &mark.text, "</title></path>");
    }
    markup.raw("<path class=\"area\"").attribute("d", &area).raw("/>");
    markup.raw("<path class=\"line\"").attribute("d", &line).raw("/></svg>");
    markup.raw("<p class=\"scale\" aria-hidden=\"true\"><span>−60 min</span>");
    markup.element("<span>", &drawing.range, "</span><span>now</span></p></figure>");
}

/// Describes the chart for screen readers.
fn in_words(drawing: &Drawing) -> String {
    let range = match drawing.range.as_str() {
        "" => "fewer than two values",
        range => range,
    };
    let marks: String = drawing.marks.iter().map(|mark| format!("; {}", mark.text)).collect();
    format!("{} over the last hour: {range}; now {}{marks}", drawing.title, drawing.now)
}

/// The SVG path data of a chart. Both paths are interrupted where values are missing.
struct Paths {
    /// The area below the curve.
    area: String,
    line: String,
}

/// Builds the paths, with the newest point at the right edge. SVG's y axis points down, so each
/// value is subtracted from the height.
fn paths(drawing: &Drawing) -> Paths {
    let mut area = String::new();
    let mut line = String::new();
    let begin = drawing.slots.saturating_sub(drawing.points.len());
    let positions: Vec<_> = (begin..).zip(drawing.points.iter().copied()).collect();
    for run in positions.split(|(_, point)| point.is_none()) {
        let mut points = run.iter().filter_map(|&(x, point)| Some((x, HEIGHT - point?)));
        let Some((first_x, first_y)) = points.next() else { continue };
        add(&mut line, format_args!("M{first_x} {first_y}"));
        add(&mut area, format_args!("M{first_x} {HEIGHT}L{first_x} {first_y}"));
        let mut last_x = first_x;
        for (x, y) in points {
            add(&mut line, format_args!("L{x} {y}"));
            add(&mut area, format_args!("L{x} {y}"));
            last_x = x;
        }
        add(&mut area, format_args!("L{last_x} {HEIGHT}Z"));
        if first_x == last_x {
            // A single point becomes a line of length 0, whose round ends show as a dot.
            line.push_str("h0");
        }
    }
    Paths { area, line }
}

fn add(path: &mut String, part: std::fmt::Arguments<'_>) {
    path.write_fmt(part).expect("writing to a string cannot fail");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::drawing::Mark;

    #[test]
    fn a_gap_interrupts_the_line() {
        let drawing = Drawing {
            id: "a",
            title: "A",
            now: "1".to_owned(),
            range: "0 to 1".to_owned(),
            points: vec![Some(0), Some(100), None, Some(50)],
            marks: vec![Mark { point: 20, text: "quota 2".to_owned() }],
            slots: 10,
        };
        let Paths { area, line } = paths(&drawing);
        assert_eq!(line, "M6 100L7 0M9 50h0");
        assert_eq!(area, "M6 100L6 100L7 0L7 100ZM9 100L9 50L9 100Z");
        assert_eq!(in_words(&drawing), "A over the last hour: 0 to 1; now 1; quota 2");
    }
}
