"""Draws the README's chart as SVG: a panel for each load, and a group of bars for each drive.

The chart paints its own background, because GitHub's theme can differ from the colour scheme that
the browser applies to an image. A group has pairs of bars. Those of a pair differ in their fill,
and the pairs in their colour and their place.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from html import escape

WIDTH, MARGIN = 840, 16
LABEL_WIDTH, LEGEND_STEP = 190, 160
# A full bar, and the space for its figure.
SCALE_WIDTH, FIGURE_WIDTH = 256, 53
TITLE_Y, LEGEND_Y, PANEL_TITLE_Y, GROUPS_Y = 26, 50, 76, 86
BAR_HEIGHT, BAR_STEP, PAIR_GAP, GROUP_GAP = 10, 12, 3, 10
BAR_WIDTH_MIN = 1
LINE_HEIGHT = 15
TICK_PERCENTS = (0, 25, 50, 75, 100)

STYLE = """<style>
text { font: 12px -apple-system, "Segoe UI", Helvetica, Arial, sans-serif; fill: #1f2328 }
.title { font-size: 15px; font-weight: 600 }
.strong { font-weight: 600 }
.small { font-size: 11px }
.muted { fill: #59636e }
.page { fill: #ffffff }
.figure { stroke: #ffffff; stroke-width: 4px; stroke-linejoin: round; paint-order: stroke }
.grid { stroke: #d1d9e0 }
.bar-0 { fill: #bc4c00; stroke: #bc4c00 }
.bar-1 { fill: url(#stripes); stroke: #bc4c00 }
.bar-2 { fill: #0969da; stroke: #0969da }
.bar-3 { fill: none; stroke: #0969da }
.stripe { fill: #bc4c00 }
@media (prefers-color-scheme: dark) {
  text { fill: #f0f6fc }
  .muted { fill: #9198a1 }
  .page { fill: #0d1117 }
  .figure { stroke: #0d1117 }
  .grid { stroke: #3d444d }
  .bar-0 { fill: #f0883e; stroke: #f0883e }
  .bar-1 { stroke: #f0883e }
  .bar-2 { fill: #4493f8; stroke: #4493f8 }
  .bar-3 { stroke: #4493f8 }
  .stripe { fill: #f0883e }
}
</style>
<pattern id="stripes" width="5" height="5" patternUnits="userSpaceOnUse"
  patternTransform="rotate(45)"><rect class="stripe" width="2" height="5"/></pattern>"""


@dataclass(frozen=True)
class Bar:
    # 1 is the end of the scale.
    share: float
    figure: str


@dataclass(frozen=True)
class Group:
    title: str
    subtitle: str
    # For each panel, a bar for each series.
    bars: Sequence[Sequence[Bar]]


@dataclass(frozen=True)
class Chart:
    """Has room for two panels and two pairs of series."""

    title: str
    description: str
    series: Sequence[str]
    panels: Sequence[str]
    groups: Sequence[Group]
    notes: Sequence[str]

    @property
    def group_height(self) -> int:
        return bar_offset(len(self.series)) + GROUP_GAP

    @property
    def axis_y(self) -> int:
        return GROUPS_Y + len(self.groups) * self.group_height


def bar_offset(series: int) -> int:
    return series * BAR_STEP + series // 2 * PAIR_GAP


def text(x: float, y: float, words: str, style: str = "", anchor: str = "start") -> str:
    position = f'x="{x:.1f}" y="{y:.1f}" text-anchor="{anchor}"'
    return f'<text class="{style}" {position}>{escape(words)}</text>'


def box(x: float, y: float, width: float, series: int) -> str:
    size = f'width="{width:.1f}" height="{BAR_HEIGHT}"'
    return f'<rect class="bar-{series}" x="{x + 0.5:.1f}" y="{y + 0.5:.1f}" {size}/>'


def legend(chart: Chart) -> Iterator[str]:
    for series, name in enumerate(chart.series):
        x = MARGIN + LABEL_WIDTH + series * LEGEND_STEP
        yield box(x, LEGEND_Y - BAR_HEIGHT, 24, series)
        yield text(x + 31, LEGEND_Y, name)


def labels(chart: Chart) -> Iterator[str]:
    for index, group in enumerate(chart.groups):
        y = GROUPS_Y + index * chart.group_height + LINE_HEIGHT
        yield text(MARGIN, y, group.title, "strong")
        yield text(MARGIN, y + LINE_HEIGHT, group.subtitle, "small muted")


def panel(chart: Chart, panel_index: int) -> Iterator[str]:
    left = MARGIN + LABEL_WIDTH + panel_index * (SCALE_WIDTH + FIGURE_WIDTH)
    yield text(left, PANEL_TITLE_Y, chart.panels[panel_index], "strong")
    for percent in TICK_PERCENTS:
        x = left + SCALE_WIDTH * percent / 100 + 0.5
        top = GROUPS_Y - 3 if percent in (0, 100) else chart.axis_y - 5
        yield f'<path class="grid" d="M{x:.1f} {top}V{chart.axis_y}"/>'
        yield text(x, chart.axis_y + 13, f"{percent}%", "small muted", "middle")
    for index, group in enumerate(chart.groups):
        for series, bar in enumerate(group.bars[panel_index]):
            y = GROUPS_Y + index * chart.group_height + bar_offset(series)
            width = max(bar.share * SCALE_WIDTH, BAR_WIDTH_MIN)
            yield box(left, y, width, series)
            yield text(left + width + 6, y + BAR_HEIGHT - 0.5, bar.figure, "small figure")


def svg(chart: Chart) -> str:
    notes_y = chart.axis_y + 36
    height = notes_y + len(chart.notes) * LINE_HEIGHT
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" '
        f'viewBox="0 0 {WIDTH} {height}" role="img" aria-labelledby="title description">',
        f'<title id="title">{escape(chart.title)}</title>',
        f'<desc id="description">{escape(chart.description)}</desc>',
        STYLE,
        f'<rect class="page" width="{WIDTH}" height="{height}" rx="6"/>',
        text(MARGIN, TITLE_Y, chart.title, "title"),
        *legend(chart),
        *labels(chart),
    ]
    for index in range(len(chart.panels)):
        lines += panel(chart, index)
    for index, note in enumerate(chart.notes):
        lines.append(text(MARGIN, notes_y + index * LINE_HEIGHT, note, "small muted"))
    return "\n".join([*lines, "</svg>\n"])
