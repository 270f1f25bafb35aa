//! Draws the results as an SVG bar chart that is legible on light and dark backgrounds.

use std::fmt::Write as _;

use crate::{
    rows::Row,
    table::{Measured, shown},
};

/// One block of bars below the other. `label` returns a suffix for a block's heading.
pub(crate) fn draw(
    title: &str,
    rows: &[(&Row, Measured)],
    label: impl Fn(&Measured) -> String,
) -> String {
    let (mut body, mut y) = (String::new(), 0);
    for (row, measured) in rows {
        y += ROW;
        let better = if row.metric.higher_is_better() { "higher" } else { "lower" };
        let (what, unit) = (escaped(row.description) + &label(measured), row.metric.label());
        line(
            &mut body,
            &format!(r#"<text y="{y}" class="what">{what}: {unit} ({better} is better)</text>"#),
        );
        y += 5;
        let most = measured.medians(row).map(|(_, value)| value).fold(0.0, f64::max);
        for (who, value) in measured.medians(row) {
            y += BAR;
            let (bar, text, top) = (value / most * LONGEST, y - 4, y - BAR + 3);
            let class = if who.starts_with("Rollcall") { "ours" } else { "theirs" };
            let (name, value, end) = (escaped(who), shown(value), BEGIN + bar + 6.0);
            line(
                &mut body,
                &format!(r#"<text x="{}" y="{text}" class="who">{name}</text>"#, BEGIN - 8.0),
            );
            line(
                &mut body,
                &format!(
                    r#"<rect x="{BEGIN}" y="{top}" width="{bar:.1}" height="{}" rx="2" class="{class}"/>"#,
                    BAR - 5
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
/// The x coordinate where bars start. The next constant is their maximum length.
const BEGIN: f64 = 270.0;
const LONGEST: f64 = 410.0;
/// The height of a bar's line. The next constant is the height of a group's heading.
const BAR: u32 = 19;
const ROW: u32 = 34;

const STYLE: &str = "<style>
text { font: 12px system-ui, sans-serif; fill: #1f2328 }
.what { font-weight: 600 }
.who { text-anchor: end }
.ours { fill: #2f6fde }
.theirs { fill: #8b949e }
@media (prefers-color-scheme: dark) { text { fill: #e6edf3 } .ours { fill: #5b93f5 } }
</style>";
