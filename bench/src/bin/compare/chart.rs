//! Draws the results as an SVG bar chart that is legible on light and dark backgrounds.

use std::fmt::Write as _;

use crate::{
    rows::Row,
    table::{Measured, format_value},
};

/// Draws the chart, with one block of bars per benchmark, stacked vertically.
pub(crate) fn draw(title: &str, rows: &[(&Row, Measured)]) -> String {
    let (mut body, mut y) = (String::new(), 0);
    for (row, measured) in rows {
        y += HEADING_HEIGHT;
        let better = if row.metric().higher_is_better() { "higher" } else { "lower" };
        let heading = escaped(row.description);
        let unit = row.metric().label();
        line(
            &mut body,
            &format!(r#"<text y="{y}" class="what">{heading}: {unit} ({better} is better)</text>"#),
        );
        y += 5;
        let most = measured.medians(row).map(|(_, value)| value).fold(0.0, f64::max);
        for (system, value) in measured.medians(row) {
            y += BAR_HEIGHT;
            let (bar, text, top) = (value / most * BAR_MAX_WIDTH, y - 4, y - BAR_HEIGHT + 3);
            let class = if system.starts_with("Rollcall") { "ours" } else { "theirs" };
            let (name, value, end) = (escaped(system), format_value(value), BAR_LEFT + bar + 6.0);
            line(
                &mut body,
                &format!(r#"<text x="{}" y="{text}" class="who">{name}</text>"#, BAR_LEFT - 8.0),
            );
            line(
                &mut body,
                &format!(
                    r#"<rect x="{BAR_LEFT}" y="{top}" width="{bar:.1}" height="{}" rx="2" class="{class}"/>"#,
                    BAR_HEIGHT - 5
                ),
            );
            line(&mut body, &format!(r#"<text x="{end:.1}" y="{text}">{value}</text>"#));
        }
    }
    let (title, height) = (escaped(title), y + 12);
    format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" width="{WIDTH}" height="{height}" role="img" aria-label="{title}">
{STYLE}
{body}</svg>
"#
    )
}

fn line(body: &mut String, line: &str) {
    writeln!(body, "{line}").expect("a String takes all that is written");
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('"', "&quot;")
}

const WIDTH: u32 = 760;
/// The x coordinate at which the chart's bars start.
const BAR_LEFT: f64 = 270.0;
const BAR_MAX_WIDTH: f64 = 410.0;
/// The height of the chart row that holds one bar.
const BAR_HEIGHT: u32 = 19;
const HEADING_HEIGHT: u32 = 34;

const STYLE: &str = "<style>
text { font: 12px system-ui, sans-serif; fill: #1f2328 }
.what { font-weight: 600 }
.who { text-anchor: end }
.ours { fill: #2f6fde }
.theirs { fill: #8b949e }
@media (prefers-color-scheme: dark) { text { fill: #e6edf3 } .ours { fill: #5b93f5 } }
</style>";
