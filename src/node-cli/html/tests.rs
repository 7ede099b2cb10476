use super::axis::Axis;
use super::*;
use crate::units;

const MARKUP: &str = "<script>\"&'</script>";

fn ratio(ratio: f64, low: f64, high: f64) -> RatioBar {
    RatioBar {
        label: MARKUP.to_owned(),
        ratio,
        low,
        high,
        is_higher_better: true,
    }
}

#[test]
fn text_is_escaped_in_every_block() {
    let text = || MARKUP.to_owned();
    let mut page = Page::new(MARKUP, MARKUP);
    page.heading(MARKUP);
    page.subheading(MARKUP);
    page.paragraph(MARKUP);
    page.warnings(&[text()]);
    page.code(MARKUP);
    page.figures(vec![Figure::new(MARKUP, MARKUP, MARKUP)]);
    page.facts([(MARKUP, text())]);
    let mut table = Table::new([MARKUP]);
    table.row([MARKUP]);
    page.table(table);
    let series = [Series::new(MARKUP, [[1.0, 2.0], [50.0, 3.0]])];
    page.chart(lines_over_time(MARKUP, &series).unwrap());
    page.chart(percentile_curve(MARKUP, &series).unwrap());
    page.chart(ratio_bars(MARKUP, &[ratio(2.0, 1.5, 3.0)]).unwrap());
    let bar = StackedBar {
        label: text(),
        parts: vec![(text(), 1.0), ("other".to_owned(), 2.0)],
    };
    page.chart(stacked_bars(MARKUP, &[bar], units::duration).unwrap());
    let svg = lines_over_time(MARKUP, &series).unwrap().standalone_svg();
    assert!(!svg.contains("<script"), "{svg}");
    let html = page.to_html().unwrap();
    assert!(!html.contains("<script"), "{html}");
    assert_eq!(html.matches("<svg").count(), 8);
}

#[test]
fn pairs_of_backticks_mark_code() {
    let mut page = Page::new("", "");
    page.answer(vec!["Run `a <b>`.".to_owned(), "One ` alone.".to_owned()]);
    let html = page.to_html().unwrap();
    let expected = "<p>Run <code>a &#60;b&#62;</code>.</p><p>One ` alone.</p>";
    assert!(html.contains(expected), "{html}");
}

#[test]
fn charts_accept_empty_and_degenerate_data() {
    let values = [0.0, 1e-12, 1.0, 1e18, f64::INFINITY, f64::NAN];
    let mut charts = vec![
        lines_over_time("", &[]).unwrap(),
        ratio_bars("", &[]).unwrap(),
        stacked_bars("", &[], units::number).unwrap(),
    ];
    for (x, y) in values.iter().flat_map(|x| values.map(|y| (*x, y))) {
        let series = [Series::new("", [[x, y]])];
        charts.push(lines_over_time("", &series).unwrap());
        charts.push(percentile_curve("", &series).unwrap());
        charts.push(ratio_bars("", &[ratio(x, x, y)]).unwrap());
    }
    for chart in charts {
        let svg = chart.standalone_svg();
        assert!(
            svg.starts_with("<svg") && svg.ends_with("</svg>\n"),
            "{svg}"
        );
    }
}

#[test]
fn a_logarithmic_axis_covers_its_values_with_round_ticks() {
    let labels = |axis: &Axis| axis.ticks.iter().map(|it| it.1.clone()).collect::<Vec<_>>();
    let axis = Axis::logarithmic(130.0, 900.0, 7, units::duration);
    assert_eq!(labels(&axis), ["100 us", "200 us", "500 us", "1 ms"]);
    assert_eq!(axis.pixel(100.0, 200, 0), 200);
    assert_eq!(axis.pixel(100_000_f64.sqrt(), 200, 0), 100);
    assert_eq!(axis.pixel(1e9, 200, 0), 0);
    let axis = Axis::logarithmic(30.0, 2e6, 7, units::duration);
    assert_eq!(labels(&axis), ["100 us", "1 ms", "10 ms", "100 ms", "1 s"]);
}

#[test]
fn numbers_have_three_significant_digits() {
    let texts = [0.0, 0.01234, 1.0, 10.0, 45.67, 99.96, 7890.4].map(units::number);
    assert_eq!(texts, ["0", "0.0123", "1", "10", "45.7", "100", "7,890"]);
    let texts = [850.2, 999.7, 12_340.0, 1.5e6].map(units::duration);
    assert_eq!(texts, ["850 us", "1 ms", "12.3 ms", "1.5 s"]);
    assert_eq!(
        [250.0, 12_500.0, 3e6].map(units::compact),
        ["250", "12.5k", "3M"]
    );
}
