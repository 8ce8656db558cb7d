//! Draws series over time as an SVG image, one panel below the other.
const LEFT: u64 = 70;
const TOP: u64 = 90;
const PANEL_HEIGHT: u64 = 90;
const PANEL_PITCH: u64 = 135;
const PIXELS_PER_SAMPLE: u64 = 4;
const COLOURS: [&str; 2] = ["#1f6fb2", "#d9730d"];

/// Series that share a scale, each with its name.
pub(super) struct Panel {
    pub title: &'static str,
    pub lines: Vec<(&'static str, Vec<u64>)>,
}

fn x(sample: u64) -> u64 {
    LEFT + sample * PIXELS_PER_SAMPLE
}

fn text((x, y): (u64, u64), attributes: &str, text: impl std::fmt::Display) -> String {
    format!("<text x='{x}' y='{y}' {attributes}>{text}</text>\n")
}

/// Returns the image. Each of the `events` is a vertical line at its sample.
pub(super) fn svg(title: &str, panels: &[Panel], events: &[(u64, &str)]) -> String {
    let samples = panels[0].lines[0].1.len() as u64;
    let (width, bottom) =
        (x(samples) + 30, TOP + (panels.len() as u64 - 1) * PANEL_PITCH + PANEL_HEIGHT);
    let mut image = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 {width} {}' font-family='sans-serif' font-size='12'>\n\
         <rect width='100%' height='100%' fill='white'/>\n",
        bottom + 30
    );
    image += &text((LEFT, 20), "font-size='15' font-weight='bold'", title);
    for (row, (sample, name)) in (0..2).cycle().zip(events) {
        let (x, y) = (x(*sample), 42 + row * 15);
        image +=
            &format!("<path d='M{x} {}V{bottom}' stroke='#ccc' stroke-dasharray='3'/>\n", y - 10);
        image += &text((x + 3, y), "fill='#555' font-size='11'", name);
    }
    for (row, panel) in (0..).zip(panels) {
        image += &draw(panel, TOP + row * PANEL_PITCH, samples);
    }
    for sample in (0..=samples).step_by(30) {
        image += &text((x(sample), bottom + 18), "text-anchor='middle'", sample);
    }
    image + "</svg>\n"
}

fn draw(panel: &Panel, top: u64, samples: u64) -> String {
    let most = panel.lines.iter().flat_map(|(_, values)| values).copied().max().unwrap_or(0).max(1);
    let bottom = top + PANEL_HEIGHT;
    let mut part =
        format!("<path d='M{LEFT} {top}V{bottom}H{}' fill='none' stroke='#888'/>\n", x(samples));
    let mut title = format!("<tspan font-weight='bold'>{}</tspan>", panel.title);
    for ((name, values), colour) in panel.lines.iter().zip(COLOURS) {
        let point = |(sample, value): (u64, &u64)| {
            format!("{},{}", x(sample), bottom - value * PANEL_HEIGHT / most)
        };
        let points = (1..).zip(values).map(point).collect::<Vec<_>>().join(" ");
        part += &format!(
            "<polyline points='{points}' fill='none' stroke='{colour}' stroke-width='1.5'/>\n"
        );
        title += &format!("<tspan dx='12' fill='{colour}'>{name}</tspan>");
    }
    part + &text((LEFT, top - 10), "", title)
        + &text((LEFT - 6, top + 8), "text-anchor='end'", most)
        + &text((LEFT - 6, bottom), "text-anchor='end'", 0)
}
