//! Plots latency against throughput for a series of request rates, as SVG.

use std::error::Error;

use plotters::prelude::*;

use super::Report;
use super::report::micros_to_millis;
use super::sweep::FixedRateRunResult;

/// A percentile's name, its colour, and its value in µs. The colours suit readers who are colour-blind (Okabe and Ito).
type Curve = (&'static str, RGBColor, fn(&Report) -> u64);

const LATENCY_CURVES: [Curve; 3] = [
    ("p50", RGBColor(0, 114, 178), |it| it.p50_us),
    ("p99", RGBColor(230, 159, 0), |it| it.p99_us),
    ("p99.9", RGBColor(204, 121, 167), |it| it.p999_us),
];

const FONT: &str = "sans-serif";

const PLOT_WIDTH: u32 = 800;
const LEGEND_WIDTH: u32 = 90;

/// Renders the chart and returns the SVG text.
pub(super) fn draw(title: &str, points: &[FixedRateRunResult]) -> String {
    let mut svg = String::new();
    draw_into(&mut svg, title, points).expect("it draws into memory");
    svg
}

fn draw_into(
    svg: &mut String,
    title: &str,
    points: &[FixedRateRunResult],
) -> Result<(), Box<dyn Error>> {
    let reports = || points.iter().map(|point| &point.report);
    let fastest = reports().map(|it| it.ops_per_s).fold(1.0, f64::max);
    // Round the limits to powers of ten, so that both ends of the logarithmic axis have a label.
    let decade = |micros: Option<u64>| 10_u64.pow(micros.unwrap_or(1).max(1).ilog10());
    let least = micros_to_millis(decade(reports().map(|it| it.p50_us).min()));
    let most = micros_to_millis(10 * decade(reports().map(|it| it.p999_us).max()));

    let area = SVGBackend::with_string(svg, (PLOT_WIDTH + LEGEND_WIDTH, 480)).into_drawing_area();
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
    for (row, (name, colour, latency)) in (0..).zip(LATENCY_CURVES) {
        let line = reports().map(|it| (it.ops_per_s, micros_to_millis(latency(it)).max(least)));
        let style = colour.filled().stroke_width(2);
        chart.draw_series(LineSeries::new(line, style).point_size(3))?;
        // The legend lists the highest percentile at the top.
        let y = 110 - 22 * row;
        legend.draw(&PathElement::new([(0, y), (20, y)], style))?;
        legend.draw(&Text::new(name, (28, y - 5), (FONT, 14)))?;
    }
    Ok(area.present()?)
}
