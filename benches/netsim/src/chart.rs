//! Chart of a growing cluster, in SVG.

use quorate_netsim::growth::Size;

/// Width of each of the two panels, in pixels, as are the following lengths.
const PANEL: usize = 340;
const MARGIN: usize = 20;
/// Height of the highest bar.
const BAR: f64 = 130.0;
/// Distance from the top to the foot of the bars.
const FOOT: f64 = 190.0;

/// Returns two panels of bars: the rate, and the share of the fullest host.
pub(crate) fn chart(sizes: &[Size]) -> String {
    let rates = panel(sizes, "Acknowledged writes a second", "#2a6fb0", |size| {
        size.rate
    });
    let title = "Data on the fullest host, %";
    let shares = panel(sizes, title, "#c8702a", |size| size.share * 100.0);
    let width = 2 * PANEL;
    // The background keeps the text readable on a dark page.
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='{width}' height='240' viewBox='0 0 {width} 240' \
         font-family='sans-serif' font-size='13' text-anchor='middle'>
<rect width='100%' height='100%' fill='white'/>
{rates}
<g transform='translate({PANEL})'>
{shares}
</g>
</svg>
"
    )
}

fn panel(sizes: &[Size], title: &str, colour: &str, value: impl Fn(&Size) -> f64) -> String {
    let highest = sizes.iter().map(&value).fold(1.0, f64::max);
    let (middle, step) = (PANEL / 2, (PANEL - 2 * MARGIN) / sizes.len());
    let bar = |(at, size): (usize, &Size)| {
        let (x, width) = (MARGIN + at * step + step / 2, step * 2 / 3);
        let (value, hosts) = (value(size), size.hosts);
        let top = FOOT - BAR * value / highest;
        format!(
            "<path d='M{x} {FOOT}V{top:.1}' stroke='{colour}' stroke-width='{width}'/>\
             <text x='{x}' y='{top:.1}' dy='-5'>{value:.0}</text>\
             <text x='{x}' y='{FOOT}' dy='17'>{hosts}</text>\n"
        )
    };
    let bars: String = sizes.iter().enumerate().map(bar).collect();
    format!(
        "<text x='{middle}' y='24' font-weight='bold'>{title}</text>
{bars}<text x='{middle}' y='{FOOT}' dy='37'>hosts</text>"
    )
}
