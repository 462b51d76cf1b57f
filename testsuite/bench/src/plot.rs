//! Draws the rates of the sustained load over time, as SVG.
//!
//! The color shows the system, and the dashes show the replicas. The image has its own background, so it is also
//! readable on a dark page.

use std::time::Duration;

use crate::markdown::whole;
use crate::systems::{Setup, System};

const WIDTH: f64 = 860.0;
const HEIGHT: f64 = 460.0;
/// The edges of the area between the axes. The labels are to its right.
const LEFT: f64 = 72.0;
const RIGHT: f64 = 610.0;
const TOP: f64 = 56.0;
const BOTTOM: f64 = 404.0;
const LABEL_HEIGHT: f64 = 19.0;

/// The rate of one set-up in each window. There is at least one.
pub(crate) struct Line<'a> {
    pub(crate) setup: Setup,
    pub(crate) rates: &'a [f64],
}

impl Line<'_> {
    fn last_rate(&self) -> f64 {
        self.rates[self.rates.len() - 1]
    }
}

/// The values at the ends of the axes. Both axes begin at zero.
struct Axes {
    seconds: f64,
    rate: f64,
}

impl Axes {
    fn x(&self, seconds: f64) -> f64 {
        LEFT + (RIGHT - LEFT) * seconds / self.seconds
    }

    fn y(&self, rate: f64) -> f64 {
        BOTTOM - (BOTTOM - TOP) * rate / self.rate
    }
}

pub(crate) fn draw(lines: &[Line<'_>], window: Duration, duration: Duration) -> String {
    let rates = lines.iter().flat_map(|line| line.rates);
    let highest = rates.copied().fold(1.0, f64::max);
    let step = tick_step(highest);
    let axes = Axes {
        seconds: duration.as_secs_f64(),
        rate: (highest / step).ceil() * step,
    };
    let mut elements = vec![
        format!(r##"<rect width="{WIDTH}" height="{HEIGHT}" rx="8" fill="#ffffff"/>"##),
        format!(
            r#"<text x="20" y="32" font-size="16" font-weight="bold">Durable operations per second, in windows of {} seconds</text>"#,
            window.as_secs_f64()
        ),
    ];
    elements.extend(grid(&axes, step));

    let mut lines = Vec::from_iter(lines);
    lines.sort_by(|one, other| one.last_rate().total_cmp(&other.last_rate()));
    // Each label is at the height of its line's end, unless the label below pushes it up.
    let mut label_y = f64::INFINITY;
    for (index, line) in lines.iter().enumerate() {
        let room_above = LABEL_HEIGHT * (lines.len() - 1 - index) as f64;
        let wanted = axes.y(line.last_rate()).max(TOP + room_above);
        label_y = wanted.min(label_y - LABEL_HEIGHT);
        elements.extend(labelled_line(line, &axes, window, label_y));
    }
    format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{HEIGHT}" viewBox="0 0 {WIDTH} {HEIGHT}" font-family="sans-serif" font-size="13" fill="#1f2933">
  {}
</svg>
"##,
        elements.join("\n  ")
    )
}

fn grid(axes: &Axes, rate_step: f64) -> Vec<String> {
    let mut elements = Vec::new();
    for rate in ticks(rate_step, axes.rate) {
        let (x, y) = (LEFT - 8.0, axes.y(rate));
        let color = if rate == 0.0 { "#1f2933" } else { "#e0e4e8" };
        elements.push(format!(r#"<path d="M{LEFT} {y:.1}H{RIGHT}" stroke="{color}"/>"#));
        elements.push(format!(
            r#"<text x="{x}" y="{y:.1}" dy="4" text-anchor="end">{}</text>"#,
            whole(rate)
        ));
    }
    for seconds in ticks(tick_step(axes.seconds), axes.seconds) {
        let x = axes.x(seconds);
        elements.push(format!(r##"<path d="M{x:.1} {BOTTOM}v5" stroke="#1f2933"/>"##));
        elements.push(format!(
            r#"<text x="{x:.1}" y="{BOTTOM}" dy="20" text-anchor="middle">{seconds}</text>"#
        ));
    }
    elements.push(format!(
        r#"<text x="{}" y="{BOTTOM}" dy="40" text-anchor="middle">seconds under load</text>"#,
        f64::midpoint(LEFT, RIGHT)
    ));
    elements
}

fn labelled_line(line: &Line<'_>, axes: &Axes, window: Duration, label_y: f64) -> [String; 3] {
    let color = match line.setup.system {
        System::Idemd => "#1f62ad",
        System::Redis => "#c2410c",
        System::Postgres => "#4b5563",
    };
    let dashes = ["none", "7 3", "2 3"][line.setup.replicas];
    let stroke = format!(r#"fill="none" stroke="{color}" stroke-width="2" stroke-dasharray="{dashes}""#);
    let points = (0..).zip(line.rates).map(|(index, rate)| {
        let middle = (f64::from(index) + 0.5) * window.as_secs_f64();
        format!("{:.1},{:.1}", axes.x(middle), axes.y(*rate))
    });
    [
        format!(
            r#"<polyline points="{}" {stroke}/>"#,
            Vec::from_iter(points).join(" ")
        ),
        format!(r#"<path d="M{} {label_y:.1}h27" {stroke}/>"#, RIGHT + 10.0),
        format!(
            r#"<text x="{}" y="{label_y:.1}" dy="4" fill="{color}">{}</text>"#,
            RIGHT + 44.0,
            line.setup.label
        ),
    ]
}

/// The smallest of 1, 2, 5, 10, 20 and so on that divides `end` into at most eight parts.
fn tick_step(end: f64) -> f64 {
    let mut steps = (0..).flat_map(|exponent| [1.0, 2.0, 5.0].map(|digit| digit * 10_f64.powi(exponent)));
    steps
        .find(|step| step * 8.0 >= end)
        .expect("the steps grow without end")
}

fn ticks(step: f64, end: f64) -> impl Iterator<Item = f64> {
    let multiples = (0..).map(move |index| f64::from(index) * step);
    multiples.take_while(move |value| *value <= end)
}
