//! Plots latency against throughput for a series of request rates, as SVG.

use std::error::Error;
use std::path::Path;

use plotters::prelude::*;
use serde::Deserialize;
use serde_json::Value;

use super::report::micros_to_millis;
use super::sweep::Point;

/// The runs against one system.
pub(super) struct Series {
    name: String,
    samples: Vec<Sample>,
}

/// What a chart needs of a report.
#[derive(Deserialize)]
struct Sample {
    ops_per_s: f64,
    p50_us: u64,
    p99_us: u64,
    p999_us: u64,
}

/// A percentile's name, and its value in µs.
type Curve = (&'static str, fn(&Sample) -> u64);

const CURVES: [Curve; 3] =
    [("p50", |it| it.p50_us), ("p99", |it| it.p99_us), ("p99.9", |it| it.p999_us)];

/// They suit readers who are colour-blind (Okabe and Ito).
const COLOURS: [RGBColor; 6] = [
    RGBColor(0, 114, 178),
    RGBColor(230, 159, 0),
    RGBColor(204, 121, 167),
    RGBColor(0, 158, 115),
    RGBColor(213, 94, 0),
    RGBColor(0, 0, 0),
];

const FONT: &str = "sans-serif";

const PLOT_WIDTH: u32 = 800;

/// The legend's width without its text, and that of a character.
const LEGEND_WIDTH: u32 = 45;
const CHARACTER_WIDTH: u32 = 9;

impl Series {
    pub(super) fn new(name: &str, points: &[Point]) -> Self {
        let sample = |Point { report: it, .. }: &Point| Sample {
            ops_per_s: it.ops_per_s,
            p50_us: it.p50_us,
            p99_us: it.p99_us,
            p999_us: it.p999_us,
        };
        Self::sorted(name, points.iter().map(sample).collect())
    }

    /// Reads what an earlier run has printed as JSON, and names it after the file.
    pub(super) fn read(path: &Path) -> Result<Self, String> {
        let read = || -> Result<_, Box<dyn Error>> {
            let (text, mut samples) = (sunstar_cli::text_file::read(path)?, Vec::new());
            for value in serde_json::Deserializer::from_str(&text).into_iter::<Value>() {
                let value = value?;
                let runs = value["runs"].as_array().map_or(std::slice::from_ref(&value), |it| it);
                samples
                    .extend(runs.iter().map(Sample::deserialize).collect::<Result<Vec<_>, _>>()?);
            }
            samples.first().ok_or("it has no run")?;
            Ok(Self::sorted(&path.file_stem().unwrap_or_default().to_string_lossy(), samples))
        };
        read().map_err(|error| {
            format!(
                "--beside {}: {error}; give a file that `--output json` has made",
                path.display()
            )
        })
    }

    fn sorted(name: &str, mut samples: Vec<Sample>) -> Self {
        samples.sort_by(|a, b| a.ops_per_s.total_cmp(&b.ops_per_s));
        Self { name: name.to_owned(), samples }
    }
}

/// Renders the chart and returns the SVG text. One series has a colour for each percentile, and several one each.
pub(super) fn draw(title: &str, all: &[&Series]) -> String {
    let mut svg = String::new();
    draw_into(&mut svg, title, all).expect("it draws into memory");
    svg
}

fn draw_into(svg: &mut String, title: &str, all: &[&Series]) -> Result<(), Box<dyn Error>> {
    let mut lines = Vec::new();
    for (series, colour) in all.iter().zip(COLOURS.iter().cycle()) {
        // The legend lists the highest percentile at the top.
        for (position, (name, latency)) in CURVES.into_iter().enumerate().rev() {
            let (label, style) = match (all.len(), position) {
                (1, _) => (name.to_owned(), COLOURS[position].filled()),
                (_, 0) => (format!("{} {name}", series.name), colour.mix(0.4).filled()),
                (_, 1) => (format!("{} {name}", series.name), colour.filled()),
                _ => continue,
            };
            lines.push((label, style.stroke_width(2), &series.samples, latency));
        }
    }
    let longest = u32::try_from(lines.iter().map(|it| it.0.chars().count()).max().unwrap_or(0))?;
    let reports = || all.iter().flat_map(|it| &it.samples);
    let fastest = reports().map(|it| it.ops_per_s).fold(1.0, f64::max);
    // Round the limits to powers of ten, so that both ends of the logarithmic axis have a label.
    let decade = |micros: Option<u64>| 10_u64.pow(micros.unwrap_or(1).max(1).ilog10());
    let least = micros_to_millis(decade(reports().map(|it| it.p50_us).min()));
    let most = micros_to_millis(10 * decade(reports().map(|it| it.p999_us).max()));

    let area =
        SVGBackend::with_string(svg, (PLOT_WIDTH + LEGEND_WIDTH + CHARACTER_WIDTH * longest, 480))
            .into_drawing_area();
    area.fill(&WHITE)?;
    // Points may lie anywhere in the plot, so the legend stands beside it.
    let (plot, legend) = area.split_horizontally(PLOT_WIDTH);
    let mut chart = ChartBuilder::on(&plot)
        .caption(title, (FONT, 20))
        .margin(20)
        .x_label_area_size(45)
        .y_label_area_size(60)
        .build_cartesian_2d(0.0..1.05 * fastest, (least..most).log_scale())?;
    chart
        .configure_mesh()
        .x_desc("Commands answered per second")
        .y_desc("Latency in ms")
        .x_labels(8)
        .x_label_formatter(&|rate| format!("{rate:.0}"))
        .y_label_formatter(&|latency| format!("{}", (latency * 1e3).round() / 1e3))
        .label_style((FONT, 14))
        .light_line_style(TRANSPARENT)
        .draw()?;
    for (row, (name, style, samples, latency)) in (0..).zip(lines) {
        let line =
            samples.iter().map(|it| (it.ops_per_s, micros_to_millis(latency(it)).max(least)));
        chart.draw_series(LineSeries::new(line, style).point_size(3))?;
        let y = 66 + 22 * row;
        legend.draw(&PathElement::new([(0, y), (20, y)], style))?;
        legend.draw(&Text::new(name, (28, y - 5), (FONT, 14)))?;
    }
    Ok(area.present()?)
}
