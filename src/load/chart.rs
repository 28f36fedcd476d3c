//! Draws a sweep: latency over throughput, as SVG.

use std::error::Error;

use plotters::prelude::*;

use super::Report;
use super::report::millis;
use super::sweep::Point;

/// A percentile's name, its colour, and its value in µs. The colours suit readers who are colour-blind (Okabe and Ito).
type Curve = (&'static str, RGBColor, fn(&Report) -> u64);

const CURVES: [Curve; 3] = [
    ("p50", RGBColor(0, 114, 178), |it| it.p50_us),
    ("p99", RGBColor(230, 159, 0), |it| it.p99_us),
    ("p99.9", RGBColor(204, 121, 167), |it| it.p999_us),
];

const FONT: &str = "sans-serif";

/// The text of an SVG file.
pub(super) fn draw(title: &str, points: &[Point]) -> String {
    let mut svg = String::new();
    draw_into(&mut svg, title, points).expect("it draws into memory");
    svg
}

fn draw_into(svg: &mut String, title: &str, points: &[Point]) -> Result<(), Box<dyn Error>> {
    let reports = || points.iter().map(|point| &point.report);
    let fastest = reports().map(|it| it.ops_per_s).fold(1.0, f64::max);
    // Whole powers of ten, so that both ends of the logarithmic axis have a label.
    let decade = |micros: Option<u64>| 10_u64.pow(micros.unwrap_or(1).max(1).ilog10());
    let least = millis(decade(reports().map(|it| it.p50_us).min()));
    let most = millis(10 * decade(reports().map(|it| it.p999_us).max()));

    let area = SVGBackend::with_string(svg, (800, 480)).into_drawing_area();
    area.fill(&WHITE)?;
    let mut chart = ChartBuilder::on(&area)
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
    for (name, colour, latency) in CURVES {
        let line = reports().map(|it| (it.ops_per_s, millis(latency(it)).max(least)));
        let style = colour.filled().stroke_width(2);
        chart
            .draw_series(LineSeries::new(line, style).point_size(3))?
            .label(name)
            .legend(move |(x, y)| PathElement::new([(x, y), (x + 20, y)], style));
    }
    let mut legend = chart.configure_series_labels();
    legend.position(SeriesLabelPosition::UpperLeft).label_font((FONT, 14));
    legend.background_style(WHITE).border_style(BLACK).draw()?;
    Ok(area.present()?)
}
