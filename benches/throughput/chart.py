"""Draws the first table of a report as SVG: a panel for each workload, with a bar for each system."""

import math
from collections.abc import Sequence
from html import escape
from statistics import median

from generators import Metric, Sample
from report import summary
from runner import Results
from systems import System

COLUMNS = 3
# In pixels.
MARGIN = 16
LINE_HEIGHT = 17
BAR_HEIGHT = 12
NAMES_WIDTH = 120
PANEL_WIDTH = 256
BAR_WIDTH_MAX = 180

FIRST_SYSTEM_COLOR = "#1f77b4"
OTHER_SYSTEMS_COLOR = "#b4bcc4"


def draw_chart(systems: Sequence[System], results: Results) -> str:
    first_sample = next(iter(results.values()))[systems[0]][0]
    metric = next(metric for metric in Metric if metric in first_sample)
    subject = "requests per second" if metric is Metric.RATE else metric.value
    title = f"Median {subject}. Each panel has its own scale."

    top = MARGIN + 2 * LINE_HEIGHT
    panel_height = (len(systems) + 2) * LINE_HEIGHT
    width = 2 * MARGIN + NAMES_WIDTH + COLUMNS * PANEL_WIDTH
    height = top + math.ceil(len(results) / COLUMNS) * panel_height
    size = f'width="{width}" height="{height}" viewBox="0 0 {width} {height}"'

    elements = [
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12">',
        f"<title>{title}</title>",
        # The text would be unreadable on a dark page.
        '<rect width="100%" height="100%" fill="white"/>',
        text(MARGIN, MARGIN, title),
    ]
    for index, (name, samples) in enumerate(results.items()):
        row, column = divmod(index, COLUMNS)
        x = MARGIN + NAMES_WIDTH + column * PANEL_WIDTH
        y = top + row * panel_height

        if column == 0:
            elements += [text(MARGIN, y + line * LINE_HEIGHT, system.name) for line, system in enumerate(systems, 1)]
        elements.append(f'<g font-weight="bold">{text(x, y, name)}</g>')
        elements += bars(x, y + LINE_HEIGHT, metric, [samples[system] for system in systems])
    return "\n".join([*elements, "</svg>\n"])


def bars(x: int, top: int, metric: Metric, rounds_by_system: list[list[Sample]]) -> list[str]:
    values = [median(sample[metric] for sample in rounds) if rounds else 0 for rounds in rounds_by_system]
    scale = BAR_WIDTH_MAX / (max(values) or 1)

    elements = []
    for line, rounds in enumerate(rounds_by_system):
        y = top + line * LINE_HEIGHT
        width = math.ceil(values[line] * scale)
        color = OTHER_SYSTEMS_COLOR if line else FIRST_SYSTEM_COLOR
        elements.append(f'<rect x="{x}" y="{y}" width="{width}" height="{BAR_HEIGHT}" fill="{color}"/>')
        elements.append(text(x + width + 4, y, summary(metric, rounds)))
    return elements


def text(x: int, top: int, content: str) -> str:
    return f'<text x="{x}" y="{top + BAR_HEIGHT - 2}">{escape(content)}</text>'
